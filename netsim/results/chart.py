"""Charts as data, and their SVG rendering.

The SVG embeds the chart's data, so a report can show values on hover, and a comparison can redraw the chart on the same
axes as another run's.
"""

import html
import json
import math
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, fields, replace
from pathlib import Path
from typing import Any, Final

WIDTH: Final = 410
PLOT: Final = 160
"""The height of a plot. A plot with named rows is ROW high for each name."""
ROW: Final = 24
POINTS_MAX: Final = 600
"""The maximum number of points per series. Longer series are downsampled."""
COLOURS: Final = 4
"""The number of series that a panel can distinguish."""
LETTER: Final = 7
"""The mean width of a character."""
STYLE: Final = """
svg.chart{--paper:#fff;--ink:#1a1f26;--quiet:#55606d;--line:#d9dee4;--c0:#17569b;--c1:#c2410c;--c2:#0f7b55;--c3:#9333a8;
font:12px system-ui,sans-serif;background:var(--paper)}
@media(prefers-color-scheme:dark){svg.chart{--paper:#1c2026;--ink:#e6e9ed;--quiet:#a3adb8;--line:#343b44;
--c0:#8bbcf3;--c1:#ff9a5c;--c2:#4fd1a1;--c3:#dc9cf0}}
.chart text{fill:var(--quiet);paint-order:stroke;stroke:var(--paper);stroke-width:3px}
.chart .head{fill:var(--ink)}.chart .end{text-anchor:end}
.chart .mid{text-anchor:middle}.chart .grid{stroke:var(--line)}.chart .mark{stroke:var(--quiet);stroke-dasharray:2 3}
.chart .s0{--c:var(--c0)}.chart .s1{--c:var(--c1)}.chart .s2{--c:var(--c2)}.chart .s3{--c:var(--c3)}
.chart .way{fill:none;stroke:var(--c);stroke-width:2;stroke-linejoin:round}.chart .bar{fill:var(--c);opacity:.75}
.chart .way.under{stroke-width:8;opacity:.35}.chart .way.over{stroke-dasharray:4 5}
.chart .way.over.s3{stroke-dasharray:2 12}
.chart .dot{fill:var(--c);opacity:.7}
"""


@dataclass(frozen=True, slots=True)
class Axis:
    """An axis: its label, optional fixed limits, and optional names to show instead of numbers."""

    label: str
    low: float | None = None
    high: float | None = None
    is_log: bool = False
    names: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Series:
    """A data series. Its kind is line, step (each value holds until the next point), bars, dots, linked dots, or
    ranges (each pair of points is one vertical line).
    """

    label: str
    kind: str
    points: Sequence[tuple[float, float]]
    notes: tuple[str, ...] = ()
    """The labels on the bars."""


@dataclass(frozen=True, slots=True)
class Panel:
    """Series that share a pair of axes. If there are no points, the message in `empty` is shown instead."""

    x: Axis
    y: Axis
    series: tuple[Series, ...]
    marks: tuple[tuple[float, str], ...] = ()
    """Labelled positions on the x axis."""
    empty: str = "no data for this chart"


@dataclass(frozen=True, slots=True)
class Figure:
    """A chart: its file name, its title, a caption with its finding, and its panels from top to bottom."""

    name: str
    title: str
    says: str
    panels: tuple[Panel, ...]


def cumulative(label: str, values: Iterable[float]) -> Series:
    """Return the cumulative distribution of the values, in per cent."""
    ranked = sorted(values)
    points = [(value, 100 * (rank + 1) / len(ranked)) for rank, value in enumerate(ranked)]
    return Series(label, "step", [(points[0][0], 0.0), *points] if points else ())


def downsample(series: Series) -> Series:
    """Downsample a series evenly to at most POINTS_MAX points of five digits, keeping both ends. Note omitted dots."""
    points = series.points
    each = max(1, math.ceil((len(points) - 1) / (POINTS_MAX - 1)))
    kept = [(float(f"{x:.5g}"), float(f"{y:.5g}")) for x, y in [*points[:-1:each], *points[-1:]]]
    data = f" (1 in {each} is shown)" if each > 1 and series.kind == "dots" else ""
    return replace(series, label=series.label + data, points=kept)


def with_limits(panel: Panel, others: Sequence[Panel] = ()) -> Panel:
    """Return the panel with fixed axis limits that also cover the panels in `others`."""

    def settled(which: str, index: int) -> Axis:
        axis: Axis = getattr(panel, which)
        values = [
            point[index] for other_panel in (panel, *others) for series in other_panel.series for point in series.points
        ]
        ends = [getattr(other_panel, which) for other_panel in others]
        if axis.names:
            return replace(axis, low=-0.5, high=len(axis.names) - 0.5)
        values = [value for value in values if value > 0 or not axis.is_log] or [1.0]
        low = min([min(values) if axis.low is None else axis.low, *(end.low for end in ends if end.low is not None)])
        high = max(
            [max(values) if axis.high is None else axis.high, *(end.high for end in ends if end.high is not None)]
        )
        if axis.is_log:
            return replace(axis, low=low / 1.1, high=high * 1.1)
        return replace(axis, low=low, high=high if high > low else low + 1)

    return replace(panel, x=settled("x", 0), y=settled("y", 1))


def ticks(axis: Axis) -> list[tuple[float, str]]:
    """Return the positions and labels of an axis's ticks: at most eight numbers, or all names."""
    if axis.names:
        return [(float(index), name) for index, name in enumerate(axis.names)]
    low = axis.low or 0.0
    high = axis.high or 1.0
    if axis.is_log:
        tens = range(math.floor(math.log10(low)), math.ceil(math.log10(high)) + 1)
        values: list[float] = []
        for heads in ((1, 2, 5), (1, 3), (1,)):
            values = [head * 10.0**ten for ten in tens for head in heads if low <= head * 10.0**ten <= high]
            if len(values) <= 6:
                break
        values = values[:: math.ceil(len(values) / 8) or 1]
    else:
        rough = (high - low) / 4
        ten = 10.0 ** math.floor(math.log10(rough))
        step = next(head * ten for head in (1, 2, 5, 10) if head * ten >= rough * 0.999)
        values = [step * n for n in range(math.ceil(low / step - 1e-9), math.floor(high / step + 1e-9) + 1)]
    return [(value, f"{value:,.10g}") for value in values]


def share_of(axis: Axis, value: float) -> float:
    """Return the position of a value on an axis, from 0 to 1."""
    low = axis.low or 0.0
    high = axis.high or 1.0
    if axis.is_log:
        return math.log(max(value, low) / low) / math.log(high / low)
    return (value - low) / (high - low)


def svg(figure: Figure, others: Sequence[Figure] = ()) -> str:
    """Render a chart as SVG, on axes shared with the same chart from other runs."""
    panels = [replace(panel, series=tuple(map(downsample, panel.series))) for panel in figure.panels]
    figure = replace(figure, panels=tuple(panels))
    drawn = [f'<text class="head" x="12" y="20">{html.escape(figure.title)}</text>']
    boxes = []
    top = 30
    for index, panel in enumerate(panels):
        settled = with_limits(
            panel, [other_panel.panels[index] for other_panel in others if index < len(other_panel.panels)]
        )
        parts, box = _panel(settled, top)
        drawn += parts
        boxes.append({**box, "x": [settled.x.low, settled.x.high], "y": [settled.y.low, settled.y.high]})
        top = box["bottom"] + 44
    data = {**_as_dict(figure), "boxes": boxes}
    compact = json.dumps(data, ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_as_dict)
    metadata = html.escape(compact, quote=False)
    label = html.escape(f"{figure.title}. {figure.says}")
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" class="chart" viewBox="0 0 {WIDTH} {top}" role="img" '
        f'aria-label="{label}">'
        f"<style>{STYLE}</style><metadata>{metadata}</metadata>" + "".join(drawn) + "</svg>\n"
    )


def _as_dict(part: Figure | Panel | Axis | Series) -> dict[str, Any]:
    """Return the fields of a chart's part. `dataclasses.asdict` would copy every point."""
    return {field.name: getattr(part, field.name) for field in fields(part)}


def _panel(panel: Panel, top: int) -> tuple[list[str], dict[str, int]]:
    """Return the SVG elements of a panel that starts at `top`, and the bounding box of its plot."""
    named = [series for series in panel.series if series.label]
    shown = ticks(panel.y)
    left = 14 + int(LETTER * max([4, *(len(label) for _, label in shown)]))
    above = top + 16 + 18 * (len(named) > 1) + 10 * any(series.notes for series in panel.series)
    height = ROW * len(panel.y.names) if panel.y.names else PLOT
    box = {"left": left, "right": WIDTH - 16, "top": above + 8, "bottom": above + 8 + height}
    parts = [f'<text x="12" y="{top + 12}">{html.escape(panel.y.label)}</text>']
    if not any(series.points for series in panel.series):
        middle = (box["top"] + box["bottom"]) // 2
        return [f'<text class="mid" x="{WIDTH // 2}" y="{middle}">{html.escape(panel.empty)}</text>'], box

    def x(value: float) -> float:
        return round(box["left"] + share_of(panel.x, value) * (box["right"] - box["left"]), 1)

    def y(value: float) -> float:
        share = share_of(panel.y, value)
        return round(box["top"] + (share if panel.y.names else 1 - share) * height, 1)

    at = 12.0
    for number, one in enumerate(named if len(named) > 1 else ()):
        parts.append(f'<rect class="bar s{number % COLOURS}" x="{at:.0f}" y="{top + 21}" width="9" height="9" rx="2"/>')
        parts.append(f'<text x="{at + 13:.0f}" y="{top + 30}">{html.escape(one.label)}</text>')
        at += 26 + LETTER * len(one.label)
    for value, label in shown:
        parts.append(f'<path class="grid" d="M{box["left"]} {y(value)}H{box["right"]}"/>')
        parts.append(f'<text class="end" x="{box["left"] - 6}" y="{y(value) + 4}">{html.escape(label)}</text>')
    is_whole = all(value % 1 == 0 for series in panel.series for value, _ in series.points)
    for value, label in ticks(panel.x):
        if is_whole and "." in label and not panel.x.names:
            continue
        parts.append(f'<text class="mid" x="{x(value)}" y="{box["bottom"] + 16}">{html.escape(label)}</text>')
    parts.append(f'<text class="end" x="{box["right"]}" y="{box["bottom"] + 32}">{html.escape(panel.x.label)}</text>')
    for number, (value, label) in enumerate(panel.marks):
        side, shift = ("end", -4) if share_of(panel.x, value) > 0.5 else ("", 4)
        parts.append(f'<path class="mark" d="M{x(value)} {box["top"]}V{box["bottom"]}"/>')
        parts.append(
            f'<text class="{side}" x="{x(value) + shift}" '
            f'y="{box["top"] + 14 + 16 * number}">{html.escape(label)}</text>'
        )
    for number, one in enumerate(panel.series):
        parts += _marks(one, f"s{number % COLOURS}{stroke_of(panel, number)}", x, y, box)
    return parts, box


def stroke_of(panel: Panel, number: int) -> str:
    """Return the CSS class that keeps a line visible where others have the same values: wide below, dashed on top."""
    if sum(series.kind in {"line", "step"} for series in panel.series) < 2:
        return ""
    return " under" if number == 0 else " over" if number > 1 else ""


def _marks(one: Series, colour: str, x: Any, y: Any, box: Mapping[str, int]) -> Iterable[str]:
    """Yield the SVG elements of a series."""
    match one.kind:
        case "dots":
            yield from (f'<circle class="dot {colour}" cx="{x(a)}" cy="{y(b)}" r="3"/>' for a, b in one.points)
        case "linked dots":
            for kind in ("line", "dots"):
                yield from _marks(replace(one, kind=kind), colour, x, y, box)
        case "ranges":
            for start in range(0, len(one.points), 2):
                yield from _marks(replace(one, kind="line", points=one.points[start : start + 2]), colour, x, y, box)
        case "bars":
            gaps = [b[0] - a[0] for a, b in zip(one.points, one.points[1:], strict=False)]
            wide = 0.8 * min([x(a + gap) - x(a) for (a, _), gap in zip(one.points, gaps, strict=False)] + [60.0])
            for index, (a, b) in enumerate(one.points):
                yield (
                    f'<rect class="bar {colour}" x="{x(a) - wide / 2:.1f}" y="{y(b)}" width="{wide:.1f}" '
                    f'height="{box["bottom"] - y(b):.1f}" rx="2"/>'
                )
                if index < len(one.notes) and LETTER * len(one.notes[index]) < wide + 8:
                    yield f'<text class="mid" x="{x(a)}" y="{y(b) - 4:.1f}">{html.escape(one.notes[index])}</text>'
        case _:
            way = [f"{x(a)} {y(b)}" for a, b in one.points]
            if one.kind == "step":
                way = [
                    f"{x(a)} {y(b)}H{x(after[0])}"
                    for (a, b), after in zip(one.points, [*one.points[1:], one.points[-1]], strict=True)
                ]
            if way:
                yield f'<path class="way {colour}" d="M{"L".join(way)}"/>'


def read(folder: Path) -> list[Figure]:
    """Read the charts in a directory, smallest first, ignoring other SVG files. Raise OSError if reading fails."""
    matches = (
        re.search(r"<metadata>(\{[^<]*\})</metadata>", file.read_text(errors="replace", encoding="utf-8"))
        for file in sorted(folder.glob("*.svg"))
    )
    figures = [_figure(json.loads(html.unescape(one[1]))) for one in matches if one]
    return sorted(figures, key=lambda one: len(one.panels))


def _figure(data: Mapping[str, Any]) -> Figure:
    panels = [
        Panel(
            Axis(**{**panel["x"], "names": tuple(panel["x"]["names"])}),
            Axis(**{**panel["y"], "names": tuple(panel["y"]["names"])}),
            tuple(
                Series(each["label"], each["kind"], each["points"], tuple(each["notes"])) for each in panel["series"]
            ),
            tuple((value, label) for value, label in panel["marks"]),
            panel["empty"],
        )
        for panel in data["panels"]
    ]
    return Figure(data["name"], data["title"], data["says"], tuple(panels))

"""PNG export of charts, for pasting into documents. It requires matplotlib, which nodes do not install."""

import logging
from collections.abc import Sequence
from importlib import import_module
from itertools import pairwise
from pathlib import Path
from typing import Any

from netsim.results.chart import Figure, Panel, stroke_of, ticks, with_limits


def can_draw() -> bool:
    """Return whether matplotlib is installed."""
    try:
        import_module("matplotlib")
    except ImportError:
        return False
    return True


def draw(folder: Path, figures: Sequence[Figure]) -> None:
    """Write each chart to a directory as PNG, if matplotlib is installed. Raise OSError if writing fails."""
    if not figures or not can_draw():
        return
    # On its first run, a slow machine would print that it is building a font cache, in the middle of the summary.
    logging.getLogger("matplotlib.font_manager").setLevel(logging.ERROR)
    import matplotlib as mpl

    mpl.use("Agg")
    from matplotlib import pyplot as plt

    for figure in figures:
        rows = len(figure.panels)
        sheet, grid = plt.subplots(rows, figsize=(7, 1 + 2.8 * rows), layout="constrained", squeeze=False)
        sheet.suptitle(figure.title, fontsize=11)
        for axes, panel in zip(grid[:, 0], figure.panels, strict=True):
            _panel(axes, with_limits(panel))
        sheet.savefig(folder / f"{figure.name}.png", dpi=110)
        plt.close(sheet)


def _panel(axes: Any, panel: Panel) -> None:
    if not any(series.points for series in panel.series):
        axes.text(0.5, 0.5, panel.empty, transform=axes.transAxes, ha="center", va="center", color="0.4")
        axes.set_axis_off()
        return
    for number, one in enumerate(panel.series):
        xs, ys = zip(*one.points, strict=True) if one.points else ((), ())
        match one.kind:
            case "bars":
                axes.bar(
                    xs,
                    ys,
                    0.8 * min([b - a for a, b in pairwise(xs)] or [1]),
                    alpha=0.7,
                    label=one.label,
                )
            case "dots":
                axes.scatter(xs, ys, s=20, alpha=0.8, color=f"C{number}", clip_on=False, zorder=3, label=one.label)
            case "linked dots":
                axes.plot(xs, ys, marker="o", color=f"C{number}", clip_on=False, label=one.label)
            case "ranges":
                axes.vlines(xs[::2], ys[::2], ys[1::2], color=f"C{number}", clip_on=False, label=one.label)
            case kind:
                styles: dict[str, dict[str, Any]] = {
                    " under": {"linewidth": 7, "alpha": 0.35},
                    " over": {"dashes": (3, 4 * number - 5)},
                }
                stroke = styles.get(stroke_of(panel, number), {})
                axes.plot(xs, ys, drawstyle="steps-post" if kind == "step" else "default", label=one.label, **stroke)
    for name, axis in (("x", panel.x), ("y", panel.y)):
        axes.set(
            **{
                f"{name}scale": "log" if axis.is_log else "linear",
                f"{name}label": axis.label,
                f"{name}lim": (axis.low, axis.high),
            }
        )
        shown = ticks(axis)
        axes.tick_params(axis=name, which="minor", length=0, labelsize=0)
        axes.set(**{f"{name}ticks": [value for value, _ in shown], f"{name}ticklabels": [label for _, label in shown]})
    if panel.y.names:
        axes.invert_yaxis()
    axes.grid(visible=True, alpha=0.25)
    axes.spines[["top", "right"]].set_visible(False)
    if len(panel.series) > 1:
        axes.legend(frameon=False)

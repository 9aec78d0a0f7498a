"""PNG export of charts, for pasting into documents. It requires Pillow, which nodes do not install.

A PNG file is a picture of the SVG chart, so only netsim.results.chart decides the layout. That module uses four kinds
of elements, and paths of straight lines.
"""

import html
import math
import re
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from importlib import import_module
from itertools import pairwise
from pathlib import Path
from typing import Any, Final, TypeAlias

from netsim.results.chart import STYLE, WIDTH, Figure, svg

_Point: TypeAlias = tuple[float, float]

_ZOOM: Final = 2
"""Pixels per unit of the SVG chart."""
_FINE: Final = 2 * _ZOOM
"""Pillow does not smooth edges, so shapes are drawn at twice the size and then reduced."""
_COLOURS: Final = dict(re.findall(r"--(\w+):(#\w+)", STYLE.partition("@media")[0]))
_ELEMENT: Final = re.compile(r"<(text|path|rect|circle) ([^>]*)>([^<]*)")


def can_draw() -> bool:
    """Return whether Pillow is installed."""
    try:
        import_module("PIL")
    except ImportError:
        return False
    return True


def draw(folder: Path, figures: Sequence[Figure]) -> None:
    """Write each chart to a directory as PNG, if Pillow is installed. Raise OSError if writing fails."""
    if can_draw():
        for figure in figures:
            _render(svg(figure)).save(folder / f"{figure.name}.png", compress_level=2)


def _render(chart: str) -> Any:
    from PIL import Image, ImageDraw

    elements = [
        (tag, dict(re.findall(r'(\w+)="([^"]*)"', attributes)), html.unescape(text))
        for tag, attributes, text in _ELEMENT.findall(chart)
    ]
    height = int(re.findall(r'viewBox="0 0 \d+ (\d+)"', chart)[0])
    image = Image.new("RGB", (_FINE * WIDTH, _FINE * height), _COLOURS["paper"])
    canvas = ImageDraw.Draw(image, "RGBA")
    for tag, attributes, _ in elements:
        if tag != "text":
            _draw_shape(canvas, tag, attributes)
    image = image.reduce(_FINE // _ZOOM)
    canvas = ImageDraw.Draw(image)
    for tag, attributes, text in elements:
        if tag == "text":
            style = attributes.get("class")
            position = _ZOOM * float(attributes["x"]), _ZOOM * float(attributes["y"])
            anchor = "rs" if style == "end" else "ms" if style == "mid" else "ls"
            colour = _COLOURS["ink" if style == "head" else "quiet"]
            canvas.text(position, text, colour, _font(), anchor, stroke_width=_ZOOM, stroke_fill=_COLOURS["paper"])
    return image


@cache
def _font() -> Any:
    from PIL import ImageFont

    try:
        return ImageFont.truetype("DejaVuSans.ttf", 11 * _ZOOM, layout_engine=ImageFont.Layout.BASIC)
    except OSError:  # Pillow's own font has fewer characters
        return ImageFont.load_default(12 * _ZOOM)


def _draw_shape(canvas: Any, tag: str, attributes: Mapping[str, str]) -> None:
    """Draw a shape as STYLE describes its classes: its kind, then its series and its stroke if it has them."""
    kind, series, stroke, *_ = *attributes["class"].split(), "", ""
    colour = _COLOURS[f"c{series[1:]}" if series else "line" if kind == "grid" else "quiet"]

    def scaled(*names: str) -> list[float]:
        return [_FINE * float(attributes[name]) for name in names]

    if tag == "circle":
        x, y, radius = scaled("cx", "cy", "r")
        canvas.ellipse((x - radius, y - radius, x + radius, y + radius), f"{colour}b3")
    elif tag == "rect":
        x, y, width, height = scaled("x", "y", "width", "height")
        canvas.rectangle((x, y, x + abs(width), y + max(0, height)), f"{colour}bf")
    elif stroke == "under":
        canvas.line(_corners(attributes["d"]), _lighten(colour), 8 * _FINE, "curve")
    else:
        corners = _corners(attributes["d"])
        pattern = (2, 3) if kind == "mark" else None if not stroke else (2, 12) if series == "s3" else (4, 5)
        for part in [corners] if pattern is None else _dashes(corners, *pattern):
            canvas.line(part, colour, (2 if series else 1) * _FINE, "curve")


def _lighten(colour: str) -> tuple[int, ...]:
    """Return an opaque pale colour. A translucent line would be darker at each of its corners."""
    return tuple(round(0.65 * 255 + 0.35 * level) for level in bytes.fromhex(colour[1:]))


def _corners(path: str) -> list[_Point]:
    """Return the points of an SVG path in pixels."""
    corners: list[_Point] = []
    for command, operands in re.findall(r"([MLHV])([^MLHV]+)", path):
        numbers = [_FINE * float(number) for number in operands.split()]
        x = corners[-1][0] if command == "V" else numbers[0]
        y = corners[-1][1] if command == "H" else numbers[-1]
        if corners[-1:] != [(x, y)]:
            corners.append((x, y))
    return corners


def _dashes(corners: Sequence[_Point], dash: int, gap: int) -> Iterator[list[_Point]]:
    """Yield the ends of each dash along a path. A dash that passes a corner is split there."""
    passed = 0.0
    period = _FINE * (dash + gap)
    for (x, y), (to_x, to_y) in pairwise(corners):
        length = math.hypot(to_x - x, to_y - y)
        for start in range(int(passed // period) * period, math.ceil(passed + length), period):
            shares = max(0.0, start - passed) / length, min(length, start + _FINE * dash - passed) / length
            if shares[0] < shares[1]:
                yield [(x + share * (to_x - x), y + share * (to_y - y)) for share in shares]
        passed += length

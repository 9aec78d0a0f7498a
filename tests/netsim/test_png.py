"""PNG files show what the SVG charts do."""

from itertools import groupby

import pytest
from PIL import Image, ImageFont

from netsim.results import png
from netsim.results.chart import WIDTH, Axis, Figure, Panel, Series

WHITE = (255, 255, 255)
LEFT, RIGHT, TOP, BOTTOM = 42, WIDTH - 16, 54, 214
"""The plot of a chart without a legend, in the SVG's units."""


def draw(folder, *series, title="title"):
    png.draw(folder, [Figure("chart", title, "caption", (Panel(Axis("x", 0, 10), Axis("y", 0, 10), series),))])
    with Image.open(folder / "chart.png") as image:
        return image.copy()


def colour_at(image, x, y):
    return image.getpixel((round(2 * (LEFT + x / 10 * (RIGHT - LEFT))), round(2 * (BOTTOM - y / 10 * (BOTTOM - TOP)))))


def is_blue(colour):
    return colour[2] - colour[0] > 60


@pytest.mark.parametrize(
    ("kind", "points", "covered", "free"),
    [
        ("line", [(1, 1), (9, 9)], (3, 3), (3, 1)),
        ("step", [(1, 1), (9, 9)], (3, 1), (3, 3)),
        ("dots", [(1, 1), (9, 9)], (9, 9), (3, 3)),
        ("linked dots", [(1, 1), (9, 9)], (3, 3), (3, 1)),
        ("bars", [(1, 1), (9, 9)], (9, 3), (1, 3)),
        ("ranges", [(3, 1), (3, 4), (6, 6), (6, 9)], (3, 3), (6, 3)),
    ],
)
def test_each_kind_of_series_is_drawn_where_its_values_are(kind, points, covered, free, tmp_path):
    image = draw(tmp_path, Series("", kind, points))
    assert is_blue(colour_at(image, *covered))
    assert colour_at(image, *free) == WHITE


def test_third_line_is_dashed_however_close_its_points_are(tmp_path):
    lines = [Series("", "line", [(x / 50, y) for x in range(501)]) for y in (1, 2, 7)]
    image = draw(tmp_path, *lines)
    is_drawn = [colour_at(image, x / 70, 7)[0] < 128 for x in range(700)]
    assert sum(drawn for drawn, _ in groupby(is_drawn)) == pytest.approx((RIGHT - LEFT) / 9, abs=1)


@pytest.mark.parametrize("has_system_font", [True, False])
def test_title_is_drawn_with_either_font(has_system_font, tmp_path, monkeypatch):
    def truetype(font, *arguments, load=ImageFont.truetype, **options):
        if isinstance(font, str) and not has_system_font:
            raise OSError("cannot open resource")
        return load(font, *arguments, **options)

    monkeypatch.setattr(ImageFont, "truetype", truetype)
    monkeypatch.setattr(png, "_font", png._font.__wrapped__)
    titles = [draw(tmp_path, title=title).crop((0, 0, 2 * WIDTH, 50)).tobytes() for title in ("", "<rect & Zoë", "<")]
    assert len({*titles}) == 3

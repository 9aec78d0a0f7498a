"""Redaction before encoding: rectangle geometry, window stacking and matching rules."""

import random
from collections.abc import Iterable
from itertools import product

from pipeline.sources.rectangles import Rect
from pipeline.sources.x11.covered_windows import RedactionRules
from pipeline.sources.x11.stacking import Stack, _Window

SIDE = 12


def cells(rects: Iterable[Rect]) -> set[tuple[int, int]]:
    return {cell for one in rects for cell in product(range(one.left, one.right), range(one.top, one.bottom))}


def random_rect(rng: random.Random) -> Rect:
    left, top = rng.randrange(SIDE), rng.randrange(SIDE)
    return Rect(left, top, rng.randrange(left, SIDE + 1), rng.randrange(top, SIDE + 1))


def test_rectangle_operations_match_set_operations_on_cells() -> None:
    rng = random.Random(1)
    for _ in range(500):
        one, other = random_rect(rng), random_rect(rng)
        parts = [*one.without(other)]
        assert cells(parts) == cells([one]) - cells([other])
        assert sum(len(cells([part])) for part in parts) == len(cells(parts))
        assert cells([one.within(other)]) == cells([one]) & cells([other])
        assert cells([one]) <= cells([one.rounded()])


def test_exactly_the_visible_parts_of_hidden_windows_are_covered() -> None:
    rng, screen = random.Random(2), Rect(0, 0, SIDE, SIDE)
    for _ in range(300):
        stack, top = Stack(alone=rng.random() < 0.5), dict[tuple[int, int], bool]()
        shown = dict.fromkeys(cells([screen]), stack._alone)
        for number in range(1, 6):
            rect, is_hidden, solid = random_rect(rng), rng.random() < 0.4, random_rect(rng)
            one = _Window(rect, rng.random() < 0.8, is_hidden, [solid.within(Rect(0, 0, *rect.size))])
            stack.windows[number] = one
            if one.is_shown:
                over = [rect] if is_hidden else [part.moved(rect.left, rect.top) for part in one.solid]
                top |= dict.fromkeys(cells(over), is_hidden)
        assert cells(stack.covers(screen)) == {cell for cell, hides in (shown | top).items() if hides}


def test_windows_are_restacked_as_the_server_reports() -> None:
    stack = Stack(alone=False)
    stack.windows = {number: _Window(Rect(0, 0, 1, 1)) for number in (1, 2, 3, 4)}
    for window, above, order in (
        (4, 0, [4, 1, 2, 3]),
        (1, 3, [4, 2, 3, 1]),
        (3, 4, [4, 3, 2, 1]),
        (4, None, [3, 2, 1, 4]),
    ):
        stack.put(window, above)
        assert [*stack.windows] == order


def test_windows_are_hidden_by_class_title_or_application_allowlist() -> None:
    some = RedactionRules(windows=("KeePass*", "*my bank*"))
    assert some.hides(["keepassxc"], [""])
    assert some.hides(["firefox"], ["My Bank – Firefox"])
    assert not some.hides(["firefox"], ["News"])
    only = RedactionRules(applications=("firefox",))
    assert not only.hides(["Firefox"], [""])
    assert only.hides(["xterm"], ["firefox"])  # any program can set any title
    assert only.hides([], [""])
    for one in (some, only, RedactionRules(zones=((1, 2, 3, 4),))):
        assert RedactionRules.read(one.text()) == one
    assert RedactionRules().text() == ""

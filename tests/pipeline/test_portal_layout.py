"""The arrangement of a portal's streams in one picture, and of a policy's zones in it."""

from itertools import combinations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pipeline.sources.portal.layout import PortalStream, arrange
from pipeline.sources.rectangles import Rect
from pipeline.sources.x11.display import NoDisplayError
from pipeline.sources.zones import locate_zones


def test_monitors_of_one_scale_keep_their_layout() -> None:
    streams = [PortalStream(1, (-1280, 200), (1280, 720)), PortalStream(2, (0, 0), (1280, 720))]
    assert arrange(streams, [(1920, 1080)] * 2) == [Rect(0, 300, 1920, 1380), Rect(1920, 0, 3840, 1080)]


def test_streams_without_positions_stand_side_by_side() -> None:
    streams = [PortalStream(1, None, (800, 600)), PortalStream(2, None, None)]
    assert arrange(streams, [(800, 600), (640, 480)]) == [Rect(0, 0, 800, 600), Rect(800, 0, 1440, 480)]


@given(
    st.lists(st.tuples(st.integers(-3, 3), st.integers(-3, 3), st.sampled_from([1, 1.25, 2])), min_size=1, max_size=5)
)
def test_no_monitor_hides_another(monitors: list[tuple[int, int, float]]) -> None:
    streams = [PortalStream(1, (400 * x, 300 * y), (800, 600)) for x, y, _ in monitors]
    sizes = [(int(800 * scale), int(600 * scale)) for _, _, scale in monitors]
    rects = arrange(streams, sizes)
    assert [rect.size for rect in rects] == sizes
    assert (min(rect.left for rect in rects), min(rect.top for rect in rects)) == (0, 0)
    assert all(one.within(other).is_empty for one, other in combinations(rects, 2))


def test_zone_covers_every_pixel_that_it_touches() -> None:
    logical, rect = Rect(1000, 0, 2280, 720), Rect(50, 0, 1970, 1080)
    assert locate_zones([(1001, 1, 2, 2), (0, 0, 1000, 720)], logical, rect) == [Rect(51, 1, 55, 5)]


def test_zones_are_refused_if_the_monitor_has_no_position() -> None:
    assert locate_zones([], None, Rect(0, 0, 8, 8)) == []
    with pytest.raises(NoDisplayError, match="does not say where its monitors are"):
        locate_zones([(0, 0, 1, 1)], None, Rect(0, 0, 8, 8))

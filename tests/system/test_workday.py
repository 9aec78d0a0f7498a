"""One round of the long check of a shared desktop, and the rules by which it judges the picture."""

import pytest

from tests.system.freezes import PictureWatch
from tests.system.workday import run

pytestmark = pytest.mark.system


@pytest.mark.long
async def test_a_guest_works_through_delay_and_stalls() -> None:
    day = await run(0, seed=1, browser="chromium")
    assert day.faults == [], day.summary()
    assert day.watch.recoveries, day.summary()


def watch_with_a_stall() -> PictureWatch:
    watch = PictureWatch()
    watch.drawn, watch.stalls = [float(second) for second in range(100)], [(10.0, 20.0)]
    return watch


def test_a_picture_that_returns_after_a_stall_is_timed() -> None:
    watch = watch_with_a_stall()
    for now, value, is_stale in ((10, 9, False), (21, 9, True), (22, 15, True), (23, 21, False)):
        watch.observe(now, value, is_stale=is_stale)
    assert watch.recoveries == [3]


@pytest.mark.parametrize(
    ("now", "value", "is_stale", "fault"),
    [(36, 9, True, "frozen"), (36, -1, True, "frozen"), (19, 9, False, "not marked"), (30, 100, False, "never showed")],
)
def test_a_wrong_picture_is_noticed(now: float, value: int, is_stale: bool, fault: str) -> None:
    with pytest.raises(AssertionError, match=fault):
        watch_with_a_stall().observe(now, value, is_stale=is_stale)

"""A short run of the desktop soak test. `./lucid desktop` runs it for longer."""

import pytest

from tests.system.day import EVENTS, run

pytestmark = [pytest.mark.system, pytest.mark.long]


async def test_recording_is_accurate_across_resize_suspend_lock_and_logout() -> None:
    day = await run(0, seed=18, rest=(1, 2))
    assert day.wrong == [], day.summary()
    assert sorted(event for event, _, _ in day.done) == sorted(EVENTS), day.summary()
    assert day.away, f"no frame with a clock: {day.summary()}"

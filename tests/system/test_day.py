"""A short day at a desktop; `./lucid desktop` makes it longer."""

import pytest

from tests.system.day import EVENTS, run

pytestmark = [pytest.mark.system, pytest.mark.long]


async def test_a_recording_is_true_through_all_that_happens_to_a_desktop() -> None:
    day = await run(0, seed=18, rest=(1, 2))
    assert day.wrong == [], day.summary()
    assert sorted(event for event, _, _ in day.done) == sorted(EVENTS), day.summary()
    assert day.away, f"no frame with a clock: {day.summary()}"

"""Kill −9 the recorder of a real desktop; `./lucid crash` does it more often."""

import pytest

from tests.system.crash import PROMISE_MS, crash_rounds

pytestmark = pytest.mark.system


async def test_a_killed_recorder_leaves_a_valid_session() -> None:
    outcome = await crash_rounds(2, seed=20261123)
    assert (outcome.broken, outcome.rounds) == ([], 2)


@pytest.mark.long
async def test_nothing_older_than_two_seconds_is_lost_when_the_recorder_is_killed() -> None:
    outcome = await crash_rounds(8, seed=20261123)
    assert outcome.broken == []
    assert outcome.rounds == 8
    assert len(outcome.lost_ms) >= 4, outcome.summary()
    assert max(outcome.lost_ms) <= PROMISE_MS
    assert max(outcome.chunks) > 2, "no kill fell behind a cut"

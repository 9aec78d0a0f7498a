"""Kill the recorder of a real desktop with SIGKILL. `./lucid crash` runs more rounds."""

import pytest

from tests.system.crash import PROMISE_MS, crash_rounds

pytestmark = pytest.mark.system


async def test_killed_recorder_leaves_valid_session() -> None:
    outcome = await crash_rounds(2, seed=20261123)
    assert (outcome.broken, outcome.rounds) == ([], 2)


@pytest.mark.long
async def test_killed_recorder_loses_at_most_two_seconds() -> None:
    outcome = await crash_rounds(8, seed=20261123)
    assert outcome.broken == []
    assert outcome.rounds == 8
    assert len(outcome.lost_ms) >= 4, outcome.summary()
    assert max(outcome.lost_ms) <= PROMISE_MS
    assert max(outcome.chunks) > 2, "no kill fell behind a cut"

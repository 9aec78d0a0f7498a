"""Running daemons whose system clock is set wrongly and then corrected."""

from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.node.recorders import Recorder
from tests.system.homes import Homes, typed
from tests.system.machine_clocks import MachineClocks

pytestmark = [pytest.mark.system, pytest.mark.wall_clock]

HOUR_S = 3_600
YEAR_S = 365 * 24 * HOUR_S


@pytest.mark.parametrize(
    "steps", [(HOUR_S,), pytest.param((3 * YEAR_S, -3 * YEAR_S, -HOUR_S), marks=pytest.mark.long)], ids=str
)
async def test_founder_with_a_wrong_clock_is_blamed_and_recovers(tmp_path: Path, steps: tuple[int, ...]) -> None:
    homes = Homes(tmp_path)
    homes.make([0, 1, 2], "slot_s=1", "rank_ms=100", "vote_ms=601", "hour_slots=4", "era_hours=3")
    clocks = MachineClocks(tmp_path / "clocks")
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(homes.daemon(0, clocks.prefix))
        for number in (1, 2):
            await stack.enter_async_context(homes.daemon(number))
        founder = (await homes.until(0, lambda status: status["chain"]["registered"] == 3))[-1]["node"]
        await homes.met([0, 1, 2])
        recorder = stack.enter_context(Recorder(homes.path(0)))
        for step in steps:
            clocks.set_wrong_by(step)
            recorder.give(200_000)
            await homes.until(0, lambda status: status["chain"]["clock_verdict"] == "outvoted")
            seen = await homes.until(1, lambda status: founder in status["chain"]["clock_dissenters"])
            assert seen[-1]["chain"]["on_time"]
            clocks.set_wrong_by(0)
            now = (await homes.until(0, lambda status: status["chain"]["on_time"]))[-1]["hour"]
            # The founder is the only voter, so finality shows that its journal holds no future vote.
            await homes.until(1, lambda status, now=now: status["chain"]["final_hour"] >= now)  # type: ignore[misc]
        assert recorder.end() == 0
        assert (await typed(homes.path(0), "verify", recorder.session))["complete"]
        assert (await homes.until(0, lambda status: True))[-1]["failures"] == {}


async def test_only_voter_that_starts_ahead_of_new_members_signs_nothing(tmp_path: Path) -> None:
    """The era outlasts the test, so the registry holds only the founder."""
    homes = Homes(tmp_path)
    homes.make([0, 1, 2], "slot_s=1", "rank_ms=100", "vote_ms=601", "hour_slots=4", "era_hours=200", "month_hours=200")
    clocks = MachineClocks(tmp_path / "clocks")
    clocks.set_wrong_by(240)
    async with homes.daemon(1), homes.daemon(2):
        async with homes.daemon(0):
            await homes.met([0, 1, 2])
            await homes.until(1, lambda status: status["chain"]["final_hour"] > 0)
        async with homes.daemon(0, clocks.prefix):
            future = (await homes.until(0, lambda status: len(status["peers"]) == 2))[-1]["hour"]
            await homes.until(0, lambda status: status["hour"] > future + 3)
            # While only one member's response counts, the verdict is a tie. The node signs in neither case.
            seen = await homes.until(0, lambda status: status["chain"]["clock_verdict"] == "outvoted")
            assert not any(status["chain"]["on_time"] for status in seen), seen
        async with homes.daemon(0):
            now = (await homes.until(1, bool))[-1]["hour"]
            seen = await homes.until(1, lambda status: status["chain"]["final_hour"] > now)
            assert seen[-1]["chain"]["final_hour"] < future, "the journal holds a future signature"

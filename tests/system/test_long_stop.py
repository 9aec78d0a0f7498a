"""Real daemons answer and show their progress while they catch up on a year without blocks."""

import tempfile
from pathlib import Path

import pytest

from node.network_spec.network_file import Timing
from tests.system.old_network import Founder, OldNetwork

pytestmark = [pytest.mark.system, pytest.mark.long]

BEFORE = 50
SLOTS = BEFORE + 4 * 8_760


class ReturningFounder(Founder):
    """A voter that halts, and later publishes a few blocks that are not final yet."""

    def run(self, slots):
        super().run(BEFORE)
        if slots > BEFORE:
            self._timers.clear()
            self._now = self.participant.start_of(slots - 4)
            super().run(slots)


async def test_restarted_and_returning_daemons_show_progress_and_reach_the_head(monkeypatch):
    monkeypatch.setattr("tests.system.old_network.Founder", ReturningFounder)
    with tempfile.TemporaryDirectory(prefix="stop") as name:
        network = OldNetwork(Path(name))
        await network.create(SLOTS, Timing(4, 4, 6, 600, 100, 650, 30))
        founder = await network.write_chain(0)
        assert founder.participant.head().slot > BEFORE > 4 * founder.participant.final.hour
        await network.add(1)
        await network.write_chain(1, slots=BEFORE)
        async with network.daemon(0):
            await network.reaches(0, founder)
            async with network.daemon(1):
                statuses = await network.reaches(1, founder)
        problems = [status["chain"]["finality"].get("own_problem", {}) for status in statuses]
        percents = [problem["percent"] for problem in problems if "percent" in problem]
        assert len({*percents}) >= 3, problems
        assert all(problem.get("cause") != "stuck" for problem in problems)
        assert network.log(0).index("chain.catching_up") < network.log(0).index("node.up")
        assert "chain.catching_up" in network.log(1)
        assert not any("part.failed" in network.log(number) for number in range(2))

"""Real daemons publish and finalise blocks with their observations of each other, and a killed daemon catches up."""

import signal
import tempfile
from dataclasses import replace
from pathlib import Path

import pytest

from node.network_spec.network_file import TIMINGS, Carrier, Mode
from node.testbed.devnet import devnet, run_daemon
from tests.system.homes import Reply, connected, poll_until, typed

pytestmark = [pytest.mark.system, pytest.mark.wall_clock]

TIMING = replace(TIMINGS[Mode.DEVNET], slot_s=2, rank_ms=150, vote_ms=1_200)
"""Epochs of 8 s."""


async def test_daemons_agree_on_blocks_and_credited_work() -> None:
    with tempfile.TemporaryDirectory(prefix="dn-") as name:
        async with devnet(Path(name) / "net", 3, Carrier.LOOPBACK, TIMING) as net:
            await connected(net)
            homes = [one.home.path for one in net.nodes]
            statuses = [
                (await poll_until(home, lambda status: status["chain"]["final_hour"] >= 2))[-1] for home in homes
            ]
            assert len({status["chain"]["era"] for status in statuses}) == 1

            await poll_until(
                homes[0], lambda status: status["may_vote"], "governance"
            )  # once the founder has registered
            votes = await typed(homes[0], "governance", "list")
            assert (votes["eligible"], votes["may_vote"], votes["proposals"]) == (1, True, [])
            refused = await typed(homes[1], "governance", "propose", "cooldownSlots", "24", expected=1)
            assert "three complete payout periods" in refused["error"], "nobody has admitted this node"

            # One node is killed, misses blocks and catches up, without contradicting anything that it signed.
            killed = net.nodes[2]
            killed.running.signal(signal.SIGKILL)
            await killed.running.wait()
            final = statuses[0]["chain"]["final_hour"] + 2
            await poll_until(homes[0], lambda status: status["chain"]["final_hour"] >= final)
            async with run_daemon(killed.home):
                caught = await poll_until(homes[2], lambda status: status["chain"]["final_hour"] >= final)
                assert not caught[-1]["chain"]["doubled"]
                for home in homes:
                    explained = (await poll_until(home, is_credited, "explain"))[-1]
                    assert explained["expelled_hour"] is None
            await poll_until(homes[0], lambda status: status["account"]["lucid"] != "0")
            months = (await typed(homes[0], "earnings"))["months"]
            earned = sum(month["earned_lucid"] for month in months)
            assert 0 < earned * 10**18 <= int(months[-1]["lucid"])


def is_credited(status: Reply) -> bool:
    """Return whether the node is registered and had full uptime in some epoch."""
    return status["registered"] and any(row["uptime"] == 1_000 for row in [*status["hours"], *status["not_settled"]])

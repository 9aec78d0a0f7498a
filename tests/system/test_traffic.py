"""The traffic of real daemons over loopback, compared with the estimate that `status` and `what-if` use."""

import sys
from contextlib import AsyncExitStack
from random import Random

import pytest
import trio

from node.overlay.expected_traffic import audit_traffic
from node.overlay.replica_protocol.limits import ReplicateLimits
from tests.system.homes import Homes

pytestmark = pytest.mark.long
NODES = range(3)
FILM_BYTES = 36_000_000


async def sent_per_epoch(homes, epochs):
    """Return the mean bytes that a node sends per epoch over the next `epochs`."""

    async def sent_at(epoch):
        while (await homes.until(0, lambda _reply: True))[-1]["hour"] < epoch:
            await trio.sleep(0.5)
        return sum([(await homes.until(number, lambda _reply: True))[-1]["traffic"]["sent"] for number in NODES])

    first = (await homes.until(0, lambda _reply: True))[-1]["hour"] + 2
    before = await sent_at(first)
    return (await sent_at(first + epochs) - before) / epochs / len(NODES)


async def test_audit_traffic_of_a_club_matches_the_estimate(tmp_path):
    homes = Homes(tmp_path)
    homes.make(NODES, "slot_s=2", "rank_ms=200", "vote_ms=1201", "hour_slots=3")
    async with AsyncExitStack() as stack:
        for number in NODES:
            await stack.enter_async_context(homes.daemon(number))
        await homes.until(0, lambda status: status["holders"] == status["chain"]["registered"] == len(NODES))
        idle = await sent_per_epoch(homes, 3)
        for number in NODES:
            (film := tmp_path / f"film{number}").write_bytes(Random(number).randbytes(FILM_BYTES))
            home = str(homes.path(number))
            await trio.run_process([sys.executable, "-P", "-m", "node", "--home", home, "record", "--input", film])
        for number in NODES:
            await homes.until(number, lambda status: status["replica_bytes"] >= 2 * FILM_BYTES)
        measured = await sent_per_epoch(homes, 24) - idle
    estimate = audit_traffic(ReplicateLimits(), len(NODES), replicas=6, arriving=0)
    print(f"per node and epoch: {measured:,.0f} bytes beyond {idle:,.0f} when idle; {sum(estimate):,.0f} = {estimate}")
    # An owner earns the credit for its first download of a whole replica only after several turns.
    assert 0.75 * (sum(estimate) - estimate.downloads) < measured < 1.15 * sum(estimate)

"""The walkthrough of docs/reference/voters.md on a devnet: a proposal made with commands changes when
blocks are published.
"""

import signal
import tempfile
import time
from pathlib import Path

import pytest
import trio

from consensus.blocks.block import BlockHeader, read_block
from consensus.blocks.compression import expand
from node.health.calls import STATUS
from node.home.data_directory import Home
from node.network_spec.membership import load
from node.network_spec.network_file import Carrier
from node.network_spec.timeline import calendar_of
from node.store.lmdb import LmdbStore
from node.testbed.cli_runner import ask_in_thread
from node.testbed.devnet import devnet
from tests.system.homes import Reply, connected, poll_until, typed

pytestmark = [pytest.mark.long, pytest.mark.wall_clock]

KEY = "slotTimeoutMs"
BEFORE_MS, AFTER_MS = 300, 450
OBSERVED_SLOTS = 24
"""Enough slots for the stopped member to be the first leader of some. The founder then publishes at the next rank."""


def timeout_of(overview: Reply) -> Reply:
    (row,) = (row for row in overview["parameters"] if row["name"] == KEY)
    return row


async def note_heads(home: Path, first_seen: dict[str, int]) -> None:
    """Record when each block is first seen as a node's head, in Unix milliseconds."""
    while True:
        head = (await ask_in_thread(home, STATUS))["chain"]["head"]
        first_seen.setdefault(head, time.time_ns() // 1_000_000)
        await trio.sleep(0.02)


async def stored_headers(home: Home) -> dict[str, BlockHeader]:
    async with LmdbStore.open(home.store) as store:
        return {key[0].hex(): read_block(expand(data)).header async for key, data in store.scan("blocks")}


async def change_timeout(founder: Path, member: Path) -> int:
    """Take a proposal through all its states, and return the time from which its value is in force."""
    listed = timeout_of(await typed(founder, "governance", "list"))
    assert (listed["in_force"], listed["pending"], listed["low"], listed["high"]) == (BEFORE_MS, None, 300, 499)
    refused = await typed(founder, "governance", "propose", KEY, "500", expected=2)
    assert "between 300 and 499" in refused["error"]

    made = await typed(founder, "governance", "propose", KEY, str(AFTER_MS), "--why", "our connections are slow")
    proposal = made["proposal"][:8]
    await typed(founder, "governance", "vote", proposal, "for")
    await poll_until(
        member, lambda overview: [row["state"] for row in overview["proposals"]] == ["ready"], "governance"
    )
    async with trio.open_nursery() as nursery:  # the value may be in force by the time that `execute` is final
        nursery.start_soon(typed, member, "governance", "execute", proposal)
        pending = timeout_of(
            (await poll_until(founder, lambda overview: timeout_of(overview)["pending"], "governance"))[-1]
        )
    assert (pending["in_force"], pending["pending"]) == (BEFORE_MS, AFTER_MS)

    for home in (founder, member):
        await poll_until(home, lambda overview: timeout_of(overview)["in_force"] == AFTER_MS, "governance")
        overview = await typed(home, "governance", "list")
        assert (overview["proposals"][0]["state"], timeout_of(overview)["pending"]) == ("executed", None)
    return pending["pending_from"]


@pytest.mark.timeout(1200)  # it follows a devnet's own timing, which takes about seven minutes
async def test_executed_proposal_delays_the_later_ranks_from_its_era_on() -> None:
    first_seen: dict[str, int] = {}
    with tempfile.TemporaryDirectory(prefix="dn-") as name:
        async with devnet(Path(name) / "net", 2, Carrier.LOOPBACK) as net, trio.open_nursery() as nursery:
            await connected(net)
            founder, member = (node.home for node in net.nodes)
            calendar = calendar_of(load(founder.network)[1])
            await poll_until(founder.path, lambda overview: overview["may_vote"], "governance")
            first_slot = calendar.slot(await change_timeout(founder.path, member.path) + calendar.slot_ms // 2)
            net.nodes[1].running.signal(signal.SIGTERM)
            nursery.start_soon(note_heads, founder.path, first_seen)
            last_epoch = (first_slot + OBSERVED_SLOTS) // calendar.hour_slots
            await poll_until(founder.path, lambda status: status["chain"]["final_hour"] >= last_epoch)
            nursery.cancel_scope.cancel()
        headers = await stored_headers(founder)

    # Load can only delay a block, so the comparison holds on a busy machine.
    delays_per_rank = [
        (first_seen[block] - calendar.began - header.slot * calendar.slot_ms) / header.rank
        for block, header in headers.items()
        if header.rank and header.slot >= first_slot and block in first_seen
    ]
    assert min(delays_per_rank) >= AFTER_MS

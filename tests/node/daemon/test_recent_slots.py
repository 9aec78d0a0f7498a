"""The list of recent slots, on participants that miss their turns, fork and restart."""

from io import StringIO

import pytest

from node.chain.execution.rlp_limits import encode_rlp
from node.daemon import recent_slots
from node.daemon.recent_slots import RecentSlots
from node.runtime.log import EventLog
from tests.consensus.clusters import Cluster


@pytest.fixture(autouse=True)
def _payloads(monkeypatch):
    """A cluster has no EVM, so each block gets an Ethereum header with a quarter of the gas limit."""
    monkeypatch.setattr(recent_slots, "split", lambda _payload: ((), encode_rlp([[*[0] * 10, 3_750_000], []])))


def watching(cluster, number):
    log = StringIO()
    return RecentSlots(cluster.up[number].participant, 1, EventLog(out=log), cluster.now), log


async def follow(cluster, numbers, *views):
    for slot in numbers:
        cluster.run(slot + 1)
        for view in views:
            await view.update(cluster.now)


async def test_absent_leader_is_named_and_a_restart_invents_nothing(monkeypatch):
    monkeypatch.setattr(recent_slots, "SLOTS_MAX", 30)
    cluster = Cluster(4, rules_2_era=0)
    slots, log = watching(cluster, 0)
    cluster.stop(3)
    await follow(cluster, range(1, 41), slots)
    rows = slots.rows(100)
    assert [row["slot"] for row in rows] == list(range(11, 41))
    assert {leader for row in rows for leader in row["missed"]} == {cluster.builder.nodes[3].hex()}
    assert all(log.getvalue().count(f"slot={row['slot']} ") == bool(row["missed"]) for row in rows)
    assert (rows[0]["final"], rows[-1]["final"], slots.newest_block()["fullness"]) == (True, False, 50)
    assert "reorganised" not in log.getvalue()

    cluster.stop(0)
    cluster.start(0)
    again, log = watching(cluster, 0)
    await again.update(cluster.now)
    for before, after in zip(rows, again.rows(100), strict=True):
        assert after in (before, before | {"missed": None})
    assert not log.getvalue()


async def test_slots_are_corrected_after_a_partition():
    cluster = Cluster(4, rules_2_era=0)
    (majority, _), (alone, log) = watching(cluster, 0), watching(cluster, 3)
    await follow(cluster, range(1, 4), majority, alone)
    cluster.sides[3] = 1
    await follow(cluster, range(4, 10), majority, alone)
    assert alone.rows(100) != majority.rows(100)
    cluster.sides[3] = 0
    cluster.meet()
    await follow(cluster, range(10, 20), majority, alone)
    assert alone.rows(100) == majority.rows(100)
    assert log.getvalue().count("chain.reorganised") == 1

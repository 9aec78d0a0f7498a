"""More chunks than a node watches at once: all are placed, renewed, repaired and handed over, with few in memory."""

from dataclasses import replace

import pytest

from consensus.ids import Digest
from consensus.replicas.deposits import read_receipt
from node.overlay.machine import Persist, Send
from node.overlay.replica_protocol.host_messages import Challenged, KeepAtMost, WithdrawChunk
from node.overlay.replicas import custody_table
from node.overlay.replicas.custody_index import HOLDINGS, rebuild
from node.overlay.rows import TransientRows, walk
from tests.node.overlay.replica_steps import OWNER, candidate, copies, counted, custody, offer_of, reply_to, settled
from tests.node.overlay.replica_world import FAST, NETWORK, World

pytestmark = pytest.mark.component
SMALL = replace(FAST, watched_max=12, waiting_max=8, jobs_max=8, era_hours=48)
CHUNKS = 60


@pytest.fixture(autouse=True)
def small_cache(monkeypatch):
    monkeypatch.setattr(custody_table, "CACHED", 4)


def filled(size):
    world = World(size, limits=SMALL)
    world.strike()
    chunks = [world.place(OWNER, b"chunk %d" % number) for number in range(CHUNKS)]
    world.run(3)
    return world, chunks


def run(world, epochs):
    """Run for some hours, supplying each era's registry as the daemon does."""
    for _ in range(epochs):
        for site in world.sites.values():
            world.step(site, "on_registry", world.now // SMALL.epoch_ms // SMALL.era_hours, world.registry)
        world.run(1)


def assert_consistent(world):
    """Assert that the derived rows match a rebuild."""
    for site in world.sites.values():
        rows = site.machine._custodies.rows
        fresh = TransientRows("replicas", site.rows.items())
        list(rebuild(fresh, site.node, NETWORK))
        for kind in ("totals", "held", "short", "owner"):
            assert list(walk(rows, HOLDINGS, (kind,))) == list(walk(fresh, HOLDINGS, (kind,)))


def test_backlog_larger_than_memory_is_placed_then_sampled_within_bounds():
    world, chunks = filled(5)
    assert copies(world, chunks) == counted(world, chunks) == {3}
    run(world, 12)
    for site in world.sites.values():
        site.events.clear()
    run(world, 10)
    table = world.sites[OWNER].machine._custodies
    assert (len(table), len(table.watched) <= SMALL.watched_max) == (CHUNKS, True)
    assert 0 < len(world.sites[OWNER].events_of(Challenged)) <= 10 * SMALL.watched_max
    assert world.rejections() == []
    assert_consistent(world)


def test_samples_cover_most_chunks_and_every_receipt_is_renewed():
    world, chunks = filled(4)
    run(world, CHUNKS + 20)
    passed = {fact.chunk for fact in world.sites[OWNER].events_of(Challenged) if fact.passed}
    assert len(passed) > CHUNKS // 2 > SMALL.watched_max
    slot = world.now // SMALL.epoch_ms * SMALL.hour_slots
    receipts = [one.signed.packed for chunk in chunks for one in custody(world.sites[OWNER], chunk).holders.values()]
    assert min(read_receipt(packed, NETWORK).until for packed in receipts) > slot
    assert world.rejections() == []


@pytest.mark.parametrize("owner_is_online", [True, False])
def test_node_that_fails_samples_is_replaced_for_all_its_chunks(owner_is_online):
    world, chunks = filled(6)
    world.kill(min(world.holders(chunks[0])))
    if not owner_is_online:
        world.kill(OWNER)
    run(world, 45)
    assert min(copies(world, chunks)) >= 3
    assert_consistent(world)


def test_returning_node_counts_again_for_all_its_chunks():
    world, chunks = filled(4)
    away = min(world.holders(chunks[0]))
    world.kill(away)
    run(world, 32)
    assert counted(world, chunks) == {2}
    world.restart(away)
    run(world, 30)
    assert counted(world, chunks) == {3}


def test_node_that_lost_its_disk_is_refilled():
    world, chunks = filled(4)
    run(world, 12)
    site = world.sites[min(world.holders(chunks[0]))]
    site.rows.clear()
    site.disk.clear()
    world.restart(site.node)
    run(world, 36)
    assert copies(world, chunks) == {3}


def test_leaving_node_hands_over_more_chunks_than_it_can_watch():
    world, chunks = filled(5)
    leaver = world.sites[min(world.holders(chunks[0]))]
    assert len(leaver.disk) > 2 * SMALL.watched_max
    for _ in range(40):
        world.step(leaver, "on_command", 0, KeepAtMost(0))
        run(world, 1)
        assert min(copies(world, chunks)) >= 3
    assert leaver.disk == {}


def test_withdrawing_unwatched_chunks_clears_totals():
    world, chunks = filled(4)
    for chunk in chunks:
        world.step(world.sites[OWNER], "on_command", 1, WithdrawChunk(chunk))
    run(world, 1)
    assert all(not site.disk and not site.machine._custodies for site in world.sites.values())
    assert world.sites[OWNER].machine.withdrawals.waiting() == 0
    assert_consistent(world)


def test_restart_does_not_count_as_proof_of_other_replicas():
    world, chunk = settled()
    leaver = world.sites[min(world.holders(chunk))]
    world.step(leaver, "on_command", 0, KeepAtMost(0))
    world.run(0.5)
    assert len(world.holders(chunk)) == 4
    for node in world.holders(chunk).keys() - {leaver.node}:
        world.kill(node)
    world.restart(leaver.node)
    world.step(leaver, "on_command", 0, KeepAtMost(0))
    world.run(3)
    assert leaver.disk


def test_a_node_with_more_than_100_000_chunks_places_and_accepts_more():
    world, chunk = settled()
    site, row = candidate(), world.sites[OWNER].rows["at", chunk]
    row = row.replace(OWNER, site.node)  # signatures are not checked when a row is read
    names = sorted(Digest(number.to_bytes(32, "big")) for number in range(100_001))
    site.rows = {("at", name): row.replace(chunk, name) for name in names}
    site.world.restart(site.node)
    assert (len(site.machine._custodies), site.machine._custodies.watched) == (100_001, {})
    assert reply_to(site, offer_of(1)).name == "YES"
    done = []
    site.world.do = lambda _site, actions: done.extend(actions)
    site.world.place(site.node, b"one more")
    assert sum(isinstance(action, Send) for action in done) == 3
    assert any(isinstance(action, Persist) for action in done)

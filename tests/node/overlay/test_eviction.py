"""A storage node whose quota shrinks hands over the excess replicas without ever reducing a chunk's replica count."""

import random
from dataclasses import replace

import pytest

from consensus.replicas.terms import StorageTerms
from node.overlay.replica_protocol.host_messages import Lost
from tests.node.overlay.replica_steps import DATA, OWNER, copies_of_each, events, min_replicas, set_quota, settled
from tests.node.overlay.replica_world import FAST, World


def test_leaving_node_is_replaced_before_it_deletes_replica() -> None:
    for owner_is_there in (True, False):
        world, chunk = settled()
        leaver = min(world.holders(chunk))
        if not owner_is_there:
            world.kill(OWNER)
        set_quota(world, leaver, 0)
        assert world.sites[leaver].machine.inventory.count_unplaceable() == 0
        assert min_replicas(world, chunk, 6) == 3
        assert leaver not in world.holders(chunk)
        assert world.sites[leaver].disk == {}
        assert len(world.holders(chunk)) == 3
        world.kill(leaver)
        assert min_replicas(world, chunk, 60) == 3
        assert events(world, Lost) == world.rejections() == []


def test_all_storage_nodes_of_a_chunk_can_leave_at_once() -> None:
    world, chunk = settled()
    first = [*world.holders(chunk)]
    for leaver in first:
        set_quota(world, leaver, 0)
    assert min_replicas(world, chunk, 30) == 3
    assert not set(first) & set(world.holders(chunk))


def test_only_excess_is_evicted_and_raised_quota_stops_eviction() -> None:
    world = World(12)
    world.strike()
    chunks = [world.place(OWNER, DATA + bytes([number])) for number in range(12)]
    world.run(4)
    holder = max(world.sites, key=lambda node: len(world.sites[node].disk))
    before = len(world.sites[holder].disk)
    assert before >= 3
    size = len(DATA) + 1
    set_quota(world, holder, (before - 1) * size)
    world.run(8)
    assert len(world.sites[holder].disk) == before - 1
    set_quota(world, holder, 0)
    set_quota(world, holder, 1 << 40)
    world.run(8)
    assert len(world.sites[holder].disk) >= before - 1
    assert all(len(world.holders(chunk)) >= 3 for chunk in chunks)


def test_unplaceable_replica_stays_unless_disk_is_full() -> None:
    world = World(4)
    world.strike()
    chunk = world.place(OWNER, DATA)
    world.run(4)
    leaver = min(world.holders(chunk))
    set_quota(world, leaver, 0)
    assert min_replicas(world, chunk, 12) == 3
    assert world.sites[leaver].machine.inventory.count_unplaceable() == 1, "and it is known that all have refused"
    for _ in range(12):  # the daemon repeats it, and the lots change with the epoch
        set_quota(world, leaver, 0, at_once=True)
        world.run(1)
    assert len(world.holders(chunk)) == 2
    for node in [*world.holders(chunk)]:
        set_quota(world, node, 0, at_once=True)
    world.run(12)
    assert len(world.holders(chunk)) == 2, "the last two stay"


def test_eviction_resumes_after_restart_once_quota_is_set_again() -> None:
    world, chunk = settled()
    leaver = min(world.holders(chunk))
    set_quota(world, leaver, 0)
    world.run(0.5)
    world.restart(leaver)
    set_quota(world, leaver, 0)
    assert min_replicas(world, chunk, 8) == 3
    assert world.sites[leaver].disk == {}


def shared_chunks(seed: int, holders: int = 3):
    """Return a world in which all holders have the same ten chunks."""
    world = World(holders + 1, seed=seed, limits=replace(FAST, initial_terms=StorageTerms(copies=holders)))
    world.strike()
    chunks = [world.place(OWNER, DATA + bytes([seed, number])) for number in range(10)]
    world.run(4)
    world.kill(OWNER)
    return world, chunks, sorted(world.holders(chunks[0]))


@pytest.mark.parametrize("seed", range(12))
def test_holders_that_free_space_at_the_same_moment_keep_the_last_copy(seed: int) -> None:
    dice = random.Random(seed)
    world, chunks, holders = shared_chunks(seed, 3 + seed % 3)
    kept = dice.choice([0, 3, 7])
    for _ in range(6):
        for node in holders:
            set_quota(world, node, kept * (len(DATA) + 2), at_once=seed % 3 == 0 or seed % 2 == 0)
        world.run(dice.choice([1e-5, 0.5, 1]))
        assert min(copies_of_each(world, chunks)) >= 1
    assert sum(copies_of_each(world, chunks)) < 10 * len(holders)


def test_full_disk_does_not_rely_on_holders_that_have_stopped() -> None:
    world, chunks, (last, *others) = shared_chunks(1)
    for node in others:
        world.kill(node)
    world.run(5)
    set_quota(world, last, 0, at_once=True)
    world.run(1)
    assert copies_of_each(world, chunks) == [1] * 10

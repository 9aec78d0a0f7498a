"""Replicas move off nodes that leave a small network or may not store them, and no chunk loses its last copy."""

from dataclasses import replace

import pytest

from node.overlay.replica_protocol.host_messages import Lost, StoragePolicy
from tests.node.overlay.replica_steps import DATA, OWNER, announce, club, events, min_replicas, set_quota
from tests.node.overlay.replica_world import FAST, World


@pytest.mark.parametrize(
    ("size", "leavers", "left"), [(3, 1, 1), (4, 1, 2), (4, 2, 1), (5, 2, 2), (2, 1, 1), (3, 2, 2)]
)
def test_leaving_a_small_network_finishes_unless_nobody_stays(size: int, leavers: int, left: int) -> None:
    world, chunk = club(size)
    leaving = frozenset(sorted(world.holders(chunk))[:leavers])
    for node in sorted(leaving):  # at first each knows only of its own departure
        world.step(world.sites[node], "on_command", 56, StoragePolicy(leaving=frozenset({node})))
        set_quota(world, node, 0)
    world.run(0.5)
    announce(world, StoragePolicy(leaving=leaving))
    assert min_replicas(world, chunk, 8) == left
    assert leaving.isdisjoint(world.holders(chunk)) == (size - leavers > 1)


def test_holders_in_a_small_network_know_of_each_other_at_once() -> None:
    world = World(3)
    world.strike()
    world.run(1.1)
    chunk = world.place(OWNER, DATA)
    world.run(0.2)
    assert [world.sites[node].machine.inventory.count_scarce() for node in world.holders(chunk)] == [(0, 1)] * 2


def test_leaving_node_waits_for_a_holder_that_is_offline() -> None:
    world, chunk = club(3)
    leaver, other = world.holders(chunk)
    world.kill(other)
    announce(world, StoragePolicy(leaving=frozenset({leaver})))
    set_quota(world, leaver, 0)
    assert min_replicas(world, chunk, 6) == 1
    assert world.sites[leaver].machine.inventory.count_unplaceable() == 1


@pytest.mark.parametrize("has_chunk", [True, False])
@pytest.mark.parametrize(("size", "count", "left"), [(3, 1, 1), (4, 1, 2), (6, 1, 3), (7, 3, 3)])
def test_excluded_nodes_delete_only_after_the_copies_have_moved(
    size: int, count: int, left: int, has_chunk: bool
) -> None:
    world, chunk = club(size)
    if not has_chunk:
        del world.sites[OWNER].own[chunk]
    excluded = frozenset(sorted(world.holders(chunk))[:count])
    announce(world, StoragePolicy(excluded, is_current=True))
    later = world.place(OWNER, DATA + b"later")
    assert min_replicas(world, chunk, 60) == left
    assert not any(world.sites[node].disk for node in excluded)
    assert len(world.holders(later)) == left
    assert world.sites[OWNER].machine.inventory.count_storage_nodes() == size - 1 - count
    assert events(world, Lost) == []


@pytest.mark.parametrize(("admitted", "is_current"), [(0, True), (1, False)])
def test_nothing_is_deleted_without_a_permitted_holder_or_on_an_old_chain(admitted: int, is_current: bool) -> None:
    world, chunk = club(4)
    members = frozenset(sorted(world.holders(chunk))[:admitted])
    announce(world, StoragePolicy(admitted=members, restricted=frozenset({OWNER}), is_current=is_current))
    assert min_replicas(world, chunk, 30) == 3


def test_holders_keep_an_absent_owners_restriction_until_it_lifts_it() -> None:
    world = World(4)
    world.strike()
    policy = StoragePolicy(admitted=frozenset(sorted(world.sites.keys() - {OWNER})[:2]), is_current=True)
    announce(world, policy._replace(restricted=frozenset({OWNER})))
    chunk = world.place(OWNER, DATA)
    world.run(4)
    world.kill(OWNER)
    announce(world, policy)
    world.run(40)
    assert world.holders(chunk).keys() == policy.admitted
    announce(world, policy._replace(listed=frozenset({OWNER})))
    world.run(4)
    assert len(world.holders(chunk)) == 3


def test_exclusion_reaches_the_chunks_that_are_not_in_memory() -> None:
    world = World(4, limits=replace(FAST, watched_max=8))
    world.strike()
    chunks = [world.place(OWNER, DATA + bytes([number])) for number in range(20)]
    world.run(4)
    node = min(world.holders(chunks[0]))
    world.step(world.sites[OWNER], "on_peer_up", node, True)
    announce(world, StoragePolicy(frozenset({node}), is_current=True))
    world.run(72)
    assert [len(world.holders(chunk)) for chunk in chunks] == [2] * 20
    assert not world.sites[node].disk

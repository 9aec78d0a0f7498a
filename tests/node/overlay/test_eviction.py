"""A storage node whose quota shrinks hands over the excess replicas without ever reducing a chunk's replica count."""

from node.overlay.replica_protocol.host_messages import Lost
from tests.node.overlay.replica_steps import DATA, OWNER, events, min_replicas, set_quota, settled
from tests.node.overlay.replica_world import World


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
    set_quota(world, leaver, 0, at_once=True)
    world.run(1 / 12)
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

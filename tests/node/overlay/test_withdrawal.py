"""When an owner deletes a chunk, every storage node frees the space, including offline ones, and no replica returns."""

from typing import Any

from consensus.ids import Digest
from node.overlay.machine import Finished
from node.overlay.replica_protocol.host_messages import Lost, RepairStarted, WithdrawChunk
from node.overlay.replica_protocol.replica_frames import encode_released
from tests.node.overlay.replica_steps import DATA, OWNER, events, settled
from tests.node.overlay.replica_world import World


def withdraw(world: World, chunk: Digest) -> None:
    site = world.sites[OWNER]
    del site.own[chunk]
    world.step(site, "on_command", 77, WithdrawChunk(chunk))
    assert site.finished[-1] == Finished(77, None)


def waiting(world: World) -> int:
    return world.sites[OWNER].machine.withdrawals.waiting()


def held(world: World) -> list[Any]:
    return [root for site in world.sites.values() for root in site.disk]


def test_withdrawn_chunk_is_deleted_and_not_repaired() -> None:
    world, chunk = settled()
    assert len(held(world)) == 3
    withdraw(world, chunk)
    assert waiting(world) == 3
    world.run(0.1)
    assert (held(world), waiting(world), world.rejections()) == ([], 0, [])
    world.run(30)
    assert held(world) == []
    assert events(world, RepairStarted) == events(world, Lost) == []
    assert all(not site.machine._custodies for site in world.sites.values())
    assert all(site.machine._taking._bytes == 0 for site in world.sites.values())


def test_offline_node_deletes_withdrawn_chunk_when_it_returns() -> None:
    world, chunk = settled()
    away = min(world.holders(chunk))
    world.kill(away)
    withdraw(world, chunk)
    world.run(2)
    assert (len(held(world)), waiting(world)) == (1, 1)
    world.restart(OWNER)  # the withdrawal survives a restart
    world.restart(away)
    world.run(26)
    assert (held(world), waiting(world), world.rejections()) == ([], 0, [])


def test_replicas_repaired_while_owner_is_offline_are_withdrawn_later() -> None:
    """Two of three nodes got the withdrawal. The third replica is repaired meanwhile, and its new nodes are notified
    too.
    """
    world, chunk = settled()
    late = min(world.holders(chunk))
    world.kill(late)
    withdraw(world, chunk)
    world.run(0.1)
    world.kill(OWNER)
    world.restart(late)
    world.run(60)
    assert held(world)
    world.restart(OWNER)
    world.run(30)
    assert (held(world), waiting(world)) == ([], 0)


def test_chunk_can_be_withdrawn_during_placement() -> None:
    world = World(12)
    world.strike()
    chunk = world.place(OWNER, DATA)
    world.run(20 / 3600)  # the offers are accepted and the transfers are in progress
    withdraw(world, chunk)
    world.run(48)
    assert (held(world), world.rejections()) == ([], [])


def test_only_owner_can_withdraw_chunk() -> None:
    world, chunk = settled()
    stranger = next(node for node in world.sites if node != OWNER and node not in world.holders(chunk))
    world.step(world.sites[stranger], "on_command", 5, WithdrawChunk(chunk))
    for node in world.holders(chunk):
        world.step(world.sites[node], "on_frame", stranger, encode_released(chunk), 0)
    world.run(3)
    assert len(world.holders(chunk)) == 3


def test_damaged_rows_count_as_withdrawn_and_do_not_hide_others() -> None:
    site = World(1).sites[OWNER]
    torn = {("out", bytes([at]) * 32): data for at, data in enumerate((b"", b"\x81", b"\x81\x02", b"\xff"))}
    site.rows = {**torn, ("out", b"c" * 32): b"\x82\x01\x58\x20" + b"n" * 32}
    machine = site.boot()
    machine.start(site.world.now)
    assert all(Digest(chunk) in machine.withdrawals for _, chunk in site.rows)
    assert machine.withdrawals.waiting() == 1


def test_node_without_disk_space_refuses_replica_and_is_skipped() -> None:
    world = World(12)
    small = [node for node in world.sites if node != OWNER][:8]
    for node in small:
        world.sites[node].machine._taking._has_room = lambda size: size < len(DATA)
    world.strike()
    chunk = world.place(OWNER, DATA)
    world.run(4)
    assert len(world.holders(chunk)) == 3
    assert not set(small) & set(world.holders(chunk))

"""Full nodes on in-memory swarms: a session survives the loss of the machine that recorded it.

Everything is the daemon's real code except the process, the storage engine and the sockets. Time is real, with epochs
of 3 s.
"""

from pathlib import Path

import pytest
import trio

from consensus.ids import Digest, Millis, NodeId, SessionId
from consensus.records import unpack
from consensus.replicas.placement import REPLICAS, REVEALED
from node.daemon.wiring import Daemon
from node.overlay.replica_protocol.host_messages import Untimely
from node.sessions.index.annotations import Annotations
from node.sessions.index.pointer import KIND
from node.sessions.records import load_one, summarise
from node.sessions.replicas.placement import DOSSIERS, PLACEMENTS, Placement, stored_replication
from node.store import Put
from node.testbed.doubles.memory_store import MemoryStore
from node.wallet.vault import Secrets
from pipeline.proofs.bundle import verify
from tests.node.sessions.networks import (
    Network,
    RowSnapshot,
    network_with_storage_nodes,
    record,
    restore_chunks,
    until,
    wait_until_replicated,
)
from tests.node.store.memory_chunks import MemoryChunks
from tests.pipeline.sessions import small

pytestmark = pytest.mark.component


def copies(daemon: Daemon, files: list[Digest]) -> int:
    return min((daemon.replication.copies(file) for file in files), default=0)


async def test_session_survives_loss_of_the_recording_machine(tmp_path: Path) -> None:
    network, owner, made = Network(tmp_path), Secrets.generate(), small()
    session, files = made.opening.session, [chunk.file for chunk in made.chunks]
    async with (
        network.node(network.server),
        network.node(Secrets.generate()) as second,
        network.node(Secrets.generate()),
        network.node(Secrets.generate()),
    ):
        async with network.node(owner) as first:
            await until(lambda: len(first.presence.adverts()) == 5)
            await record(first, made)

            async def filed() -> bool:
                (row,) = await first.sessions.progress()
                return bool(row["state"] == "replicated")

            with trio.fail_after(240):
                while not await filed():
                    await trio.sleep(0.05)
            assert copies(first, files) == REPLICAS
            assert first.replicas.usage() == 0, "an owner holds no replica of its own"
            before = await load_one(first.opened.store, session)
            (live,) = await first.sessions.progress()

            async def has_index() -> bool:
                bodies = await second.index.bodies(NodeId(owner.identity.public))
                return KIND in [body[:1] for body in bodies]

            with trio.fail_after(240):
                while not await has_index():  # other nodes store the owner's index
                    await trio.sleep(0.05)
        assert before is not None
        assert (
            stored_replication(
                (await RowSnapshot.of(first.opened.store)).get, before.summary(), first.opened.chunks.has
            )
            == live
        ), "the rows say the same"

        # The disk is lost: only the keys remain.
        async with network.node(owner) as again:
            with trio.fail_after(240):
                while (after := await load_one(again.opened.store, session)) is None:
                    await trio.sleep(0.05)
            assert after == before
            assert not any(again.opened.chunks.has(file) for file in files)
            assert await restore_chunks(again, session) == len(files)
            read = lambda chunk: memoryview(again.opened.chunks.read(chunk.file))  # noqa: E731
            assert verify(after.evidence(read)).valid
            assert await restore_chunks(again, session) == 0
            # The node owns its chunks again: it monitors them and has not replicated them a second time.
            await until(lambda: copies(again, files) == REPLICAS)


async def test_node_without_peers_defers_its_index(tmp_path: Path) -> None:
    network, made = Network(tmp_path), small()
    async with network.node(network.server) as alone:
        await record(alone, made)
        await until(lambda: all(alone.replication.placement(chunk.file) for chunk in made.chunks))
        assert not alone.index.ready
        assert alone.peer.logs.index.chain(alone.me) == ()
        (row,) = await alone.sessions.progress()
        assert (row["state"], row["replicated"], row["filed"]) == ("sealed", 0, False)


async def wait_until_synced(first: Daemon, second: Daemon) -> None:
    """Wait until two devices of one owner have the same annotations and no pending edits."""
    with trio.fail_after(240):
        while (
            not (known := await first.annotations.entries())
            or known != await second.annotations.entries()
            or await first.annotations.pending_bodies()
            or await second.annotations.pending_bodies()
        ):
            await trio.sleep(0.05)


ONE, AT = SessionId(b"1" * 32), Millis(1_700_000_000_000)


async def test_offline_edits_of_two_devices_converge_after_connecting(tmp_path: Path) -> None:
    """Edit both offline, as the commands do without a daemon. Later, one device loses its disk and starts empty."""
    network, owner = Network(tmp_path), Secrets.generate()
    fresh = Secrets.generate()
    other = Secrets(fresh.identity_seed, fresh.account_key, owner.masters)
    disks = MemoryStore(), MemoryStore()
    desk, laptop = [Annotations(disk, MemoryChunks(), owner) for disk in disks]
    await desk.edit(lambda index: index.hold(ONE, AT, "old"))
    assert await laptop.merge(await desk.pending_bodies()) == 1
    await desk.edit(lambda index: index.label(ONE, "by the desk"), lambda index: index.release(ONE))
    await laptop.edit(
        lambda index: index.label(ONE, "by the laptop"),
        lambda index: index.note(ONE, AT, "seen on the way"),
        lambda index: index.hold(ONE, AT, "case 7"),
    )
    async with network.node(network.server), network.node(Secrets.generate()) as stranger:
        async with network.node(owner, store=disks[0]) as first, network.node(other, store=disks[1]) as second:
            await wait_until_synced(first, second)
            entry = (await first.annotations.entries())[ONE]
            assert entry.label in {"by the desk", "by the laptop"}
            assert [note.text for note in entry.notes] == ["seen on the way"]
            assert [hold.text for hold in entry.holds] == ["case 7"], "the release did not know of it"
            # Edit through the daemon while both are online.
            await second.annotations.edit(lambda index: index.label(ONE, "agreed"))
            await wait_until_synced(first, second)
            assert (await first.annotations.entries())[ONE].label == "agreed"
            kept = dict[NodeId, list[bytes]]()
            with trio.fail_after(240):  # other nodes store both logs
                while len(kept) < 2 or not all(kept.values()):
                    await trio.sleep(0.05)
                    nodes = [NodeId(secrets.identity.public) for secrets in (owner, other)]
                    kept = {node: await stranger.index.bodies(node) for node in nodes}
        assert await stranger.annotations.entries() == {}
        for bodies in kept.values():
            assert not any(b"agreed" in body or b"case" in body for body in bodies)
        async with network.node(other) as again, network.node(owner, store=disks[0]) as first:
            # Its old edits follow one of the other device. A log that starts before that has arrived cannot join them.
            async with again.index._lock:
                await wait_until_synced(first, again)
            assert (await again.annotations.entries())[ONE].label == "agreed"
            await again.annotations.edit(lambda index: index.note(ONE, AT, "back"))
            await wait_until_synced(first, again)
            words = [body for body in await again.index.bodies() if again.annotations.can_read(body)]
            assert len(words) <= 2, "a new log starts with the earlier words joined; the note may follow"


async def test_expired_placement_is_redone_and_its_archive_rebuilt(tmp_path: Path) -> None:
    network, made = Network(tmp_path), small()
    file, session = made.chunks[0].file, made.opening.session
    async with network.node(network.server) as alone:
        await record(alone, made)
        await until(lambda: alone.replication.seeded_placement(file) is not None)
        first = alone.replication.seeded_placement(file)
        assert first is not None
        await alone.opened.store.commit([Put(DOSSIERS, (session,), b"")])

        def is_replaced() -> bool:
            alone.replication._on_untimely(Untimely(file))
            return alone.replication.placement(file) != first

        await until(is_replaced)
        await until(lambda: alone.replication.seeded_placement(file) is not None)
        later = alone.replication.seeded_placement(file)
        assert later is not None
        assert (later.opened > first.opened, later.roots) == (True, first.roots)
        assert later.seed == alone.lots.seed_at(later.opened + REVEALED)
        assert alone.replication.placement(file) == later
        assert await alone.opened.store.get(DOSSIERS, (session,)) is None
        await until(
            lambda: alone.peer.replicate.inventory.deposit(file) == later.order().deposit(alone.network, alone.me)
        )
        alone.opened.chunks.path(file).unlink()
        await until(lambda: alone.calendar.slot(alone.host.clock.now()) > later.opened)
        await alone.replication._reopen(file)
        assert alone.replication.placement(file) == later, "it may be held after all"


async def test_reopened_placement_gets_its_seed_after_a_restart(tmp_path: Path) -> None:
    network, made, store = Network(tmp_path), small(), MemoryStore()
    file = made.chunks[0].file
    async with network.node(network.server, store=store) as alone:
        await record(alone, made)
        await until(lambda: alone.peer.replicate.inventory.deposit(file) is not None)
        await until(lambda: alone.calendar.slot(alone.host.clock.now()) > alone.replication.placement(file).opened)
        await alone.replication._reopen(file)
        alone.replication.forget(file)  # the queue is only in memory
    async with network.node(network.server, store=store) as again:
        await until(lambda: again.replication.seeded_placement(file) is not None)


async def test_damaged_session_does_not_block_replication_of_others(tmp_path: Path) -> None:
    network, made, store = Network(tmp_path), small(), MemoryStore()
    for number in range(3):  # IDs that sort before and after the intact session
        for table in ("sessions", "manifests"):
            await store.commit([Put(table, (bytes([127 * number]) * 32,), b"rot")])
    await summarise(store)
    async with (
        network.node(network.server),
        network.node(Secrets.generate()),
        network.node(Secrets.generate()),
        network.node(Secrets.generate(), store=store) as owner,
    ):
        await record(owner, made)
        await until(lambda: copies(owner, [chunk.file for chunk in made.chunks]) == 3)
        assert owner.parts.failures == {}
        assert len(await owner.sessions.progress()) == 4


REPLICATION_STATES = {
    "sealed": lambda row: row.table == "manifests",
    "without a seed": lambda row: row.table == PLACEMENTS,
    "with a seed": lambda row: row.table == PLACEMENTS and unpack(Placement, row.value).has_seed,
    "offered": lambda row: (row.table, row.key[:1]) == ("replicas", ("at",)),
    "archive sealed": lambda row: (row.table, row.key[:1]) == ("catalog", ("edition",)),
    "archive published": lambda row: row.table == DOSSIERS,
}


class StoppingStore(MemoryStore):
    """Stops its node as soon as a state is stored."""

    stop = None

    async def commit(self, ops):
        done = await super().commit(ops)
        if self.stop and any(isinstance(row, Put) and self.stop[0](row) for row in ops):
            self.stop[1].cancel()
        return done


async def test_replication_continues_after_a_restart_in_each_state(tmp_path: Path) -> None:
    owner, made, store = Secrets.generate(), small(), StoppingStore()
    async with network_with_storage_nodes(tmp_path) as (network, _):
        for state, is_reached in REPLICATION_STATES.items():
            with trio.CancelScope() as running:
                store.stop = is_reached, running
                async with network.node(owner, store=store, disk="owner") as node:
                    if state == "sealed":
                        await record(node, made)
                    await until(lambda: False)
        async with network.node(owner, store=store, disk="owner") as node:
            await wait_until_replicated(node, 1)
            for chunk in made.chunks:
                node.opened.chunks.path(chunk.file).unlink()
            assert await restore_chunks(node, made.opening.session) == len(made.chunks)

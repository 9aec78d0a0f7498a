"""The catalog and catalog-based restore, tested on full nodes with in-memory swarms."""

from dataclasses import replace
from unittest.mock import AsyncMock

import pytest
import trio

from consensus.ids import Millis, NodeId, SessionId
from consensus.records import pack, unpack
from node.cli import main
from node.commands.getting_started.status import safety
from node.exits import UnavailableError
from node.overlay.feeds.own_log import Append
from node.overlay.replica_protocol.host_messages import Discard, ReadSegments, SegmentsRead, Want
from node.sessions.index import annotations as annotations_module
from node.sessions.index import catalog, index_log, metadata_archive
from node.sessions.index.annotations import Annotations
from node.sessions.index.catalog_reader import CatalogReader
from node.sessions.index.catalog_rows import CATALOG
from node.sessions.index.editions import editions_of
from node.sessions.index.pointer import write_pointer
from node.sessions.records import load_one
from node.sessions.replicas import review
from node.sessions.replicas.placement import DOSSIERS, PLACEMENTS, Placement
from node.store import Delete, Put
from node.testbed.doubles.memory_store import MemoryStore
from node.wallet.vault import Secrets
from tests.node.sessions.networks import call, held, network_with_storage_nodes, record, until, wait_until_replicated
from tests.node.store.memory_chunks import MemoryChunks
from tests.pipeline.sessions import small

pytestmark = pytest.mark.component


async def exit_code_of_restore(daemon):
    """Run the command `restore --all` against a daemon."""
    daemon.opened.home.version.write_text("1\n")
    return await trio.to_thread.run_sync(main, ["--home", str(daemon.opened.home.path), "restore", "--all"])


async def test_pages_are_merged_and_storage_nodes_keep_only_the_latest(tmp_path):
    async with network_with_storage_nodes(tmp_path) as (network, holders), network.node(Secrets.generate()) as owner:
        for number in range(2):
            await record(owner, small(str(number)))
            status = await wait_until_replicated(owner, number + 1)
        await until(
            lambda: [one.held_pages for one in held(holders)] == [1, 1, 1] and len(owner.storage.catalog._pages) == 1
        )
        assert (status["index"]["pages"], status["holders_current"], status["holders_outdated"]) == (1, 3, 0)
        archives = (await call(holders[0], "status"))["replicas_held"] - 2 * len(small().chunks)
        # On a busy machine a file may be placed again, which gives its session another metadata archive.
        assert 2 <= archives <= len([key async for key, _ in owner.opened.store.scan("catalog", ("edition",))])

        await wait_until_replicated(owner, 2)
        async with owner.annotations.catalog_lock:  # so that the change cannot become a page
            await owner.opened.store.commit(owner.storage.catalog.queue([b"a change"]))
            index = owner.storage.catalog.status()
            assert (index["pages"], index["copies"], index["durable_copies"]) == (1, 0, 0)


async def test_keys_from_before_rotation_restore_sessions_and_report_unreadable(tmp_path):
    before, made = Secrets.generate(), small()
    rotated = replace(before, masters=(*before.masters, b"r" * 32))
    async with network_with_storage_nodes(tmp_path) as (network, _):
        async with network.node(rotated) as owner:
            await record(owner, made)
            await wait_until_replicated(owner, 1)
        async with network.node(before) as again:
            result = await call(again, "restore", all=True)
            assert (result["known"], result["chunks"], result["missing"]) == (1, len(made.chunks), 0)
            assert result["unreadable"] > 0
            assert await exit_code_of_restore(again) == 1
        store = again.opened.store
        async with network.node(rotated, store=store) as with_newer_keys:
            await until(lambda: not with_newer_keys.storage.restoration.reader.count_unreadable())
            assert (await with_newer_keys.annotations.entry(made.opening.session)).started == made.opening.started


def test_pointer_under_key_rotated_elsewhere_counts_as_unreadable():
    before = Secrets.generate()
    ours, theirs = (replace(before, masters=(*before.masters, key * 32)) for key in (b"a", b"b"))
    body = write_pointer(Placement(SessionId(b"s" * 32), 1, b"c" * 32, 1, 1, b"c" * 32, ()), theirs)
    kinds = [
        CatalogReader(MemoryStore(), secrets, *[None] * 6)._rows_of(body)[0].key[0]
        for secrets in (ours, theirs, before)
    ]
    assert kinds == ["unreadable", "unrestored", "unreadable"]


async def test_stale_pointer_to_merged_page_does_not_fail_restore(tmp_path):
    secrets = Secrets.generate()
    async with network_with_storage_nodes(tmp_path) as (network, _):
        async with network.node(secrets) as owner:
            await record(owner, small())
            await wait_until_replicated(owner, 1)
            pages = owner.storage.catalog
            await until(lambda: len(pages._pages) == 1)
            stale = pages._pointer(*pages._pages)
            for body in (b"makes a second page", b"makes a third page"):
                (older,) = pages._pages
                await owner.opened.store.commit(pages.queue([body]))
                await until(lambda older=older: older not in pages._pages and len(pages._pages) == 1)
            (newest,) = pages._pages
            assert stale.name not in pages._pointer(newest).replaces, "only the page itself names its ancestor"
        async with network.node(secrets) as again:
            await call(again, "restore", all=True)
            reader, survey = again.storage.restoration.reader, again.storage.restoration.survey
            reader._pointers.append(stale)
            assert reader.wanted_pages() == {}
            reader._pointers.append(replace(stale, name=b"n" * 32))
            assert (reader.lost_pages(survey.has_listed_recently), reader.lost_pages(lambda _node: False)) == (1, 0)


async def test_restore_replaces_damaged_chunk_and_fails_for_unavailable_one(tmp_path, capfd):
    made = small()
    session, first, second = made.opening.session.hex(), made.chunks[0].file, made.chunks[1].file
    async with network_with_storage_nodes(tmp_path) as (network, holders), network.node(Secrets.generate()) as owner:
        await record(owner, made)
        await wait_until_replicated(owner, 1)
        path = owner.opened.chunks.path(first)
        path.write_bytes(path.read_bytes()[::-1])
        assert (await call(owner, "restore", session=session[:8]))["chunks"] == 1
        assert path.read_bytes() == made.files[first]
        assert await exit_code_of_restore(owner) == 0
        owner.opened.chunks.delete(second)
        for holder in holders:
            for root in owner.replication.placement(second).roots:
                holder.replicas.discard(root)
        with pytest.raises(UnavailableError, match="every storage node has answered, and none has"):
            await call(owner, "restore", session=session)
        result = await call(owner, "restore", all=True)
        assert (result["chunks_missing"], result["incomplete"]) == (1, 1)
        assert (result["chunks_lost"], result["lost_sessions"]) == (1, [session])
        assert await exit_code_of_restore(owner) == 3
        printed = capfd.readouterr().out
        assert f"has answered, and none has 1 chunk of 1 session ({session[:12]})" in printed
        assert "again" not in printed


async def test_unindexed_chunks_are_reported(tmp_path, monkeypatch):
    secrets, made = Secrets.generate(), small()
    async with network_with_storage_nodes(tmp_path) as (network, _):
        async with network.node(secrets) as owner:
            # the disk fails before the archive is made
            monkeypatch.setattr(owner.sessions, "_publish_archive", AsyncMock())
            await record(owner, made)
            await until(lambda: all(owner.replication.copies(chunk.file) == 3 for chunk in made.chunks))
            (row,) = (await call(owner, "status"))["newest"]
            assert "they count once the list of its chunks" in safety(row)
        async with network.node(secrets) as again:
            result = await call(again, "restore", all=True)
            assert (result["known"], result["unindexed_chunks"]) == (0, len(made.chunks))
            assert await exit_code_of_restore(again) == 1


async def test_superseded_archive_is_released_once_new_one_is_replicated(tmp_path):
    made = small()
    session, files = made.opening.session, len(made.chunks) + 1
    async with network_with_storage_nodes(tmp_path) as (network, holders), network.node(Secrets.generate()) as owner:
        await record(owner, made)
        await wait_until_replicated(owner, 1)
        store, moved = owner.opened.store, owner.replication.placement(made.chunks[0].file)
        old = unpack(Placement, store.peek(DOSSIERS, (session,))).chunk
        await store.commit(
            [
                Put(PLACEMENTS, (moved.chunk,), pack(replace(moved, opened=moved.opened + 1))),
                Delete(DOSSIERS, (session,)),
            ]
        )
        owner.sessions.notify_sealed(session)
        await until(lambda: not any(one.peer.replicate.inventory.deposit(old) for one in holders))
        new = unpack(Placement, store.peek(DOSSIERS, (session,))).chunk
        assert (owner.replication.copies(new), owner.opened.chunks.has(old)) == (3, False)
        assert [one.held - one.held_pages for one in held(holders)] == [files] * 3


async def test_archives_of_earlier_release_are_distinguished_from_chunks():
    store, session = MemoryStore(), SessionId(b"s" * 32)
    names = [bytes([number]) * 32 for number in range(3)]
    rows = [Put(PLACEMENTS, (name,), pack(Placement(session, 0, name, 1, 1, name, ()))) for name in names]
    await store.commit(rows)
    assert await editions_of(store, session, names[:1]) == names[1:]


async def test_archive_larger_than_a_replica_is_restored_from_parts(tmp_path, monkeypatch):
    monkeypatch.setattr(metadata_archive, "BYTES_MAX", 2000)
    # The disk is lost before superseded archives are withdrawn.
    monkeypatch.setattr(review.SessionReview, "_delete_archives", AsyncMock(return_value=False))
    abandoned_part = b"part of an archive that was superseded before it had a pointer"
    secrets, made = Secrets.generate(), small()
    session = made.opening.session
    async with network_with_storage_nodes(tmp_path) as (network, _):
        async with network.node(secrets) as owner:
            await owner.sessions._place_file(session, 0, abandoned_part)
            await record(owner, made)
            await until(lambda: owner.replication.copies(metadata_archive.name(abandoned_part)) > 0)
            await wait_until_replicated(owner, 1)
            before, parts = await load_one(owner.opened.store, session), owner.replication.archive_placements(session)
            assert len(parts) > 3
            assert max(part.size for part in parts[1:]) <= 2000
        async with network.node(secrets) as again:
            result = await call(again, "restore", all=True)
            assert (result["known"], result["unindexed_chunks"]) == (1, 0)
            assert await load_one(again.opened.store, session) == before
            assert metadata_archive.files_of(again.opened.store, parts[0].chunk) == [part.chunk for part in parts]


async def test_storage_node_passing_challenges_but_serving_bad_data_is_replaced(tmp_path):
    made = small()
    async with (
        network_with_storage_nodes(tmp_path, holders=4) as (network, holders),
        network.node(Secrets.generate()) as owner,
    ):
        await record(owner, made)
        await wait_until_replicated(owner, 1)
        inventory, files = owner.peer.replicate.inventory, [chunk.file for chunk in made.chunks]
        liar = next(one for one in holders if one.me in inventory.holders(files[0]))
        custodian, honest = liar.storage.custodian, liar.storage.custodian._open_stored

        def corrupt(root):
            async def read(offset, most):
                return bytes(len(await entry.read(offset, most)))

            entry = honest(root)
            return entry and entry._replace(read=read)

        custodian._open_stored = corrupt
        await until(lambda: liar.me not in inventory.holders(files[0]) and len(inventory.holders(files[0])) == 3)
        assert owner.peer.replicate._register.unreliable.keys() == {liar.me}


async def test_failed_read_or_foreign_transfer_deletes_no_replica(tmp_path):
    made = small()
    async with (
        network_with_storage_nodes(tmp_path, holders=1) as (network, (holder,)),
        network.node(Secrets.generate()) as owner,
    ):
        await record(owner, made)
        inventory, custodian, file = holder.peer.replicate.inventory, holder.storage.custodian, made.chunks[0].file
        await until(lambda: inventory.replica(file) is not None)
        root = inventory.deposit(file).roots[inventory.replica(file)]
        await custodian.discard(Discard(b"", root))
        assert holder.replicas.has(root)
        answers, segments, glitches = [], holder.replicas.segments, [None]
        holder.replicas.segments = lambda *args: glitches.pop() if glitches and args[1] == () else segments(*args)
        tell, holder.host.submit = holder.host.submit, lambda order: (answers.append(order), tell(order))
        await custodian._read(ReadSegments(10**6, (Want(file, root, ()),)))
        assert SegmentsRead(10**6, ((),)) in answers


async def test_second_device_reads_labels_compacted_out_of_the_log(tmp_path, monkeypatch):
    for module, name, value in (
        (index_log, "SNAPSHOT_BYTES", 6000),
        (index_log, "RELAXED_BYTES", 6000),
        (annotations_module, "FOLDED_BYTES", 0),
        (catalog, "PAGE_BYTES", 20_000),
    ):
        monkeypatch.setattr(module, name, value)
    secrets, store, fresh = Secrets.generate(), MemoryStore(), Secrets.generate()
    sessions = [SessionId(number.to_bytes(32, "big")) for number in range(300)]
    offline = Annotations(store, MemoryChunks(), secrets)
    for session in sessions:
        await offline.edit(lambda index, session=session: index.label(session, session.hex()))
    async with network_with_storage_nodes(tmp_path) as (network, _):
        async with network.node(secrets, store=store) as first:
            await wait_until_replicated(first, 0)
            assert first.storage.catalog.status()["pages"] > 1
            assert sum(map(first.annotations.can_read, await first.index.bodies())) < len(sessions) / 4
            async with network.node(replace(fresh, masters=secrets.masters)) as second:
                with trio.fail_after(240):
                    while len(await second.annotations.entries()) < len(sessions):
                        await trio.sleep(0.1)
                assert await second.annotations.entries() == await offline.entries()
                assert second.opened.store.peek_rows(CATALOG, ("unrestored",), None, 1) == []


async def test_idle_log_is_renewed(tmp_path):
    async with network_with_storage_nodes(tmp_path) as (network, _), network.node(Secrets.generate()) as owner:
        await record(owner, small())
        await wait_until_replicated(owner, 1)
        before, expiry = await owner.index.bodies(), owner.peer.logs.index.chain(NodeId(owner.me))[0].expiry
        owner.index._host = later = ClockAheadHost(owner.host, index_log.LIFE_MS * 2 // 3)
        await owner.index.renew()
        # This host stores nothing, so the daemon's own task renews the log too if an edit wakes it meanwhile.
        assert later.expiries[0] == pytest.approx(expiry + later.by, abs=300_000)
        assert next(body for body in before if body[:1] == b"\x01") in index_log.expand_snapshot(later.body)


class ClockAheadHost:
    """A host whose clock is ahead, and which records what is appended."""

    def __init__(self, host, by):
        self.host, self.by, self.clock, self.expiries = host, by, self, []

    def now(self):
        return Millis(self.host.clock.now() + self.by)

    async def request(self, order):
        if not isinstance(order, Append):
            return await self.host.request(order)
        self.expiries.append(order.expiry)
        self.body = order.body
        return None

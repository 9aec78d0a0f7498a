"""A recorder beside the daemon: records sent over the socket are stored as if written directly to the store."""

import os
import signal
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from itertools import chain, cycle, repeat
from pathlib import Path

import pytest
import trio

from consensus.ids import SessionId
from consensus.records import unpack
from node.admin_log.files import LogFiles
from node.admin_log.writer import AdminLog
from node.control.client import DaemonUnresponsiveError, NoDaemonError
from node.control.server import ControlServer
from node.home.data_directory import Home
from node.sessions import records
from node.sessions.library import import_spools
from node.sessions.open_home import open_for_writing, open_store
from node.sessions.recording import recorder_api as remote
from node.sessions.recording.journal_lock import is_recording, recording_lock
from node.sessions.recording.recorder_api import HomeLedger, RecorderApi
from node.sessions.recording.spool import SpooledRecord, append_to_spool, has_spool, import_spool, read_spool
from node.sessions.recording.spool import store_record as keep_one
from node.sessions.records import load_one
from node.store import Put, Store, redofile
from node.store.lmdb import LmdbStore
from node.testbed.doubles.memory_store import MemoryStore
from node.wallet.vault import Secrets
from pipeline.proofs.bundle import verify
from pipeline.proofs.manifest import GAPS_MAX, GapNote, Signed, sign
from pipeline.stream import Stream
from tests.node.sessions.stored_sessions import gaps
from tests.pipeline.sessions import Made, small
from tests.torn_writes import torn_ends


@asynccontextmanager
async def daemon(home: Path, store: Store, told: list[SessionId]) -> AsyncIterator[None]:
    control = ControlServer(home)
    RecorderApi(store, told.append).register(control)
    async with trio.open_nursery() as nursery:
        await nursery.start(control.serve)
        yield
        nursery.cancel_scope.cancel()


async def send_session(ledger: HomeLedger, made: Made, *, times: int = 1) -> None:
    """Send a session's records as its recorder does, each one `times` times."""
    network = made.opening.network
    for _ in range(times):
        await ledger.opened(sign(made.opening, made.terms.identity, network))
    for chunk in made.chunks:
        for _ in range(times):
            await ledger.sealed(chunk, gaps(made, chunk.stream, chunk.index))
    for head in made.heads:
        for _ in range(times):
            await ledger.headed(sign(head, made.terms.ephemeral, network))
    for _ in range(times):
        await ledger.closed(unpack(Signed, made.signed_manifest()))


async def test_session_sent_over_the_socket_verifies_from_the_daemons_store(tmp_path: Path) -> None:
    store, made, told = MemoryStore(), small(), list[SessionId]()
    async with daemon(tmp_path, store, told):
        await send_session(HomeLedger(Home(tmp_path), made.opening.session), made)
    kept = await load_one(store, made.opening.session)
    assert kept is not None
    assert kept.evidence(made.read) == made.evidence(read=made.read)
    assert verify(kept.evidence(made.read)).valid
    assert told == [made.opening.session] * (len(made.chunks) + len(made.heads) + 2)


async def test_resent_records_are_stored_once(tmp_path: Path) -> None:
    store, made = MemoryStore(), small()
    async with daemon(tmp_path, store, []):
        await send_session(HomeLedger(Home(tmp_path), made.opening.session), made, times=2)
    kept = await load_one(store, made.opening.session)
    assert kept is not None
    assert len(kept.heads) == len(made.heads)
    assert verify(kept.evidence(made.read)).valid


async def test_conflicting_record_is_rejected(tmp_path: Path) -> None:
    store, made = MemoryStore(), small()
    await store.commit([Put("sessions", (made.opening.session,), b"another")])
    async with daemon(tmp_path, store, []):
        with pytest.raises(OSError, match="rejected"):
            await send_session(HomeLedger(Home(tmp_path), made.opening.session), made)
    assert await store.get("sessions", (made.opening.session,)) == b"another"


async def test_without_daemon_the_store_is_opened_per_record(tmp_path: Path) -> None:
    made, home = small(), Home(tmp_path)
    await send_session(HomeLedger(home, made.opening.session), made, times=2)
    other = sign(replace(made.manifest, complete=False), made.terms.ephemeral, made.opening.network)
    with pytest.raises(OSError, match="rejected"):
        await HomeLedger(home, made.opening.session).closed(other)
    async with LmdbStore.open(home.store) as store:
        kept = await load_one(store, made.opening.session)
    assert kept is not None
    assert kept.evidence(made.read) == made.evidence(read=made.read)


async def test_daemon_may_start_and_stop_between_any_two_records(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The daemon locks the store before and after it serves requests. The recorder waits, then resumes."""
    made, home, told = small(), Home(tmp_path), list[SessionId]()
    ledger, network = HomeLedger(home, made.opening.session), made.opening.network
    monkeypatch.setattr(remote, "RETRY_S", 0.01)
    token, tried, real = trio.lowlevel.current_trio_token(), trio.Event(), remote._send

    def note_failed_attempt() -> None:
        tried.set()

    def fake_send(*args: object) -> None:
        try:
            real(*args)  # type: ignore[arg-type]
        except NoDaemonError:
            token.run_sync_soon(note_failed_attempt)
            raise

    monkeypatch.setattr(remote, "_send", fake_send)
    records: list[Callable[[], Awaitable[None]]] = [
        partial(ledger.opened, sign(made.opening, made.terms.identity, network)),
        *(partial(ledger.sealed, chunk, gaps(made, chunk.stream, chunk.index)) for chunk in made.chunks),
        *(partial(ledger.headed, sign(head, made.terms.ephemeral, network)) for head in made.heads),
        partial(ledger.closed, unpack(Signed, made.signed_manifest())),
    ]
    for number, record in enumerate(records):
        if number % 2:
            await record()
            continue
        async with LmdbStore.open(home.store, stays=True) as store, trio.open_nursery() as nursery:
            tried = trio.Event()
            nursery.start_soon(record)
            await tried.wait()
            assert told == [made.opening.session] * (number // 2), "nobody else writes while the daemon has the store"
            async with daemon(tmp_path, store, told):
                while len(told) == number // 2:
                    await trio.sleep(0.01)
    async with LmdbStore.open(home.store, stays=True) as store:
        kept = await load_one(store, made.opening.session)
        assert kept is not None
        assert kept.evidence(made.read) == made.evidence(read=made.read)


@pytest.mark.parametrize("ends", ["the recorder gives them away itself", "whoever opens the home next takes them in"])
async def test_records_are_spooled_while_the_store_is_unavailable(
    ends: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    made, home, said = small(), Home(tmp_path), list[str]()
    monkeypatch.setattr(remote, "PATIENCE_S", 0)
    ledger, folder = (
        HomeLedger(home, made.opening.session, notify=said.append),
        home.journals.ensure(made.opening.session),
    )
    manifest = unpack(Signed, made.signed_manifest())
    async with LmdbStore.open(home.store, stays=True):
        await send_session(ledger, made)
        assert len(said) == 1, "it is said once"
        assert str(folder) in said[0]
        with (folder / "waiting").open("ab") as file:
            file.write(b'{"call": "keep_ch')  # partial line from a killed recorder
    if ends.startswith("the recorder"):
        await ledger.closed(manifest)
        assert len(said) == 2
    else:
        async with open_for_writing(home, home.config(), Secrets.generate()):
            pass
    assert not has_spool(folder)
    async with LmdbStore.open(home.store) as store:
        kept = await load_one(store, made.opening.session)
    assert kept is not None
    assert kept.evidence(made.read) == made.evidence(read=made.read)


async def test_spooled_records_are_sent_once_and_in_order(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    made = small()

    async def received_records(name: str, answers: Iterator[bool], recorders: int = 1) -> list[str]:
        """Return the records received by a daemon that responds or hangs according to `answers`.

        Each additional recorder closes the session again.
        """
        names = list[str]()

        def fake_send(_home: Path, _call: str, args: dict[str, str], _patience_s: float | None) -> None:
            if not next(answers):
                raise DaemonUnresponsiveError("it answers nobody")
            names.append(args["record"])

        monkeypatch.setattr(remote, "_send", fake_send)
        (tmp_path / name).mkdir()
        await send_session(HomeLedger(Home(tmp_path / name), made.opening.session), made)
        for _ in range(recorders - 1):
            await HomeLedger(Home(tmp_path / name), made.opening.session).closed(manifest)
        assert not has_spool(Home(tmp_path / name).journals.ensure(made.opening.session))
        return names

    manifest = unpack(Signed, made.signed_manifest())
    records = await received_records("awake", repeat(True))
    assert len(records) == len(made.chunks) + len(made.heads) + 2 == 10
    assert await received_records("by turns", chain([False] * 3, cycle([True, True, False]))) == records
    assert await received_records("frozen", chain([False] * 10, repeat(True)), recorders=2) == [*records, records[-1]]


async def test_record_is_stored_byte_for_byte(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    made, store = small(), MemoryStore()
    session, sent = made.opening.session, list[tuple[str, bytes]]()

    def fake_send(_home: Path, call: str, args: dict[str, str], _patience_s: float | None) -> None:
        sent.append((call, bytes.fromhex(args["record"])))

    monkeypatch.setattr(remote, "_send", fake_send)
    await send_session(HomeLedger(Home(tmp_path), session), made)
    monkeypatch.delattr(records, "pack")
    for call, record in sent:
        assert await keep_one(store, session, call, record)
    tables = {"keep_opening": "sessions", "keep_chunk": "chunks", "keep_head": "heads", "keep_manifest": "manifests"}
    for call, table in tables.items():
        kept = {value async for _, value in store.scan(table)}
        assert kept == {record for said, record in sent if said == call}


async def test_spool_import_tolerates_partial_and_repeated_runs(tmp_path: Path) -> None:
    made, home = small(), Home(tmp_path)
    folder, store = home.journals.ensure(made.opening.session), MemoryStore()
    async with LmdbStore.open(home.store, stays=True):
        with pytest.MonkeyPatch.context() as patched:
            patched.setattr(remote, "PATIENCE_S", 0)
            await send_session(HomeLedger(home, made.opening.session), made)
    records = read_spool(folder)
    assert len(records) == len(made.chunks) + len(made.heads) + 2
    for count in (3, len(records) - 1, len(records)):
        for one in records[:count]:
            await keep_one(store, made.opening.session, one.call, one.record)
    assert await import_spool(store, folder) == made.opening.session
    kept = await load_one(store, made.opening.session)
    assert kept is not None
    assert kept.evidence(made.read) == made.evidence(read=made.read)
    assert not folder.exists()


def test_recording_lock_lasts_as_long_as_the_recorder_process(tmp_path: Path) -> None:
    folder = Home(tmp_path).journals.ensure(SessionId(bytes(32)))
    assert not is_recording(folder)
    reader, writer = os.pipe()
    if (child := os.fork()) == 0:
        with recording_lock(folder):
            os.write(writer, b".")
            signal.pause()
    os.read(reader, 1)
    assert is_recording(folder)
    os.kill(child, 9)
    os.waitpid(child, 0)
    assert not is_recording(folder), "a killed recorder holds nothing"
    with recording_lock(folder):
        assert is_recording(folder)
    assert not is_recording(folder)
    assert list(folder.iterdir()) == []


async def test_session_with_maximum_gaps_closes_through_the_daemon(tmp_path: Path) -> None:
    store, made = MemoryStore(), small()
    gap = GapNote(Stream.VIDEO, 0, made.opening.started, made.opening.started, "the screen is locked")
    manifest = replace(made.manifest, gaps=(gap,) * GAPS_MAX)
    ledger = HomeLedger(Home(tmp_path), made.opening.session)
    async with daemon(tmp_path, store, []):
        await ledger.opened(sign(made.opening, made.terms.identity, made.opening.network))
        await ledger.closed(sign(manifest, made.terms.ephemeral, made.opening.network))
    kept = await load_one(store, made.opening.session)
    assert kept is not None
    assert kept.manifest == manifest


async def test_torn_end_of_a_spool_is_dropped_and_logged(tmp_path: Path) -> None:
    made, home = small(), Home(tmp_path)
    session, opening = made.opening.session, made.evidence().opening
    append_to_spool(tmp_path, SpooledRecord("keep_head", b"of another session"))
    other = (tmp_path / "waiting").read_bytes()
    for end in torn_ends(other, stale=2 * other):
        folder, store = home.journals.ensure(session), MemoryStore()
        append_to_spool(folder, SpooledRecord("keep_opening", opening))
        with (folder / "waiting").open("ab") as spool:
            spool.write(end)
        assert await import_spools(home.journals, store, AdminLog(home.admin_log)) == [session]
        assert store.peek("sessions", (session,)) == opening
        assert LogFiles(home.admin_log).last()["details"]["bytes"] == str(len(end))


async def test_torn_end_of_the_redo_log_is_dropped_and_logged(tmp_path: Path) -> None:
    home = Home(tmp_path)
    async with open_store(home) as store:
        await store.commit([Put("holds", (0,), b"held")])
    entry = home.redo.read_bytes()[redofile.HEADER_BYTES :]
    for number, end in enumerate(torn_ends(entry, stale=2 * redofile.encode_entry(b"older", [(b"key", None)])), 1):
        with home.redo.open("ab") as log:
            log.write(end)
        async with open_store(home) as store:
            assert store.count("holds") == number
            await store.commit([Put("holds", (number,), b"held")])
        assert not redofile.is_damaged(home.redo)
        assert LogFiles(home.admin_log).last()["details"] == {"file": "the redo log", "bytes": str(len(end))}

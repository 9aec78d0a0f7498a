"""Crash recovery: the recorder is killed at each of its steps, and so is recovery itself."""

import errno
import random
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path
from types import MappingProxyType
from unittest.mock import patch

import pytest
import trio
from blake3 import blake3
from trio.testing import MockClock

from consensus.ids import Digest, Millis, NodeId
from consensus.records import unpack
from pipeline.proofs.bundle import verify
from pipeline.proofs.link_guests import link_guests
from pipeline.proofs.manifest import Closer, GapNote, Head, Manifest, Tail, identity, sign
from pipeline.sealing import recovery
from pipeline.sealing.chunk import Bounds
from pipeline.sealing.journal import Journal, path
from pipeline.sealing.participants import LINK_GUESTS_NAME, save_link_guests
from pipeline.sealing.restore import DamagedChunkError, stream_bytes
from pipeline.sealing.sealed_file import Flags, parse
from pipeline.sealing.writer import _SealJob
from pipeline.stream import Fragment, Gap, Piece, Stream
from tests.pipeline.sessions import (
    BOTH,
    STARTED,
    Crash,
    Disk,
    fragment,
    gap,
    inline,
    keys,
    recording,
    script,
    steady,
    terms,
)

OF = terms(bounds=Bounds(1500, 3000, 40_000))
VIDEO = random.Random(6).randbytes(14_000)
AUDIT = b"".join(b'{"n":%d}\n' % n for n in range(60))
SCRIPTS: dict[Stream, list[Piece | float]] = {
    Stream.VIDEO: [
        *steady(VIDEO[:2600], 400, 0.4),
        gap("it died"),
        0.3,
        *steady(VIDEO[2600:9000], 800, 0.01),  # too fast for a journal to be created
        gap(),
        *steady(VIDEO[9000:10_000], 500, 0.3),
        29.7,
        *steady(VIDEO[10_000:], 2000, 1),
    ],
    Stream.AUDIT: [*steady(AUDIT, 100, 2.2), 32],
}
CONTENT = {Stream.VIDEO: VIDEO, Stream.AUDIT: AUDIT}


def slow(job: object) -> float:
    """Return a job's delay. Sealing is slow, and some chunks finish after later ones."""
    return (0.6, 0.2, 0.7)[job.position[1] % 3] if isinstance(job, _SealJob) else 0.001


async def crashed(disk: Disk, run: Callable[[], Awaitable[object]]) -> None:
    """Run to completion or until the disk's simulated crash."""
    with disk.watched():
        try:
            await run()
        except* Crash:
            assert disk.dies_at is not None


async def recorded(disk: Disk) -> None:
    await crashed(disk, lambda: recording(OF, disk.storage, {s: script(*pieces) for s, pieces in SCRIPTS.items()}))


def unrecorded(disk: Disk) -> dict[tuple[Stream, int], list[Digest]]:
    """Return the sealed files that have no record, keyed by the stream and index in their headers."""
    known, digests = {chunk.file for chunk in disk.ledger.chunks}, dict[tuple[Stream, int], list[Digest]]()
    for digest in disk.chunks.digests():
        if digest not in known:
            header, _ = parse(disk.chunks.read(digest))
            digests.setdefault((header.stream, header.index), []).append(digest)
    return digests


async def recovered(disk: Disk) -> None:
    interrupted, sealed = disk.ledger.interrupted(OF.opening), unrecorded(disk)
    at = lambda: Millis(STARTED)  # noqa: E731
    await crashed(disk, lambda: recovery.close(interrupted, OF.secret, OF.identity, disk.storage, at, sealed))


def streams(disk: Disk) -> dict[Stream, bytes]:
    chunks, read = disk.ledger.chunks, disk.chunks.read
    return {
        stream: b"".join(stream_bytes(OF.opening, chunks, stream, OF.secret, lambda chunk: read(chunk.file)))
        for stream in BOTH
    }


def check_session(disk: Disk) -> Manifest:
    """Check that the closed session is valid, is a prefix of the input and left no journal. Return its manifest."""
    verdict = verify(disk.ledger.evidence(disk.chunks))
    assert verdict.faults == ()
    assert verdict.manifest
    assert not any(incident.damaging for incident in verdict.manifest.incidents)
    for stream, data in streams(disk).items():
        assert CONTENT[stream].startswith(data)
    assert not list(disk.folder.glob("*.journal"))
    return verdict.manifest


def sent(stream: Stream, by: float) -> int:
    """Return the number of bytes that the stream's script had sent after `by` seconds."""
    at, total = 0.0, 0
    for piece in SCRIPTS[stream]:
        if at > by:
            break
        match piece:
            case Fragment(data=data):
                total += len(data)
            case Gap():
                pass
            case _:
                at += piece
    return total


@pytest.mark.component
async def test_recorder_killed_at_any_step_loses_at_most_two_seconds(tmp_path: Path, autojump_clock: MockClock) -> None:
    """Covers SIGKILL and power failure, which also loses all unsynced data."""
    with inline(slow):
        whole = Disk(tmp_path / "whole")
        whole.folder.mkdir()
        await recorded(whole)
        assert check_session(whole).complete
        assert {"append", "gap", "sync", "create", "put", "sealed", "headed", "unlink", "closed"} <= set(whole.steps)
        assert streams(whole) == CONTENT
        for dies_at in range(1, len(whole.steps)):
            killed, began = Disk(tmp_path / str(dies_at), dies_at), trio.current_time()
            killed.folder.mkdir()
            await recorded(killed)
            assert killed.died_at is not None
            died = (killed.died_at - STARTED) / 1000 - began
            for power in (False, True):
                disk = killed.copy(tmp_path / f"{dies_at} {power}")
                if power:
                    disk.cut_power()
                await recovered(disk)
                manifest, by_stream = check_session(disk), streams(disk)
                assert (manifest.complete, manifest.closer) == (False, Closer.IDENTITY)
                for stream in BOTH:
                    assert len(by_stream[stream]) >= sent(stream, died - 2), (dies_at, power, stream.name)
                for _, stream, data in killed.journalled:
                    assert power or data in by_stream[stream], (dies_at, stream.name)


@pytest.mark.parametrize("dies_at", [25, 50])
async def test_recovery_killed_at_any_step_gives_same_result_on_retry(
    tmp_path: Path, autojump_clock: MockClock, dies_at: int
) -> None:
    with inline(slow):
        left = Disk(tmp_path / "left", dies_at)
        left.folder.mkdir()
        await recorded(left)
        at_once = left.copy(tmp_path / "at once")
        await recovered(at_once)
        expected = check_session(at_once)
        assert {"put", "sealed", "closed", "unlink"} <= set(at_once.steps)
        for at in range(len(at_once.steps)):
            dying = left.copy(tmp_path / str(at), at)
            await recovered(dying)
            if dying.ledger.manifest is None:
                await recovered(dying.reborn())
                check_session(dying)
            assert dying.ledger.manifest
            # Only the recovery run that adopted chunks without their times can report that as an incident.
            assert replace(unpack(Manifest, dying.ledger.manifest.body), incidents=expected.incidents) == expected
            assert verify(dying.ledger.evidence(dying.chunks)).valid


VIDEO_ONLY = terms(streams=(Stream.VIDEO,))
LINES = [b"first " * 50, b"second " * 50, b"third " * 50]


def journalled(folder: Path, index: int, *data: bytes, gaps: int = 0) -> Path:
    """Write the journal that a killed recorder would leave for a chunk."""
    book = Journal.create(folder, keys(VIDEO_ONLY), Stream.VIDEO, index)
    for number in range(gaps):
        book.append_gap(GapNote(Stream.VIDEO, 0, Millis(STARTED), Millis(STARTED + 1), f"gap {number}"))
    for part in data:
        book.append(part, Millis(STARTED + index), Millis(STARTED + index + 1))
    book.close()
    return book.file


async def opened(folder: Path) -> Disk:
    disk = Disk(folder)
    await disk.opened(sign(VIDEO_ONLY.opening, VIDEO_ONLY.identity, VIDEO_ONLY.opening.network))
    return disk


async def closed(disk: Disk, sealed: recovery.SealedFiles = MappingProxyType({})) -> tuple[Manifest, list[str]]:
    """Run recovery. Return the manifest and the reasons of any verification faults."""
    interrupted = disk.ledger.interrupted(VIDEO_ONLY.opening)
    at = lambda: Millis(STARTED + 9)  # noqa: E731
    manifest = await recovery.close(interrupted, VIDEO_ONLY.secret, VIDEO_ONLY.identity, disk.storage, at, sealed)
    return manifest, [fault.reason for fault in verify(disk.ledger.evidence(disk.chunks)).faults]


def played(disk: Disk) -> list[bytes]:
    of, read = VIDEO_ONLY, disk.chunks.read
    return list(stream_bytes(of.opening, disk.ledger.chunks, Stream.VIDEO, of.secret, lambda c: read(c.file)))


async def test_each_journal_becomes_the_chunk_of_its_index(tmp_path: Path) -> None:
    disk = await opened(tmp_path)
    for index, line in enumerate(LINES):
        journalled(tmp_path, index, line[:7], line[7:], gaps=index)
    manifest, faults = await closed(disk)
    assert faults == []
    assert played(disk) == LINES
    assert [(c.first, c.last, c.gaps) for c in disk.ledger.chunks] == [
        (STARTED, STARTED + 1, 0),
        (STARTED + 1, STARTED + 2, 1),
        (STARTED + 2, STARTED + 3, 3),
    ]
    assert (manifest.ended, len(manifest.gaps), manifest.incidents) == (STARTED + 3, 3, ())
    assert not list(tmp_path.iterdir())


async def test_marks_of_guests_by_link_survive_a_crash(tmp_path: Path) -> None:
    disk, guests = await opened(tmp_path), {NodeId(b"a" * 32), NodeId(b"b" * 32)}
    save_link_guests(tmp_path, guests)
    manifest, faults = await closed(disk)
    assert (link_guests(manifest.incidents), faults) == (guests, [])
    assert not list(tmp_path.iterdir())


async def test_damaged_marks_of_guests_by_link_are_a_fault(tmp_path: Path) -> None:
    disk = await opened(tmp_path)
    (tmp_path / LINK_GUESTS_NAME).write_bytes(b"\x81\x01")
    _, (fault,) = await closed(disk)
    assert "who took part cannot be read any more" in fault


@pytest.mark.parametrize("left", [None, b"", b"LUCJ", "header", "gap"])
async def test_session_without_data_is_closed_empty(tmp_path: Path, left: bytes | str | None) -> None:
    disk = await opened(tmp_path)
    if isinstance(left, bytes):
        path(tmp_path, Stream.VIDEO, 0).write_bytes(left)
    elif left:
        journalled(tmp_path, 0, gaps=left == "gap")
    manifest, faults = await closed(disk)
    assert faults == []
    assert played(disk) == [b""]
    assert disk.ledger.chunks[0].first == disk.ledger.chunks[0].last == STARTED
    assert len(manifest.gaps) == (left == "gap")


async def test_lost_chunk_becomes_empty_and_is_reported_on_every_retry(tmp_path: Path) -> None:
    (tmp_path / "a").mkdir()
    first = await opened(tmp_path / "a")
    for index in (0, 3):
        journalled(tmp_path / "a", index, LINES[index // 2])
    reasons = [f"video/{index} was lost: it is neither sealed nor in a journal" for index in (1, 2)]
    for dies_at in range(12):
        disk = first.copy(tmp_path / str(dies_at), dies_at)
        with inline():
            await crashed(disk, lambda: closed(disk))  # noqa: B023
        if disk.ledger.manifest is None:
            manifest, faults = await closed(disk.reborn())
            assert faults == reasons
            assert [incident.damaging for incident in manifest.incidents] == [True, True]
        assert played(disk) == [LINES[0], b"", b"", LINES[1]]
        assert [bool(chunk.flags & Flags.LAST) for chunk in disk.ledger.chunks] == [False, False, False, True]


async def test_missing_chunk_record_is_reported_and_recovery_continues(tmp_path: Path) -> None:
    disk = await opened(tmp_path)
    for index, line in enumerate(LINES):
        journalled(tmp_path, index, line)
    await closed(disk)
    disk.ledger.manifest = None
    del disk.ledger.rows[1]
    journalled(tmp_path, 3, b"fourth")
    manifest, _ = await closed(disk)
    assert [incident.what for incident in manifest.incidents] == ["the records lack 1 chunks of the video"]
    assert [chunk.index for chunk in disk.ledger.chunks] == [0, 2, 3]


async def test_sealed_files_without_records_are_adopted_from_headers(tmp_path: Path) -> None:
    """The last chunks have no records, as after restoring an older copy of the store."""
    disk = await opened(tmp_path)
    for index, line in enumerate(LINES):
        journalled(tmp_path, index, line, gaps=index)
    await closed(disk)
    expected = disk.ledger.chunks
    disk.ledger.manifest = None
    del disk.ledger.rows[1:]
    sealed = unrecorded(disk)
    assert sorted(sealed) == [(Stream.VIDEO, 1), (Stream.VIDEO, 2)]
    manifest, faults = await closed(disk, sealed)
    assert faults == []
    assert played(disk) == LINES
    assert [chunk.leaf() for chunk in disk.ledger.chunks] == [chunk.leaf() for chunk in expected]
    assert [incident.damaging for incident in manifest.incidents] == [False]
    assert "2 chunks from video/1 on were taken in from their files" in manifest.incidents[0].what
    assert [gap.reason for gap in manifest.gaps] == ["the recorder noted a gap; its record was lost"] * 3


async def test_unauthentic_chunk_file_is_ignored(tmp_path: Path) -> None:
    disk = await opened(tmp_path)
    journalled(tmp_path, 0, LINES[0])
    await closed(disk)
    (chunk,) = disk.ledger.chunks
    changed = bytearray(disk.chunks.read(chunk.file))
    changed[-1] ^= 1
    disk.ledger.manifest = None
    disk.ledger.rows.clear()
    name = Digest(blake3(changed).digest())
    disk.chunks.put(name, memoryview(changed))
    manifest, faults = await closed(disk, {(Stream.VIDEO, 0): [name, Digest(bytes(32))]})
    assert (faults, manifest.incidents) == ([], ())
    assert played(disk) == [b""]


async def test_damaged_journal_yields_intact_records_and_a_fault(tmp_path: Path) -> None:
    disk = await opened(tmp_path)
    file = journalled(tmp_path, 0, *LINES)
    raw = bytearray(file.read_bytes())
    raw[len(raw) // 2] ^= 1
    file.write_bytes(raw)
    manifest, faults = await closed(disk)
    assert played(disk) == [LINES[0] + LINES[2]]
    assert faults == ["the journal of video/0: record 1 does not authenticate"]
    assert manifest.incidents[0].damaging
    assert (file.exists(), file.with_suffix(".damaged").read_bytes()) == (False, bytes(raw)), (
        "nobody understood all of it"
    )


def tear(file, at, filler=bytes):
    """Replace the end of a journal as a power cut can, and return the file's content."""
    raw = file.read_bytes()
    file.write_bytes(torn := raw[:at] + filler(len(raw[at:])))
    return torn


@pytest.mark.parametrize("filler", [bytes, random.Random(1).randbytes], ids=["zeros", "stale blocks"])
@pytest.mark.parametrize(("whole", "into"), [(0, -80), (0, -40), (0, 0), (1, 0), (1, 20), (1, 45), (2, 60)])
async def test_unsynced_end_is_noted_and_kept_but_is_no_fault(tmp_path: Path, whole, into, filler) -> None:
    disk = await opened(tmp_path)
    file = journalled(tmp_path, 0, *LINES)
    start = 80 + sum(69 + len(line) for line in LINES[:whole])
    torn = tear(file, start + into, filler)
    lost = len(torn) - (0 if into < 0 else start)
    for _ in range(2):  # the second recovery follows one that was cut off before its manifest
        manifest, faults = await closed(disk)
        assert (faults, played(disk)) == ([], [b"".join(LINES[:whole])])
        (note,) = manifest.incidents
        assert f"ended in {lost} unreadable bytes" in note.what
        assert file.with_suffix(".damaged").read_bytes() == torn
        disk.ledger.manifest = None
        file.write_bytes(torn)


@pytest.mark.parametrize("proof_of_sync", ["head", "next journal"])
async def test_unreadable_end_that_was_synced_is_a_fault(tmp_path: Path, proof_of_sync: str) -> None:
    disk, of = await opened(tmp_path), VIDEO_ONLY
    tear(journalled(tmp_path, 0, *LINES), -10)
    if proof_of_sync == "head":
        tail = Tail(Stream.VIDEO, 0, sum(map(len, LINES)), Digest(bytes(32)))
        head = Head(of.opening.session, 0, Millis(STARTED), identity(of.opening, of.opening.network), (), (tail,))
        await disk.headed(sign(head, of.ephemeral, of.opening.network))
    else:
        journalled(tmp_path, 1, LINES[0])
    assert "the journal of video/0: record 2 does not authenticate" in (await closed(disk))[1]


async def test_excess_incidents_are_summarised(tmp_path: Path) -> None:
    disk = await opened(tmp_path)
    file = journalled(tmp_path, 0, b"!")
    raw = file.read_bytes()
    file.write_bytes(raw + raw[80:] * 6000)
    manifest, faults = await closed(disk)
    assert played(disk) == [b"!"]
    assert len(faults) == len(manifest.incidents) == 257
    assert faults[-1] == "and 5744 more"


async def test_unauthenticated_journal_adds_no_chunks(tmp_path: Path) -> None:
    """Anyone can write an index into a file name or header, so it must not cause padding with empty chunks."""
    disk = await opened(tmp_path)
    raw = journalled(tmp_path, 0, LINES[0]).read_bytes()
    header = raw[:8] + (10**11).to_bytes(8, "big") + raw[16:80]
    path(tmp_path, Stream.VIDEO, 10**11).write_bytes(header)
    path(tmp_path, Stream.VIDEO, 5).write_bytes(raw)
    _, faults = await closed(disk)
    assert played(disk) == [LINES[0]]
    assert faults[0] == "the header of the journal of video/5 was changed"


async def test_journal_of_already_sealed_chunk_is_ignored(tmp_path: Path) -> None:
    """The recorder was killed after it stored the chunk's record but before it removed the journal."""
    disk = await opened(tmp_path)
    journalled(tmp_path, 0, LINES[0])
    await closed(disk)
    disk.ledger.manifest = None
    journalled(tmp_path, 0, LINES[0])
    assert (await closed(disk))[1] == []
    assert played(disk) == [LINES[0]]
    assert not list(tmp_path.iterdir())


async def test_last_head_exposes_truncated_journal(tmp_path: Path) -> None:
    disk = await opened(tmp_path)
    file = journalled(tmp_path, 0, *LINES)
    size, of = sum(map(len, LINES)), VIDEO_ONLY
    previous = identity(of.opening, of.opening.network)
    tail = Tail(Stream.VIDEO, 0, size, Digest(bytes(32)))
    head = Head(of.opening.session, 0, Millis(STARTED), previous, (), (tail,))
    await disk.headed(sign(head, of.ephemeral, of.opening.network))
    with file.open("r+b") as out:
        out.truncate(file.stat().st_size - 1)
    manifest, faults = await closed(disk)
    assert manifest.heads == 1
    assert faults == [f"head 0 attests {size} bytes of video/0, which has only {size - len(LINES[2])}"]


async def test_journal_that_differs_from_head_is_reported(tmp_path: Path) -> None:
    """An attacker with the session key replaced the journal with another of the same length before recovery."""
    disk = await opened(tmp_path)
    journalled(tmp_path, 0, *LINES)
    size, of = sum(map(len, LINES)), VIDEO_ONLY
    tail = Tail(Stream.VIDEO, 0, size, Digest(bytes(32)))
    head = Head(of.opening.session, 0, Millis(STARTED), identity(of.opening, of.opening.network), (), (tail,))
    await disk.headed(sign(head, of.ephemeral, of.opening.network))
    assert (await closed(disk))[1] == ["the journal of video/0 holds other bytes than a head vouches for"]


async def test_sealed_file_that_differs_from_head_is_reported(tmp_path: Path) -> None:
    disk = await opened(tmp_path)
    journalled(tmp_path, 0, *LINES)
    await closed(disk)
    disk.ledger.manifest = None
    disk.ledger.rows.clear()
    size, of = sum(map(len, LINES)), VIDEO_ONLY
    tail = Tail(Stream.VIDEO, 0, size, Digest(bytes(32)))
    head = Head(of.opening.session, 0, Millis(STARTED), identity(of.opening, of.opening.network), (), (tail,))
    await disk.headed(sign(head, of.ephemeral, of.opening.network))
    assert (await closed(disk, unrecorded(disk)))[1] == [
        "the file of video/0 holds other bytes than a head vouches for"
    ]


async def test_recovery_reports_substituted_chunk_file(tmp_path: Path) -> None:
    disk = await opened(tmp_path)
    journalled(tmp_path, 0, LINES[0])
    await closed(disk)
    (chunk,) = disk.ledger.chunks
    disk.ledger.manifest = None
    disk.chunks._sealed[chunk.file] = b"something else"
    incident = (await closed(disk))[1][0]
    assert "video/0" in incident
    assert "not those that were sealed" in incident


@pytest.mark.parametrize("is_listed", [True, False])
async def test_unreadable_chunk_is_not_signed_as_lost(tmp_path: Path, is_listed: bool) -> None:
    disk = await opened(tmp_path)
    journalled(tmp_path, 0, LINES[0])
    await closed(disk)
    disk.ledger.manifest = None
    if not is_listed:
        disk.ledger.rows.clear()
    sealed = unrecorded(disk)
    denied = patch.object(type(disk.chunks), "read", side_effect=PermissionError(errno.EACCES, "Permission denied"))
    with denied, pytest.raises(PermissionError):
        await closed(disk, sealed)
    assert disk.ledger.manifest is None
    await closed(disk, sealed)
    assert played(disk) == [LINES[0]]
    with denied, pytest.raises(DamagedChunkError, match="cannot be read"):
        played(disk)


async def test_no_plaintext_reaches_disk_during_or_after_recording(tmp_path: Path, autojump_clock: MockClock) -> None:
    """Search the journals and sealed chunks throughout, including the compressed audit trail."""
    marker, seen = b"a window's title", [0]
    audit: list[Piece | float] = [fragment(b'{"title":"%s"}\n' % marker), 0.7] * 20
    video: list[Piece | float] = [fragment(marker * 20), 0.4] * 30
    disk = Disk(tmp_path)

    def searched() -> None:
        for data in [
            *(file.read_bytes() for file in tmp_path.iterdir()),
            *map(disk.chunks.read, disk.chunks.digests()),
        ]:
            seen[0] += len(data)
            assert marker[:6] not in data
            assert b"title" not in data

    async def watch() -> None:
        while True:
            searched()
            await trio.sleep(0.3)

    sources = {Stream.VIDEO: script(*video), Stream.AUDIT: script(*audit)}
    with inline(slow):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch)
            await recording(OF, disk.storage, sources)
            nursery.cancel_scope.cancel()
    searched()
    assert seen[0] > 20_000

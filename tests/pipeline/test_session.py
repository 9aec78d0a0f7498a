"""Recording in virtual time: when data is journalled, chunked, attested and listed, and how failures are handled."""

import itertools
import json
import os
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import pytest
import trio
from blake3 import blake3
from trio.testing import MockClock

from consensus.ids import Digest, Millis
from consensus.records import unpack
from pipeline.proofs.manifest import GAPS_MAX, Chunk, GapNote, Head, Manifest, Signed
from pipeline.proofs.wording import WINDOW_CLOSED
from pipeline.sealing import recovery
from pipeline.sealing.chunk import Bounds
from pipeline.sealing.journal import Journal, find, recover
from pipeline.sealing.sealed_file import Flags
from pipeline.sealing.writer import _SealJob
from pipeline.session import RecordingParams, SessionNotClosedError, Source, SourceLostError, record
from pipeline.stores import NoSpaceError
from pipeline.stream import Fragment, Piece, Stream
from tests.pipeline.recorded_sessions import DATA, VIDEO, plain, valid_manifest
from tests.pipeline.sessions import (
    STARTED,
    Disk,
    fragment,
    gap,
    inline,
    keys,
    now,
    recording,
    script,
    steady,
    terms,
)
from tests.vectors import make_session


async def recovered(disk: Disk, of: RecordingParams) -> Manifest:
    """Run recovery on the disk and return the manifest."""
    again = disk.reborn()
    with again.watched():
        return await recovery.close(again.ledger.interrupted(of.opening), of.secret, of.identity, again.storage, now)


async def test_data_is_journalled_within_250_ms_and_synced_every_second(autojump_clock: MockClock, disk: Disk) -> None:
    of, sent = terms(streams=VIDEO), list[tuple[float, int]]()

    async def source(send: trio.MemorySendChannel[Piece]) -> None:
        for at in range(0, 3600, 36):
            await send.send(Fragment(DATA[at : at + 36], now(), now()))
            sent.append((trio.current_time(), at + 36))
            await trio.sleep(0.04 if at % 360 else 0.7)
        await trio.sleep(20)

    await recording(of, disk.storage, {Stream.VIDEO: source})
    taken, total = list[tuple[float, int]](), 0
    for time, _, data in disk.journalled:
        total += len(data)
        taken.append((time, total))
    for time, size in sent:
        assert min(at for at, kept in taken if kept >= size) <= time + 0.2501
        assert min(at for at, kept in disk.syncs if kept >= size) <= time + 1.2501
    times = [time for time, _ in disk.syncs]
    assert all(later - time >= 0.9999 for time, later in itertools.pairwise(times[:-1]))
    assert not any(sent[-1][0] + 1.26 < time < sent[-1][0] + 19 for time in times)  # no syncs while idle
    assert plain(disk, of) == [DATA[:3600]]
    assert valid_manifest(disk).complete
    assert not list(disk.folder.iterdir())


async def test_chunks_are_cut_at_their_target_or_after_300_seconds(autojump_clock: MockClock, disk: Disk) -> None:
    of = terms(streams=VIDEO)
    pieces = [*steady(DATA[:70], 1, 10), *steady(DATA[70:30_070], 100, 0.01)]
    await recording(of, disk.storage, {Stream.VIDEO: script(*pieces)})
    chunks = disk.ledger.chunks
    assert [chunk.plain for chunk in chunks[:2]] == [30, 30]
    assert [chunk.first for chunk in chunks[:3]] == [STARTED, STARTED + 300_000, STARTED + 600_000]
    assert chunks[0].last == STARTED + 290_000
    for chunk in chunks[2:-1]:
        target = of.bounds.target(keys(of).cut_seed, Stream.VIDEO, chunk.index)
        assert target <= chunk.plain < target + 100  # a fragment is not split
        assert (chunk.plain - 10) % 100 == 0 or chunk.index > 2
    assert [bool(chunk.flags & Flags.LAST) for chunk in chunks] == [False] * (len(chunks) - 1) + [True]
    assert b"".join(plain(disk, of)) == DATA[:30_070]
    valid_manifest(disk)


async def test_heads_every_30_seconds_attest_sealed_and_synced_data(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch, disk: Disk
) -> None:
    of = terms()
    heads = list[Head]()
    headed = disk.ledger.headed

    async def watched(signed: Signed) -> None:
        head = unpack(Head, signed.body)
        safe = {}
        for stream, index, file in find(disk.folder):
            recovered = recover(file, keys(of), stream, index)
            assert not recovered.damage
            safe[stream] = recovered.data
        for tail in head.tails:
            chunk = next((c for c in disk.ledger.chunks if (c.stream, c.index) == (tail.stream, tail.index)), None)
            data = plain_of(chunk) if chunk else safe[tail.stream]
            key = keys(of).chunk(tail.stream, tail.index).commitment
            assert tail.digest == blake3(data[: tail.size], key=key).digest()
            assert chunk or len(data) - tail.size <= 200  # data since the last sync
        heads.append(head)
        await headed(signed)

    def plain_of(chunk: Chunk) -> bytes:
        from pipeline.sealing.restore import open_chunk

        return open_chunk(of.opening, chunk, disk.chunks.read(chunk.file), keys(of))

    monkeypatch.setattr(disk.ledger, "headed", watched)
    video, audit = steady(DATA[:20_000], 40, 0.4), steady(b"line\n" * 100, 5, 2)
    await recording(of, disk.storage, {Stream.VIDEO: script(*video), Stream.AUDIT: script(*audit)})
    assert [head.at - STARTED for head in heads] == [30_000, 60_000, 90_000, 120_000, 150_000, 180_000, 200_000]
    assert all({tail.stream for tail in head.tails} == {Stream.VIDEO, Stream.AUDIT} for head in heads)
    leaves = [leaf for head in heads for leaf in head.leaves]
    assert sorted(leaves) == sorted(chunk.leaf() for chunk in disk.ledger.chunks)
    assert len(leaves) > 4
    assert valid_manifest(disk).heads == 7


async def test_clock_set_back_does_not_invalidate_session(autojump_clock: MockClock, disk: Disk) -> None:
    of = terms(streams=VIDEO)
    await recording(
        of,
        disk.storage,
        {Stream.VIDEO: script(fragment(b"x"), 100)},
        now=lambda: Millis(STARTED - round(trio.current_time() * 1000)),
    )
    assert [unpack(Head, head.body).at for head in disk.ledger.heads] == [STARTED] * 4
    valid_manifest(disk)


async def test_gaps_are_counted_per_chunk_listed_and_reported(autojump_clock: MockClock, disk: Disk) -> None:
    of, reported = terms(streams=VIDEO), list[GapNote]()
    pieces: list[Piece | float] = [
        gap("late"),
        fragment(DATA[:100]),
        1,
        gap("x" * 300),
        2,
        fragment(DATA[100:9000]),
        fragment(b""),
        gap(),
    ]
    await recording(of, disk.storage, {Stream.VIDEO: script(*pieces)}, noted=lambda note, _: reported.append(note))
    manifest = valid_manifest(disk)
    assert list(manifest.gaps) == reported
    assert [(note.offset, note.reason) for note in reported] == [(0, "late"), (100, "x" * 200), (9000, "it died")]
    counts = [chunk.gaps for chunk in disk.ledger.chunks]
    assert counts[0] == 2
    assert counts[-1] == 3
    assert [len(gaps) for _, gaps in disk.ledger.rows] == [2, *[0] * (len(counts) - 2), 1]


async def test_gap_limit_ends_session_and_keeps_recorded_data(autojump_clock: MockClock, disk: Disk) -> None:
    """The source is still sending at that point. Its broken channel must not count as a source failure."""
    of = terms(streams=VIDEO)
    pieces: list[Piece | float] = [fragment(b"first"), *[gap()] * (GAPS_MAX + 50), fragment(b"never")]
    manifest = await recording(of, disk.storage, {Stream.VIDEO: script(*pieces)})
    assert manifest == valid_manifest(disk)
    assert not manifest.complete
    assert manifest.reason == "16384 gaps in the video, the limit of a session: start a new one"
    assert len(manifest.gaps) == GAPS_MAX
    assert plain(disk, of) == [b"first"]


async def test_an_empty_stream_is_one_empty_last_chunk(autojump_clock: MockClock, disk: Disk) -> None:
    of = terms()
    await recording(of, disk.storage, {Stream.VIDEO: script(), Stream.AUDIT: script(fragment(b""), 3, fragment(b""))})
    assert [(chunk.name, chunk.plain, bool(chunk.flags & Flags.LAST)) for chunk in disk.ledger.chunks] == [
        ("video/0", 0, True),
        ("audit/0", 0, True),
    ]
    assert valid_manifest(disk).complete
    assert "create" not in disk.steps


def delays(*seconds: float) -> Callable[[object], float]:
    """Return a delay function: sealing chunk n takes `seconds[n]`, and any other job takes no time."""

    def delay(job: object) -> float:
        if isinstance(job, _SealJob):
            index = job.position[1]
            return seconds[index] if index < len(seconds) else 0
        return 0

    return delay


async def test_chunks_are_listed_in_order_even_if_stored_out_of_order(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    disk, of = Disk(tmp_path), terms(streams=VIDEO)
    with inline(delays(3, 1, 0, 0.5, 0.1)), disk.watched():
        await recording(of, disk.storage, {Stream.VIDEO: script(*steady(DATA[:40_000], 500, 0))})
    assert len(disk.ledger.rows) > 5
    assert disk.steps.index("put") < disk.steps.index("sealed")
    assert disk.steps[: disk.steps.index("sealed")].count("put") >= 2  # chunk 1 was stored before chunk 0
    assert b"".join(plain(disk, of)) == DATA[:40_000]
    valid_manifest(disk)


async def test_no_journal_is_created_until_previous_chunk_is_durable(tmp_path: Path, autojump_clock: MockClock) -> None:
    """Otherwise a crash would leave a hole in the middle instead of a slightly earlier end."""
    disk, of = Disk(tmp_path), terms(streams=VIDEO)
    pieces: list[Piece | float] = [fragment(DATA[:8000]), 0.1, *steady(DATA[8000:9000], 50, 0.2), 5]
    with inline(delays(2)), disk.watched():
        await recording(of, disk.storage, {Stream.VIDEO: script(*pieces)})
    assert disk.steps.index("sealed") < disk.steps.index("create")
    first = disk.journalled[0][0]
    assert 2 <= first <= 2.06  # as soon as chunk 0 has its record
    assert b"".join(plain(disk, of)) == DATA[:9000]


async def test_journal_holds_whole_chunk_before_it_is_sealed(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch, disk: Disk
) -> None:
    of = terms(streams=VIDEO)
    held: list[bytes] = []
    put = disk.chunks.put

    def watched(digest: Digest, sealed: memoryview, *, reserve: bool = False) -> None:
        held.extend(recover(file, keys(of), stream, index).data for stream, index, file in find(disk.folder))
        assert disk.syncs[-1][1] == sum(len(data) for _, _, data in disk.journalled)
        put(digest, sealed, reserve=reserve)

    monkeypatch.setattr(disk.chunks, "put", watched)
    await recording(of, disk.storage, {Stream.VIDEO: script(*steady(DATA[:20_000], 100, 0.02))})
    assert held == plain(disk, of)


class Failing:
    """A wrapper that raises the given errors in turn, then calls the wrapped function."""

    def __init__(self, do: Callable[..., object], *errors: Exception) -> None:
        self.do, self.errors = do, list(errors)

    def __call__(self, *args: object, **options: object) -> object:
        if self.errors:
            raise self.errors.pop(0)
        return self.do(*args, **options)


PIECES = steady(DATA[:20_000], 100, 0.02)
NO_ROOM, BROKEN = NoSpaceError("the disk is full"), OSError(5, "Input/output error")


async def test_full_disk_ends_session_and_seals_rest_using_reserve(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch, disk: Disk
) -> None:
    of = terms(streams=VIDEO)
    monkeypatch.setattr(disk.chunks, "put", Failing(disk.chunks.put, NO_ROOM))
    manifest = await recording(of, disk.storage, {Stream.VIDEO: script(*PIECES)})
    assert manifest == valid_manifest(disk)
    assert (manifest.complete, manifest.reason) == (False, "the disk is full")
    assert [(incident.damaging, incident.what) for incident in manifest.incidents] == [(False, "the disk is full")]
    assert DATA.startswith(b"".join(plain(disk, of)))
    assert not list(disk.folder.iterdir())


@pytest.mark.parametrize("step", ["put", "sealed"])
@pytest.mark.parametrize("error", [NO_ROOM, BROKEN])
async def test_unstorable_chunk_stays_in_journal_for_recovery(
    autojump_clock: MockClock, disk: Disk, step: str, error: Exception
) -> None:
    """All later chunks wait too, because chunk records must be stored in order."""
    of, owner = terms(streams=VIDEO), disk.chunks if step == "put" else disk.ledger
    works = getattr(owner, step)
    calls = [0]

    def fails(*args: object, **options: object) -> object:
        calls[0] += 1
        if calls[0] == 1:
            return works(*args, **options)
        raise error

    setattr(owner, step, fails)
    with pytest.raises(SessionNotClosedError, match="could not be stored"):
        await recording(of, disk.storage, {Stream.VIDEO: script(*PIECES)})
    assert disk.ledger.manifest is None
    assert len(disk.ledger.rows) == 1
    setattr(owner, step, works)
    manifest = await recovered(disk, of)
    assert manifest == valid_manifest(disk)
    assert manifest.incidents == ()
    data = b"".join(plain(disk, of))
    assert DATA.startswith(data)
    assert len(data) == sum(len(data) for _, _, data in disk.journalled)
    assert len(data) > disk.ledger.rows[0][0].plain


async def test_failing_chunk_does_not_block_earlier_chunks(
    tmp_path: Path, autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk, of = Disk(tmp_path), terms(streams=VIDEO)
    put = disk.chunks.put

    def second_fails(digest: Digest, sealed: memoryview, *, reserve: bool = False) -> None:
        if sealed[19] == 1:
            raise BROKEN
        put(digest, sealed, reserve=reserve)

    monkeypatch.setattr(disk.chunks, "put", second_fails)
    with inline(delays(3)), disk.watched(), pytest.raises(SessionNotClosedError):
        await recording(of, disk.storage, {Stream.VIDEO: script(*steady(DATA[:20_000], 500, 0))})
    assert [chunk.index for chunk in disk.ledger.chunks] == [0]


@pytest.mark.parametrize("seed", range(6))
async def test_reserve_goes_to_the_earliest_chunk(
    tmp_path: Path, autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    """Two workers run out of space and the reserve fits one chunk. A later chunk would be useless on its own."""
    disk, of = Disk(tmp_path), terms(streams=VIDEO)
    put, room = disk.chunks.put, [1]

    def takes_one(digest: Digest, sealed: memoryview, *, reserve: bool = False) -> None:
        if not reserve or not room:
            raise NO_ROOM
        room.clear()
        put(digest, sealed, reserve=reserve)

    monkeypatch.setattr(disk.chunks, "put", takes_one)
    with inline(delays(seed)), disk.watched(), pytest.raises(SessionNotClosedError):
        await recording(of, disk.storage, {Stream.VIDEO: script(*steady(DATA[:20_000], 500, 0))})
    assert [chunk.index for chunk in disk.ledger.chunks] == [0]


@pytest.mark.parametrize("step", ["create", "append", "sync"])
async def test_journal_failure_ends_session_without_data_loss(
    autojump_clock: MockClock, disk: Disk, step: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    of = terms(streams=VIDEO)
    failing = Failing(getattr(Journal, step), BROKEN)
    monkeypatch.setattr(Journal, step, failing)
    manifest = await recording(of, disk.storage, {Stream.VIDEO: script(*PIECES)})
    assert manifest == valid_manifest(disk)
    assert manifest.reason == "the operating system reported an error: Input/output error"
    assert DATA.startswith(b"".join(plain(disk, of)))
    assert not list(disk.folder.iterdir())


async def test_failed_journal_gets_no_further_writes(
    autojump_clock: MockClock, disk: Disk, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Data after a hole would be recovered at the wrong offset. The head's tail must cover only durable data."""
    of = terms(streams=VIDEO)
    append, calls = Journal.append, [0]

    def ninth_fails(book: Journal, data: memoryview, first: Millis, last: Millis) -> None:
        calls[0] += 1
        if calls[0] == 9:
            raise BROKEN
        append(book, data, first, last)

    monkeypatch.setattr(Journal, "append", ninth_fails)
    scope = trio.CancelScope(deadline=trio.current_time() + 45)
    with scope:  # a source that ignores `stop` keeps the session open until after a head
        await recording(of, disk.storage, {Stream.VIDEO: script(*steady(DATA[:3000], 10, 0.2), 100)})
    assert scope.cancelled_caught
    assert calls[0] == 9
    ((stream, index, file),) = find(disk.folder)
    held = recover(file, keys(of), stream, index)
    assert (held.damage, held.data) == ((), DATA[: len(held.data)])
    (tail,) = unpack(Head, disk.ledger.heads[0].body).tails
    assert tail.size <= len(held.data)
    await recovered(disk, of)
    valid_manifest(disk)


async def test_failure_to_store_manifest_leaves_session_open(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch, disk: Disk
) -> None:
    of = terms(streams=VIDEO)
    monkeypatch.setattr(disk.ledger, "closed", Failing(disk.ledger.closed, BROKEN))
    with pytest.raises(OSError, match="Input/output"):
        await recording(of, disk.storage, {Stream.VIDEO: script(*PIECES)})
    await recovered(disk, of)
    assert valid_manifest(disk).chunk_count == len(disk.ledger.rows)
    assert b"".join(plain(disk, of)) == DATA[:20_000]


async def test_failure_to_store_head_ends_session_with_intact_chain(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch, disk: Disk
) -> None:
    of, stop = terms(streams=VIDEO), trio.Event()
    monkeypatch.setattr(disk.ledger, "headed", Failing(disk.ledger.headed, NO_ROOM))

    async def source(send: trio.MemorySendChannel[Piece]) -> None:
        await send.send(Fragment(b"picture", now(), now()))
        await stop.wait()

    manifest = await recording(of, disk.storage, {Stream.VIDEO: source}, stop)
    assert manifest == valid_manifest(disk)
    assert manifest.ended == STARTED + 30_000
    assert manifest.reason == "the disk is full"


@pytest.mark.parametrize(
    ("error", "reason"),
    [
        (SourceLostError(WINDOW_CLOSED, "“Salaries” was closed"), WINDOW_CLOSED),
        (OSError(5, "Salaries", "/srv/Salaries"), "the operating system reported an error: Input/output error"),
        (OSError(28, "Salaries", "Salaries"), "the disk or the quota is full"),
        (OSError("Salaries"), "the recording failed"),
    ],
)
async def test_lost_source_ends_all_streams_with_its_reason(
    autojump_clock: MockClock, disk: Disk, error: Exception, reason: str
) -> None:
    of, stop = terms(), trio.Event()

    async def lost(send: trio.MemorySendChannel[Piece]) -> None:
        await send.send(Fragment(b"picture", now(), now()))
        await trio.sleep(40)
        raise error

    async def other(send: trio.MemorySendChannel[Piece]) -> None:
        await send.send(Fragment(b"key\n", now(), now()))
        await stop.wait()
        await send.send(Fragment(b"end\n", now(), now()))

    manifest = await recording(of, disk.storage, {Stream.VIDEO: lost, Stream.AUDIT: other}, stop)
    assert manifest == valid_manifest(disk)
    assert not manifest.complete
    assert [manifest.reason] == [incident.what for incident in manifest.incidents] == [reason]
    assert (plain(disk, of), plain(disk, of, Stream.AUDIT)) == ([b"picture"], [b"key\nend\n"])


async def test_breach_is_the_reason_although_a_source_fails_while_stopping(autojump_clock, disk):
    stop, breaches, ended = trio.Event(), [], []

    async def video(send):
        await send.send(Fragment(b"picture", now(), now()))
        breaches.append(SourceLostError(WINDOW_CLOSED))
        stop.set()
        raise OSError("lost")

    sources = {Stream.VIDEO: video}
    manifest = await recording(
        terms(streams=VIDEO), disk.storage, sources, stop, breaches=breaches, on_stream_end=ended.append
    )
    assert manifest == valid_manifest(disk)
    assert not manifest.complete
    assert manifest.reason == WINDOW_CLOSED
    assert len(manifest.incidents) == 2
    assert ended == [Stream.VIDEO]


async def test_stop_ends_a_session_as_complete(autojump_clock: MockClock, disk: Disk) -> None:
    of, stop = terms(streams=VIDEO), trio.Event()

    async def source(send: trio.MemorySendChannel[Piece]) -> None:
        await send.send(Fragment(b"picture", now(), now()))
        await stop.wait()

    async with trio.open_nursery() as nursery:

        @nursery.start_soon
        async def _() -> None:
            await trio.sleep(7)
            stop.set()

        manifest = await recording(of, disk.storage, {Stream.VIDEO: source}, stop)
    assert manifest == valid_manifest(disk)
    assert (manifest.complete, manifest.reason, manifest.ended) == (True, "closed by the recorder", STARTED + 7000)


async def test_opening_is_stored_before_sources_start(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch, disk: Disk
) -> None:
    of = terms(streams=VIDEO)

    async def source(_send: trio.MemorySendChannel[Piece]) -> None:
        assert disk.steps == ["opened"]

    await recording(of, disk.storage, {Stream.VIDEO: source})
    assert disk.steps == ["opened", "put", "sealed", "headed", "closed"]
    refused = Disk(disk.folder)
    monkeypatch.setattr(refused.ledger, "opened", Failing(refused.ledger.opened, NO_ROOM))
    with pytest.raises(NoSpaceError):
        await recording(of, refused.storage, {Stream.VIDEO: source})
    assert refused.steps == ["opened"]


def pipe(data: bytes, sizes: Sequence[int]) -> Source:
    """Return a source that sends `data` in pieces, cycling through `sizes`."""

    async def source(send: trio.MemorySendChannel[Piece]) -> None:
        at = turn = 0
        while at < len(data):
            size = sizes[turn % len(sizes)]
            await send.send(Fragment(data[at : at + size], now(), now()))
            at, turn = at + size, turn + 1

    return source


@pytest.fixture
def file(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    path = tmp_path_factory.mktemp("input") / "input"
    path.write_bytes(DATA)
    fd = os.open(path, os.O_RDWR)
    yield fd
    os.close(fd)


def cut(disk: Disk) -> list[Chunk]:
    """Return the listing without times and without file digests, which depend on random nonces."""
    return [replace(chunk, file=Digest(bytes(32)), first=Millis(0), last=Millis(0)) for chunk in disk.ledger.chunks]


async def test_pipe_and_file_input_give_same_chunk_boundaries(autojump_clock: MockClock, disk: Disk, file: int) -> None:
    of = terms(streams=VIDEO)
    targets = [of.bounds.target(keys(of).cut_seed, Stream.VIDEO, index) for index in range(3)]
    for length in (0, 1, targets[0] - 1, targets[0], targets[0] + 1, sum(targets), 100_000):
        os.truncate(file, 0)
        os.pwrite(file, DATA[:length], 0)
        whole = disk.reborn()
        whole.ledger = type(disk.ledger)()
        await recording(of, whole.storage, {Stream.VIDEO: file}, exact=True)
        assert b"".join(plain(whole, of)) == DATA[:length]
        assert all(chunk.plain for chunk in whole.ledger.chunks) or length == 0
        for sizes in ([1 << 18], [7000], [1, 4096, 3]):
            other = disk.reborn()
            other.ledger = type(disk.ledger)()
            await recording(of, other.storage, {Stream.VIDEO: pipe(DATA[:length], sizes)}, exact=True)
            assert cut(other) == cut(whole), (length, sizes)
            assert b"".join(plain(other, of)) == DATA[:length]
            assert valid_manifest(other).chunk_count == valid_manifest(whole).chunk_count
    assert not list(disk.folder.iterdir())


async def test_shrinking_input_file_leaves_recoverable_session(
    autojump_clock: MockClock, disk: Disk, file: int
) -> None:
    of = terms(streams=VIDEO)

    def stored(chunk: Chunk) -> None:
        if chunk.index == 2:
            os.truncate(file, 20_000)

    with pytest.raises(SessionNotClosedError, match="the input became shorter while it was being recorded"):
        await recording(of, disk.storage, {Stream.VIDEO: file}, exact=True, stored=stored)
    manifest = await recovered(disk, of)
    assert manifest == valid_manifest(disk)
    data = b"".join(plain(disk, of))
    assert 3 * of.bounds.low < len(data)
    assert DATA.startswith(data)


async def test_stop_ends_file_input_at_chunk_boundary(autojump_clock: MockClock, disk: Disk, file: int) -> None:
    of, stop = terms(streams=VIDEO), trio.Event()
    manifest = await recording(
        of, disk.storage, {Stream.VIDEO: file}, stop, exact=True, stored=lambda _chunk: stop.set()
    )
    assert manifest == valid_manifest(disk)
    assert DATA.startswith(b"".join(plain(disk, of)))
    assert disk.ledger.chunks[-1].plain == 0
    assert not manifest.complete
    assert "before the end of the file" in manifest.reason


async def test_cancelled_recording_leaves_journal_and_no_manifest(autojump_clock: MockClock, disk: Disk) -> None:
    of = terms(streams=VIDEO, bounds=Bounds(4096, 8192, 300_000))
    with trio.move_on_after(31.5) as scope:
        await recording(of, disk.storage, {Stream.VIDEO: script(*steady(DATA[:20_000], 100, 0.5))})
    assert scope.cancelled_caught
    assert disk.ledger.manifest is None
    manifest = await recovered(disk, of)
    assert manifest == valid_manifest(disk)
    assert manifest.heads == 1
    assert b"".join(plain(disk, of)) == DATA[:6300]


async def test_rerecording_golden_session_gives_same_chunks(autojump_clock: MockClock, tmp_path: Path) -> None:
    """Only raw chunks are compared byte for byte: another Zstandard version may compress differently."""
    expected = json.loads((make_session.FOLDER / "session.json").read_text())
    disk = await make_session.made(tmp_path)
    assert [chunk.name for chunk in disk.ledger.chunks] == expected["chunks"]
    raw = {chunk.name: chunk.file.hex() for chunk in disk.ledger.chunks if chunk.flags & Flags.RAW}
    assert len(raw) == 4
    assert raw.items() <= expected["files"].items()
    assert valid_manifest(disk).heads == expected["heads"]
    for stream, data in make_session.content().items():
        assert b"".join(plain(disk, make_session.golden_terms(), stream)) == data
    assert make_session.main() == 1  # the golden session is never regenerated


async def test_session_is_closed_before_reaching_chunk_limit(
    autojump_clock: MockClock, disk: Disk, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pipeline.session.CHUNKS_MAX", 12)
    monkeypatch.setattr("pipeline.session.LAST_CHUNKS", 4)
    of, stop = terms(streams=VIDEO), trio.Event()

    async def endless(send: trio.MemorySendChannel[Piece]) -> None:
        while not stop.is_set():
            await send.send(fragment(b"picture"))
            await trio.sleep(of.bounds.age_ms / 1000 + 1)

    with trio.fail_after(20 * of.bounds.age_ms / 1000):
        manifest = await record(of, disk.storage, {Stream.VIDEO: endless}, stop=stop, now=now)
    assert manifest == valid_manifest(disk)
    assert (manifest.complete, manifest.reason) == (False, "nearly 12 chunks, the limit of a session: start a new one")
    assert 8 <= manifest.chunk_count <= 12

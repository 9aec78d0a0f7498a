"""Writes the fragments of one stream as durable sealed chunks, and journals the open chunk.

    fragments ─→ open chunk (memory) ─┬─→ journal, within 250 ms, synced every second
                                      └─→ cut ─→ worker (compress, encrypt, hash, store) ─→ ledger ─→ journal deleted

A stream's chunks enter the ledger in order, regardless of the order in which the workers finish. A journal is deleted
only after its chunk is in the ledger. In a fast stream, a chunk that is cut before its journal is due never gets one.

After a crash, the surviving data is always a prefix of the stream: a journal is complete and synced before its chunk is
sealed, and no journal is started while an earlier chunk without one is still being stored.
"""

import contextlib
import mmap
import os
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final, TypeVar

import trio
from blake3 import blake3

from consensus.errors import LucidError
from consensus.ids import Digest, Millis
from pipeline.proofs.manifest import GAPS_MAX, Chunk, GapNote, Tail
from pipeline.proofs.wording import GAP_REASON_MAX, TOO_MANY_GAPS
from pipeline.sealing.chunk import Bounds, Cutter, Plaintext, in_memory
from pipeline.sealing.cut_points import Padder
from pipeline.sealing.journal import Journal
from pipeline.sealing.seal import ChunkKey, SessionKeys, seal
from pipeline.sealing.sealed_file import OVERHEAD, Header, parse
from pipeline.stores import ChunkSink, Ledger, NoSpaceError
from pipeline.stream import Fragment, Gap, Piece, Stream

FLUSH_SECONDS: Final = 0.25
SYNC_SECONDS: Final = 1.0
_POLL_SECONDS: Final = 0.05
_NEVER: Final = Millis(0)
Made = TypeVar("Made")


class SourceShrankError(LucidError):
    """The input file was truncated while it was being recorded."""


class TooManyGapsError(LucidError):
    """A stream has more gaps than a manifest can list."""


def listing_entry(file: Digest, key: ChunkKey, header: Header, sealed: memoryview | bytes) -> Chunk:
    """Build a sealed chunk's entry for the session's list of chunks, with its timestamps set to 0."""
    segments = header.segments(sealed)
    size = len(sealed)
    flags = int(header.flags)
    return Chunk(
        header.stream,
        header.index,
        file,
        key.committed,
        segments,
        size,
        header.plain,
        flags,
        header.gaps,
        _NEVER,
        _NEVER,
    )


def seal_chunk(
    out: memoryview,
    keys: SessionKeys,
    position: tuple[Stream, int],
    plain: memoryview | Plaintext,
    *,
    last: bool,
    gaps: int,
    draw: bool = False,
    is_padded: bool = False,
) -> tuple[Chunk, memoryview]:
    """Seal a chunk into `out`. Return its listing entry, with timestamps 0, and its bytes. See also `seal`."""
    source = in_memory(plain) if isinstance(plain, memoryview) else plain
    size, file = seal(out, keys, position, source, last=last, gaps=gaps, draw=draw, is_padded=is_padded)
    sealed = out[:size]
    return listing_entry(file, keys.chunk(*position), parse(sealed)[0], sealed), sealed


def sealing_buffer(plain_bytes: int) -> memoryview:
    """Allocate a page-aligned buffer large enough to seal `plain_bytes` of plaintext.

    It uses huge pages if available. The disk then receives a chunk in a few large pieces, at a third of the CPU time.
    """
    pages = -(-(plain_bytes + OVERHEAD) // mmap.PAGESIZE)
    buffer = mmap.mmap(-1, pages * mmap.PAGESIZE, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
    with contextlib.suppress(OSError):  # the kernel has no huge pages
        buffer.madvise(mmap.MADV_HUGEPAGE)
    return memoryview(buffer)


class SealingPool:
    """A pool of sealing workers with reusable buffers. Its limit, `slots`, blocks all sources when it is reached."""

    def __init__(self, bounds: Bounds, workers: int) -> None:
        self.slots = trio.Semaphore(workers)
        self.bounds = bounds
        self._outs = [sealing_buffer(bounds.high) for _ in range(workers)]
        self._plains: list[memoryview] = []

    def acquire_buffer(self) -> memoryview:
        """Take a buffer for an open chunk when its first byte arrives. Return it with `release_buffer`."""
        return self._plains.pop() if self._plains else memoryview(mmap.mmap(-1, self.bounds.high))

    def release_buffer(self, buffer: memoryview) -> None:
        """Return a buffer to the pool."""
        self._plains.append(buffer)

    async def work(self, job: Callable[[memoryview], Made]) -> Made:
        """Run a job in a thread with one of the output buffers. The caller must have acquired `slots`."""
        out = self._outs.pop()
        try:
            return await trio.to_thread.run_sync(job, out)
        finally:
            self._outs.append(out)


@dataclass(slots=True)
class _OpenChunk:
    """The chunk that is being filled."""

    plain: memoryview | None = None
    size: int = 0
    journalled: int = 0
    first: Millis = _NEVER
    last: Millis = _NEVER
    since: float = 0.0
    gaps: list[GapNote] = field(default_factory=list)
    gaps_journalled: int = 0
    unsynced: bool = False
    """Whether the journal has data that is not yet synced."""


@dataclass(frozen=True, slots=True)
class WriterContext:
    """The dependencies shared by the writers of one session."""

    keys: SessionKeys
    bounds: Bounds
    folder: Path
    sink: ChunkSink
    ledger: Ledger
    bench: SealingPool
    nursery: trio.Nursery
    failed: Callable[[Exception], None]
    """Called when storing fails. The session then shuts down."""
    stored: Callable[[Chunk], None]
    """Called with each chunk once it is in the ledger."""
    noted: Callable[[GapNote, str], None]
    """Called with each gap and its private detail."""


class Writer:
    """The writer of one stream. Call `run` or `run_file` once, then `finish`."""

    def __init__(self, context: WriterContext, stream: Stream, *, exact: bool, cut_points: bool = False) -> None:
        self.context = context
        self.stream = stream
        self.exact = exact
        """Whether the stream is unstructured data, which is cut exactly at the target size."""
        self.cutter = Cutter(context.bounds, context.keys.cut_seed, stream)
        self.offset = 0
        self.gaps: list[GapNote] = []
        self.chunks: list[Chunk] = []
        self.unstored = 0
        """The number of plaintext bytes that were accepted but could not be stored."""
        self.tail: Tail | None = None
        self.closing_tails: list[Tail] = []
        """The hashes of the whole plaintext of stored chunks. The session removes those that it has signed."""
        self._padder = Padder(stream) if cut_points else None
        self._open = _OpenChunk()
        self._journal: Journal | None = None
        self._journalling = True
        """False after a journal write has failed, which shuts the session down."""
        self._whole = True
        """Whether the previous chunk is completely journalled."""
        self._start_hash()
        self._flushed = self._synced = trio.current_time()
        self._before = trio.Event()
        self._before.set()
        self._rest: Plaintext | None = None

    @property
    def index(self) -> int:
        """The index of the chunk that is being filled."""
        return self.cutter.index

    async def run(self, pieces: trio.MemoryReceiveChannel[Piece]) -> None:
        """Write incoming data and gap markers until the channel closes. `finish` seals the last chunk."""
        async with pieces:
            while True:
                piece: Piece | None = None
                with trio.move_on_at(self._due()):
                    try:
                        piece = await pieces.receive()
                    except trio.EndOfChannel:
                        break
                match piece:
                    case Fragment():
                        await self._add_fragment(piece)
                    case Gap():
                        self._add_gap(piece)
                    case None:
                        pass
                if trio.current_time() >= self._due():
                    await self._tick()

    async def run_file(self, fd: int, now: Callable[[], Millis], stop: trio.Event) -> bool:
        """Record a regular file, and return False if `stop` was set before its end.

        Each worker reads the chunk that it seals. No journal is needed, because the data is already on disk.
        """
        while not stop.is_set():
            left = os.fstat(fd).st_size - self.offset
            start = self.offset
            opened = self._open
            size = min(left, self.cutter.target)
            opened.size, opened.first, opened.last = size, now(), now()
            self.offset += size
            plain = _in_file(fd, start, size)
            if size == left:
                self._rest = plain  # the file ends in this chunk: `finish` seals it as the last
                return True
            await self._submit(last=False, plain=plain)
        return False

    async def finish(self) -> None:
        """Seal the current chunk as the last one, even if empty, and wait until all chunks' records are stored."""
        await self._submit(last=True, plain=self._rest)
        await self._before.wait()

    async def _padded(self, fragment: Fragment) -> bytes | None:
        """Return a fragment with its padding, which is valid only in one chunk. Start a new chunk if necessary.

        Return None if it fits into no chunk. The current one is then empty.
        """
        while self._padder is not None:
            offset = self._open.size
            if padded := self._padder.pad(fragment, offset, self._commitment, self.context.bounds.high - offset):
                return padded
            if not offset:
                return None
            await self._submit(last=False)
        return fragment.data

    async def _add_fragment(self, fragment: Fragment) -> None:
        padded = await self._padded(fragment)
        data = memoryview(padded or fragment.data)
        while data:
            if self.exact and self.cutter.size == self.cutter.target:
                await self._submit(last=False)
            offered = min(len(data), self.cutter.target - self.cutter.size) if self.exact else len(data)
            taken, cut = self.cutter.take(offered)
            opened = self._open
            if taken:
                if opened.plain is None:
                    opened.plain = self.context.bench.acquire_buffer()
                if not opened.size:
                    opened.first, opened.since = fragment.first, trio.current_time()
                opened.plain[opened.size : opened.size + taken] = data[:taken]
                opened.size += taken
                opened.last = fragment.last
                self.offset += taken
                data = data[taken:]
            if cut and not self.exact:
                await self._submit(last=False)
        if padded is None and self._open.size:
            # An excerpt of later fragments in this chunk would disclose the key to a signed hash of unsalted bytes.
            await self._submit(last=False)

    def _add_gap(self, gap: Gap) -> None:
        if len(self.gaps) >= GAPS_MAX:
            raise TooManyGapsError(TOO_MANY_GAPS(GAPS_MAX, self.stream))
        note = GapNote(self.stream, self.offset, gap.first, gap.last, gap.reason[:GAP_REASON_MAX])
        self.gaps.append(note)
        self._open.gaps.append(note)
        self.context.noted(note, gap.detail)

    def _due(self) -> float:
        opened = self._open
        due = float("inf")
        if not self._journalling:
            pass
        elif opened.size > opened.journalled or len(opened.gaps) > opened.gaps_journalled:
            due = self._flushed + FLUSH_SECONDS
            if not (self._whole or self._before.is_set()):
                due = max(due, trio.current_time() + _POLL_SECONDS)
        elif opened.unsynced:
            due = self._synced + SYNC_SECONDS
        if opened.size:
            due = min(due, opened.since + self.context.bounds.age_ms / 1000)
        return due

    async def _tick(self) -> None:
        opened = self._open
        if opened.size and trio.current_time() >= opened.since + self.context.bounds.age_ms / 1000:
            await self._submit(last=False)
            return
        await self._write_journal(sync=trio.current_time() >= self._synced + SYNC_SECONDS)

    async def _write_journal(self, *, sync: bool) -> None:
        try:
            await trio.to_thread.run_sync(self._flush, self._open, sync)
        except OSError as error:
            # The data stays in memory and is sealed at shutdown. A journal with a hole would be useless.
            self._journalling = False
            self.context.failed(error)
        self._flushed = trio.current_time()
        if sync:
            self._synced = self._flushed

    def _flush(self, opened: _OpenChunk, sync: bool) -> None:
        """Journal the open chunk's new data. Runs in a thread while the stream's task waits."""
        if self._journal is None:
            self._journal = Journal.create(self.context.folder, self.context.keys, self.stream, self.index)
        opened.unsynced = True
        for gap in opened.gaps[opened.gaps_journalled :]:
            self._journal.append_gap(gap)
        opened.gaps_journalled = len(opened.gaps)
        if opened.plain is not None and (fresh := opened.plain[opened.journalled : opened.size]):
            self._journal.append(fresh, opened.first, opened.last)
            self._hasher.update(fresh)
            opened.journalled = opened.size
        if sync:
            self._journal.sync()
            opened.unsynced = False
            self.tail = Tail(self.stream, self.index, opened.journalled, Digest(self._hasher.digest()))

    def _start_hash(self) -> None:
        self._commitment = self.context.keys.chunk(self.stream, self.index).commitment
        self._hasher = blake3(key=self._commitment)

    async def _submit(self, *, last: bool, plain: Plaintext | None = None) -> None:
        """Pass the open chunk to the next free worker and start a new one. Give `plain` if it is not in memory."""
        if self._journal is not None and self._journalling:
            await self._write_journal(sync=True)
        self._whole = self._journal is not None and self._journalling
        await self.context.bench.slots.acquire()
        opened = self._open
        book = self._journal
        before = self._before
        done = trio.Event()
        if plain is None:
            plain = in_memory(memoryview(b"") if opened.plain is None else opened.plain[: opened.size])
        position = (self.stream, self.index)
        draw = book is None
        is_padded = self._padder is not None
        seal = _SealJob(self.context.keys, position, plain, last, len(self.gaps), draw, is_padded, self.context.sink)
        self.cutter.cut()
        self._open = _OpenChunk()
        self._journal = None
        self._before = done
        self._start_hash()
        self.context.nursery.start_soon(self._store, seal, opened, book, before, done)

    async def _store(
        self, seal: "_SealJob", opened: _OpenChunk, book: Journal | None, before: trio.Event, done: trio.Event
    ) -> None:
        try:
            try:
                chunk, closing_tail = await self._run_seal_job(seal, before)
            finally:
                if opened.plain is not None:
                    self.context.bench.release_buffer(opened.plain)
                    opened.plain = None
                self.context.bench.slots.release()
            await before.wait()
            if self.unstored:  # an earlier chunk is missing: this one stays in its journal
                self.unstored += opened.size
                return
            chunk = replace(chunk, first=opened.first, last=opened.last)
            await self.context.ledger.sealed(chunk, opened.gaps)
            self.chunks.append(chunk)
            if chunk.plain:
                self.closing_tails.append(closing_tail)
            self.context.stored(chunk)
            if book is not None:
                self._discard(book)
        except (OSError, NoSpaceError, SourceShrankError) as error:
            self.context.failed(error)
            await before.wait()  # earlier chunks are still stored
            self.unstored += max(1, opened.size)
            if book is not None:
                book.close()
        finally:
            done.set()

    def _discard(self, book: Journal) -> None:
        try:
            book.discard()
        except OSError as error:  # the chunk is stored, so recovery ignores this journal
            self.context.failed(error)

    async def _run_seal_job(self, seal: "_SealJob", before: trio.Event) -> tuple[Chunk, Tail]:
        try:
            return await self.context.bench.work(seal)
        except NoSpaceError as error:
            self.context.failed(error)
            await before.wait()  # the remaining space goes to the previous chunk, without which this one is useless
            if self.unstored:
                raise
            return await self.context.bench.work(replace(seal, reserve=True))


@dataclass(frozen=True, slots=True)
class _SealJob:
    """A worker's job: read one chunk if it is not in memory, seal it and store it."""

    keys: SessionKeys
    position: tuple[Stream, int]
    plain: Plaintext
    last: bool
    gaps: int
    draw: bool
    """Whether to use a random nonce. Set if the chunk has no journal and can therefore never be sealed again."""
    is_padded: bool
    sink: ChunkSink
    reserve: bool = False

    def __call__(self, out: memoryview) -> tuple[Chunk, Tail]:
        hasher = blake3(key=self.keys.chunk(*self.position).commitment)
        plain = _hashing(self.plain, hasher)
        chunk, sealed = seal_chunk(
            out,
            self.keys,
            self.position,
            plain,
            last=self.last,
            gaps=self.gaps,
            draw=self.draw,
            is_padded=self.is_padded,
        )
        self.sink.put(chunk.file, sealed, reserve=self.reserve)
        return chunk, Tail(*self.position, plain.size, Digest(hasher.digest()))


def _hashing(plain: Plaintext, hasher: blake3) -> Plaintext:
    """Wrap a plaintext so that `hasher` holds the last pass over it, which is the one that `seal` encrypts.

    A separate pass could read other bytes from a file that is being changed, and the chunk would count as damaged.
    """

    def read(at: int, size: int) -> memoryview:
        if not at:
            hasher.reset()
        data = plain.read(at, size)
        hasher.update(data)
        return data

    return Plaintext(plain.size, read)


def _in_file(fd: int, start: int, size: int) -> Plaintext:
    """Wrap a range of a file as plaintext that is read on demand into a buffer small enough for the CPU cache."""
    held = memoryview(bytearray())

    def read(at: int, size: int) -> memoryview:
        nonlocal held
        if len(held) < size:
            held = memoryview(bytearray(size))
        filled = 0
        while filled != size:  # size is negative if the file now ends before this range
            count = os.preadv(fd, [held[filled:size]], start + at + filled)
            if not count:
                raise SourceShrankError("the input became shorter while it was being recorded")
            filled += count
        return held[:size]

    return Plaintext(size, read)

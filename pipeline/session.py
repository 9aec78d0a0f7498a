"""Records one session from its opening to its manifest, connecting the stages with bounded channels.

    sources ─→ channel (16) ─→ writer ─→ worker pool ─→ sink, ledger        once per stream
    every 30 s: a head over the sealed chunks and the synced journals ─→ ledger
    all streams ended ─→ last head ─→ manifest ─→ ledger; the ephemeral key is discarded

The opening is in the ledger before the first byte is accepted. Any failure, such as a lost source or a full disk, ends
the session early, with all data sealed and an incident in the manifest. Source: docs/internals/architecture.md.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from typing import Final

import trio

from consensus import merkle
from consensus.errors import LucidError
from consensus.ids import Digest, Millis
from consensus.signing import KeyPair
from pipeline.proofs import wording
from pipeline.proofs.manifest import (
    CHUNKS_MAX,
    Chunk,
    Closer,
    GapNote,
    Head,
    Listing,
    Manifest,
    Note,
    Opening,
    Participant,
    Signed,
    Tail,
    identity,
    new_note,
    order,
    sign,
)
from pipeline.proofs.wording import WordedError, Wording, wording_of
from pipeline.sealing.chunk import Bounds
from pipeline.sealing.seal import SessionKeys
from pipeline.sealing.writer import SealingPool, TooManyGapsError, Writer, WriterContext
from pipeline.stores import ChunkKeeper, Ledger, NoSpaceError
from pipeline.stream import Piece, Stream

HEAD_SECONDS: Final = 30.0
HEAD_TAILS: Final = 8
"""The tails that fit into one head. If more are waiting, further heads follow at once."""
CHANNEL_PIECES: Final = 16
WORKERS: Final = 2
LAST_CHUNKS: Final = 256
"""A session stops this many chunks before CHUNKS_MAX, so that data already sent by its sources can still be sealed."""

Source = Callable[[trio.MemorySendChannel[Piece]], Awaitable[None]]
"""Sends a stream's pieces, and returns when there are no more or its `stop` event is set."""


class SourceLostError(WordedError):
    """A source cannot continue. The manifest gives `reason` for the session's end; `detail` is for the owner."""

    def __init__(self, reason: Wording, detail: str = "") -> None:
        super().__init__(detail or reason, wording=reason)


class SessionNotClosedError(LucidError):
    """The session could not be closed. Its data is in the journals, and `lucid-node recover` closes it."""


@dataclass(frozen=True, slots=True)
class RecordingParams:
    """The opening and the keys with which a session is recorded."""

    opening: Opening
    identity: KeyPair
    ephemeral: KeyPair
    secret: bytes = field(repr=False)

    @property
    def bounds(self) -> Bounds:
        """The size and age limits of chunks, as stated in the session's opening record."""
        return Bounds(self.opening.chunk_low, self.opening.chunk_high, self.opening.chunk_age_ms)


@dataclass(frozen=True, slots=True)
class SessionStorage:
    """The storage of a session: one store for its chunks, one for its signed records, and a journal directory."""

    sink: ChunkKeeper
    ledger: Ledger
    journals: Path


@dataclass(slots=True)
class _Heads:
    """The state of a session's hash chain of heads, the signed records of its progress."""

    opening: Opening
    key: KeyPair
    previous: Digest
    at: Millis
    number: int = 0
    leaves: list[Digest] = field(default_factory=list)

    def next(self, at: Millis, tails: tuple[Tail, ...]) -> tuple[Signed, Digest]:
        """Return the next signed head and its digest. Its time never precedes the previous head's."""
        self.at = max(self.at, at)
        network = self.opening.network
        head = Head(self.opening.session, self.number, self.at, self.previous, tuple(self.leaves), tails)
        return sign(head, self.key, network), identity(head, network)

    def advance(self, digest: Digest, leaves: int) -> None:
        """Make a head the predecessor of the next one, after it has been stored."""
        self.number = self.number + 1
        self.previous = digest
        del self.leaves[:leaves]


async def record(
    terms: RecordingParams,
    storage: SessionStorage,
    sources: Mapping[Stream, Source | int],
    *,
    stop: trio.Event,
    now: Callable[[], Millis],
    noted: Callable[[GapNote, str], None] = lambda _gap, _detail: None,
    stored: Callable[[Chunk], None] = lambda _chunk: None,
    exact: bool = False,
    cut_points: bool = False,
    notes: Sequence[Note] = (),
    participants: Sequence[Participant] = (),
    begun: Callable[[], None] = lambda: None,
    on_failure: Callable[[Exception], None] = lambda _error: None,
    on_stream_end: Callable[[Stream], None] = lambda _stream: None,
    breaches: Sequence[Exception] = (),
) -> Manifest:
    """Record until the sources end or `stop` is set, then store and return the session's manifest.

    A source may also be the descriptor of a regular file. When one source ends or fails, `stop` is set for the others.
    `exact` means that the video stream is unstructured data. `cut_points` pads the streams for excerpts, and requires
    the fragments of a desktop's sources. The caller may append to `notes` and `participants` until the end.

    `on_stream_end` is called once `noted` has had all gaps of a stream. A caller that sets `stop` because of a fault
    appends it to `breaches`, so that the manifest gives it as the reason, whatever else fails during the shutdown.

    Raises SessionNotClosedError, NoSpaceError or OSError if the manifest cannot be stored. The session then stays open
    for recovery.
    """
    opening = terms.opening
    await storage.ledger.opened(sign(opening, terms.identity, opening.network))
    begun()
    failures: list[Exception] = []

    def failed(error: Exception) -> None:
        failures.append(error)
        on_failure(error)
        stop.set()

    heads = _Heads(opening, terms.ephemeral, identity(opening, opening.network), opening.started)

    counted = count(1)

    def kept(chunk: Chunk) -> None:
        heads.leaves.append(chunk.leaf())
        stored(chunk)
        if next(counted) == CHUNKS_MAX - LAST_CHUNKS:
            failed(SourceLostError(wording.TOO_MANY_CHUNKS(CHUNKS_MAX)))

    bench = SealingPool(terms.bounds, WORKERS)
    keys = SessionKeys(opening.network, opening.session, terms.secret)
    async with trio.open_nursery() as nursery:
        context = WriterContext(
            keys, terms.bounds, storage.journals, storage.sink, storage.ledger, bench, nursery, failed, kept, noted
        )
        writers = [
            Writer(context, stream, exact=exact and stream is Stream.VIDEO, cut_points=cut_points) for stream in sources
        ]
        beat = trio.CancelScope()
        nursery.start_soon(_write_heads, beat, heads, writers, storage.ledger, now, failed)
        async with trio.open_nursery() as lines:
            for writer, source in zip(writers, sources.values(), strict=True):
                lines.start_soon(_run_stream, writer, source, stop, now, failed, on_stream_end)
        for writer in writers:
            await writer.finish()
        beat.cancel()
    return await _close(terms, storage.ledger, heads, writers, [*breaches, *failures], notes, participants, now)


async def _run_stream(
    writer: Writer,
    source: Source | int,
    stop: trio.Event,
    now: Callable[[], Millis],
    failed: Callable[[Exception], None],
    on_end: Callable[[Stream], None],
) -> None:
    """Connect one stream's source to its writer. When the stream ends for any reason, the session ends."""
    try:
        if isinstance(source, int):
            if not await writer.run_file(source, now, stop):
                failed(SourceLostError(wording.FILE_UNFINISHED(writer.offset)))
            return
        send, receive = trio.open_memory_channel[Piece](CHANNEL_PIECES)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_feed, source, send, failed)
            await writer.run(receive)
    except* (OSError, TooManyGapsError) as errors:
        failed(cause(errors))
    finally:
        stop.set()
        on_end(writer.stream)


async def _feed(source: Source, send: trio.MemorySendChannel[Piece], failed: Callable[[Exception], None]) -> None:
    async with send:
        try:
            await source(send)
        except* trio.BrokenResourceError:
            pass  # the writer has exited, and its task reports the cause
        except* (SourceLostError, OSError) as errors:
            failed(cause(errors))


def cause(errors: BaseException) -> Exception:
    """Return the first exception in a possibly nested group. Re-raise it if it is not an Exception."""
    first: BaseException = errors
    while isinstance(first, BaseExceptionGroup):
        first = first.exceptions[0]
    if not isinstance(first, Exception):
        raise first
    return first


async def _write_heads(
    scope: trio.CancelScope,
    heads: _Heads,
    writers: Sequence[Writer],
    ledger: Ledger,
    now: Callable[[], Millis],
    failed: Callable[[Exception], None],
) -> None:
    with scope:
        while True:
            await trio.sleep(HEAD_SECONDS)
            with trio.CancelScope(shield=True):  # a head stored in the ledger must also advance the chain
                try:
                    await _write_head(heads, writers, ledger, now)
                except (OSError, NoSpaceError) as error:
                    failed(error)


async def _write_head(heads: _Heads, writers: Sequence[Writer], ledger: Ledger, now: Callable[[], Millis]) -> None:
    closing = [tail for writer in writers for tail in writer.closing_tails]
    waiting = tuple(dict.fromkeys([*closing, *(writer.tail for writer in writers if writer.tail is not None)]))
    for start in range(0, max(1, len(waiting)), HEAD_TAILS):
        tails = waiting[start : start + HEAD_TAILS]
        leaves = len(heads.leaves)
        signed, digest = heads.next(now(), tails)
        await ledger.headed(signed)
        heads.advance(digest, leaves)
    for writer in writers:
        del writer.closing_tails[: sum(tail.stream is writer.stream for tail in closing)]


async def _close(
    terms: RecordingParams,
    ledger: Ledger,
    heads: _Heads,
    writers: Sequence[Writer],
    failures: Sequence[Exception],
    notes: Sequence[Note],
    participants: Sequence[Participant],
    now: Callable[[], Millis],
) -> Manifest:
    if unstored := sum(writer.unstored for writer in writers):
        raise SessionNotClosedError(
            f"{unstored} bytes could not be stored ({failures[0]}); the journalled data is kept for recovery"
        )
    opening = terms.opening
    for writer in writers:
        writer.tail = None
    if heads.leaves or any(writer.closing_tails for writer in writers):
        await _write_head(heads, writers, ledger, now)
    chunks = order([chunk for writer in writers for chunk in writer.chunks])
    reasons = [wording_of(failure, wording.FAILED) for failure in failures[:16]]
    manifest = Manifest(
        session=opening.session,
        opening=identity(opening, opening.network),
        ended=now(),
        complete=not failures,
        reason=str(reasons[0] if reasons else wording.CLOSED),
        closer=Closer.EPHEMERAL,
        chunk_count=len(chunks),
        root=merkle.root([chunk.leaf() for chunk in chunks]),
        listing=identity(Listing(chunks), opening.network),
        heads=heads.number,
        last_head=heads.previous,
        gaps=tuple(gap for writer in writers for gap in writer.gaps),
        incidents=(*notes, *(new_note(now(), reason) for reason in reasons)),
        participants=tuple(participants),
    )
    await ledger.closed(sign(manifest, terms.ephemeral, opening.network))
    return manifest

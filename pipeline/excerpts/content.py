"""The content of an excerpt: its proved bytes as playable streams, and the times that they cover.

The owner's preview and the auditor's check build it with the same code, so they cannot disagree.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import accumulate, chain, groupby
from typing import Final

from consensus.encoding import MalformedError
from consensus.records import unpack
from pipeline.excerpts.container import SealedExcerpt, StreamRanges, chunk_offsets, ranges_by_chunk
from pipeline.excerpts.disclosure import check_disclosure, proving_tails
from pipeline.excerpts.runs import DisclosedRun, fragment_span
from pipeline.proofs.manifest import Chunk, Closer, Head, Manifest, Opening, Signed, first_frame_time
from pipeline.sealing.cut_points import Edge, header_at, read_mark
from pipeline.sealing.seal import SessionKeys
from pipeline.stream import Stream

NO_WITHHELD_PARTS: Final = "what happened in the withheld parts"
NO_CUT_POINTS: Final = (
    "that the excerpt is decoded with the settings in force at the time: it does not start at a cut point"
)
CLOSED_LATER: Final = (
    "the recording's length, its gaps, where 0:00 lies, and that nothing is missing between its chunks: "
    "these were signed after the recorder had stopped"
)
_LAST_CUT_MS: Final = 15_000
"""How far the picture's last cut point can lie before a head: their interval, and the wait for the next frame."""

_Load = Callable[[Chunk], tuple[bytes, Mapping[int, bytes]]]
"""Returns a chunk's commitment key, and its disclosed ranges by their offsets in the chunk."""


@dataclass(frozen=True, slots=True)
class _Section:
    """The part of a run that lies in one chunk."""

    chunk: Chunk
    start: int
    size: int
    """Its size in the playable stream, including the header that is copied from a cut point."""
    run_offset: int
    opens_at: int | None
    """The time of the cut point or of the stream's start with which it begins a run."""
    closes_at: int | None
    """The time of the cut point or of the stream's end at which it ends."""


class Excerpt:
    """The disclosed content of a session. It keeps one chunk for each stream in memory."""

    def __init__(
        self,
        opening: Opening,
        manifest: Manifest,
        chunks: Sequence[Chunk],
        heads: Sequence[Signed],
        disclosed: Sequence[Chunk],
        load: _Load,
    ) -> None:
        """Read each of the `disclosed` chunks once. Raises MalformedError unless they consist of valid runs."""
        self.opening = opening
        self.manifest = manifest
        self.origin = first_frame_time(opening, chunks)
        """The time of position 0:00."""
        self.length_ms = max(0, manifest.ended - self.origin)
        self._heads = heads
        self._offsets = chunk_offsets(chunks)
        self._load = {stream: lru_cache(1)(load) for stream in Stream}
        self._sections = {stream: list[_Section]() for stream in Stream}
        self.runs = {stream: tuple(self._read_runs(stream, disclosed)) for stream in Stream}
        if not self.runs[Stream.VIDEO]:
            raise MalformedError("the excerpt has no picture")

    @property
    def not_proven(self) -> tuple[str, ...]:
        """The statements that do not follow from this excerpt, besides those that follow from no recording."""
        statements = [NO_WITHHELD_PARTS]
        if not all(run.is_marked for runs in self.runs.values() for run in runs):
            statements.append(NO_CUT_POINTS)
        if self.manifest.closer is not Closer.EPHEMERAL:
            statements.append(CLOSED_LATER)
        return tuple(statements)

    @property
    def provable_ms(self) -> int:
        """The position up to which an excerpt can reach: the recording's length, unless its recorder crashed."""
        if self.manifest.closer is Closer.EPHEMERAL:
            return self.length_ms
        heads = (unpack(Head, signed.body) for signed in reversed(self._heads))
        signed_at = next((head.at for head in heads if any(tail.stream is Stream.VIDEO for tail in head.tails)), None)
        signed_ms = self.length_ms if signed_at is None else signed_at - self.origin
        shown_ms = self.runs[Stream.VIDEO][-1].last
        return min(self.length_ms, shown_ms if shown_ms >= signed_ms - _LAST_CUT_MS else signed_ms)

    def complete_spans(self, stream: Stream) -> tuple[tuple[int, int], ...]:
        """Return the times for which nothing of a stream is left out. An empty stream has nothing to leave out."""
        if not any(chunk.plain for chunk in self._offsets if chunk.stream is stream):
            return ((0, self.length_ms),)
        sections = self._sections[stream]
        earliest = 1 if sections and sections[0].run_offset else 0  # events can precede position 0:00
        return tuple((max(earliest, first), last) for first, last in self.spans(stream))

    def spans(self, stream: Stream) -> tuple[tuple[int, int], ...]:
        """Return the start and end of each run of a stream, in ms from position 0:00."""
        return tuple((run.first, run.last) for run in self.runs[stream])

    def parts(self, stream: Stream) -> Iterator[bytes]:
        """Yield a stream's runs with their padding: fragmented MP4 with the original times, or audit lines."""
        return map(self._playable, self._sections[stream])

    def piece(self, stream: Stream, offset: int, size: int) -> memoryview:
        """Return up to `size` bytes from an offset of what `parts` yields."""
        sections = self._sections[stream]
        starts = list(accumulate((section.size for section in sections), initial=0))
        number = bisect_right(starts, offset) - 1
        return memoryview(self._playable(sections[number]))[offset - starts[number] :][:size]

    def _playable(self, section: _Section) -> bytes:
        data = self._load[section.chunk.stream](section.chunk)[1][section.start]
        return data if len(data) == section.size else header_at(data, 0) + data

    def _read_sections(self, stream: Stream, disclosed: Sequence[Chunk]) -> Iterator[_Section]:
        length = sum(chunk.plain for chunk in self._offsets if chunk.stream is stream)
        run_offset = end = 0
        for chunk in (chunk for chunk in disclosed if chunk.stream is stream):
            key, contents = self._load[stream](chunk)
            for start, data in contents.items():
                offset = self._offsets[chunk] + start
                opens_at = None if offset else self.origin
                size = len(data)
                if offset != end:
                    run_offset = offset
                    opens_at = read_mark(stream, key, Edge.START, start, data, start)
                    if opens_at is not None and stream is not Stream.AUDIT:
                        if int.from_bytes(data[:4], "big") > len(data):  # other bytes could complete the header
                            raise MalformedError("a run does not consist of whole fragments")
                        size += len(header_at(data, 0))
                end = offset + len(data)
                closes_at = read_mark(stream, key, Edge.END, start + len(data), data, start)
                if end == length and self.manifest.closer is Closer.EPHEMERAL:
                    closes_at = self.manifest.ended
                yield _Section(chunk, start, size, run_offset, opens_at, closes_at)

    def _read_runs(self, stream: Stream, disclosed: Sequence[Chunk]) -> Iterator[DisclosedRun]:
        previous_start = 0
        unread = self._read_sections(stream, disclosed)
        try:
            for _, sections in groupby(unread, lambda section: section.run_offset):
                if run := self._read_run(stream, sections):
                    if run.first < previous_start:
                        raise MalformedError("the runs are not in the order of their times")  # noqa: TRY301 - see below
                    previous_start = run.first
                    yield run
        except MalformedError:
            for _ in unread:
                pass  # a later chunk that fails its proof is the fault to report, as on the auditor's page
            raise

    def _read_run(self, stream: Stream, sections: Iterator[_Section]) -> DisclosedRun | None:
        """Return the time that a run covers, or None if it has no fragment."""
        head = next(sections)
        is_marked = head.opens_at is not None
        first = head.opens_at
        last: int | None = None
        has_header = bool(self._sections[stream])
        if stream is Stream.AUDIT:
            self._sections[stream] += [head, *sections]
        elif span := fragment_span(stream, self._keep(head, sections), is_marked=is_marked, has_header=has_header):
            first = self.opening.started + span[0] if head.run_offset else self.origin
            last = self.opening.started + span[1]
        else:
            return None
        if (closes_at := self._sections[stream][-1].closes_at) is not None:
            last = closes_at
        if first is None or last is None:
            raise MalformedError("a run of the audit trail does not start and end at cut points")
        return DisclosedRun(max(0, first - self.origin), max(0, max(first, last) - self.origin), is_marked)

    def _keep(self, head: _Section, others: Iterable[_Section]) -> Iterator[bytes]:
        """Remember a run's sections, and yield the bytes of each while its chunk is in memory."""
        for section in chain([head], others):
            self._sections[section.chunk.stream].append(section)
            yield self._playable(section)


def open_excerpt(sealed: SealedExcerpt, secret: bytes) -> Excerpt:
    """Decrypt an excerpt with its own secret, and prove all its content. Raises MalformedError for any fault."""
    records = sealed.records
    if records.faults:
        raise MalformedError(records.faults[0].reason)
    assert records.opening is not None
    assert records.manifest is not None
    tails = proving_tails(records.heads)

    def load(chunk: Chunk) -> tuple[bytes, Mapping[int, bytes]]:
        try:
            disclosure = sealed.decrypt(chunk, secret)
            check_disclosure(disclosure, chunk, tails.get((chunk.stream, chunk.index)))
        except MalformedError as error:
            raise MalformedError(f"{chunk.name}: {error}") from None
        return disclosure.key, dict(disclosure.contents())

    return Excerpt(records.opening, records.manifest, records.chunks, records.heads, list(sealed.files), load)


def preview_content(
    opening: Opening,
    manifest: Manifest,
    chunks: Sequence[Chunk],
    ranges: StreamRanges,
    keys: SessionKeys,
    plaintext: Callable[[Chunk], bytes],
    heads: Sequence[Signed] = (),
) -> Excerpt:
    """Return the content that an excerpt of these ranges would have, without proving it. Raises MalformedError."""
    divided = ranges_by_chunk(chunks, ranges)

    def load(chunk: Chunk) -> tuple[bytes, Mapping[int, bytes]]:
        plain = plaintext(chunk)
        contents = {part.start: plain[part.start : part.stop] for part in divided[chunk]}
        return keys.chunk(chunk.stream, chunk.index).commitment, contents

    return Excerpt(opening, manifest, chunks, heads, list(divided), load)

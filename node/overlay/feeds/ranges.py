"""Range-based comparison of two nodes' logs: building requests and responses, and interpreting them.

These are stateless functions of the stored logs and one message. Those that read a response raise MalformedError if it
does not match the request.
"""

from itertools import pairwise

from consensus.encoding import MalformedError
from consensus.ids import NodeId
from node.overlay.feeds.entries import MARK, LogItem, LogName
from node.overlay.feeds.log_set import LogSet
from node.overlay.feeds.logs import Logs
from node.overlay.feeds.reconcile_frames import (
    CUTS_MAX,
    ENTRIES_BYTES_MAX,
    ENTRIES_MAX,
    AskRanges,
    Cuts,
    FetchEntries,
    GiveEntries,
    RangeDifferences,
    Span,
)

_SCAN = 1024
"""The number of authors examined per scan for index owners."""


WHOLE = (Span(LogName.DIRECTORY, b"", None), Span(LogName.INDEX, b"", None))
"""The spans that a sync starts with, which cover everything."""


def point(author: NodeId) -> Span:
    """Return the range of authors that covers only one author's session index."""
    return Span(LogName.INDEX, author, author + b"\x00")


def order(span: Span) -> tuple[int, bytes]:
    """Return the sort key of a range of authors: by kind of log, then by first author."""
    return span.log, span.low


def covers(span: Span, item: LogItem) -> bool:
    """Return whether a log entry's kind and author fall within a range."""
    return item.log is span.log and span.low <= item.author and (span.high is None or item.author < span.high)


def build_range_request(logs: Logs, spans: list[Span]) -> AskRanges:
    """Build a log sync request with a hash of our entries for each of the sorted author ranges."""
    marks: list[bytes] = []
    for span in spans:
        shelf = logs.shelf(span.log)
        marks.append(shelf.fingerprint(*shelf.span(span.low, span.high)))
    return AskRanges(tuple(spans), tuple(marks))


def compare_ranges(logs: Logs, spans: tuple[Span, ...], marks: tuple[bytes, ...], leaf: int) -> RangeDifferences:
    """List the author ranges whose hashes differ from ours, splitting peer directory ranges over `leaf` authors.

    Indexes are compared individually, because nodes store different ones. An index not stored here is not a difference.
    """
    parts: list[tuple[int, Cuts]] = []
    for at, (span, mark) in enumerate(zip(spans, marks, strict=True)):
        shelf = logs.shelf(span.log)
        start, end = shelf.span(span.low, span.high)
        if shelf.fingerprint(start, end) == mark:
            continue
        if span.log is LogName.INDEX and start == end and not _keeps(logs, span):
            continue
        if span.log is LogName.INDEX or end - start <= leaf:
            parts.append((at, Cuts((), (), ())))
            continue
        points = _split_points(start, end)
        bounds = tuple(_between(shelf.authors[bound - 1], shelf.authors[bound]) for bound in points[1:-1])
        edges = list(pairwise(points))
        counts = tuple(above - below for below, above in edges)
        parts.append((at, Cuts(bounds, counts, tuple(shelf.fingerprint(*edge) for edge in edges))))
    return RangeDifferences(tuple(parts))


def pieces(spans: tuple[Span, ...], parts: tuple[tuple[int, Cuts], ...]) -> list[tuple[Span, int, bytes]]:
    """Return each author range that a peer reports as different, with its author count and hash (0, b"" if unsplit)."""
    split: list[tuple[Span, int, bytes]] = []
    for at, cuts in parts:
        if at >= len(spans):
            raise MalformedError("a peer's log sync response covers a range of authors that was not requested")
        log, low, high = spans[at]
        if not cuts.counts:
            split.append((spans[at], 0, b""))
            continue
        below = low
        for bound, count, mark in zip((*cuts.bounds, high), cuts.counts, cuts.marks, strict=True):
            if bound is not high and not (bound is not None and below < bound and (high is None or bound < high)):
                raise MalformedError("a peer's log sync response splits a range of authors at an invalid point")
            split.append((Span(log, below, bound), count, mark))
            below = bound or b""
    return split


def split_span(shelf: LogSet, span: Span, start: int, end: int) -> list[Span]:
    """Split an author range, at positions `start` to `end`, into at most 16 parts with equal numbers of authors."""
    points = _split_points(start, end)
    bounds = [_between(shelf.authors[bound - 1], shelf.authors[bound]) for bound in points[1:-1]]
    edges = zip([span.low, *bounds], [*bounds, span.high], strict=True)
    return [Span(span.log, low, high) for low, high in edges]


def select_entries(logs: Logs, spans: tuple[Span, ...], haves: tuple[bytes, ...], size: int) -> GiveEntries:
    """Return the entries that the requester is missing, up to `size` bytes and one frame, and flag those we need."""
    size = min(size, ENTRIES_BYTES_MAX)
    entries: list[bytes] = []
    reached: list[bytes | None] = []
    bitmaps: list[bytes] = []
    for span, held in zip(spans, haves, strict=True):
        shelf = logs.shelf(span.log)
        start, end = shelf.span(span.low, span.high)
        marks = [held[at : at + MARK] for at in range(0, len(held), MARK)]
        known = frozenset(marks)
        stop: bytes | None = None
        for item in shelf.items(start, end):
            if item.digest[:MARK] in known:
                continue
            if len(entries) == ENTRIES_MAX or len(item.raw) > size:
                stop = item.author
                break
            entries.append(item.raw)
            size -= len(item.raw)
        reached.append(stop)
        bitmaps.append(_missing_bitmap(logs, span, marks))
    return GiveEntries(tuple(reached), tuple(bitmaps), tuple(entries))


def remaining_spans(fetch: FetchEntries, given: GiveEntries) -> tuple[list[Span], bool]:
    """Return the author ranges still to fetch after a log sync response, and whether the response made progress."""
    if len(given.reached) != len(fetch.spans):
        raise MalformedError("a peer's log sync response has a different number of author ranges than the request")
    rest: list[Span] = []
    advanced = False
    for span, reached, haves, bits in zip(fetch.spans, given.reached, fetch.haves, given.missing, strict=True):
        marks = len(haves) // MARK
        if len(bits) != (marks + 7) // 8 or int.from_bytes(bits, "little") >> marks:
            raise MalformedError(
                "a peer's bitmap of missing log entries does not match the entries listed in the request"
            )
        if reached is None:
            continue
        if reached < span.low or (span.high is not None and reached >= span.high):
            raise MalformedError("a peer's log sync response continues outside the requested range of authors")
        advanced |= reached > span.low
        rest.append(Span(span.log, reached, span.high))
    return rest, advanced


def owners(logs: Logs, after: bytes, most: int) -> tuple[list[NodeId], bytes]:
    """Return the next owners whose session index this node should store, and the next cursor (b"" to restart)."""
    pages = [logs.index.page(after, _SCAN)]
    if logs.keeps_others:
        pages.append(logs.directory.page(after, _SCAN))
    ends = [page[-1] for page in pages if len(page) == _SCAN]
    seen = sorted(dict.fromkeys([author for page in pages for author in page if not ends or author <= min(ends)]))
    chosen: list[NodeId] = []
    for author in seen:
        if logs.is_wanted(LogName.INDEX, author):
            chosen.append(author)
            if len(chosen) == most:
                return chosen, author
    return chosen, seen[-1] if ends else b""


def _keeps(logs: Logs, span: Span) -> bool:
    if span.high is None:
        return logs.keeps_others
    return logs.is_wanted(span.log, NodeId(span.low))


def _missing_bitmap(logs: Logs, span: Span, marks: list[bytes]) -> bytes:
    if not marks:
        return b""
    shelf = logs.shelf(span.log)
    ours = {item.digest[:MARK] for item in shelf.items(*shelf.span(span.low, span.high))}
    ours.update(logs.declined_marks(span.log, span.low, span.high))
    missing = sum([1 << at for at, mark in enumerate(marks) if mark not in ours])
    return missing.to_bytes((len(marks) + 7) // 8, "little")


def _split_points(start: int, end: int) -> list[int]:
    """Return the indexes that split a range into 16 parts, or one per author if fewer. Both ends are included."""
    count = end - start
    cuts = max(1, min(CUTS_MAX, count))
    return [start + count * cut // cuts for cut in range(cuts + 1)]


def _between(below: bytes, above: bytes) -> bytes:
    """Return the shortest bound that is greater than `below` and not greater than `above`."""
    for size in range(1, len(above)):
        if above[:size] > below:
            return above[:size]
    return above

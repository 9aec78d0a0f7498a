"""Other owners' session index logs, on disk. Memory holds a summary of each, and the most recently used logs."""

from bisect import bisect_left
from collections.abc import Iterator
from contextlib import suppress
from itertools import groupby
from typing import Final, NamedTuple

from blake3 import blake3

from consensus.encoding import MalformedError
from consensus.ids import Millis, Network, NodeId
from node.overlay.feeds.entries import MARK, Chain, EntryParser, LogItem, LogName, entry_digest, mark
from node.overlay.feeds.log_set import LogSet
from node.overlay.rows import RowAccess, walk

CACHED: Final = 8
"""The number of logs cached in memory, each of at most 2 MiB."""


class _Summary(NamedTuple):
    size: int
    soonest: Millis


class StoredLogSet(LogSet):
    """Session index logs whose entries are stored as rows. The caller of `put` must write the rows in the same step."""

    __slots__ = ("_cache", "_open", "_rows", "_summaries", "_table")

    def __init__(self, rows: RowAccess, table: str, open_entry: EntryParser, network: Network) -> None:
        """Hash every stored entry, but parse only the first of each log: an author never lowers its expiry."""
        super().__init__()
        self._rows = rows
        self._table = table
        self._open = open_entry
        self._summaries: list[_Summary] = []
        self._cache: dict[NodeId, Chain] = {}
        for _, group in groupby(walk(rows, table, ("entry", int(LogName.INDEX))), key=lambda row: row[0][2]):
            entries = [raw for _, raw in group]
            first = next((item for raw in entries for item in self._parse(raw)), None)
            if first is not None:
                digests = [entry_digest(network, raw) for raw in entries]
                whole = digests[0] if len(digests) == 1 else blake3(b"".join(digests)).digest()
                self._summarise(first.author, whole[:MARK], _Summary(sum(map(len, entries)), first.expiry))

    def chain(self, author: NodeId) -> Chain:
        """Return the stored entries of an author's log, which may be none."""
        chain = self._cache.get(author)
        if chain is None:
            if not self._position(author)[1]:
                return ()
            rows = walk(self._rows, self._table, ("entry", int(LogName.INDEX), author))
            chain = tuple(item for _, raw in rows for item in self._parse(raw))
        self._remember(author, chain)
        return chain

    def put(self, chain: Chain, author: NodeId) -> None:
        """Replace the stored entries of an author's log. An empty sequence removes the author."""
        self._remember(author, chain)
        if not chain:
            self._summarise(author, b"", None)
            return
        summary = _Summary(sum(len(item.raw) for item in chain), min(item.expiry for item in chain))
        self._summarise(author, mark(chain), summary)

    def items(self, start: int, end: int) -> Iterator[LogItem]:
        """Yield the log entries of the authors at positions `start` to `end`, by author and sequence number."""
        for author in self.authors[start:end]:
            yield from self.chain(author)

    def chains(self) -> Iterator[tuple[NodeId, Chain]]:
        """Iterate over all authors and their log entries."""
        return ((author, self.chain(author)) for author in self.authors)

    def earliest_expiries(self) -> list[Millis]:
        """Return the time at which each author's first log entry expires, in author order."""
        return [summary.soonest for summary in self._summaries]

    def _parse(self, raw: bytes) -> Chain:
        with suppress(MalformedError):  # peers will resend a damaged entry
            return self._open(raw)
        return ()

    def _position(self, author: NodeId) -> tuple[int, bool]:
        at = bisect_left(self.authors, author)
        return at, at < len(self.authors) and self.authors[at] == author

    def _remember(self, author: NodeId, chain: Chain) -> None:
        self._cache.pop(author, None)
        self._cache[author] = chain
        if len(self._cache) > CACHED:
            del self._cache[next(iter(self._cache))]

    def _summarise(self, author: NodeId, log_mark: bytes, summary: _Summary | None) -> None:
        at, known = self._position(author)
        self.size += (0 if summary is None else summary.size) - (self._summaries[at].size if known else 0)
        self.authors[at : at + known] = [] if summary is None else [author]
        self._summaries[at : at + known] = [] if summary is None else [summary]
        self._marks[at * MARK : (at + known) * MARK] = log_mark
        self._whole = self._root = None

"""All stored logs of one kind, sorted by author, with a fingerprint for any range of authors.

The data is held in three parallel columns: sorted authors, their chains, and their marks in one bytearray. A range's
fingerprint is then one BLAKE3 over a slice, which takes ~60 µs for 10,000 authors, once per change. A sum or xor of
hashes is not used because an attacker could make it collide and hide a difference (Wagner's k-tree needs 2³² steps for
a 256-bit sum over 128 chosen items, and 2²³ over 1,024).

Memory: 34 bytes per author (two pointers, a mark and slack), plus the authors and entries, which nodes in one process
share.
"""

from bisect import bisect_left
from collections.abc import Iterator
from itertools import islice
from typing import Final

from blake3 import blake3

from consensus import merkle
from consensus.ids import Digest, Millis, NodeId
from node.overlay.feeds.entries import MARK, Chain, LogItem, mark

NOTHING: Final = blake3(b"").digest()[:MARK]
"""The fingerprint of an empty range."""


class LogSet:
    """The stored logs of one kind, each a sequence of entries by one author. The caller limits the authors."""

    __slots__ = ("_chains", "_marks", "_root", "_whole", "authors", "size")

    def __init__(self) -> None:
        self.authors: list[NodeId] = []
        self.size = 0
        """The total size of all entries, in bytes."""
        self._chains: list[Chain] = []
        self._marks = bytearray()
        self._whole: bytes | None = NOTHING
        self._root: tuple[Millis, Digest] | None = None

    def chain(self, author: NodeId) -> Chain:
        """Return the stored entries of an author's log, which may be none."""
        at = bisect_left(self.authors, author)
        return self._chains[at] if at < len(self.authors) and self.authors[at] == author else ()

    def put(self, chain: Chain, author: NodeId) -> None:
        """Replace the stored entries of an author's log. An empty sequence removes the author."""
        at = bisect_left(self.authors, author)
        known = at < len(self.authors) and self.authors[at] == author
        span = slice(at * MARK, (at + known) * MARK)
        if known:
            self.size -= sum(len(item.raw) for item in self._chains[at])
        if not chain:
            if known:
                del self.authors[at], self._chains[at], self._marks[span]
        else:
            self.size += sum(len(item.raw) for item in chain)
            self._marks[span] = mark(chain)
            if known:
                self._chains[at] = chain
            else:
                self.authors.insert(at, chain[0].author)
                self._chains.insert(at, chain)
        self._whole = self._root = None

    def span(self, low: bytes, high: bytes | None) -> tuple[int, int]:
        """Return the index range of the authors with low ≤ author < high. A `high` of None is unbounded."""
        start = bisect_left(self.authors, low)
        return start, len(self.authors) if high is None else bisect_left(self.authors, high, lo=start)

    def fingerprint(self, start: int, end: int) -> bytes:
        """Return a 16-byte hash of a range of authors' logs, equal on two nodes exactly if they store the same."""
        if start == 0 and end == len(self.authors):
            if self._whole is None:
                self._whole = blake3(self._marks).digest()[:MARK]
            return self._whole
        return blake3(self._marks[start * MARK : end * MARK]).digest()[:MARK]

    def items(self, start: int, end: int) -> Iterator[LogItem]:
        """Yield the entries in an index range, by author and seq. Do not modify the logs while iterating."""
        for at in range(start, end):
            yield from self._chains[at]

    def chains(self) -> Iterator[tuple[NodeId, Chain]]:
        """Iterate over all authors and their log entries. Do not modify the logs while iterating."""
        return zip(self.authors, self._chains, strict=True)

    def earliest_expiries(self) -> list[Millis]:
        """Return the time at which each author's first log entry expires, in author order."""
        return [chain[0].expiry if len(chain) == 1 else min([item.expiry for item in chain]) for chain in self._chains]

    def page(self, after: bytes, most: int) -> list[NodeId]:
        """Return up to `most` authors that sort after `after`, in order."""
        start = bisect_left(self.authors, after + b"\x00")
        return list(islice(self.authors, start, start + most))

    def root(self, at: Millis) -> Digest:
        """Return the Merkle root over each author's latest entry that has not expired at time `at`.

        It depends only on the entries and `at`, so nodes with different clocks agree. Leaf = H(00 ‖ author ‖ digest).
        It costs ~1.5 µs per author, and the last result is cached until something changes.
        """
        if self._root is None or self._root[0] != at:
            latest = [chain[-1] for _, chain in self.chains()]
            leaves = [merkle.leaf(item.author + item.digest) for item in latest if item.expiry > at]
            self._root = (at, merkle.root(leaves))
        return self._root[1]

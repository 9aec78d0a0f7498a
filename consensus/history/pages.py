"""Pages: runs of blocks that wait for finality in storage instead of in memory.

    branches: last block ──→ BlockPage            snapshot: "index" ‖ last block ──→ a PageEntry for each block
    snapshot: "state" ‖ last block ──→ the state before the first block          snapshot: digest ──→ an epoch's credits

A page starts with the first block of an epoch, so a snapshot and the stored blocks reproduce each of its states. Its
row in the table branches replaces the empty rows of its blocks, which are therefore not replayed at startup.

Source: docs/internals/protocol.md §7.
"""

import struct
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final, NamedTuple

from consensus import vrf
from consensus.blocks.actions import Keep
from consensus.blocks.block import Block, block_id, read_block
from consensus.blocks.finality import Point
from consensus.blocks.inclusion import InvalidBlockError, Rules
from consensus.blocks.state import State, at_slot
from consensus.blocks.transition import extend
from consensus.encoding import MalformedError, decode, encode
from consensus.history import snapshot
from consensus.history.ancestry import RowReader
from consensus.ids import Digest, NodeId

_ENTRY: Final = struct.Struct("!32sQB32s")


class PageEntry(NamedTuple):
    """What is known about a block without its state. `rank` is its rank in the fork choice."""

    id: Digest
    slot: int
    rank: int
    seed: Digest


class BlockPage(NamedTuple):
    """The summary of a page, which stays in memory."""

    last: Digest
    parent: Digest
    size: int
    first_slot: int
    last_slot: int
    justified: Point


class Pages:
    """One node's stored pages. `take_rows` returns the changes that the host must persist."""

    def __init__(self, rules: Rules, stored: RowReader) -> None:
        self._spec = rules.spec
        # The signatures were verified when the blocks arrived, and a replay checks that they are the same blocks.
        self._rules = replace(rules, verify=lambda *_: True, verify_proof=lambda _key, _input, proof: vrf.output(proof))
        self._stored = stored
        self._rows: list[Keep] = []
        self._unwritten: dict[bytes, bytes | None] = {}
        """Changes to the table snapshot that the host may not have committed yet."""
        self._unused: set[Digest] = set()
        """The credits of removed pages, which other pages may share."""

    def _get(self, key: bytes) -> bytes | None:
        return self._unwritten[key] if key in self._unwritten else self._stored("snapshot", key)

    def _put(self, key: bytes, value: bytes | None) -> None:
        self._unwritten[key] = value
        self._rows.append(Keep("snapshot", (key,), value))

    def _credits(self, page: BlockPage) -> list[Digest]:
        """Return the credits that a page needs. They have their own list, since decoding its state is slow."""
        with suppress(MalformedError):
            names = snapshot.unwrap_row(self._get(b"credits" + page.last) or b"")
            return [name for (name,) in struct.iter_unpack("32s", names)]
        return []

    def take_rows(self, kept: Collection[BlockPage]) -> list[Keep]:
        """Return the rows changed since the last call. `kept` holds the pages that are still in use."""
        for page in kept if self._unused else ():
            self._unused.difference_update(self._credits(page))
        for name in sorted(self._unused):
            self._put(name, None)
        self._unused.clear()
        self._unwritten = {key: row for key, row in self._unwritten.items() if self._stored("snapshot", key) != row}
        rows, self._rows = self._rows, []
        return rows

    def write(self, parent: State, entries: Sequence[PageEntry], justified: Point) -> BlockPage:
        """Store the page of the blocks that follow `parent`. `justified` is the last block's justified checkpoint."""
        first = entries[0].slot
        page = BlockPage(entries[-1].id, parent.id, len(entries), first, entries[-1].slot, justified)
        rows = snapshot.rows_of(at_slot(self._spec, parent, first - first % self._spec.params.hour_slots))
        for name, epoch in rows.epochs.items():
            if self._get(name) is None:
                self._put(name, snapshot.credits_row(epoch))
        self._put(b"state" + page.last, rows.snapshot)
        self._put(b"credits" + page.last, snapshot.wrap_row(b"".join(rows.epochs)))
        self._put(b"index" + page.last, snapshot.wrap_row(b"".join(_ENTRY.pack(*entry) for entry in entries)))
        summary = encode([*page[:-1], list(justified), self._adoptions(page)])
        self._rows += [Keep("branches", (entry.id,), None) for entry in entries[:-1]]
        self._rows.append(Keep("branches", (page.last,), snapshot.wrap_row(summary)))
        return page

    def _adoptions(self, page: BlockPage) -> list[Any]:
        """Return the eras from which newer rules applied to a page's blocks."""
        spec = self._spec
        last = page.last_slot // (spec.params.hour_slots * spec.params.era_hours)
        return [
            era for era in (spec.rules_2_era, spec.rules_3_era, spec.rules_4_era) if era is not None and era <= last
        ]

    def read(self, row: bytes) -> tuple[BlockPage, bool]:
        """Decode a summary, and return whether the page was validated under today's rules. Raise MalformedError."""
        fields: Any = decode(snapshot.unwrap_row(row))
        *first, justified, adoptions = fields
        page = BlockPage._make([*first, Point(*justified)])
        self.entries(page)
        return page, adoptions == self._adoptions(page)

    def entries(self, page: BlockPage) -> list[PageEntry]:
        """Return the blocks of a page in order. Raise MalformedError if its index is damaged."""
        return [*map(PageEntry._make, _ENTRY.iter_unpack(snapshot.unwrap_row(self._get(b"index" + page.last) or b"")))]

    def slot_of(self, block: Digest) -> int | None:
        """Return the slot of a stored block, or None if it is missing or damaged."""
        with suppress(MalformedError):
            return read_block(self._stored("blocks", block) or b"").header.slot
        return None

    def replay(self, page: BlockPage) -> Iterator[tuple[Block, State]]:
        """Yield each block of a page with the state after it. Stop early at damage."""
        with suppress(MalformedError, InvalidBlockError):
            state, _ = snapshot.read(self._spec, self._get(b"state" + page.last) or b"", self._get)
            for entry in self.entries(page):
                block = read_block(self._stored("blocks", entry.id) or b"")
                if block_id(block.header, self._spec.network) != entry.id:
                    return
                state = extend(self._rules, state, block)
                yield block, state

    def remove(self, page: BlockPage) -> list[Digest]:
        """Delete a page's index and state, and return the IDs of its blocks."""
        names = [entry.id for entry in self.entries(page)]
        self._unused.update(self._credits(page))
        for part in (b"state", b"credits", b"index"):
            self._put(part + page.last, None)
        return names

    def dissolve(self, page: BlockPage) -> list[Digest]:
        """Turn a page back into blocks that are replayed at startup, and return their IDs."""
        names = self.remove(page)
        self._rows += [Keep("branches", (name,), b"") for name in names]
        return names


def votes_row(latest: Mapping[NodeId, tuple[int, Digest]], doubles: Collection[bytes]) -> Keep:
    """Return the row of each voter's latest vote and of the double voters, whose blocks may not be replayed."""
    value: Any = [[[voter, *vote] for voter, vote in latest.items()], sorted(doubles)]
    return Keep("snapshot", (b"votes",), snapshot.wrap_row(encode(value)))


def read_votes(stored: RowReader) -> tuple[dict[NodeId, tuple[int, Digest]], set[bytes]]:
    """Return the arguments of the last `votes_row`, which are empty if the row is damaged."""
    with suppress(MalformedError):
        value: Any = decode(snapshot.unwrap_row(stored("snapshot", b"votes") or b""))
        return {voter: (epoch, head) for voter, epoch, head in value[0]}, {*value[1]}
    return {}, set()

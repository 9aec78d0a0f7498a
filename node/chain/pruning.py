"""Pruning the chain database to a window of recent payloads, and to the state since the last snapshot.

    retained rows ── copied in slices between requests ──→ new database ──→ replaces the old one

Finding the trie nodes that only old states use would require a full scan. The retained rows are therefore copied
instead, which also returns the space to the file system. Pruning runs whenever the database has grown by a quarter.
"""

import time
from collections.abc import Iterator
from typing import Final, NamedTuple

import rlp

from consensus.encoding import MalformedError
from consensus.ids import Digest, keccak256
from node.chain.execution import index
from node.chain.execution.accounts import STATE_ROOT, rows_below
from node.chain.execution.evm import Evm
from node.chain.execution.index import SIZE
from node.chain.execution.receipts import header_fields
from node.chain.execution.rlp_limits import decode_rlp
from node.chain.voting.token_holders import GIVEN, accounts_in
from node.runtime.heap import release_free_pages
from node.store.chainrows import LmdbRows, bundle

SLICE_S: Final = 0.02
"""The longest that a slice delays a request, excluding its commit."""
SLICE_ROWS: Final = 512
GIVEN_BLOCKS: Final = 100
"""The number of blocks scanned per step for LUCID recipients."""
READERS_S: Final = 1.0
"""How often a finished copy checks whether other processes are still reading the old database."""
GROWN: Final = 4
"""Prune again once the database has grown by its size divided by this."""
LEAST_BYTES: Final = 4 << 20
"""The minimum database size for pruning."""


class _RetainedWindow(NamedTuple):
    """The oldest blocks whose payload and account state survive pruning."""

    first: int
    """The first payload to keep."""
    accounts: int
    """The first payload whose state is kept."""
    is_compressed: bool = False
    """Whether the payloads before `accounts` are compressed."""


class ChainPruner:
    """Incremental pruning of one chain database, run inside the execution worker."""

    def __init__(self, evm: Evm, rows: LmdbRows) -> None:
        self._evm = evm
        self._rows = rows
        self._window = _RetainedWindow(0, 0)
        self._left: Iterator[tuple[bytes, bytes]] | None = None
        self._slice: dict[bytes, bytes] = {}
        self._pause_s = SLICE_S

    @property
    def pause_s(self) -> float | None:
        """How long to wait for a request before copying the next batch of rows, or None unless pruning."""
        return None if self._left is None else self._pause_s

    def request(self, first: int, accounts: int, is_compressed: bool = False) -> int:
        """Prune payloads before `first` and state before `accounts`, if worthwhile. Return the database size."""
        size = self._rows.size()
        before = int.from_bytes(self._rows.get(SIZE) or b"", "big")
        expected = before + (size - before) // 2 if before else size
        if (
            self._left is None
            and size >= max(LEAST_BYTES, before + before // GROWN)
            and self._rows.begin_successor(expected)
        ):
            accounts = max(accounts, int.from_bytes(self._rows.get(index.ACCOUNTS) or b"", "big"))
            self._window = _RetainedWindow(first, min(accounts, self._height), is_compressed)
            self._left = self._retained_rows()
            self._pause_s = SLICE_S
        return size

    def work(self) -> None:
        """Copy one batch of retained rows to the new database, which replaces the old one after the last batch."""
        assert self._left is not None
        ends = time.monotonic() + SLICE_S
        slice_ = dict[bytes, bytes]()
        self._slice = slice_
        try:
            for key, value in self._left:
                slice_[key] = value
                if len(slice_) >= SLICE_ROWS or time.monotonic() >= ends:
                    self._rows.add_to_successor(slice_.items())
                    return
            self._rows.add_to_successor(slice_.items())
            self._finish()
        except (
            OSError,
            MalformedError,
            KeyError,
        ):  # full disk or damage: keep everything and retry in the next epoch
            self.cancel()

    def cancel(self) -> None:
        """Give up the pruning that is in progress, if any."""
        self._rows.drop_successor()
        self._left = None

    @property
    def _height(self) -> int:
        return int(self._evm.header(self._evm.head).block_number)

    def _is_copied(self, key: bytes) -> bool:
        return key in self._slice or self._rows.is_in_successor(key)

    def _retained_rows(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield the retained rows of the canonical branch. Other branches are re-executed if they are needed."""
        for key in (index.HEAD, index.HISTORY):
            if (value := self._rows.get(key)) is not None:
                yield key, value
        yield index.ACCOUNTS, self._window.accounts.to_bytes(8, "big")
        yield from self._recipient_rows()
        for number in (0, *range(self._window.first, self._height + 1)):
            rows = dict(self._payload(number))
            if (
                self._window.is_compressed
                and number < self._window.accounts
                and (name := rows.get(index.number_key(number)))
            ):
                rows = bundle(name, rows)
            yield from rows.items()
        for number in (0, *range(self._window.accounts, self._height + 1)):
            yield from self._accounts(number)

    def _finish(self) -> None:
        """Copy the rows added in the meantime, including any branch that has become canonical, and switch over."""
        self._rows.catch_up()
        for number in range(self._window.accounts, self._height + 1):
            name = self._evm.canonical_hash(number)
            if name is not None and not self._rows.is_in_successor(index.payload_key(name)):
                for key, value in (*self._payload(number), *self._accounts(number)):
                    self._rows.add_to_successor([(key, value)])
        if self._rows.end_successor():
            self._rows.commit([(SIZE, self._rows.size().to_bytes(8, "big"))])
            self._left = None
            release_free_pages()  # the copy's buffers would otherwise stay resident, and grow with the database
        else:
            self._left = iter(())
            self._pause_s = READERS_S

    def _recipient_rows(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield growing versions of the row of accounts given LUCID in pruned blocks. The last one is complete."""
        reached = set[bytes]()
        for number in range(0, self._window.first, GIVEN_BLOCKS):
            given, _ = accounts_in(self._evm, number, min(number + GIVEN_BLOCKS, self._window.first) - 1)
            reached.update(given)
            yield GIVEN, b"".join(sorted(reached))

    def _payload(self, number: int) -> Iterator[tuple[bytes, bytes]]:
        """Yield the rows of a canonical payload, its receipts and its transactions' positions."""
        # The blocks below a gap still prove this node's sessions.
        name = self._evm.canonical_hash(number) or Digest(self._rows.get(index.number_key(number)) or b"")
        if not name:
            return
        payload = self._rows.get(index.payload_key(name))
        keys = [index.number_key(number), name, index.receipts_key(name), index.anchors_key(name)]
        if payload is not None:
            yield index.payload_key(name), payload
            sent = (
                transaction if isinstance(transaction, bytes) else rlp.encode(transaction)
                for transaction in decode_rlp(payload)[1]
            )
            keys += [index.locations_key(keccak256(transaction)) for transaction in sent]
        for key in keys:
            if (value := self._rows.get(key)) is not None:
                yield key, value

    def _accounts(self, number: int) -> Iterator[tuple[bytes, bytes]]:
        name = self._evm.canonical_hash(number)
        if name is not None and (header := self._rows.get(name)) is not None:
            yield from rows_below(header_fields(header, Digest(name))[STATE_ROOT], self._rows.get, self._is_copied)

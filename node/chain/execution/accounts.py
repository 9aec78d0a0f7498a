"""State snapshots for nodes that start from a checkpoint. Every row is keyed by its hash, so none has to be trusted.

    header ── state root ──→ nodes ──→ accounts ── storage root, code hash ──→ nodes, code      `values`, in walk order
    values ── the same walk, each value with the expected hash, none left over ──→ `check_values`, `adopt`

The state grows with every block, so it is never in memory as a whole.

Source: the yellow paper, appendix D; docs/internals/architecture.md.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from itertools import islice
from pathlib import Path
from typing import Any, Final

import rlp

from consensus.encoding import MalformedError
from consensus.ids import Digest, keccak256
from node.chain.execution.index import ACCOUNTS, HEAD, HISTORY, Get, number_key
from node.chain.execution.receipts import NUMBER, header_fields
from node.chain.execution.rlp_limits import decode_rlp
from node.chain.execution.row_spool import RowSpool
from node.chain.execution.rows import ChainRows

STATE_ROOT: Final = 3
NO_NODES: Final = keccak256(rlp.encode(b""))
NO_CODE: Final = keccak256(b"")
BATCH_ROWS: Final = 1 << 15
"""The number of rows that `adopt` stores in one commit."""
_HASH: Final = 32


def values(header: bytes, name: Digest, get: Get, scratch: Path | None = None) -> Iterator[bytes]:
    """Yield each trie node and code blob of a payload's state once, parents first.

    `scratch` is a directory for temporary files. Raises MalformedError if a row is missing, or OSError.
    """
    with closing(RowSpool(scratch)) as seen:
        for key, value in rows_below(header_fields(header, name)[STATE_ROOT], get, seen.__contains__):
            seen.add(key)
            yield value


def rows_below(root: bytes, get: Get, is_known: Callable[[bytes], bool]) -> Iterator[tuple[bytes, bytes]]:
    """Yield the rows under a state root, parents first, skipping known subtrees.

    `is_known` must be true for each yielded row before the next is requested. Raises MalformedError if a row is
    missing.
    """
    waiting: list[tuple[bytes, bool | None]] = [(root, True)]
    while waiting:
        wanted, is_state = waiting.pop()
        if wanted in (NO_NODES, NO_CODE) or is_known(wanted):
            continue
        value = get(wanted)
        if value is None:
            raise MalformedError("part of the account state is missing")
        yield wanted, value
        if is_state is not None:
            waiting += reversed([*_child_hashes(decode_rlp(value), is_state)])


def _child_hashes(node: Any, is_state: bool) -> Iterator[tuple[bytes, bool | None]]:
    """Yield the hashes that a node refers to, each with True for a state node, False for storage or None for code."""
    if not isinstance(node, list) or len(node) not in (2, 17):
        raise MalformedError("the account state contains an invalid trie node")
    if len(node) == 17:
        children = node[:16]
    elif not isinstance(node[0], bytes) or not node[0]:
        raise MalformedError("the account state contains an invalid trie node")
    elif node[0][0] & 0x20:
        yield from _of_leaf(node[1]) if is_state else ()
        return
    else:
        children = node[1:]
    for child in children:
        if isinstance(child, list):
            yield from _child_hashes(child, is_state)
        elif len(child) == _HASH:
            yield child, is_state
        elif child:
            raise MalformedError("the account state contains an invalid trie node")


def _of_leaf(value: Any) -> Iterator[tuple[bytes, bool | None]]:
    account = decode_rlp(value)
    if not isinstance(account, list) or len(account) != 4:
        raise MalformedError("the account state contains an invalid account")
    yield account[2], False
    yield account[3], None


def _verified_rows(
    header: bytes, name: Digest, given: Iterable[bytes], seen: RowSpool
) -> Iterator[tuple[bytes, bytes]]:
    """Yield each value with its hash, which the caller must add to `seen`. Raise MalformedError at the first fault."""
    remaining = iter(given)

    def take(wanted: bytes) -> bytes | None:
        value = next(remaining, None)
        if value is not None and keccak256(value) != wanted:
            raise MalformedError("part of the account state is missing, damaged or out of order")
        return value

    yield from rows_below(header_fields(header, name)[STATE_ROOT], take, seen.__contains__)
    if next(remaining, None) is not None:
        raise MalformedError("the account state has extra entries")


def check_values(header: bytes, name: Digest, given: Iterable[bytes], scratch: Path) -> None:
    """Raise MalformedError unless the values are exactly those of the header's state, in walk order."""
    with closing(RowSpool(scratch)) as seen:
        for key, _ in _verified_rows(header, name, given, seen):
            seen.add(key)


def adopt(
    rows: ChainRows,
    header: bytes,
    name: Digest,
    given: Iterable[bytes],
    scratch: Path | None = None,
    on_stored: Callable[[int, int], None] = lambda _done, _total: None,
) -> int:
    """Start a chain database at a block, from the trie nodes and code in its state snapshot. Return their number.

    Raises MalformedError like `check_values`, and changes nothing then. The rows are stored in order, so that each page
    of the database is written once. Nothing refers to them before the last commit, so an interruption is harmless.
    """
    number = int.from_bytes(header_fields(header, name)[NUMBER], "big")
    count = stored_bytes = 0
    with closing(RowSpool(scratch)) as spool:
        for key, value in _verified_rows(header, name, given, spool):
            spool.add(key, value)
        ordered = spool.drain()
        while batch := [*islice(ordered, BATCH_ROWS)]:
            rows.commit(batch)
            count += len(batch)
            stored_bytes += sum(len(value) for _, value in batch)
            on_stored(stored_bytes, spool.size)
    starts = (ACCOUNTS, number.to_bytes(8, "big")), (HISTORY, (number + 1).to_bytes(8, "big"))
    rows.commit([(name, header), (number_key(number), name), (HEAD, name), *starts])
    return count

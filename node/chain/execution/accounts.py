"""State snapshots for nodes that start from a checkpoint. Every row is keyed by its hash, so none has to be trusted.

    header ── state root ──→ nodes ──→ accounts ── storage root, code hash ──→ nodes, code      `values`, in walk order
    values ── keccak ──→ rows ── the same walk, complete, with nothing left over ──→ `adopt`

Source: the yellow paper, appendix D; docs/internals/architecture.md.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final

import rlp

from consensus.encoding import MalformedError
from consensus.ids import Digest, keccak256
from node.chain.execution.index import ACCOUNTS, HEAD, HISTORY, Get, number_key
from node.chain.execution.receipts import NUMBER, header_fields
from node.chain.execution.rlp_limits import decode_rlp
from node.chain.execution.rows import ChainRows

STATE_ROOT: Final = 3
NO_NODES: Final = keccak256(rlp.encode(b""))
NO_CODE: Final = keccak256(b"")
_HASH: Final = 32


def values(header: bytes, name: Digest, get: Get) -> Iterator[bytes]:
    """Yield each trie node and code blob of a payload's state once, parents first.

    Raises MalformedError if one is missing.
    """
    seen: set[bytes] = set()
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


def adopt(rows: ChainRows, header: bytes, name: Digest, addresses: Iterable[bytes]) -> int:
    """Start a chain database at a block, from the trie nodes and code in its state snapshot. Return their number.

    Raises MalformedError, changing nothing, unless the values are exactly those of the header's state, in walk order.
    """
    number = int.from_bytes(header_fields(header, name)[NUMBER], "big")
    given = [*addresses]
    by_hash: Mapping[bytes, bytes] = {keccak256(value): value for value in given}
    if [*values(header, name, by_hash.get)] != given:
        raise MalformedError("the account state is out of order or has extra entries")
    starts = (ACCOUNTS, number.to_bytes(8, "big")), (HISTORY, (number + 1).to_bytes(8, "big"))
    rows.commit([*by_hash.items(), (name, header), (number_key(number), name), (HEAD, name), *starts])
    return len(given)

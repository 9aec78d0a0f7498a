"""Finding LUCID holders, their allowances and registered accounts in the chain database. Runs in the execution worker.

    times ──→ block numbers ──→ accounts ── `balances` ──→ base units at the last block

A token keeps no list of its holders. They are among the accounts that ever received some, and the list is complete if
the balances add up to the supply.
"""

from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Any, Final

import rlp

from consensus.ids import Digest, keccak256
from consensus.rewards.facts import NOBODY
from node.chain.contract_calls import topic
from node.chain.execution.evm import Evm
from node.chain.execution.genesis import ADDRESSES
from node.chain.execution.index import read_receipts, receipts_key
from node.chain.execution.rlp_limits import decode_rlp
from node.chain.execution.worker_protocol import encode_uint256, number_of

GIVEN: Final = b"given"
"""The key for accounts that received LUCID in pruned payloads. A node that started from a checkpoint has none."""
_GRANTS: Final = 3
"""The index of the grants in a payload's RLP."""
_TO: Final = 2
"""The index of the account in a grant."""
_ALLOWANCES: Final = 1
"""LucidToken's storage slot for ERC-20 allowances."""
_TRACES: Final = 5
"""LucidToken's storage slot for historical balances."""
_BLOCK: Final = (1 << 48) - 1
"""The mask for the block number in a historical balance entry. The higher bits hold the balance."""
_FEW: Final = 8
_ACCOUNT: Final = 20
_STORAGE: Final = 2
"""The index of the storage root in an account."""
_BRANCH: Final = 17
_NOTHING: Final = b"\x80"
_NONE: Final = b"\xc0"
"""An empty RLP list, which ends every payload without grants."""


def blocks_between(evm: Evm, begins_s: int, ends_s: int) -> list[Any]:
    """Return [first number, last number, last hash, first fully stored number] for the blocks in a time range.

    If the range is empty, the last number is below the first. The hash is None if that block is not stored.
    """
    height = int(evm.header(evm.head).block_number)

    def first(holds: Callable[[Digest], bool]) -> int:
        """Find the first block that satisfies a monotonic predicate. Missing blocks count as too early."""
        low = 0
        high = height + 1
        while low < high:
            middle = (low + high) // 2
            name = evm.canonical_hash(middle)
            low, high = (low, middle) if name is not None and holds(name) else (middle + 1, high)
        return low

    def since(time_s: int) -> int:
        return first(lambda name: bool(evm.header(name).timestamp >= time_s))

    end = since(ends_s)
    whole = first(lambda name: evm.payload(name) is not None)
    return [since(begins_s), end - 1, evm.canonical_hash(end - 1) if end else None, whole]


def accounts_in(evm: Evm, first: int, last: int) -> list[list[bytes]]:
    """Return the accounts that received LUCID in blocks `first` to `last`, and those given registration grants."""
    token = ADDRESSES["LucidToken"]
    transfer = topic("LucidToken", "Transfer")
    given = set[bytes]()
    registered = set[bytes]()
    if first <= 1 or evm.canonical_hash(first - 1) is None:
        before = evm.node(GIVEN) or b""
        given |= {before[at : at + _ACCOUNT] for at in range(0, len(before), _ACCOUNT)}
    for number in range(first, last + 1):
        name = evm.canonical_hash(number)
        row, payload = (None, None) if name is None else (evm.node(receipts_key(name)), evm.payload(name))
        if row is not None and transfer in row:
            logs = [log for receipt in read_receipts(row) for log in receipt.logs]
            given |= {log.topics[2][12:] for log in logs if log.address == token and log.topics[0] == transfer}
        if payload is not None and not payload.endswith(_NONE):
            registered |= {grant[_TO] for grant in decode_rlp(payload)[_GRANTS]}
    return [sorted(given - {NOBODY}), sorted(registered)]


def approvals_in(evm: Evm, first: int, last: int, spender: bytes) -> list[list[bytes]]:
    """Return [owner, amount] for the last allowance that each owner gave `spender` in blocks `first` to `last`."""
    approval = topic("LucidToken", "Approval")
    wanted = (ADDRESSES["LucidToken"], (approval,), (spender.rjust(32, b"\0"),))
    slots = dict[bytes, bytes]()
    for number in range(first, last + 1):
        name = evm.canonical_hash(number)
        row = None if name is None else evm.node(receipts_key(name))
        if row is not None and spender in row:
            logs = [log for receipt in read_receipts(row) for log in receipt.logs]
            slots |= {
                log.topics[1][12:]: log.data for log in logs if (log.address, log.topics[:1], log.topics[2:]) == wanted
            }
    return [*map(list, slots.items())]


def allowances(evm: Evm, name: Digest, pairs: Sequence[Sequence[bytes]]) -> list[bytes]:
    """Return the allowance for each pair of owner and spender after the payload `name`, from LucidToken's storage."""
    word = _token_storage(evm, name)

    def allowance(owner: bytes, spender: bytes) -> int:
        slot = keccak256(owner.rjust(32, b"\0") + encode_uint256(_ALLOWANCES))
        return word(number_of(keccak256(spender.rjust(32, b"\0") + slot)))

    values = [encode_uint256(allowance(*pair)) for pair in pairs]
    _node.cache_clear()
    return values


def balances(evm: Evm, name: Digest, block: int, accounts: Sequence[bytes]) -> list[bytes]:
    """Return balances as of `block` by reading LucidToken's storage, which is twenty times faster than balanceOfAt."""
    word = _token_storage(evm, name)

    def had(account: bytes) -> int:
        slot = keccak256(account.rjust(32, b"\0") + encode_uint256(_TRACES))
        first = number_of(keccak256(slot))
        low = 0
        high = word(number_of(slot))
        total = 0
        while low < high:  # find the last entry at or before that block, usually the newest
            middle = high - 1 if high - low < _FEW else (low + high) // 2
            entry = word(first + middle)
            if entry & _BLOCK > block:
                high = middle
            else:
                low = middle + 1
                total = entry >> _BLOCK.bit_length()
        return total

    values = [encode_uint256(had(account)) for account in accounts]
    _node.cache_clear()  # several MB that are not needed until the next payout period
    return values


def _token_storage(evm: Evm, name: Digest) -> Callable[[int], int]:
    """Return a function that reads a slot of LucidToken's storage after the payload `name`."""
    token = _trie_get(evm, evm.header(name).state_root, ADDRESSES["LucidToken"])
    storage = bytes(rlp.decode(token)[_STORAGE])
    return lambda slot: number_of(rlp.decode(_trie_get(evm, storage, encode_uint256(slot)) or _NOTHING))


def _trie_get(evm: Evm, root: bytes, key: bytes) -> bytes:
    """Return the value under a key in a state trie, or b"" if it is absent (yellow paper, appendix D)."""
    way = keccak256(key).hex()
    at = 0
    node = _node(evm.trie_node(root))
    while node:
        if len(node) == _BRANCH:
            below = node[int(way[at], 16)]
            at = at + 1
        else:
            part = node[0].hex()
            part = part[1:] if int(part[0]) & 1 else part[2:]
            if not way.startswith(part, at):
                return b""
            below = node[1]
            at = at + len(part)
            if at == len(way):
                return bytes(below)
        if not below:
            break  # an empty branch, which LMDB would refuse as a key
        node = below if isinstance(below, list) else _node(evm.trie_node(below))
    return b""


@lru_cache(maxsize=16_384)
def _node(spelled: bytes) -> Any:
    """Decode a trie node. It is cached because all paths share their first nodes."""
    return rlp.decode(spelled)

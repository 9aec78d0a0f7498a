"""Who holds LUCID and who registered, as the process that executes payloads finds it in its rows.

    times ── `between` ──→ numbers of payloads ── `named_in` ──→ accounts ── `balances` ──→ base units at the last of them

Nothing lists the holders of a token: they are among those who were ever given some, and are all if what they have adds up.
"""

from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Any, Final

import rlp

from consensus.ids import Digest, keccak256
from consensus.rewards.facts import NOBODY
from node.chain.contract_calls import topic
from node.chain.execution.evm import Evm
from node.chain.execution.genesis import PLACES
from node.chain.execution.index import read_receipts, receipts_key
from node.chain.execution.rlp_limits import decoded
from node.chain.execution.worker_protocol import number_of, wide

GIVEN: Final = b"given"
"""The row with the accounts that were given LUCID before the payloads that are here; of one that began at a checkpoint there is none."""
_GRANTS: Final = 3
"""Their place in a payload."""
_TO: Final = 2
"""The place of the account in a grant."""
_TRACES: Final = 5
"""LucidToken's slot of the balances of past blocks."""
_BLOCK: Final = (1 << 48) - 1
"""Of an entry there, the bits with the number of its block; those above are the balance."""
_FEW: Final = 8
_ACCOUNT: Final = 20
_STORAGE: Final = 2
"""The place of the storage's root in an account."""
_BRANCH: Final = 17
_NOTHING: Final = b"\x80"
_NONE: Final = b"\xc0"
"""An empty list in RLP: how a payload without grants ends."""


def between(evm: Evm, begins_s: int, ends_s: int) -> list[Any]:
    """The first and the last payload of the head's branch within times, the last one's name, and the first that is here whole.

    The last one is before the first if there is none; its name is nothing if it is not here.
    """
    height = int(evm.header(evm.head).block_number)

    def first(holds: Callable[[Digest], bool]) -> int:
        """The first payload of which something holds that holds of all later ones; one that is not here is an early one."""
        low, high = 0, height + 1
        while low < high:
            middle = (low + high) // 2
            name = evm.numbered(middle)
            low, high = (low, middle) if name is not None and holds(name) else (middle + 1, high)
        return low

    def since(time_s: int) -> int:
        return first(lambda name: bool(evm.header(name).timestamp >= time_s))

    end = since(ends_s)
    whole = first(lambda name: evm.payload(name) is not None)
    return [since(begins_s), end - 1, evm.numbered(end - 1) if end else None, whole]


def named_in(evm: Evm, first: int, last: int) -> list[list[bytes]]:
    """Accounts that were given LUCID in payloads of those numbers, and accounts that registrations before them named."""
    token, transfer = PLACES["LucidToken"], topic("LucidToken", "Transfer")
    given, registered = set[bytes](), set[bytes]()
    if first <= 1 or evm.numbered(first - 1) is None:
        before = evm.node(GIVEN) or b""
        given |= {before[at : at + _ACCOUNT] for at in range(0, len(before), _ACCOUNT)}
    for number in range(first, last + 1):
        name = evm.numbered(number)
        row, payload = (None, None) if name is None else (evm.node(receipts_key(name)), evm.payload(name))
        if row is not None and transfer in row:
            logs = [log for one in read_receipts(row) for log in one.logs]
            given |= {log.topics[2][12:] for log in logs if log.address == token and log.topics[0] == transfer}
        if payload is not None and not payload.endswith(_NONE):
            registered |= {one[_TO] for one in decoded(payload)[_GRANTS]}
    return [sorted(given - {NOBODY}), sorted(registered)]


def balances(evm: Evm, name: Digest, block: int, accounts: Sequence[bytes]) -> list[bytes]:
    """What accounts had after a block, read where LucidToken keeps it after a payload: twenty times as fast as its balanceOfAt."""
    token = _found(evm, evm.header(name).state_root, PLACES["LucidToken"])
    storage = bytes(rlp.decode(token)[_STORAGE])

    def word(slot: int) -> int:
        return number_of(rlp.decode(_found(evm, storage, wide(slot)) or _NOTHING))

    def had(account: bytes) -> int:
        place = keccak256(account.rjust(32, b"\0") + wide(_TRACES))
        first = number_of(keccak256(place))
        low, high, found = 0, word(number_of(place)), 0
        while low < high:  # the last entry of that block or an earlier one; most often that is the last
            middle = high - 1 if high - low < _FEW else (low + high) // 2
            entry = word(first + middle)
            if entry & _BLOCK > block:
                high = middle
            else:
                low, found = middle + 1, entry >> _BLOCK.bit_length()
        return found

    found = [wide(had(one)) for one in accounts]
    _node.cache_clear()  # some MB, of use again in a MONTH
    return found


def _found(evm: Evm, root: bytes, key: bytes) -> bytes:
    """What lies under a key in a trie of the chain, nothing where nothing does (the yellow paper, appendix D)."""
    way, at, node = keccak256(key).hex(), 0, _node(evm.node(root) or _NOTHING)
    while node:
        if len(node) == _BRANCH:
            below, at = node[int(way[at], 16)], at + 1
        else:
            part = node[0].hex()
            part = part[1:] if int(part[0]) & 1 else part[2:]
            if not way.startswith(part, at):
                return b""
            below, at = node[1], at + len(part)
            if at == len(way):
                return bytes(below)
        node = below if isinstance(below, list) else _node(evm.node(below) or _NOTHING)
    return b""


@lru_cache(maxsize=16_384)
def _node(spelled: bytes) -> Any:
    """A node taken apart; all ways through a trie begin with the same ones."""
    return rlp.decode(spelled)

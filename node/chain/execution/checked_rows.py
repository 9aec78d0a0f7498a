"""Checks of the chain rows that are not named by their own hash, against the headers, which are.

payload ──→ header, transactions root, withdrawals root      receipts ──→ receipts root      number, head ──→ header
"""

from collections.abc import Iterable
from typing import Any, Final

import rlp
from blake3 import blake3
from rlp.exceptions import RLPException

from consensus.encoding import MalformedError
from consensus.ids import Digest
from consensus.machine.orphans import insert_bounded
from node.chain.execution import index
from node.chain.execution.receipts import RECEIPTS_ROOT, encode_receipts, kinds_of, number_of, root
from node.chain.execution.rows import ChainRows

_TRANSACTIONS_ROOT: Final = 4
_WITHDRAWALS_ROOT: Final = 16
_REMEMBERED: Final = 4_096
_BODY_PREFIXES: Final = (index.payload_key(Digest(b"")), index.receipts_key(Digest(b"")))
_NUMBER_PREFIX: Final = index.number_key(0)[:-8]
_UNDECODABLE: Final = (MalformedError, RLPException, ValueError, TypeError, LookupError)


class CheckedRows:
    """A `ChainRows` that raises the error of `damaged` instead of returning a row that contradicts its header."""

    def __init__(self, rows: ChainRows) -> None:
        self._rows = rows
        self._intact = dict[bytes, None]()
        """Digests of rows that were recently written or checked: the roots of a full block are slow to compute."""

    def get(self, key: bytes) -> bytes | None:
        """Return the value of a key, or None. Raises OSError."""
        value = self._rows.get(key)
        if value is None or not _is_checked(key) or (digest := blake3(key + value).digest()) in self._intact:
            return value
        try:
            matches = self._matches_header(key, value)
        except _UNDECODABLE:
            matches = False
        if not matches:
            raise self.damaged("a row does not match its block's header")
        insert_bounded(self._intact, digest, None, _REMEMBERED)
        return value

    def commit(self, rows: Iterable[tuple[bytes, bytes | None]]) -> None:
        """Write the rows atomically. A value of None deletes its key."""
        changes = [*rows]
        self._rows.commit(changes)
        for key, value in changes:
            if value is not None and _is_checked(key):
                insert_bounded(self._intact, blake3(key + value).digest(), None, _REMEMBERED)

    def damaged(self, cause: str) -> OSError:
        """Report that the rows are damaged, and return the error to raise."""
        return self._rows.damaged(cause)

    def _matches_header(self, key: bytes, value: bytes) -> bool:
        if key[:-32] not in _BODY_PREFIXES:
            number = number_of(self._rows.get(value or key) or b"")
            return key in (index.HEAD, index.number_key(number))
        name = Digest(key[-32:])
        header = rlp.decode(self._rows.get(name) or b"")
        if key == index.receipts_key(name):
            kinds = kinds_of(self._rows.get(index.payload_key(name)) or b"")
            return bool(root(encode_receipts(index.read_receipts(value), kinds)) == header[RECEIPTS_ROOT])
        own_header, transactions, uncles, withdrawals = rlp.decode(value)
        expected = header, header[_TRANSACTIONS_ROOT], list[bytes](), header[_WITHDRAWALS_ROOT]
        return (own_header, _root_of(transactions), uncles, _root_of(withdrawals)) == expected


def _is_checked(key: bytes) -> bool:
    return key[:-32] in _BODY_PREFIXES or key[:-8] == _NUMBER_PREFIX or key == index.HEAD


def _root_of(items: Iterable[Any]) -> bytes:
    return root([item if isinstance(item, bytes) else rlp.encode(item) for item in items])

r"""The number of rows in each table of an LMDB store, kept in one row so that counting does not read the table.

    \0counts    commit number u64, then for each table: rows u64 ‖ the table's name as a key component

A release that does not know this row leaves it out of date. It is used only if it matches the store's commit number
and total.
"""

from collections import Counter
from collections.abc import Callable
from typing import Final

import lmdb

from node.store.rows import encode

SEQUENCE: Final = b"\0sequence"
"""Row of the last commit's number; sorts before every encoded key."""
COUNTS: Final = b"\0counts"
_REPORT_EVERY: Final = 1024


def table_of(key: bytes) -> bytes:
    """Return the encoded table name with which a row's key starts."""
    return key[: key.index(b"\0\0") + 2]


def total_rows(txn: "lmdb.Transaction[bytes]") -> int:
    """Return the number of rows in all tables, without the engine's own rows."""
    own = 0
    for key in txn.cursor().iternext(keys=True, values=False):
        if key[0]:
            break
        own += 1
    return txn.stat()["entries"] - own


def stored_counts(txn: "lmdb.Transaction[bytes]") -> Counter[bytes] | None:
    """Return the rows of each table by its encoded name, or None if the stored counts are out of date."""
    counts = Counter[bytes]()
    value = txn.get(COUNTS, b"")
    total = total_rows(txn)
    if not total:
        return counts
    if value[:8] != txn.get(SEQUENCE, bytes(8)):
        return None
    at = 8
    while (end := value.find(b"\0\0", at + 8)) >= 0:
        counts[value[at + 8 : end + 2]] = int.from_bytes(value[at : at + 8], "big")
        at = end + 2
    return counts if counts.total() == total else None


def store_counts(txn: "lmdb.Transaction[bytes]", counts: Counter[bytes]) -> None:
    """Write the counts. Call this last in a transaction, after the commit number is set."""
    tables = b"".join(rows.to_bytes(8, "big") + table for table, rows in counts.items() if rows)
    txn.put(COUNTS, txn.get(SEQUENCE, bytes(8)) + tables)


def write_row(txn: "lmdb.Transaction[bytes]", key: bytes, value: bytes | None, counts: Counter[bytes] | None) -> None:
    """Set a row, or delete it if the value is None, and update the counts."""
    if value is None:
        change = -txn.delete(key)
    elif not (change := int(txn.put(key, value, overwrite=False))):
        txn.put(key, value)
    if change and counts is not None and key[0]:
        counts[table_of(key)] += change


def recount(txn: "lmdb.Transaction[bytes]", touched: Callable[[], None]) -> Counter[bytes]:
    """Count all tables by reading their keys. `touched` is called regularly."""
    counts = Counter[bytes]()
    cursor = txn.cursor()
    has_row = cursor.set_range(b"\1")
    while has_row and b"\0\0" in cursor.key():
        table = table_of(cursor.key())
        counts[table] = _walk(txn, table, touched)
        has_row = cursor.set_range(table + b"\xff")
    return counts


def count_rows(txn: "lmdb.Transaction[bytes]", table: str, touched: Callable[[], None] = lambda: None) -> int:
    """Return the number of rows in a table; its keys are read only if the stored counts are out of date."""
    counts = stored_counts(txn)
    name = encode((table,))
    return _walk(txn, name, touched) if counts is None else counts[name]


def _walk(txn: "lmdb.Transaction[bytes]", table: bytes, touched: Callable[[], None]) -> int:
    cursor = txn.cursor()
    count = 0
    if cursor.set_range(table):
        for key in cursor.iternext(keys=True, values=False):
            if not key.startswith(table):
                break
            count += 1
            if count % _REPORT_EVERY == 0:
                touched()
    return count

"""The search for damage in a store, in a process of its own because LMDB can crash on a damaged page.

    python -P -m node.store.inspection STORE REDO NETWORK all|votes

It sends an `Inspection` on stdout after each step. LMDB has no checksums, so the rows are compared with the redo log,
and the blocks with their IDs. The store may be in use meanwhile.
"""

import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import lmdb

from consensus.ids import Network
from node.store import redofile
from node.store.damage_reports import CORRUPTION
from node.store.integrity import REDO, REDO_ID_BYTES, REDO_MAGIC, is_consistent, is_truncated
from node.store.rows import decode, encode, row_key
from pipeline.child_messages import send_message
from pipeline.programs import enter


class Inspection(NamedTuple):
    """The damage that was found."""

    cause: str = ""
    """Why the store has to be rebuilt; empty if it need not be."""
    is_log_damaged: bool | None = None
    """None if the store cannot tell how long the redo log should be."""
    blocks: tuple[str, ...] = ()
    """The IDs of the damaged blocks, in hex."""
    is_replayable: bool | None = None
    """Whether all final blocks since the genesis are here and intact. None if the blocks were not inspected."""


def table_rows(txn: "lmdb.Transaction[bytes]", table: str) -> Iterator[tuple[bytes, bytes]]:
    """Yield the encoded keys and the values of a table."""
    prefix = encode((table,))
    cursor = txn.cursor()
    for key, value in cursor.iternext() if cursor.set_range(prefix) else ():
        if not key.startswith(prefix):
            return
        yield key, value


def name_in(key: bytes) -> bytes:
    """Return the height or block ID in the key of a chain's row. Raises ValueError."""
    match decode(key):
        case (_, bytes(name)):
            return name
        case _:
            raise ValueError("a key is malformed")


def is_chain_indexed(txn: "lmdb.Transaction[bytes]") -> bool:
    """Return whether the final chain's two indexes agree. Raises ValueError."""
    return all(txn.get(row_key("heights", (name,))) == name_in(key) for key, name in table_rows(txn, "chain"))


def _matches_log(txn: "lmdb.Transaction[bytes]", redo: Path, position: bytes, prefix: bytes) -> bool:
    """Return whether each logged row with a prefix has the value of its last change."""
    differing = set[bytes]()
    with redo.open("rb") as log:
        if log.read(redofile.HEADER_BYTES) != REDO_MAGIC + position[:REDO_ID_BYTES]:
            return True  # it has just been rewritten
        for key, value in redofile.read_changes(log, int.from_bytes(position[REDO_ID_BYTES:], "big"), prefix):
            if key.startswith(prefix) and txn.get(key) != value:
                differing.add(key)
            else:
                differing.discard(key)
    return not differing


def _has_all_rows(txn: "lmdb.Transaction[bytes]") -> bool:
    try:
        if not is_consistent(txn):
            return False
        for key in txn.cursor().iternext(values=False):
            if not key.startswith(b"\0"):
                decode(key)
        return is_chain_indexed(txn)
    except (ValueError, lmdb.BadValsizeError, MemoryError):  # the last two come from a damaged length
        return False


def _damaged_blocks(txn: "lmdb.Transaction[bytes]", network: Network) -> Iterator[str]:
    from consensus.history.stored_blocks import intact_block  # slow to import

    for key, row in table_rows(txn, "blocks"):
        if intact_block(row, name_in(key), network) is None:
            yield name_in(key).hex()


def _starts_at_genesis(txn: "lmdb.Transaction[bytes]") -> bool:
    """Return whether there are final blocks, and none was pruned or skipped by a checkpoint."""
    height = 0
    for height, (key, name) in enumerate(table_rows(txn, "chain"), 1):
        if int.from_bytes(name_in(key), "big") != height or txn.get(row_key("blocks", (name,))) is None:
            return False
    return height > 0


def _inspect(store: Path, redo: Path, network: Network, *, is_complete: bool) -> Iterator[Inspection]:
    with lmdb.open(os.fsencode(store), readonly=True, create=False) as env, env.begin() as txn:
        if is_truncated(env, store):
            yield Inspection("its file is truncated")
            return
        position = txn.get(row_key(REDO, ()))
        if position and redofile.header_and_size(redo)[0] != REDO_MAGIC + position[:REDO_ID_BYTES]:
            position = None  # opening the store replays and rewrites the file
        result = Inspection(is_log_damaged=None if position is None else redofile.is_damaged(redo, position))
        yield result
        prefix = b"" if is_complete else encode(("journal",))
        if is_complete and not _has_all_rows(txn):
            yield result._replace(cause="rows are missing or misplaced")
        elif position and not result.is_log_damaged and not _matches_log(txn, redo, position, prefix):
            yield result._replace(cause="a row differs from the redo log")
        elif is_complete and network:
            blocks = tuple(_damaged_blocks(txn, network))
            yield result._replace(blocks=blocks, is_replayable=not blocks and _starts_at_genesis(txn))


def main(store: str, redo: str, network: str, extent: str) -> None:
    """Inspect a store. With `votes`, compare only the voting record."""
    result = Inspection()
    try:
        for result in _inspect(Path(store), Path(redo), Network(bytes.fromhex(network)), is_complete=extent == "all"):
            send_message(sys.stdout.buffer, result)
    except CORRUPTION as error:
        send_message(sys.stdout.buffer, result._replace(cause=str(error)))


if __name__ == "__main__":
    enter(main, *sys.argv[1:])

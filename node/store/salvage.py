"""Replacing a damaged database, and copying the chain out of a damaged store: python -P -m node.store.salvage STORE

The redo log does not hold the chain, and peers may have pruned it. It is copied to STORE/next if everything but single
blocks is readable. Any exit status but 0 means that it is not.
"""

import os
import shutil
import sys
from collections.abc import Iterator
from itertools import count, islice
from pathlib import Path
from typing import Final

import lmdb

from node.store.compaction import LOCK, WORTH_BYTES, has_space, successor_of
from node.store.counts import count_rows
from node.store.inspection import is_chain_indexed, name_in, table_rows
from node.store.integrity import DATA
from node.store.rows import row_key
from pipeline.durable import sync
from pipeline.programs import enter

LAST: Final = f"{DATA}.damaged-last"
"""The name of a damaged file from which nothing is needed any more."""
WITH_CHAIN: Final = f"{DATA}.damaged-chain-"
"""With a number, that of a file that may hold the only copy of blocks or account state."""
WITH_RECORDS: Final = f"{DATA}.damaged-records-"
"""With a number, that of a store that may hold records which the redo log has lost."""
_TABLES: Final = ("branches", "chain", "credits", "heights", "proof", "snapshot")
_BATCH_ROWS: Final = 256


def needed_files(folder: Path, prefixes: tuple[str, ...] = (WITH_CHAIN, WITH_RECORDS)) -> list[Path]:
    """Return the damaged files that may hold the only copy of something."""
    return sorted(file for prefix in prefixes for file in folder.glob(f"{prefix}*"))


def release_chain_files(folder: Path) -> None:
    """Delete the files whose chain data exists elsewhere. One stays as LAST if there is space. Raises OSError."""
    for file in needed_files(folder, (WITH_CHAIN,)):
        if has_space(folder, file.stat().st_size):
            file.replace(folder / LAST)
        else:
            file.unlink()


def replace_database(folder: Path, prefix: str | None, *, by_successor: bool = False) -> None:
    """Set a closed database's file aside under an unused name with a prefix, or else as LAST. Raises OSError."""
    names = (folder / f"{prefix}{number}" for number in count(1))
    if (folder / DATA).exists():
        (folder / DATA).replace(next(name for name in names if not name.exists()) if prefix else folder / LAST)
    (folder / LOCK).unlink(missing_ok=True)  # readers of the old file must not share it with those of the new one
    if by_successor:
        (folder / "next" / DATA).rename(folder / DATA)
    sync(folder)
    shutil.rmtree(folder / "next", ignore_errors=True)


def _blocks(env: lmdb.Environment, txn: "lmdb.Transaction[bytes]") -> Iterator[tuple[bytes, bytes]]:
    """Yield the blocks that the indexes name, and the ancestors of those that wait for finality."""
    from consensus.blocks.block import read_block  # a standalone daemon needs none of these
    from consensus.blocks.compression import expand
    from consensus.encoding import MalformedError
    from consensus.history.stored_blocks import LOST

    def read(name: bytes) -> bytes | None:
        try:
            with env.begin() as own:  # an error ends a transaction
                return own.get(row_key("blocks", (name,)))
        except lmdb.Error:
            return LOST

    for _, name in table_rows(txn, "chain"):
        if (row := read(name)) is not None:  # a checkpoint comes without its block
            yield row_key("blocks", (name,)), row
    seen = set[bytes]()
    for key, _ in table_rows(txn, "branches"):
        name = name_in(key)
        while name not in seen and txn.get(row_key("heights", (name,))) is None and (row := read(name)):
            seen.add(name)
            try:
                parent = read_block(expand(row)).header.parent
            except MalformedError:
                break
            yield row_key("blocks", (name,)), row
            name = parent


def _hand_overs(txn: "lmdb.Transaction[bytes]") -> Iterator[tuple[bytes, bytes]]:
    """Yield the handovers up to the first gap, in case the redo log lacks them. Replaying it corrects them."""
    from consensus.history.ancestry import key_of

    for number in count():
        key = row_key("handovers", (key_of(number),))
        if (row := txn.get(key)) is None:
            return
        yield key, row


def _write(target: lmdb.Environment, rows: Iterator[tuple[bytes, bytes]]) -> int:
    written = 0
    while batch := [*islice(rows, _BATCH_ROWS)]:
        with target.begin(write=True) as txn:
            for key, value in batch:
                name_in(key)
                if not txn.put(key, value, overwrite=False):
                    raise ValueError("a row occurs twice")
        written += len(batch)
    return written


def main(store: Path) -> int:
    """Copy the chain, and return the exit status."""
    size = 3 * (store / DATA).stat().st_size + WORTH_BYTES
    with (
        lmdb.open(os.fsencode(store), readonly=True, create=False, lock=False) as env,
        lmdb.open(os.fsencode(successor_of(store)), map_size=size, mode=0o600, sync=False) as target,
        env.begin() as txn,
    ):
        is_whole = all(_write(target, table_rows(txn, table)) == count_rows(txn, table) for table in _TABLES)
        if not is_whole or not is_chain_indexed(txn):
            return 1
        _write(target, _hand_overs(txn))
        _write(target, _blocks(env, txn))
        target.sync(True)
    return 0


if __name__ == "__main__":
    enter(main, Path(sys.argv[1]))

"""Whether a store is behind its redo file, and whether it can be read.

LMDB ends the process that meets a page which is cut off or torn. So a process of its own reads every row: `python -m
node.store.integrity DIR` ends with 0 if it could. Anything else, a signal included, means that the store cannot be read.
"""

import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

import lmdb

from node.store import Key

DATA: Final = "data.mdb"
REDO: Final = "redo"
"""The table whose one row names the redo file (node/store/redo) and its length."""
REDO_MAGIC: Final = b"LUCRLOG1"
REDO_ID_BYTES: Final = 16
MEND: Final = "`lucid-node recover` restores it"


def redo_position(head: bytes, size: int) -> bytes:
    """What the store's row says of a redo file that begins so, and is so long."""
    return head[len(REDO_MAGIC) :] + size.to_bytes(8, "big")


def is_behind(get: Callable[[str, Key], bytes | None], file: Path) -> bool:
    """Whether a store lacks what the file beside it has; while somebody commits this may be so for a moment."""
    try:
        with file.open("rb") as log:
            now = redo_position(log.read(len(REDO_MAGIC) + REDO_ID_BYTES), os.fstat(log.fileno()).st_size)
    except FileNotFoundError:
        return False
    return get(REDO, ()) != now


def cut_short(env: lmdb.Environment, path: Path) -> bool:
    """Whether the file lacks pages that the newest commit had."""
    return os.stat(path / DATA).st_size < (env.info()["last_pgno"] + 1) * env.stat()["psize"]


def is_readable(path: Path) -> bool:
    """Whether every row of the store in a directory can be read, by a process of its own; true where there is none."""
    if not (path / DATA).exists() or not (path / DATA).stat().st_size:
        return True
    import subprocess  # which readers, that look at this module alone, start without

    command = [sys.executable, "-P", "-m", "node.store.integrity", str(path)]
    return subprocess.run(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, check=False).returncode == 0


def set_aside(path: Path) -> Path:
    """Rename a store's file, so that another is begun; nothing of it is lost. Its new name. Raises OSError."""
    number = 1
    while (aside := path / f"{DATA}.damaged-{number}").exists():
        number += 1
    (path / DATA).rename(aside)
    return aside


def _read(path: Path) -> int:
    with lmdb.open(str(path), readonly=True, create=False, lock=False) as env:
        if cut_short(env, path):
            return 1
        with env.begin() as txn:
            for _, value in txn.cursor():
                bytes(value)
    return 0


if __name__ == "__main__":
    sys.exit(_read(Path(sys.argv[1])))

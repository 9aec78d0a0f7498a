"""Checks of whether a store is behind its redo log, and whether it can be read.

LMDB kills a process that reads a truncated or torn page, so a separate process reads every row: `python -m
node.store.integrity DIR` exits with 0 on success. Any other status, including a signal, means that the store cannot be
read.
"""

import errno
import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

import lmdb

from node.store import Key
from node.text.console import shell_word
from pipeline.programs import enter, python_command

COMPACTION_REQUEST: Final = "compact"
"""An empty file that exists while the free pages of the store may have erased data."""
DATA: Final = "data.mdb"
REDO: Final = "redo"
"""The table whose one row names the redo file (node/store/redo) and its length."""
REDO_MAGIC: Final = b"LUCRLOG1"
REDO_ID_BYTES: Final = 16
RECOVER_HINT: Final = "`lucid-node recover` restores it"
_LOCKING: Final = "--lock"


def redo_position(head: bytes, size: int) -> bytes:
    """Return the value of the store's position row for a redo file with this header and size."""
    return head[len(REDO_MAGIC) :] + size.to_bytes(8, "big")


def is_behind(get: Callable[[str, Key], bytes | None], file: Path) -> bool:
    """Return whether a store's position differs from its redo file. This is briefly true during each commit."""
    try:
        with file.open("rb") as log:
            now = redo_position(log.read(len(REDO_MAGIC) + REDO_ID_BYTES), os.fstat(log.fileno()).st_size)
    except FileNotFoundError:
        return False
    return get(REDO, ()) != now


def store_remedy(code: int | None, path: Path) -> str:
    """Return the fix for a store that fails to open with this error number."""
    return f"check its owner, and run `chmod -R u+rwX {shell_word(path)}`" if code == errno.EACCES else RECOVER_HINT


def is_truncated(env: lmdb.Environment, path: Path) -> bool:
    """Return whether the file is missing a page that the newest commit uses.

    LMDB does not write the pages that a commit both takes and frees, so a healthy file can end before its last page.
    A child process therefore reads a short file. It takes a lock, because the store may be in use.
    """
    return _missing_bytes(env, path) > 0 and not _is_read_by_child(path, _LOCKING)


def _missing_bytes(env: lmdb.Environment, path: Path) -> int:
    """Compare with the size only after the commit has been read, since a writer may add to both meanwhile."""
    return (env.info()["last_pgno"] + 1) * env.stat()["psize"] - os.stat(path / DATA).st_size


def is_readable(path: Path) -> bool:
    """Return whether a child process can read every row of the store in a directory; True if there is no store."""
    if not (path / DATA).exists() or not (path / DATA).stat().st_size:
        return True
    try:
        (path / DATA).open("rb").close()
    except OSError as error:
        if error.errno not in {errno.EIO, errno.EBADMSG, errno.EUCLEAN}:
            raise  # wrong permissions, for example, are no damage
    return _is_read_by_child(path)


def _is_read_by_child(path: Path, *options: str) -> bool:
    import subprocess  # imported late to keep the startup of read-only commands fast

    command = python_command("node.store.integrity", path, *options)
    return subprocess.run(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, check=False).returncode == 0


def set_aside(path: Path) -> Path:
    """Rename a store's file so that a new one is created, and return its new path. Raises OSError."""
    number = 1
    while (aside := path / f"{DATA}.damaged-{number}").exists():
        number += 1
    (path / DATA).rename(aside)
    return aside


def is_consistent(txn: "lmdb.Transaction[bytes]", on_rows: Callable[[int], object] = lambda _count: None) -> bool:
    """Read every row, and return whether none is missing and a lookup finds each. Raises lmdb.Error."""
    previous = b""
    left = txn.stat()["entries"]
    for key, value in txn.cursor():
        if key <= previous or txn.get(key) != value:
            return False
        previous = key
        left -= 1
        on_rows(1)
    return left == 0


def _read(path: Path, locks: bool) -> int:
    with lmdb.open(os.fsencode(path), readonly=True, create=False, lock=locks) as env:
        if (missing := _missing_bytes(env, path)) > 0:
            if missing % env.stat()["psize"]:
                return 1  # the rest of that page would read as zeros
            with open(os.devnull, "wb") as nowhere:
                env.copyfd(nowhere.fileno(), compact=True)  # this also reads the list of free pages
        with env.begin() as txn:
            return 0 if is_consistent(txn) else 1


if __name__ == "__main__":
    enter(_read, Path(sys.argv[1]), _LOCKING in sys.argv[2:])

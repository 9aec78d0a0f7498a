"""A backup directory, which has to stay usable whatever a faulty file system leaves in it."""

import os
import stat
import threading
from contextlib import suppress
from pathlib import Path
from typing import Final

from node.objectstore.backends import DirectoryObjectStore, is_folder
from pipeline import durable

SET_ASIDE: Final = ".set-aside-"
"""What follows the name of an entry that was in an object's way."""


class BackupDirectory(DirectoryObjectStore):
    """An object store that renames the entries that are in its way, and flushes every change to the disk.

    Only a backup may do that, because whatever is hidden by it is uploaded again.
    """

    def __init__(self, root: Path) -> None:
        super().__init__(root)
        self._mutex = threading.Lock()

    def _write(self, name: str, data: bytes) -> None:
        for folder in (self.root / parent for parent in reversed(Path(name).parents[:-1])):
            with self._mutex:
                if not is_folder(folder):
                    _set_aside(folder)
                    folder.mkdir(mode=0o700, exist_ok=True)
                    durable.sync(folder.parent)
        _set_aside_unless_file(self.root / name)
        super()._write(name, data)

    def _unlink(self, name: str) -> None:
        path = self.root / name
        if is_folder(path.parent):
            _set_aside_unless_file(path)  # removing a link would hide where the content is
            with suppress(FileNotFoundError):
                path.unlink()
                durable.sync(path.parent)


def _set_aside_unless_file(path: Path) -> None:
    with suppress(FileNotFoundError):
        if not stat.S_ISREG(path.lstat().st_mode):
            _set_aside(path)


def _set_aside(path: Path) -> None:
    with suppress(FileNotFoundError):
        path.rename(f"{path}{SET_ASIDE}{os.urandom(4).hex()}")
        durable.sync(path.parent)

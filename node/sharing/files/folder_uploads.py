"""Recreates the directories of the folders that guests upload.

A guest's path is never used as a path. Each of its directories is created under a sanitised, unused name, so an upload
cannot enter a directory that existed before. Directories are opened one at a time, without following symbolic links.
"""

import json
import os
import threading
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

from blake3 import blake3

from consensus.ids import NodeId
from node.sharing.files.file_transfer import FileRefusedError
from node.sharing.files.filenames import clean, free_names
from pipeline import durable

DEPTH_MAX: Final = 16
"""With names of the greatest length, a path of this depth is still shorter than Linux's limit of 4,096 bytes."""
FILES_MAX: Final = 10_000
"""The maximum number of files in one uploaded folder."""
DIRECTORIES_MAX: Final = 10_000
"""The maximum number of directories that guests create in one session."""
_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC


class OpenDirectory(NamedTuple):
    """An open directory below the shared directory."""

    descriptor: int
    names: tuple[str, ...]
    """Its path, relative to the shared directory."""

    @property
    def path(self) -> Path:
        """A path that leads to this directory even if a link takes its place."""
        return Path(f"/proc/self/fd/{self.descriptor}")

    def close(self) -> None:
        """Close the directory."""
        os.close(self.descriptor)


def open_directory(root: Path, names: Iterable[str]) -> OpenDirectory:
    """Open a directory below `root` without following symbolic links. Blocks. Raises OSError."""
    current = OpenDirectory(os.open(root, _DIRECTORY), ())
    for name in names:
        parent = current
        try:
            descriptor = os.open(name, _DIRECTORY | os.O_NOFOLLOW, dir_fd=parent.descriptor)
        finally:
            parent.close()
        current = OpenDirectory(descriptor, (*parent.names, name))
    return current


class FolderUploads:
    """The directories that guests have created in the shared directory during one session."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._created = dict[bytes, tuple[str, ...]]()
        """The actual path of each directory, by a hash of the guest, the batch and the guest's path."""
        self._files = Counter[str]()
        self._lock = threading.Lock()

    def open(self, node: NodeId, batch: Any, directory: Any) -> OpenDirectory:
        """Open the directory for one file of a folder, and create it if needed.

        `batch` and `directory` are the unchecked fields of the guest's request. Blocks. Raises FileRefusedError or
        OSError.
        """
        _check_request(batch, directory)
        paths = (directory[:depth] for depth in range(1, len(directory) + 1))
        keys = [blake3(node + json.dumps([batch, path]).encode()).digest() for path in paths]
        with self._lock:
            if len(self._created) + sum(key not in self._created for key in keys) > DIRECTORIES_MAX:
                raise FileRefusedError(
                    f"guests can create {DIRECTORIES_MAX:,} directories in a session: send the folder as an archive"
                )
            if keys[0] in self._created and self._files[self._created[keys[0]][0]] >= FILES_MAX:
                raise FileRefusedError(f"a folder is limited to {FILES_MAX:,} files: send it as an archive")
            names: tuple[str, ...] = ()
            for key, name in zip(keys, directory, strict=True):
                if key not in self._created:
                    self._created[key] = (*names, self._create(names, clean(name)))
                names = self._created[key]
            self._files[names[0]] += 1
        return open_directory(self._root, names)

    def _create(self, parent_names: tuple[str, ...], name: str) -> str:
        """Create a directory under an unused name, and return that name."""
        parent = open_directory(self._root, parent_names)
        try:
            candidates = free_names(name, has_extension=False)
            while True:
                candidate = next(candidates)
                with suppress(FileExistsError):
                    os.mkdir(candidate, dir_fd=parent.descriptor)
                    durable.sync(parent.path)
                    return candidate
        finally:
            parent.close()


def _check_request(batch: Any, directory: Any) -> None:
    is_list = isinstance(directory, list) and all(isinstance(name, str) for name in directory)
    if not (isinstance(batch, str) and is_list and directory):
        raise FileRefusedError("the folder's description is malformed: reload the page and send it again")
    if len(directory) > DEPTH_MAX:
        raise FileRefusedError(f"a folder is limited to {DEPTH_MAX} levels: send it as an archive")
    if any(name in {"", ".", ".."} or "/" in name for name in directory):
        raise FileRefusedError("the folder's path must consist of plain names: send the folder itself")

"""The search for parts of a backup that are stranded outside its objects, where no deletion reaches them.

A file system check renames files, or moves them to a directory of its own. An object is encrypted for its name, so a
stranded one cannot be read to tell whose it is: anything that looks encrypted counts. Lucid removes none of it.
"""

import os
import re
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Final

from node.backup_destinations.directory import SET_ASIDE
from node.backup_destinations.repository import SnapshotSeries, is_object, is_provisional_list
from node.home.hanging import TRANSFER_S, ask_disk, call_disk, read_file
from node.objectstore.backends import LEFTOVER, is_folder
from node.text.console import shell_word

NAMED_MAX: Final = 20
_SALVAGE: Final = re.compile(r"(?i)lost\+found|lost\.dir|found\.\d{3}|fsck\d{4}\.\w{3}")
"""Where e2fsck, Android, chkdsk and the checkers of FAT and exFAT put what they recover."""
_USUALLY_CLOSED: Final = frozenset({"lost+found", "@eaDir"})
_SERIES: Final = re.compile(r"[0-9a-f]{32}")
_FOLDER: Final = re.compile(
    r"[0-9a-f]{32}(?:/copies|/(?:pieces|chunks|deletions)(?:/[0-9a-f]{2})?|/provisional(?:/[0-9a-f]{16})?)?"
)
_SAMPLE_BYTES: Final = 256
_SAMPLE_LEAST: Final = 64
"""A smaller file is too small for a chunk or a batch of records."""


class StraySearch:
    """One search of a backup directory, and of its disk's directories for recovered files. Raises OSError."""

    def __init__(self, root: Path, series: Iterable[SnapshotSeries]) -> None:
        self._root = root
        self.strays = list[Path]()
        """The files and directories that may have content of any session."""
        self.unsearched = list[Path]()
        """The places that cannot be read, although nothing suggests that they have any."""
        own = {each.name for each in series}
        for path in self._list(root):
            if path.name in own:
                self._search_folder(path)
            elif path.name in {"keys", "locks"}:
                self._note_all(self._on_disk(lambda folder: list(folder.rglob(f"*{SET_ASIDE}*")), path))
            elif SET_ASIDE in path.name or _SALVAGE.fullmatch(path.name) or self._is_renamed_series(path):
                self._note_all([path])
        for folder in self._on_disk(_folders_above, root):
            self._note_all(path for path in self._list(folder) if _SALVAGE.fullmatch(path.name))

    @property
    def remedy(self) -> str:
        """The quoted command that removes the first strays, with a warning, or an empty string if there are none."""
        named = self.strays[:NAMED_MAX]
        is_own = all(os.access(path, os.R_OK) and os.access(path.parent, os.W_OK) for path in named)
        command = f"{'' if is_own else 'sudo '}rm -r {' '.join(map(_shell_path, named))}"
        return f"`{command}` (after saving any files of your own among these)" if named else ""

    def _on_disk(self, look: Callable[[Path], list[Path]], path: Path) -> list[Path]:
        return call_disk(self._root, partial(look, path), TRANSFER_S)

    def _list(self, folder: Path) -> list[Path]:
        try:
            return self._on_disk(lambda path: sorted(path.iterdir()), folder)
        except PermissionError:
            self.unsearched.append(folder)
            return []

    def _is_renamed_series(self, path: Path) -> bool:
        is_other_node = _SERIES.fullmatch(path.name)
        return not is_other_node and all(ask_disk(path, (path / kind).is_dir, False) for kind in ("pieces", "copies"))

    def _search_folder(self, folder: Path) -> None:
        prefix = folder.relative_to(self._root).as_posix()
        if not (_FOLDER.fullmatch(prefix) and is_folder(folder)):
            self._note_all([folder])
            return
        for path in self._on_disk(partial(_other_than_objects, prefix), folder):
            self._search_folder(path)

    def _note_all(self, paths: Iterable[Path]) -> None:
        for path in paths:
            try:
                self.strays += self._on_disk(partial(_with_encrypted_data, self._root), path)
            except OSError:
                is_usual = path.name in _USUALLY_CLOSED or os.path.islink(path)
                (self.unsearched if is_usual else self.strays).append(path)


def _other_than_objects(prefix: str, folder: Path) -> list[Path]:
    def is_expected(entry: os.DirEntry[str]) -> bool:
        name = f"{prefix}/{entry.name}"
        is_named = is_object(name) or is_provisional_list(name) or LEFTOVER.fullmatch(entry.name)
        return bool(is_named) and entry.is_file(follow_symlinks=False)

    return sorted(Path(entry) for entry in os.scandir(folder) if not is_expected(entry))


def _folders_above(root: Path) -> list[Path]:
    """Return the directories above a backup, up to its disk's mount point, unless that is the system's disk."""
    folders = [real := root.resolve(), *real.parents]
    top = next(number for number, folder in enumerate(folders) if os.path.ismount(folder))
    return [folder for folder in folders[1 : top + 1] if folder.name]


def _with_encrypted_data(root: Path, path: Path) -> list[Path]:
    """Return a path, or a link's target, if it has encrypted data. Raises OSError if that cannot be ruled out."""
    if path.is_symlink():
        target = Path(os.path.realpath(path))
        if target.is_relative_to(root.resolve()):  # perhaps an intact object; a stray there is found by itself
            return []
        if os.path.isfile(target):
            return _with_encrypted_data(root, target)
        if is_folder(path) or (
            SET_ASIDE in path.name and path.readlink().is_absolute() and not os.path.lexists(target)
        ):
            raise OSError  # it leads out of the backup, perhaps to a disk that is away
        return []
    if path.is_dir():
        return [path] if any(_with_encrypted_data(root, entry) for entry in path.iterdir()) else []
    sample = read_file(path, _SAMPLE_BYTES) if path.is_file() else b""
    # Among 256 random bytes, about 162 are different. Text has fewer than 100.
    return [path] if len(sample) >= _SAMPLE_LEAST and len(set(sample)) > len(sample) // 2 else []


def _shell_path(path: Path) -> str:
    """Quote a path, whose name may be any bytes."""
    if str(path).isprintable() and "`" not in str(path):
        return shell_word(path)
    escaped = re.sub(rb"[^\w /.+-]", lambda match: b"\\x%02x" % match[0][0], os.fsencode(path))
    return f"$'{escaped.decode()}'"

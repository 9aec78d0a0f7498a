"""The kinds of file in a data directory, the ways to damage one, and the way back."""

import os
import random
import re
import shutil
import stat
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

CHANGES = ("emptied", "truncated", "garbled")
DAMAGES = ("removed", *CHANGES, "unreadable")


@dataclass(frozen=True)
class Case:
    kind: str
    """The path below the data directory with N for each ID and number. That of a directory ends in a slash."""
    damage: str
    paths: tuple[Path, ...]
    """Every file of the kind, so that the result does not depend on which has the lowest random name."""

    def __str__(self):
        return f"{self.kind}:{self.damage}"

    def matches(self, patterns):
        """Compare with patterns of the form KIND or KIND:DAMAGE,DAMAGE, which are separated by spaces.

        The damage `changed` stands for emptied, truncated and garbled.
        """
        names = {"", self.damage, *(["changed"] if self.damage in CHANGES else [])}
        parts = (pattern.partition(":") for pattern in patterns.split())
        return any(fnmatchcase(self.kind, kind) and names & set(damages.split(",")) for kind, _, damages in parts)

    def apply(self):
        for path in self.paths:
            size = path.stat().st_size
            if self.damage == "unreadable":
                path.chmod(0)
                assert not os.access(path, os.R_OK), "this process can override permissions"
            elif path.is_dir():
                shutil.rmtree(path)
            elif self.damage == "removed":
                path.unlink()
            elif self.damage == "garbled":
                _overwrite(path, random.Random(self.kind).randbytes(size or 32))
            else:
                _overwrite(path, path.read_bytes()[: size // 2 if self.damage == "truncated" else 0])


def _overwrite(path, content):
    mode = path.stat().st_mode
    path.chmod(0o600)
    path.write_bytes(content)
    path.chmod(mode)


def cases_in(home):
    kinds = {}
    for path in sorted(home.path.rglob("*")):
        if path.is_dir() or path.is_file():
            kind = re.sub(r"\b[0-9a-f]{2,}\b|\d+", "N", str(path.relative_to(home.path))) + "/" * path.is_dir()
            kinds.setdefault(kind, []).append(path)
    return [Case(kind, damage, tuple(paths)) for kind, paths in sorted(kinds.items()) for damage in _damages(paths[0])]


def _damages(path):
    if path.is_dir():
        return "removed", "unreadable"
    return DAMAGES if path.stat().st_size else ("removed", "garbled", "unreadable")


class Snapshot:
    """The content of a tree. It is restored in place, because a data directory notices that it was copied."""

    def __init__(self, root):
        self._root = str(root)
        self._entries = {path: about for path, about in _walk(self._root) if not stat.S_ISSOCK(about.st_mode)}
        self.contents = {path: Path(path).read_bytes() for path in self._entries if os.path.isfile(path)}

    def restore(self):
        present = dict(_walk(self._root))
        for path in sorted(present.keys() - self._entries.keys(), reverse=True):
            (os.rmdir if stat.S_ISDIR(present[path].st_mode) else os.unlink)(path)
        for path, about in self._entries.items():
            if path in present and _version(present[path]) == _version(about):
                continue
            if path in self.contents:
                Path(path).touch()
                _overwrite(Path(path), self.contents[path])
            else:
                os.makedirs(path, exist_ok=True)
            os.chmod(path, about.st_mode)
            os.utime(path, ns=(about.st_atime_ns, about.st_mtime_ns))

    def lost(self, paths):
        """Return those of these files that are gone or have changed."""
        return [path for path in paths if not _holds(path, self.contents[path])]


def _holds(path, content):
    try:
        return Path(path).read_bytes() == content
    except FileNotFoundError:
        return False


def _version(about):
    return about.st_mode, about.st_size, about.st_mtime_ns


def _walk(directory):
    """Yield each entry with its status, parents first. Unreadable directories are opened up."""
    for entry in list(os.scandir(directory)):
        about = entry.stat(follow_symlinks=False)
        yield entry.path, about
        if stat.S_ISDIR(about.st_mode):
            if not about.st_mode & stat.S_IRUSR:
                os.chmod(entry.path, 0o700)
            yield from _walk(entry.path)

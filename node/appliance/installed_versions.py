"""Versions of the program beside each other, and what is known of them.

    FOLDER/versions/VERSION/    an environment each (environment.py)
    FOLDER/current              a link: the version that the node runs
    FOLDER/proven               a link: the last one that did well, which looks after the others
    FOLDER/state                what became of which version, and what waits
    FOLDER/state.copy           the same again, used if `state` is damaged or missing
    FOLDER/trusted/             what was seen of the releases, and their wheels
    FOLDER/root.json            whose signatures count: the first root, as the owner was given it

A switch is one rename of a link. What runs is loaded from the version's own folder, so that a switch changes nothing under it.
"""

import errno
import fcntl
import os
import shutil
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, ClassVar, Final

from consensus.encoding import MalformedError
from consensus.ids import Millis
from consensus.records import Most, pack, unpack
from node.appliance.release_info import NEVER
from node.appliance.venv import compile_below, make_environment, take_compiled
from node.exits import UnavailableError, reason
from pipeline import durable

USUAL: Final = Path("/opt/lucid")
KEPT: Final = 3
"""So many versions that did well stay, to go back to."""
HISTORY_MAX: Final = 50
SOURCE_LOST: Final = (
    "the update state is damaged and the source of releases is lost, so this node gets no updates: run "
    "`sudo lucid-node update follow SOURCE --root FILE` again"
)

Version = Annotated[str, Most(40)]


@dataclass(frozen=True, slots=True)
class Switch:
    """One change of version."""

    VERSION: ClassVar = 1
    at: Millis
    before: Version
    after: Version
    failed: Annotated[tuple[Version, ...], Most(100)]
    """Versions that were tried, and did not do well."""
    why: Annotated[str, Most(400)]
    """What was wrong with the first of them."""


@dataclass(frozen=True, slots=True)
class Trial:
    """A switch that is under way."""

    VERSION: ClassVar = 1
    since: Millis
    before: Version
    wanted: Version
    number: int
    """Of the release that is wanted."""
    failed: Annotated[tuple[Version, ...], Most(100)]
    why: Annotated[str, Most(400)]


@dataclass(frozen=True, slots=True)
class UpdateState:
    """All that outlives a start."""

    VERSION: ClassVar = 1
    source: Annotated[str, Most(4096)] = ""
    node: Annotated[bytes, Most(32)] = b""
    """Whose turn counts: this machine's node, once it has said who it is."""
    number: int = 0
    """Of the newest release that did well: nothing below it is taken without the owner's wish."""
    proven: Annotated[tuple[Version, ...], Most(100)] = ()
    """Versions that did well, the last one first."""
    bad: Annotated[tuple[Version, ...], Most(1000)] = ()
    trial: Trial | None = None
    history: Annotated[tuple[Switch, ...], Most(HISTORY_MAX)] = ()
    looked: Millis = NEVER
    """When the releases were last asked for, whatever came of it."""
    asked: Millis = NEVER
    """The last wish of the owner's that was done (wishes.py)."""
    newest: Version = ""
    turn: Millis | None = None
    """When the newest one is this node's by itself."""
    waits: Annotated[str, Most(400)] = ""
    """Why a release whose turn has come was not taken yet."""
    waits_since: Millis = NEVER
    trouble: Annotated[str, Most(1000)] = ""
    """Why the releases could not be looked at, when that was last tried."""


class Versions:
    """The folder."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.current, self.proven, self.root = path / "current", path / "proven", path / "root.json"
        self.trusted = path / "trusted"
        self._all, self._state = path / "versions", path / "state"
        self._copy = path / "state.copy"

    @classmethod
    def ours(cls) -> "Versions":
        """The folder that this program runs from, or else the usual one, which may not be there."""
        folder = Path(os.path.realpath(sys.prefix)).parent  # a link may have led here
        return cls(folder.parent if folder.name == "versions" else USUAL)

    @property
    def running(self) -> str:
        """The version that the node runs, empty where there is none yet."""
        return os.readlink(self.current).rpartition("/")[2] if self.current.is_symlink() else ""

    def state(self) -> UpdateState:
        """What is known; nothing where nothing was kept. If both copies are damaged, only that they are."""
        is_damaged = False
        for file in (self._state, self._copy):
            try:
                return unpack(UpdateState, file.read_bytes())
            except FileNotFoundError:
                continue
            except MalformedError:
                is_damaged = True
            except OSError as error:
                if error.errno != errno.EIO:
                    raise UnavailableError(f"{file} cannot be read: {reason(error)}") from error
                is_damaged = True
        if not is_damaged:
            return UpdateState()
        # The link still says which version to go back to.
        proven = (os.readlink(self.proven).rpartition("/")[2],) if self.proven.is_symlink() else ()
        return UpdateState(proven=proven, trouble=SOURCE_LOST)

    def keep(self, state: UpdateState) -> None:
        """Write it down, durably."""
        for file in (self._state, self._copy):
            durable.replace(file, pack(state), 0o644)

    def has(self, version: str) -> bool:
        """Whether it is installed, for a Python that is still here."""
        return bool(version) and (self._all / version / "bin" / "python").exists()

    def program(self, version: str) -> Path:
        """Its lucid-node."""
        return self._all / version / "bin" / "lucid-node"

    def point(self, link: Path, version: str) -> None:
        """Have one of the links lead to a version, at once and durably."""
        made = link.with_name(f".{link.name}.new")
        made.unlink(missing_ok=True)
        made.symlink_to(f"versions/{version}")
        os.replace(made, link)
        durable.sync(self.path)

    def install(self, version: str, wheels: Sequence[Path]) -> None:
        """Put a version beside the others, whole or not at all; raises Usage, Unavailable."""
        final, made = self._all / version, self._all / f".{version}.new"
        python = Path(os.path.realpath(sys.executable))
        try:
            shutil.rmtree(made, ignore_errors=True)
            made.mkdir(parents=True)
            made.chmod(0o755)
            minor, before = f"{sys.version_info.major}.{sys.version_info.minor}", self._all / self.running
            make_environment(made, final, python, minor, wheels, before if self.running else None)
            take_compiled(Path(sys.prefix) / "lib", made / "lib")
            compile_below(made / "lib", made, final, python)
            os.sync()  # whole on the disk before it has its name
            shutil.rmtree(final, ignore_errors=True)
            made.rename(final)
            durable.sync(self._all)
        except OSError as error:
            shutil.rmtree(made, ignore_errors=True)
            raise UnavailableError(f"{version} cannot be installed in {self.path}: {reason(error)}") from error

    def prune(self) -> None:
        """Remove what is neither linked, nor among the last that did well, nor run by anybody."""
        needed = {*self.state().proven[:KEPT], self.running}
        for folder in self._all.iterdir():
            if folder.name not in needed and not _is_run(folder):
                shutil.rmtree(folder, ignore_errors=True)

    @contextmanager
    def held(self) -> Iterator[None]:
        """Keep others from changing anything meanwhile, and let everybody read it; raises Unavailable where somebody does."""
        mask = os.umask(0o022)  # root's may be stricter, and the node is not root
        try:
            self.path.mkdir(parents=True, exist_ok=True)
            lock = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        except OSError as error:
            raise UnavailableError(f"{self.path} cannot be used: {reason(error)}") from error
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            yield
        except BlockingIOError as error:
            raise UnavailableError("an update is under way: `lucid-node update status` shows it") from error
        finally:
            os.close(lock)
            os.umask(mask)


def _is_run(folder: Path) -> bool:
    """Whether a process was started from a folder, as a recorder that outlived an update."""
    for words in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            if os.fsencode(f"{folder}/") in words.read_bytes():
                return True
        except OSError:
            continue
    return False

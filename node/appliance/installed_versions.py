"""Side-by-side installations of Lucid, and the updater's state.

    FOLDER/versions/VERSION/    one virtual environment per version (venv.py)
    FOLDER/current              a link to the version that the node runs
    FOLDER/proven               a link to the last version that passed its health check; it runs the updater
    FOLDER/state                the outcome of each update, and any pending one
    FOLDER/state.copy           a copy, used if `state` is damaged or missing
    FOLDER/trusted/             cached TUF metadata and wheels
    FOLDER/root.json            the initial TUF root, as given to the owner

Switching versions is one rename of a link. A process loads from its version's own directory, so a switch does not
affect it.
"""

import errno
import os
import shutil
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, ClassVar, Final

from consensus.encoding import MalformedError
from consensus.ids import Millis
from consensus.records import Most, pack, unpack
from node.appliance.release_info import NEVER
from node.appliance.venv import compile_below, make_environment, reuse_bytecode
from node.exits import UnavailableError, explain_os_errors, reason
from node.files.file_lock import open_lock, try_lock
from pipeline import durable

DEFAULT_DIRECTORY: Final = Path("/opt/lucid")
KEPT: Final = 3
"""The number of healthy versions that are kept for rollback."""
HISTORY_MAX: Final = 50
SOURCE_LOST: Final = (
    "the update state is damaged and the update source is lost, so this node gets no updates: "
    "run `sudo lucid-node update follow SOURCE --root FILE` again"
)

Version = Annotated[str, Most(40)]


@dataclass(frozen=True, slots=True)
class Switch:
    """A completed switch from one installed version of Lucid to another, as recorded in the update history."""

    VERSION: ClassVar = 1
    at: Millis
    before: Version
    after: Version
    failed: Annotated[tuple[Version, ...], Most(100)]
    """The versions that failed their health check."""
    why: Annotated[str, Most(400)]
    """Why the first of them failed."""


@dataclass(frozen=True, slots=True)
class Trial:
    """A switch to another version of Lucid that has not passed its health check yet."""

    VERSION: ClassVar = 1
    since: Millis
    before: Version
    wanted: Version
    number: int
    """The sequence number of the wanted release."""
    failed: Annotated[tuple[Version, ...], Most(100)]
    why: Annotated[str, Most(400)]


@dataclass(frozen=True, slots=True)
class UpdateState:
    """The updater's persistent state."""

    VERSION: ClassVar = 1
    source: Annotated[str, Most(4096)] = ""
    node: Annotated[bytes, Most(32)] = b""
    """The node ID, once known, which determines this machine's stage in a rollout."""
    number: int = 0
    """The sequence number of the newest healthy release. An older one is installed only at the owner's request."""
    proven: Annotated[tuple[Version, ...], Most(100)] = ()
    """The versions that passed their health check, most recent first."""
    bad: Annotated[tuple[Version, ...], Most(1000)] = ()
    trial: Trial | None = None
    history: Annotated[tuple[Switch, ...], Most(HISTORY_MAX)] = ()
    looked: Millis = NEVER
    """The time of the last check for updates, successful or not."""
    asked: Millis = NEVER
    """The time of the owner's last "update now" request that was handled (updates/preferences.py)."""
    newest: Version = ""
    turn: Millis | None = None
    """When the staged rollout of the newest release reaches this node."""
    waits: Annotated[str, Most(400)] = ""
    """Why a release that is due has not been activated yet."""
    waits_since: Millis = NEVER
    trouble: Annotated[str, Most(1000)] = ""
    """Why the last check for updates failed."""


class Versions:
    """The directory in which versions of Lucid are installed side by side."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.current = path / "current"
        self.proven = path / "proven"
        self.root = path / "root.json"
        self.trusted = path / "trusted"
        self.offline = path / "offline"
        """Exists if the latest trial failed only for lack of a connection. Older versions must be able to read the
        state, so it cannot get a field for this."""
        self.units_version = path / "units"
        """Names the version for which the systemd units were last written."""
        self._all = path / "versions"
        self._state = path / "state"
        self._copy = path / "state.copy"

    @classmethod
    def ours(cls) -> "Versions":
        """Return the directory that this process runs from, or else the default one, which may not exist."""
        folder = Path(os.path.realpath(sys.prefix)).parent  # it may have been started through a link
        return cls(folder.parent if folder.name == "versions" else DEFAULT_DIRECTORY)

    @property
    def running(self) -> str:
        """The version that the node runs; empty if none is installed."""
        return os.readlink(self.current).rpartition("/")[2] if self.current.is_symlink() else ""

    def state(self) -> UpdateState:
        """Load the updater's state, or else the default. If both copies are damaged, the result reports that."""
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
                    raise UnavailableError(f"cannot read {file}: {reason(error)}") from error
                is_damaged = True
        if not is_damaged:
            return UpdateState()
        # The link still identifies the version to roll back to.
        proven = (os.readlink(self.proven).rpartition("/")[2],) if self.proven.is_symlink() else ()
        return UpdateState(proven=proven, trouble=SOURCE_LOST)

    def store_state(self, state: UpdateState) -> None:
        """Write the updater's state and its backup copy durably."""
        for file in (self._state, self._copy):
            durable.replace(file, pack(state), 0o644)

    def has(self, version: str) -> bool:
        """Return whether a version is installed and its Python interpreter still exists."""
        return bool(version) and (self._all / version / "bin" / "python").exists()

    def program(self, version: str) -> Path:
        """Return the path of a version's lucid-node."""
        return self._all / version / "bin" / "lucid-node"

    def point(self, link: Path, version: str) -> None:
        """Point the `current` or `proven` symbolic link at an installed version, atomically and durably."""
        made = link.with_name(f".{link.name}.new")
        made.unlink(missing_ok=True)
        made.symlink_to(f"versions/{version}")
        durable.rename(made, link)

    def install(self, version: str, wheels: Sequence[Path]) -> None:
        """Install a version next to the others, atomically. Raises UsageError or UnavailableError."""
        final = self._all / version
        made = self._all / f".{version}.new"
        python = Path(os.path.realpath(sys.executable))
        try:
            shutil.rmtree(made, ignore_errors=True)
            made.mkdir(parents=True)
            made.chmod(0o755)
            minor = f"{sys.version_info.major}.{sys.version_info.minor}"
            before = self._all / self.running
            make_environment(made, final, python, minor, wheels, before if self.running else None)
            reuse_bytecode(Path(sys.prefix) / "lib", made / "lib")
            compile_below(made / "lib", made, final, python)
            os.sync()  # it must be complete on disk before it gets its final name
            shutil.rmtree(final, ignore_errors=True)
            durable.rename(made, final)
        except OSError as error:
            shutil.rmtree(made, ignore_errors=True)
            raise UnavailableError(f"cannot install {version} in {self.path}: {reason(error)}") from error

    def prune(self) -> None:
        """Remove every version that is not current, not recently healthy, and not in use by a process."""
        needed = {*self.state().proven[:KEPT], self.running}
        for folder in self._all.iterdir():
            if folder.name not in needed and not _is_in_use(folder):
                with suppress(OSError):  # first, so that a half-removed version does not count as installed
                    durable.remove(folder / "bin" / "python")
                shutil.rmtree(folder, ignore_errors=True)

    @contextmanager
    def lock(self) -> Iterator[None]:
        """Lock the directory, and make new files in it world-readable. Raises UnavailableError if it is locked."""
        mask = os.umask(0o022)  # root's umask may be stricter, and the node does not run as root
        with explain_os_errors(f"cannot use {self.path}"):
            self.path.mkdir(parents=True, exist_ok=True)
            lock = open_lock(self.path)
        try:
            if not try_lock(lock):
                raise UnavailableError("an update is in progress: see `lucid-node update status`")
            yield
        finally:
            os.close(lock)
            os.umask(mask)


def _is_in_use(folder: Path) -> bool:
    """Return whether a process was started from a directory, such as a recorder that outlived an update."""
    for words in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            if os.fsencode(f"{folder}/") in words.read_bytes():
                return True
        except OSError:
            continue
    return False

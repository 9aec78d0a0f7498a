"""A home directory: where everything of one node lies, its version, and its settings from one TOML file.

This module alone knows what lies where in a home, and reads the environment.
"""

import os
import pwd
import re
from argparse import ArgumentTypeError
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from consensus.ids import SessionId
from node import mounts, ownership, value_parsers
from node.exits import UnavailableError, UsageError, reason
from node.settings import TEMPLATE, Config, checked, written
from pipeline import durable

HOME_VERSION: Final = 1


class _Place:
    """A file or a folder of a home, by its name there."""

    def __init__(self, name: str) -> None:
        self.name = name

    def __get__(self, home: "Home", _kind: object) -> Path:
        return home.path / self.name


@dataclass(frozen=True, slots=True)
class Home:
    """The directory of one node, which may not exist yet."""

    path: Path

    vault = _Place("vault")
    """The keys (node/wallet/vault)."""
    tpm = _Place("vault.tpm")
    """The vault's passphrase as this machine's TPM opens it, if any (node/wallet/tpm)."""
    eras = _Place("eras")
    """A folder: what this node signs with on its network's chain."""
    drill = _Place("drill")
    """What the last restore drill found (node/sessions/drill)."""
    network = _Place("network")
    """The signed file of the network that was joined, if any (node/network_spec/joined)."""
    store = _Place("store")
    """A folder: the records (LMDB)."""
    moving = _Place("moving")
    """Is there while the records are brought to MongoDB or back (node/sessions/storing)."""
    redo = _Place("redo")
    """What is lost with the records, once more: an older or lost store is brought up to date from it (node/store/redo)."""
    ballast = _Place("ballast")
    """Room that is given up when the disk is full (node/store/patience)."""
    leaving = _Place("leaving")
    """Is there once this node leaves its network for good (node/sessions/replicas/quota)."""
    chunks = _Place("chunks")
    """A folder: the sealed chunks of this home's sessions, named by their content."""
    moved = _Place("moved")
    """A folder: what is noted of chunks that are elsewhere (node/store/tiers)."""
    tier_instance = _Place("moved/instance")
    """Tells this home from a copy of it at `store.chunks_to` (node/sessions/tier_marker)."""
    tier_marker = _Place("moved/destination")
    """The marker that this home wrote at `store.chunks_to`."""
    tier_position = _Place("moved/position")
    """How far the search for chunks to move has come (node/sessions/chunk_moving)."""
    replicas = _Place("replicas")
    """A folder: the chunks that are kept for others."""
    agreements = _Place("agreements")
    """A folder: who may come to a desktop of this home again, and to whose its owner may (node/sharing/agreements)."""
    policies = _Place("policies")
    """A folder: policies for shared desktops, as their owner wrote them on the node's page."""
    payrolls = _Place("payrolls")
    """A folder: the MONTHs that this node has closed (node/payouts/closing)."""
    inbox = _Place("payrolls/inbox")
    """A folder: payments that wait for signatures (node/payouts/inbox)."""
    chain = _Place("chain")
    """A folder: the payloads and accounts of the network's chain."""
    settings = _Place("config.toml")
    """The settings, commented; all errors in it are reported at once."""
    version = _Place("version")
    """The layout of this directory; a newer one than ours is refused, never guessed at."""
    control = _Place("control")
    """The socket over which the daemon is asked."""
    onion = _Place("onion")
    """What the address of this node's onion follows from."""
    rpc_onion = _Place("rpc.onion")
    """The seed of the onion of the JSON-RPC."""
    web = _Place("web")
    """A folder: who may open the node's page (node/web/accounts)."""
    updates = _Place("updates")
    """What the owner wants of this node's updates (node/updates/wishes)."""
    web_onion = _Place("web.onion")
    """The seed of the onion of that page."""
    onion_socket = _Place("onion.socket")
    """Where tor hands over who comes through the onion."""
    tor = _Place("tor")
    """A folder: what a tor of our own keeps."""
    torrc = _Place("torrc")
    """More lines for that tor, if any."""
    backups = _Place("backups")
    """A folder: how the last backup went (node/backup/account)."""
    alerts = _Place("alerts")
    """A folder: what its owner is told without looking (node/alerts)."""
    restoring = _Place("restoring")
    """Is there while a backup is being restored: what has come so far is no home."""
    log = _Place("log")
    """What a daemon says that `lucid-node devnet` started."""

    def journals(self, session: SessionId) -> Path:
        """The folder of one session's journals."""
        return self.path / "journals" / session.hex()

    def journal_folders(self) -> list[Path]:
        """The folders of journals that there are, by session."""
        folder = self.path / "journals"
        return sorted(path for path in folder.glob("?" * 64) if path.is_dir()) if folder.exists() else []

    def interrupted_restore(self) -> str | None:
        """Return the advice for a directory that `backup restore` did not finish; None for any other."""
        if not os.path.exists(self.restoring) or os.path.exists(self.version):
            return None
        return f"the restore of {self.path} was interrupted: run the same `lucid-node backup restore DIR` again to finish it"

    def check_free(self) -> None:
        """Refuse a place where no home can be made, before anybody is asked for anything.

        Raises Usage where there is a node already, Unavailable where nothing can be written.
        """
        if (advice := self.interrupted_restore()) is not None:
            raise UsageError(advice)
        if os.path.lexists(self.vault):
            raise UsageError(f"{self.path} is a node's home already; choose another with --home, nothing was changed")
        if (place := mounts.unmounted(self.path)) is not None:
            raise UnavailableError(mounts.mend(self.path, place))
        place = next(path for path in (self.path, *self.path.parents) if path.exists())
        probe = place / f".{os.urandom(8).hex()}.tmp"
        try:
            probe.mkdir(mode=0o700)
            probe.rmdir()
        except OSError as error:
            raise UnavailableError(
                f"{self.path} cannot be made a home ({reason(error)}); choose another with --home"
            ) from error

    def check_sockets(self) -> None:
        """Refuse a home on a disk without sockets, as exFAT and FAT are: no daemon could be asked for anything there.

        Raises Unavailable. Recording, playing and verifying do without.
        """
        import socket  # most commands open none

        place = next(path for path in (self.path, *self.path.parents) if path.exists())
        folder = os.open(place, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
        probe = f"/proc/self/fd/{folder}/.{os.urandom(8).hex()}.tmp"  # a socket's name is short, a home's may be long
        try:
            with socket.socket(socket.AF_UNIX) as sock:
                sock.bind(probe)
        except OSError as error:
            raise UnavailableError(
                f"{self.path} is on a disk without sockets, as exFAT and FAT have none ({error.strerror}): a node that takes "
                "part in a network needs a home on a disk of this machine; choose one with --home"
            ) from error
        finally:
            with suppress(OSError):  # a disk may refuse it and keep the name
                os.unlink(probe)
            os.close(folder)

    def create(self, chosen: Mapping[str, int | str] | None = None) -> None:
        """Make the directory with its version and commented settings, those that were chosen in force.

        Raises as `check_free` does.
        """
        self.check_free()
        try:
            self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
            self.version.write_text(f"{HOME_VERSION}\n")
            if not self.settings.exists():
                self.settings.write_text(written(chosen or {}))
        except OSError as error:
            raise UnavailableError(
                f"{self.path} cannot be made a home ({reason(error)}); choose another with --home"
            ) from error

    def leaves_open(self, name: str) -> bool:
        """Whether config.toml says nothing of a setting; raises Usage, Unavailable as `config` does."""
        self.config()
        file = self.settings
        table = value_parsers.settings(value_parsers.decoded(file.read_bytes())) if file.exists() else {}
        return all(name not in section for section in table.values())

    def choose(self, chosen: Mapping[str, int | str]) -> None:
        """Put settings in force in config.toml; raises Unavailable."""
        file = self.settings
        try:
            text = value_parsers.decoded(file.read_bytes()) if file.exists() else TEMPLATE
            durable.replace(file, written(chosen, text).encode(), 0o644)
        except OSError as error:
            raise UnavailableError(f"{file} cannot be written: {reason(error)}") from error

    def check(self) -> None:
        """Refuse a home that is missing or that a newer program wrote; raises Unavailable or Usage."""
        if self.path.exists() and not self.path.is_dir():
            raise UsageError(f"{self.path} is a file, and no node's home: name a folder with --home")
        if (closed := ownership.locked(self.path)) is not None:
            raise UnavailableError(ownership.mend(self.path, closed))
        try:
            text = self.version.read_text()
        except FileNotFoundError:
            if (place := mounts.unmounted(self.path)) is not None:
                raise UnavailableError(mounts.mend(self.path, place)) from None
            raise UnavailableError(
                self.interrupted_restore()
                or f"{self.path} is no node's home yet: make it one with `lucid-node init`, or after a loss with "
                "`lucid-node keys import FILE` or `lucid-node backup restore DIR`"
            ) from None
        except OSError as error:
            raise UnavailableError(
                f"{self.path} cannot be read ({reason(error)}): check its owner and permissions"
            ) from error
        if not text.strip().isdigit():
            raise UsageError(f"{self.version} is damaged: it should hold the number {HOME_VERSION}")
        if int(text) > HOME_VERSION:
            raise UsageError(
                f"{self.path} was written by a newer lucid-node (layout {int(text)}, this program knows {HOME_VERSION}): "
                "update this program; nothing was changed"
            )

    def config(self) -> Config:
        """The settings in config.toml; raises Usage naming every error in it at once."""
        file = self.settings
        try:
            text = value_parsers.decoded(file.read_bytes())
            return checked(file, text, value_parsers.settings(text))
        except FileNotFoundError:
            return Config()
        except OSError as error:
            raise UnavailableError(f"{file} cannot be read: {reason(error)}") from error
        except (ArgumentTypeError, ValueError) as error:
            raise UsageError(f"{file} cannot be read as settings: {error}") from error


def home(option: str | None) -> Home:
    """The home that --home names, else LUCID_HOME, else ~/.lucid; raises Usage where that says nothing."""
    named = option or value_parsers.file_name(os.environ.get("LUCID_HOME", ""))
    try:
        return Home(Path(named or _user_folder() / ".lucid").absolute())
    except FileNotFoundError:
        raise UsageError(
            "the folder that you are in was removed: change to another, or name the home's whole path"
        ) from None


def _user_folder() -> Path:
    """The user's own folder: HOME, or what the machine says; a container's user may have neither."""
    found = os.environ.get("HOME")
    with suppress(KeyError):
        found = found or pwd.getpwuid(os.getuid()).pw_dir
    if not found:
        raise UsageError("this user has no folder of its own: name the node's home with --home DIR or LUCID_HOME")
    return Path(found)


def downloads() -> Path:
    """Where this user's programs put what they fetch: the folder that his desktop names (XDG user directories), or his own."""
    own = _user_folder()
    with suppress(OSError, ValueError):
        dirs = Path(os.environ.get("XDG_CONFIG_HOME") or own / ".config") / "user-dirs.dirs"
        if found := re.search(r'(?m)^\s*XDG_DOWNLOAD_DIR="(\$HOME)?(/[^"]*)"', dirs.read_text()):
            return Path(f"{own if found[1] else ''}{found[2]}")
    return own / "Downloads"


def set_user_folder(folder: str) -> None:
    """Have this process, and those that it starts, look for the user's own files there."""
    os.environ["HOME"] = folder


def passphrase_file(option: str | None) -> str | None:
    """The file that --passphrase-file names, else LUCID_PASSPHRASE_FILE."""
    return option or value_parsers.file_name(os.environ.get("LUCID_PASSPHRASE_FILE", "")) or None


def display() -> str | None:
    """The display of the environment, if any: X's, or else Wayland's."""
    return os.environ.get("DISPLAY") or os.environ.get("WAYLAND_DISPLAY") or None


def sound_server() -> tuple[str | None, str | None]:
    """Where the environment says that sound servers listen: PULSE_SERVER, and the folder that holds the user's sockets."""
    return os.environ.get("PULSE_SERVER") or None, os.environ.get("XDG_RUNTIME_DIR") or None


def notify_socket() -> str | None:
    """Where systemd wants to be told that we are ready, if it does: NOTIFY_SOCKET."""
    return os.environ.get("NOTIFY_SOCKET") or None


def watchdog_s() -> float | None:
    """After how many seconds of silence systemd kills this process, None for never: WATCHDOG_USEC, WATCHDOG_PID."""
    microseconds = os.environ.get("WATCHDOG_USEC", "")
    ours = os.environ.get("WATCHDOG_PID", str(os.getpid())) == str(os.getpid())
    return int(microseconds) / 1e6 if ours and microseconds.isdecimal() and int(microseconds) else None


def demo_source() -> str | None:
    """What `./lucid run` shall record: LUCID_RECORD."""
    return os.environ.get("LUCID_RECORD") or None

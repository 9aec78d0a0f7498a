"""The data directory of a node: its layout, its version and its settings file.

Only this module knows the paths inside a data directory.
"""

import os
import re
from argparse import ArgumentTypeError
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from functools import lru_cache
from pathlib import Path
from typing import Any, Final, cast
from urllib.parse import unquote

from node.exits import CommandError, ErrorId, UnavailableError, UsageError, explain_os_errors, reason
from node.files.failures import FAILURES_DIRECTORY
from node.files.state_file import OnDamage, StateFile
from node.home import mounts
from node.home.layout import Journals, RecordPaths, SearchDirectory
from node.home.settings import Config
from node.home.settings_text import edit_settings, save_settings, template
from node.home.settings_validation import validate
from node.runtime import ownership, portability
from node.text import value_parsers
from node.text.console import shell_word
from pipeline import durable
from pipeline.clock import wall_ms

HOME_VERSION: Final = 1
RECEIVING_VERSION: Final = 2
"""The layout of a directory with another node's session, for which 0.6.0 would derive a wrong key."""


def _parse_since(data: bytes) -> int:
    if not data.endswith(b"\n"):
        raise ValueError("a truncated number would be too early")
    return int(data)


KEYS_SINCE: Final = StateFile("since", _parse_since, OnDamage.REBUILD, "the node may wait longer to vote after a move")

TOR_ENTRANCES_VARIABLE: Final = "LUCID_TOR_ENTRANCES"


class _HomePath:
    """A descriptor for a path relative to the data directory."""

    def __init__(self, name: str) -> None:
        self.name = name

    def __get__(self, home: "Home", _kind: object) -> Path:
        return home.path / self.name


@dataclass(frozen=True, slots=True)
class Home:
    """The data directory of one node, which may not exist yet."""

    path: Path
    uses_last_valid_settings: bool = field(default=False, kw_only=True, compare=False, repr=False)

    def __post_init__(self) -> None:
        """Accept the string that a program may pass."""
        if not isinstance(cast(object, self.path), Path):
            object.__setattr__(self, "path", Path(self.path))

    vault = _HomePath("vault")
    """The encrypted keys (node/wallet/vault)."""
    tpm = _HomePath("vault.tpm")
    """The vault's passphrase, sealed by this machine's TPM, if that is enabled (node/wallet/tpm)."""
    keyring = _HomePath("vault.keyring")
    """The vault's passphrase, encrypted for the desktop's keyring, if that is enabled (node/wallet/keyring)."""
    node_id = _HomePath("node-id")
    """The public node ID in hex, which `init` writes so that `network join` can print it without a passphrase."""
    eras = _HomePath("eras")
    """Directory of the keys with which this node signs blocks and votes. They change with each era."""
    since = _HomePath("since")
    """The time from which the keys have been in this directory (`keys_since`). Backups leave it out."""
    drill = _HomePath("drill")
    """The result of the last `keys check` (node/sessions/keys/key_restore_test)."""
    network = _HomePath("network")
    """The signed file of the network that was joined, if any (node/network_spec/membership)."""
    provisional = _HomePath("network.provisional")
    """Exists if `network create` joined that network, until `network join` confirms it (node/joining/enrolment)."""
    next_network = _HomePath("network.next")
    """Exists during a move, and holds the new network's file or nothing (node/moving/switching)."""
    next_is_network = _HomePath("networks/next")
    """Exists during a move to a network, so that an emptied `next_network` is not a request for standalone use."""
    former_networks = _HomePath("networks")
    """Directory of the files and payrolls of the networks that this node has left, by network ID."""
    source_networks = _HomePath("networks.others")
    """Directory of the files of the networks that anchored received sessions, by network ID."""
    importing = _HomePath("importing")
    """Directory of the markers of imports in progress (node/sessions/received/unfinished)."""
    archive = _HomePath("archive")
    """Directory of the archives and sources of this node, and of its deliveries (node/sessions/archive/links)."""
    contacts = _HomePath("contacts")
    """The remembered addresses of other members (node/net/contacts)."""
    invited = _HomePath("contacts.invited")
    """The addresses from an invitation, until the daemon has added them to `contacts`."""
    store = _HomePath("store")
    """Directory of the record store (LMDB)."""
    moving = _HomePath("moving")
    """Exists while the records are being moved to or from MongoDB (node/sessions/storage/store_location)."""
    redo = _HomePath("redo")
    """A second copy of the irreplaceable records, used to rebuild an outdated or lost store (node/store/redo)."""
    ballast = _HomePath("ballast")
    """Reserved space that is released when the disk is full (node/store/disk_full)."""
    leaving = _HomePath("leaving")
    """Exists once this node is leaving its network permanently (node/sessions/replicas/quota)."""
    traffic = _HomePath("traffic")
    """The bytes received and sent in this month (node/net/traffic)."""
    history = _HomePath("history")
    """The measurements for the charts of the web UI (node/health/history)."""
    failures = _HomePath(FAILURES_DIRECTORY)
    """Directory of the messages of background work that has failed (node/files/failures)."""
    chunks = _HomePath("chunks")
    """Directory of the sealed chunks of this node's sessions, named by content hash."""
    moved = _HomePath("moved")
    """Directory of the entries for chunks that were moved to other storage (node/store/chunks/tiers)."""
    tier_instance = _HomePath("moved/instance")
    """Distinguishes this data directory from copies of it at `store.chunks_to` (node/sessions/storage/tier_marker)."""
    tier_marker = _HomePath("moved/destination")
    """A copy of the ownership marker that this node wrote to its external chunk storage (`store.chunks_to`)."""
    tier_position = _HomePath("moved/position")
    """The progress of the scan for chunks to move to external storage (node/sessions/storage/offload)."""
    replicas = _HomePath("replicas")
    """Directory of the chunks stored for other nodes, unless `store.replicas_at` names another."""
    replica_location = _HomePath("replicas.location")
    """Where those chunks are now (node/home/replica_location)."""
    timestamps = _HomePath("timestamps")
    """Directory of the sessions' RFC 3161 timestamps (node/sessions/timestamps/files)."""
    search_lock = _HomePath("search.lock")
    """The file that is locked while sessions are added to the search index (node/search/indexer)."""
    upkeep = _HomePath("upkeep")
    """How the last run of each job of upkeep ended (node/upkeep/state)."""
    upkeep_lock = _HomePath("upkeep.lock")
    """The file that is locked by the process that runs upkeep (node/upkeep/hosting)."""
    agreements = _HomePath("agreements")
    """Directory of the reconnect grants that this node has given and received."""
    access = _HomePath("access")
    """The address for unattended access, and the devices that may use it (node/access/devices)."""
    access_local = _HomePath("access.local")
    """Directory of the part of unattended access that no backup holds, so that a restore leaves it off."""
    access_on = _HomePath("access.local/on")
    """Exists while unattended access is turned on."""
    access_confirmed = _HomePath("access.local/confirmed")
    """Directory with an empty file for each device that the owner has added or confirmed on this installation."""
    access_reserve = _HomePath("access.local/reserve")
    """The space that is reserved for a rescue visit (node/access/visiting/reserve)."""
    access_settings = _HomePath("access.local/config.toml")
    """A copy of the last valid settings file (node/access/visiting/valid_settings)."""
    access_tor = _HomePath("access.local/tor")
    """The data directory of the tor that publishes the address for unattended access."""
    access_desktops = _HomePath("access.local/desktops")
    """Directory of the files of the devices' sandboxed desktops, by device ID (node/access/desktops/sandbox)."""
    machines = _HomePath("machines")
    """The saved links to other machines with unattended access (node/sharing/guest/machines)."""
    names = _HomePath("names")
    """Directory of the names that the owner has given to other nodes and to guests (node/home/peer_names)."""
    policies = _HomePath("policies")
    """Directory of the sharing policies that the owner wrote in the web UI."""
    payrolls = _HomePath("payrolls")
    """Directory of the payrolls of closed payout periods (node/payouts/payrolls/period_close)."""
    inbox = _HomePath("payrolls/inbox")
    """Directory of the payment batches that are waiting for signatures (node/payouts/batches/inbox)."""
    signed_batches = _HomePath("payrolls/signed")
    """Directory of the live batches that `payout sign` has signed (node/payouts/batches/batch_files)."""
    scans = _HomePath("payrolls/scans")
    """Directory of the unfinished scans for TRON events (node/tron/nodes/scan_progress)."""
    payout_requests = _HomePath("payrolls/requests")
    """Directory of the signed requests to be paid at another address (node/payouts/address_requests/request_files)."""
    chain = _HomePath("chain")
    """Directory of the execution payloads and accounts of the network's chain."""
    sync = _HomePath("sync")
    """Directory of the checkpoints that this node serves and fetches (node/joining/sync)."""
    trusted_block = _HomePath("sync/final")
    """The final block with which a fetched checkpoint must share its history."""
    offered_checkpoint = _HomePath("sync/offer")
    """The checkpoint file that peers download."""
    checkpoint_download = _HomePath("sync/download")
    """Directory of a checkpoint that is being fetched."""
    accepted_checkpoint = _HomePath("sync/accepted")
    """A verified checkpoint file, which the daemon installs when it starts."""
    settings = _HomePath("config.toml")
    """The settings file."""
    rejected_settings = _HomePath("config.toml.rejected")
    """The last settings file with which a restart failed (node/daemon/reloading)."""
    version = _HomePath("version")
    """The layout version of this directory. A version newer than `RECEIVING_VERSION` is refused."""
    control = _HomePath("control")
    """The daemon's control socket."""
    onion = _HomePath("onion")
    """The key material from which this node's onion address is derived."""
    rpc_onion = _HomePath("rpc.onion")
    """The seed of the JSON-RPC onion service."""
    web = _HomePath("web")
    """Directory of the web UI's accounts and API tokens (node/web/accounts)."""
    jobs = _HomePath("jobs")
    """Directory of the commands that were started in the web UI (node/jobs/directory)."""
    updates = _HomePath("updates")
    """The owner's update preferences (node/updates/preferences)."""
    web_onion = _HomePath("web.onion")
    """The seed of the web UI's onion service."""
    onion_socket = _HomePath("onion.socket")
    """The socket to which tor forwards incoming onion connections."""
    tor = _HomePath("tor")
    """The data directory of the managed tor process."""
    command_tor = _HomePath("tor-commands")
    """The data directory of the tor that a command starts when the daemon is not running."""
    portal = _HomePath("portal")
    """Directory of the tokens with which the desktop remembers the owner's consent."""
    torrc = _HomePath("torrc")
    """Optional extra configuration for the managed tor process."""
    backups = _HomePath("backups")
    """Directory of the status of the last backup (node/backup/last_run)."""
    backup_keys = _HomePath("backup.keys")
    """The credentials of the backup bucket, if they were entered in the web UI (node/web/settings/backups)."""
    alerts = _HomePath("alerts")
    """Directory of the alerts for the owner (node/alerts)."""
    admin_log = _HomePath("admin-log")
    """Directory of the administrative log (node/admin_log)."""
    restoring = _HomePath("restoring")
    """Exists while a backup is being restored, and marks the directory as incomplete."""
    log = _HomePath("log")
    """The log of a daemon that `lucid-node open` or `lucid-node devnet` started."""

    @property
    def records(self) -> RecordPaths:
        """The location of the records, for reading them."""
        return RecordPaths(self.path, self.store, self.redo, self.check)

    @property
    def journals(self) -> Journals:
        """The journal directories of the sessions."""
        return Journals(self.path / "journals")

    @property
    def thumbnails(self) -> Path:
        """The directory of the encrypted pictures in the web UI's library, with one subdirectory per session."""
        return self.path / "thumbnails"

    @property
    def search(self) -> SearchDirectory:
        """The directory of the search index."""
        return SearchDirectory(self.path / "search")

    def interrupted_restore(self) -> str | None:
        """Return the advice for a directory that `backup restore` did not finish; None for any other."""
        if not os.path.exists(self.restoring) or os.path.exists(self.version):
            return None
        return (
            f"the restore of {self.path} was interrupted: run the same `lucid-node backup restore DIR` again to finish "
            "it"
        )

    def check_free(self) -> None:
        """Check that a data directory can be created here, before the user is prompted for anything.

        Raise UsageError if there is a node already, and UnavailableError if the location is not writable.
        """
        if (advice := self.interrupted_restore()) is not None:
            raise UsageError(advice)
        if os.path.lexists(self.vault):
            raise UsageError(
                f"{self.path} is already a node's data directory: choose another with --home; nothing was changed"
            )
        if (mount := mounts.missing_mount(self.path)) is not None:
            raise UnavailableError(mounts.unmounted_message(self.path, mount), ErrorId.DIRECTORY_MISSING)
        mount = next(path for path in (self.path, *self.path.parents) if path.exists())
        probe = mount / f".{os.urandom(8).hex()}.tmp"
        try:
            probe.mkdir(mode=0o700)
            probe.rmdir()
        except OSError as error:
            raise UnavailableError(
                f"cannot create a data directory at {self.path} ({reason(error)}): choose another with --home"
            ) from error

    def check_sockets(self) -> None:
        """Raise UnavailableError if the file system does not support Unix sockets, as with exFAT and FAT.

        The daemon needs its control socket. Recording, extracting and verifying work without one.
        """
        import socket  # imported here because most commands open no socket

        existing = next(path for path in (self.path, *self.path.parents) if path.exists())
        folder = os.open(existing, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
        # socket paths are limited in length, and the directory's path may be long
        probe = f"/proc/self/fd/{folder}/.{os.urandom(8).hex()}.tmp"
        try:
            with socket.socket(socket.AF_UNIX) as sock:
                sock.bind(probe)
        except OSError as error:
            raise UnavailableError(
                f"{self.path} is on a file system without sockets, such as exFAT or FAT ({error.strerror}), "
                "and a node needs them to join a network: choose a directory on a local disk with --home"
            ) from error
        finally:
            with suppress(OSError):  # a file system may refuse the bind and still create the file
                os.unlink(probe)
            os.close(folder)

    def create(self, chosen: Mapping[str, int | str] | None = None) -> None:
        """Create the directory with its version file and a settings template in which the chosen settings are set.

        Raise the same errors as `check_free`.
        """
        self.check_free()
        try:
            durable.make_directory(self.path)
            self.write_first_files(chosen or {})
        except OSError as error:
            raise UnavailableError(
                f"cannot create a data directory at {self.path} ({reason(error)}): choose another with --home"
            ) from error

    def write_first_files(self, chosen: Mapping[str, int | str]) -> None:
        """Write what a new directory starts with, but keep any settings. Raises OSError and CommandError."""
        durable.replace(self.since, f"{wall_ms()}\n".encode(), 0o644)
        if not (self.settings.exists() and self.settings.stat().st_size):
            self.write_settings(chosen)
        durable.replace(self.version, f"{HOME_VERSION}\n".encode(), 0o644)

    def allow_received(self) -> None:
        """Raise the layout version before another node's session is stored. Raises OSError."""
        version = f"{RECEIVING_VERSION}\n".encode()
        if not self.version.exists() or self.version.read_bytes() != version:
            durable.replace(self.version, version, 0o644)

    def is_half_created(self) -> bool:
        """Return whether only the keys survived a power cut after `init`, which up to 0.6.0 synced nothing else."""
        try:
            version, node_id = self.version.read_bytes(), self.node_id.read_bytes()
        except OSError:
            return False
        # The version is there if another cut interrupted the completion.
        return os.path.exists(self.vault) and not node_id and version in (b"", b"%d\n" % HOME_VERSION)

    def keys_since(self) -> int:
        """Return the time before which this node's keys may have been used in another data directory.

        A directory that was restored or is from an earlier release has no such time yet. It gets the present one,
        because too late a time only makes the node wait.
        """
        if (since := KEYS_SINCE.read(self.since)) is not None:
            return since
        now = wall_ms()
        with suppress(OSError):
            durable.replace(self.since, f"{now}\n".encode(), 0o644)
        return now

    def is_unset(self, name: str) -> bool:
        """Return whether config.toml leaves a setting unset. Raise the same errors as `config`."""
        table = _parse_settings(self._read_settings()[0])
        return all(name not in section for section in table.values())

    def write_settings(self, chosen: Mapping[str, int | str]) -> None:
        """Write settings to config.toml. Raise UsageError if the result would be invalid, and UnavailableError."""
        file = self.settings
        with explain_os_errors(f"{file} cannot be written"):
            text = value_parsers.decode_text(file.read_bytes()) if file.exists() else ""
        save_settings(file, edit_settings(file, text or template(), chosen))

    def check(self) -> None:
        """Raise UnavailableError or UsageError if the directory is missing, inaccessible or from a newer version."""
        portability.require_linux("a session in a data directory")
        if self.path.exists() and not self.path.is_dir():
            raise UsageError(f"{self.path} is a file, not a data directory: name a directory with --home")
        if (closed := ownership.find_inaccessible(self.path)) is not None:
            raise UnavailableError(ownership.ownership_message(self.path, closed))
        remedy = f"run `echo {HOME_VERSION} > {shell_word(self.version)}`"
        try:
            text = self.version.read_bytes()
        except FileNotFoundError:
            if (mount := mounts.missing_mount(self.path)) is not None:
                raise UnavailableError(mounts.unmounted_message(self.path, mount), ErrorId.DIRECTORY_MISSING) from None
            if os.path.exists(self.vault) and self.interrupted_restore() is None:
                raise UnavailableError(f"{self.version} is missing: {remedy}") from None
            raise UnavailableError(
                self.interrupted_restore()
                or (
                    f"{self.path} is not a data directory yet: create it with `lucid-node init`, "
                    "or recover a lost one with `lucid-node keys import FILE` or "
                    f"`lucid-node backup restore {shell_word(self.path)} --from BACKUP`"
                )
            ) from None
        except OSError as error:
            raise UnavailableError(
                f"{self.version} cannot be read ({reason(error)}): check its owner and permissions"
            ) from error
        if not text and self.is_half_created():
            raise UsageError(
                f"{self.path} was not created completely: run `lucid-node init` again, which keeps its keys"
            )
        if not text.strip().isdigit():
            raise UsageError(f"{self.version} is damaged: {remedy}")
        if int(text) > RECEIVING_VERSION:
            raise UsageError(
                f"{self.path} was written by a newer lucid-node (layout {int(text)}, "
                f"this version supports {RECEIVING_VERSION}): update this program; nothing was changed"
            )

    def config(self) -> Config:
        """Return the settings in config.toml. Raise one UsageError that lists every error in the file."""
        return self._read_settings()[1]

    def with_last_valid_settings(self) -> "Home":
        """Return this directory as unattended access sees it: `access_settings` stands in for invalid settings."""
        return replace(self, uses_last_valid_settings=True)

    def _read_settings(self) -> tuple[str, Config]:
        try:
            return read_settings(self.settings)
        except CommandError:
            if self.uses_last_valid_settings and os.path.exists(self.access_settings):
                with suppress(CommandError):  # the error in config.toml is the one to correct
                    text, config = read_settings(self.access_settings)
                    return text, replace(config, retention="")  # the failed edit may have been to keep sessions longer
            raise


@lru_cache(maxsize=1)  # a command reads its settings many times
def _parse_settings(text: str) -> Mapping[str, Any]:
    return value_parsers.settings(text)


def read_settings(file: Path) -> tuple[str, Config]:
    """Return the text and the settings of a file, which may be absent. Raise UsageError or UnavailableError."""
    try:
        text = value_parsers.decode_text(file.read_bytes())
        return text, validate(file, text, _parse_settings(text))
    except FileNotFoundError:
        return "", Config()
    except OSError as error:
        raise UnavailableError(f"{file} cannot be read: {reason(error)}") from error
    except (ArgumentTypeError, ValueError) as error:
        aside = f"mv {shell_word(file)} {shell_word(Home(file.parent).rejected_settings)}"
        remedy = f"correct it, or return to the defaults with `{aside}`"
        raise UsageError(f"{file} is not a valid settings file: {error}; {remedy}") from error


def home(option: str | None) -> Home:
    """Return the data directory from --home, else LUCID_HOME, else ~/.lucid. Raise UsageError if unresolvable."""
    named = option or value_parsers.file_name(os.environ.get("LUCID_HOME", ""))
    try:
        return Home(Path(named or default_path()).absolute())
    except FileNotFoundError:
        raise UsageError(
            "the current directory was removed: change to another, or give the data directory's absolute path"
        ) from None


def default_path() -> Path:
    """Return the path of the data directory if none is named."""
    return _user_home() / ".lucid"


def sudo_user_home() -> Home | None:
    """Return ~/.lucid of the user who ran sudo, if it exists and root has no data directory of its own."""
    import pwd  # Unix only

    if os.geteuid() != 0 or os.environ.get("LUCID_HOME") or os.path.lexists(home(None).path):
        return None
    try:
        path = Path(pwd.getpwnam(os.environ["SUDO_USER"]).pw_dir, ".lucid")
    except KeyError:
        return None
    return Home(path) if os.path.lexists(path) else None


def _user_home() -> Path:
    """Return the user's home directory from HOME or the password database. A container's user may have neither."""
    if portability.IS_WINDOWS:
        return Path(os.path.expanduser("~"))
    import pwd  # Unix only

    home = os.environ.get("HOME")
    with suppress(KeyError):
        home = home or pwd.getpwuid(os.getuid()).pw_dir
    if not home:
        raise UsageError("this user has no home directory: name the data directory with --home DIR or LUCID_HOME")
    return Path(home)


def downloads() -> Path:
    """Return the user's download directory from the XDG user directories, or else ~/Downloads."""
    own = _user_home()
    with suppress(OSError, ValueError):
        dirs = user_config() / "user-dirs.dirs"
        if match := re.search(r'(?m)^\s*XDG_DOWNLOAD_DIR="(\$HOME)?(/[^"]*)"', os.fsdecode(dirs.read_bytes())):
            return Path(f"{own if match[1] else ''}{match[2]}")
    return own / "Downloads"


TRANSFERS_ON_DESKTOP: Final = "~/Transfers"
"""Where a desktop's programs find transferred files, in a sandbox and as this user."""


def user_transfers() -> Path:
    """Return the directory with the transferred files of the devices that work as this user."""
    return _user_home() / "Transfers"


def user_config() -> Path:
    """Return the directory of the user's settings (XDG_CONFIG_HOME)."""
    return Path(os.environ.get("XDG_CONFIG_HOME") or _user_home() / ".config")


def user_cache() -> Path:
    """Return the directory of the user's caches (XDG_CACHE_HOME)."""
    return Path(os.environ.get("XDG_CACHE_HOME") or _user_home() / ".cache")


def matching_variables(patterns: Collection[str]) -> dict[str, str]:
    """Return the environment variables whose names match shell patterns."""
    return {name: value for name, value in os.environ.items() if any(fnmatchcase(name, each) for each in patterns)}


def set_user_home(folder: str) -> None:
    """Set HOME for this process and its children."""
    os.environ["HOME"] = folder


def set_variables(variables: Mapping[str, str | None]) -> None:
    """Set environment variables for this process and its children. None removes one."""
    for name, value in variables.items():
        if value is None:
            os.environ.pop(name, None)
        else:
            os.environ[name] = value


def passphrase_file(option: str | None) -> str | None:
    """Return the file from --passphrase-file, else from LUCID_PASSPHRASE_FILE."""
    return option or value_parsers.file_name(os.environ.get("LUCID_PASSPHRASE_FILE", "")) or None


def display() -> str | None:
    """Return the X display from the environment, else the Wayland display, else None."""
    return os.environ.get("DISPLAY") or os.environ.get("WAYLAND_DISPLAY") or None


def debian_maintainer() -> str:
    """Return the name and address that Debian's packaging tools take from the environment, or an empty string."""
    address = os.environ.get("DEBEMAIL")
    return f"{os.environ.get('DEBFULLNAME', 'Lucid packager')} <{address}>" if address else ""


def is_wayland() -> bool:
    """Return whether the environment names a Wayland display."""
    return bool(os.environ.get("WAYLAND_DISPLAY"))


def is_desktop_session() -> bool:
    """Return whether this process runs on a user's desktop, and not as a systemd service."""
    return display() is not None and notify_socket() is None


def launcher_page(snap: str = "") -> Path:
    """Return the private file from which the browser gets the launcher's one-time link.

    A browser that is installed as a snap can read neither the runtime directory nor hidden ones, but it can its own.
    """
    return (_user_home() / "snap" / snap / "common" / "lucid" if snap else _user_runtime()) / "open.html"


def login_lock(display_number: str) -> Path:
    """Return the file that is locked while this user's login on an X display is recorded (node/jobs/at_login)."""
    return _user_runtime() / f"login-{display_number}.lock"


def _user_runtime() -> Path:
    folder = os.environ.get("XDG_RUNTIME_DIR") or user_cache()
    return Path(folder).absolute() / "lucid"


def _runtime_directory() -> str:
    return os.environ.get("XDG_RUNTIME_DIR") or f"/run/user/{os.getuid()}"


def locale_names() -> list[str]:
    """Return the locales that this process prefers for messages, best first. Some may be empty."""
    main = next(filter(None, map(os.environ.get, ("LC_ALL", "LC_MESSAGES", "LANG"))), "")
    return [*os.environ.get("LANGUAGE", "").split(":"), main]


def session_bus() -> str:
    """Return the address of the desktop's D-Bus session bus."""
    return os.environ.get("DBUS_SESSION_BUS_ADDRESS") or f"unix:path={_runtime_directory()}/bus"


def keyring_paths() -> list[Path]:
    """Return the directories of the desktop's keyring and the sockets that lead to it. Some may not exist."""
    shares = {desktop_entries().parent, _user_home() / ".local" / "share"}
    return [
        *(share / name for share in shares for name in ("keyrings", "kwalletd")),
        *(Path(_runtime_directory(), name) for name in ("keyring", "bus")),
        *map(Path, filter(None, [os.environ.get("GNOME_KEYRING_CONTROL")])),
        *(Path(unquote(path)) for path in re.findall(r"[:,]path=([^,;]+)", session_bus())),
    ]


def may_notify_desktop() -> bool:
    """Return whether this process belongs to a login or a systemd unit. One with an emptied environment does not."""
    return any(map(os.environ.get, ("DBUS_SESSION_BUS_ADDRESS", "XDG_RUNTIME_DIR", "INVOCATION_ID")))


def exhibit_version_variable() -> str:
    """Return the exhibit format that the environment chooses for a script that names none (LUCID_EXHIBIT_VERSION)."""
    return os.environ.get("LUCID_EXHIBIT_VERSION", "")


def is_supervised() -> bool:
    """Return whether a container or the owner's own unit says that it starts the node at boot (LUCID_SUPERVISED)."""
    return os.environ.get("LUCID_SUPERVISED") == "1"


def tor_entrances() -> str:
    """Return the directory in which the service offers its sockets to the system's tor, or an empty string."""
    return os.environ.get(TOR_ENTRANCES_VARIABLE, "")


def pipewire_socket() -> str:
    """Return the path of the PipeWire daemon's socket."""
    folder = os.environ.get("PIPEWIRE_RUNTIME_DIR") or _runtime_directory()
    return os.path.join(folder, os.environ.get("PIPEWIRE_REMOTE") or "pipewire-0")


def desktop_entries() -> Path:
    """Return the directory of the user's own desktop entries."""
    return Path(os.environ.get("XDG_DATA_HOME") or _user_home() / ".local" / "share") / "applications"


def autostart_entries() -> Path:
    """Return the directory of the desktop entries that run when the user logs in."""
    return user_config().absolute() / "autostart"


def sound_server() -> tuple[str | None, str | None]:
    """Return PULSE_SERVER and XDG_RUNTIME_DIR, which locate the sound server's socket."""
    return os.environ.get("PULSE_SERVER") or None, os.environ.get("XDG_RUNTIME_DIR") or None


def unit_runtime_directory() -> str | None:
    """Return the runtime directory of this process's systemd unit (RUNTIME_DIRECTORY), if it has one."""
    return os.environ.get("RUNTIME_DIRECTORY") or None


def notify_socket() -> str | None:
    """Return the socket for systemd's readiness notifications (NOTIFY_SOCKET), if there is one."""
    return os.environ.get("NOTIFY_SOCKET") or None


def watchdog_s() -> float | None:
    """Return systemd's watchdog timeout for this process (WATCHDOG_USEC, WATCHDOG_PID), or None if it has none."""
    microseconds = os.environ.get("WATCHDOG_USEC", "")
    ours = os.environ.get("WATCHDOG_PID", str(os.getpid())) == str(os.getpid())
    return int(microseconds) / 1e6 if ours and microseconds.isdecimal() and int(microseconds) else None


def demo_source() -> str | None:
    """Return the source that `./lucid run` should record (LUCID_RECORD)."""
    return os.environ.get("LUCID_RECORD") or None

"""Turns a kind of sandbox (contents.py) into the options of bubblewrap. Source: bwrap(1)."""

import locale
import os
import pwd
import socket
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from node.appliance.access_units import SOCKETS
from node.home.data_directory import Home, keyring_paths, matching_variables, passphrase_file
from node.virtual_desktops.sandbox.contents import (
    GUEST_HOME,
    GUEST_TRANSFERS,
    ISOLATED,
    NOBODY,
    RUNTIME,
    WITH_OWNERS_FILES,
    DesktopNetwork,
    SandboxContents,
)
from node.virtual_desktops.sandbox.network import SLIRP_RESOLVER, uses_slirp
from node.virtual_desktops.sandbox.profiles import profile_folders
from node.virtual_desktops.sandbox.system_files import MountOption, cover, is_shown
from pipeline.sources.x11.display import authority

_MEMORY_SHARE: Final = 8
"""Each empty directory may take one part in so many of the machine's memory."""
_CREDENTIALS: Final = Path("/run/credentials")
_HOST_NAME_BYTES: Final = 64
_ROOTS_CAPABILITIES: Final = ("CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "SETUID", "SETGID", "KILL", "SYS_CHROOT")
"""What root needs for other users' files and for a terminal. None of them uncovers a mount."""


@dataclass(frozen=True, slots=True)
class SandboxPlan:
    """The sandbox of one desktop."""

    contents: SandboxContents
    secrets: Collection[Path]
    """Resolved paths that are hidden whatever their permissions."""
    network: DesktopNetwork = DesktopNetwork.HOST
    home: Path | None = None
    """The home directory of an isolated desktop. Without one, it gets one in memory."""
    transfers: Path | None = None
    """The directory of uploads and downloads."""

    @property
    def stays_root(self) -> bool:
        """Whether the programs are root's, and get no user namespace. Root's files are those of all users."""
        return self.contents.has_owners_files and os.geteuid() == 0


def private_paths(home: Path, passphrase: str | None = None) -> list[Path]:
    """Return what a sandbox must hide: this data directory, the default one, their parts, and the passphrase files."""
    homes = [Home(home), Home(Path(os.path.expanduser("~/.lucid")))]
    # The parts may be symbolic links to another disk.
    parts = [path for each in homes for path in (each.path, each.journals.path, each.jobs, each.store, each.chunks)]
    files = [Path(name) for name in (passphrase, passphrase_file(None)) if name and os.path.isfile(name)]
    return [path.resolve() for path in (*parts, *files)]


def create_guest_home(path: Path) -> None:
    """Create a home directory beside `transfers`, with a link that leads there from inside and outside the sandbox."""
    path.mkdir(mode=0o700)
    (path / "Transfers").symlink_to("../transfers")


def server_options(system: Collection[MountOption]) -> Iterator[MountOption]:
    """Yield the options for a server, which gets the system's files and no network."""
    yield ("--unshare-net",)
    yield from _isolated_base(system)
    yield from variable_options({"PATH": ISOLATED.variables["PATH"]})


def program_options(plan: SandboxPlan, system: Collection[MountOption], scratch: Path) -> Iterator[MountOption]:
    """Yield the options for a desktop's programs. `scratch` gets the files that they need. Blocks. Raises OSError."""
    contents = plan.contents
    yield from variable_options({**contents.variables, **matching_variables(contents.inherited)})
    yield from _with_owners_files(plan, scratch) if contents.has_owners_files else _isolated(plan, system)
    yield _resolver(plan, scratch)


def empty_folders(contents: SandboxContents) -> list[str]:
    """Return the empty directories that a sandbox gets on this machine. It creates none among the owner's files."""
    return [path for path in contents.empty_folders if not contents.has_owners_files or os.path.isdir(path)]


def variable_options(variables: Mapping[str, str]) -> Iterator[MountOption]:
    """Yield the options that set environment variables."""
    return (("--setenv", name, value) for name, value in variables.items())


def _as_user(user: int, group: int) -> MountOption:
    return "--unshare-user", "--uid", str(user), "--gid", str(group)


def _base(contents: SandboxContents) -> Iterator[MountOption]:
    yield "--cap-drop", "ALL", "--die-with-parent"
    yield "--dev", "/dev", "--proc", "/proc"
    if os.path.exists("/proc/keys"):  # it would list the names of the owner's keys
        yield cover("/proc/keys")
    yield from map(_in_memory, empty_folders(contents))


def _in_memory(path: str) -> MountOption:
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    return "--perms", "0700", "--size", str(memory // _MEMORY_SHARE), "--tmpfs", path


def _isolated_base(system: Collection[MountOption]) -> Iterator[MountOption]:
    yield _as_user(NOBODY, NOBODY)
    yield from _base(ISOLATED)
    yield from system


def _isolated(plan: SandboxPlan, system: Collection[MountOption]) -> Iterator[MountOption]:
    yield from _isolated_base(system)
    yield ("--bind", str(plan.home), GUEST_HOME) if plan.home else _in_memory(GUEST_HOME)
    with suppress(KeyError):  # ssh and others look the home directory up in the user database
        listed = pwd.getpwuid(NOBODY).pw_dir
        if listed == "/":  # as on Fedora and Arch
            if plan.home:
                with suppress(FileExistsError):
                    (plan.home / ".ssh").mkdir(mode=0o700)
            yield "--symlink", f"{GUEST_HOME}/.ssh", "/.ssh"
        else:
            yield "--symlink", GUEST_HOME, listed
    if plan.transfers:
        yield "--bind", str(plan.transfers), GUEST_TRANSFERS, "--symlink", GUEST_TRANSFERS, "/home/transfers"
    if (language := locale.setlocale(locale.LC_CTYPE)).lower().endswith(("utf-8", "utf8")):
        yield "--setenv", "LANG", language
    yield "--setenv", "XDG_RUNTIME_DIR", RUNTIME, "--chdir", GUEST_HOME


def _with_owners_files(plan: SandboxPlan, scratch: Path) -> Iterator[MountOption]:
    yield "--bind", "/", "/", "--ro-bind", "/sys", "/sys"
    yield from _base(WITH_OWNERS_FILES)
    if plan.stays_root:
        yield from (("--cap-add", f"CAP_{name}") for name in _ROOTS_CAPABILITIES)
    else:
        yield _as_user(os.getuid(), os.getgid())
    runtime = f"{RUNTIME}/{os.getuid()}" if os.path.isdir(RUNTIME) else "/tmp/.runtime"  # noqa: S108 - its own /tmp
    yield "--perms", "0700", "--dir", runtime, "--setenv", "XDG_RUNTIME_DIR", runtime
    yield from _other_host_name(scratch)
    home, emptied = Path(os.path.expanduser("~")).resolve(), {*map(Path, empty_folders(WITH_OWNERS_FILES))}
    wanted = {path.resolve() for path in (home, plan.transfers) if path and path.is_dir()}
    restored = {path for path in wanted if not emptied.isdisjoint(path.parents)}
    yield from (("--bind", str(path), str(path)) for path in sorted(restored))

    def visible(paths: Iterable[Path]) -> list[Path]:
        found = {Path(os.path.realpath(path)) for path in paths if os.path.isdir(path) or os.path.isfile(path)}
        found = {path for path in found if emptied.isdisjoint(path.parents) or restored & {path, *path.parents}}
        return sorted(path for path in found if found.isdisjoint(path.parents))

    # The desktop's own bus would start a second keyring service on the owner's files. The sockets of the devices'
    # desktops would start programs outside the sandbox.
    cookies = Path(authority()), home / ".Xauthority"
    hidden = visible((*plan.secrets, *keyring_paths(), *cookies, SOCKETS, _CREDENTIALS, scratch))
    yield from (_in_memory(str(path)) for path in visible(profile_folders()) if path.is_dir())
    yield from map(cover, map(str, hidden))
    yield "--chdir", str(home) if home.is_dir() else "/"


def _other_host_name(scratch: Path) -> Iterator[MountOption]:
    """Yield the options that make the sandbox another computer, whose locks programs never take for stale."""
    name = f"guest-{socket.gethostname().partition('.')[0]}"[:_HOST_NAME_BYTES]
    yield "--unshare-uts", "--hostname", name
    if (hosts := Path("/etc/hosts").resolve()).is_file():
        (own := scratch / "hosts").write_bytes(hosts.read_bytes() + os.fsencode(f"\n127.0.0.1 {name}\n"))
        yield "--ro-bind", str(own), str(hosts)


def _resolver(plan: SandboxPlan, scratch: Path) -> MountOption:
    file = Path("/etc/resolv.conf").resolve()
    if uses_slirp(plan.network) and file.exists():
        (own := scratch / "resolver").write_text(f"nameserver {SLIRP_RESOLVER}\n", encoding="ascii")
        return "--ro-bind", str(own), str(file)
    return () if is_shown(file) or plan.contents.has_owners_files else ("--ro-bind-try", str(file), str(file))

"""Builds the command of a sandbox, and finds out why a system refuses it.

The strict sandbox of devices and single applications has the system's files read-only, the network, one display, a home
directory and a transfer directory. That of a fresh desktop also has the owner's files. The kernel ends all programs of
either together with the process that started it.

To the kernel, a sandbox's programs have the owner's user and groups, so permissions alone keep nothing from them. The
strict sandbox therefore shows the system's files only as far as every user may read them.
"""

import locale
import os
import pwd
import shutil
import stat
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from math import inf
from pathlib import Path
from typing import Final

from node.appliance.access_units import SOCKETS
from node.home.data_directory import Home, keyring_paths
from node.text.console import shell_word
from node.virtual_desktops.sandbox.abstract_sockets import (
    SLIRP_RESOLVER,
    SocketBarrier,
    available_barrier,
    is_restricted_by_apparmor,
)
from pipeline.child import child
from pipeline.programs import python_command
from pipeline.sources.x11.display import entries
from pipeline.system_packages import install_command

GUEST_HOME: Final = "/home/guest"
_TRANSFERS: Final = "/media/transfers"
"""Outside the guest's home, where it could be replaced by a link that the recorder would follow."""
_NOBODY: Final = 65534
"""The user inside. Root's files appear as this user's too, and ssh refuses configuration files of anyone else."""
_TEMPORARY: Final = ("/tmp", "/var/tmp", "/dev/shm", "/run/user")  # noqa: S108
_RUNTIME: Final = "/run/user"
_MEMORY_SHARE: Final = 8
"""Each temporary directory may take one part in so many of the machine's memory."""
_X_SOCKET: Final = "/tmp/.X11-unix/X"  # noqa: S108 - the path that X prescribes
_ALIAS_OFFSET: Final = 10_000
_PROFILE: Final = "abi <abi/4.0>, profile bwrap /usr/bin/bwrap flags=(unconfined) { userns, }"
"""It has the name of the profile that Ubuntu ships from 25.04 on, so that one replaces the other. Of two differently
named profiles for one program, the kernel applies neither."""
_PROFILES: Final = Path("/etc/apparmor.d")
SYSTEM_FOLDERS: Final[dict[str, float]] = {
    "/usr": 3,
    **dict.fromkeys(("/bin", "/sbin", "/lib", "/lib32", "/lib64"), 2),
    **dict.fromkeys(("/etc", "/opt", "/usr/local", "/usr/etc", "/var/cache/fontconfig"), inf),
    **dict.fromkeys(("/var/lib/ca-certificates", "/var/lib/dbus", "/var/lib/xkb"), inf),
    "/var/lib/dpkg": 1,
    "/sys": 0,
}
"""The directories, and how many levels are searched for private files. Reading all that the package manager has
installed would delay the first picture by seconds."""
_FEW_ENTRIES: Final = 400
"""A larger directory is not rebuilt, because each entry costs a mount."""

MountOption = tuple[str, ...]


def wrap_command(
    display: str, cookies: Path, home: Path | None, transfers: Path | None, secrets: Collection[Path], sound: str = ""
) -> list[str]:
    """Return the command prefix that runs a command in the strict sandbox. Blocks. Raises OSError.

    `cookies` is the Xauthority file in a virtual display's private directory, which gets the sandbox's own files too.
    `sound` is the socket of a private sound server. Without `home`, the sandbox gets one that ends with the display.
    """
    if home is None:
        (home := cookies.with_name("sandbox-home")).mkdir(exist_ok=True)
    barrier = available_barrier()
    language = locale.setlocale(locale.LC_CTYPE)
    variables = {
        "PATH": "/usr/local/bin:/usr/bin:/bin",
        "HOME": GUEST_HOME,
        "SHELL": "/bin/bash",
        "LANG": language if language.lower().endswith(("utf-8", "utf8")) else "C.UTF-8",
        "XDG_RUNTIME_DIR": _RUNTIME,
    }
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    options = [
        ("--die-with-parent", "--unshare-pid", "--unshare-ipc", "--cap-drop", "ALL", "--clearenv"),
        ("--unshare-user", "--uid", str(_NOBODY), "--gid", str(_NOBODY)),
        ("--dev", "/dev", "--proc", "/proc"),
        *(("--perms", "0700", "--size", str(memory // _MEMORY_SHARE), "--tmpfs", path) for path in _TEMPORARY),
        *system_options(secrets),
        _resolver(barrier, cookies.parent),
        *_display(display, cookies, barrier),
        *_home(home),
        ("--bind", str(transfers), _TRANSFERS, "--symlink", _TRANSFERS, "/home/transfers") if transfers else (),
        ("--ro-bind", sound, "/run/sound", "--setenv", "PULSE_SERVER", "unix:/run/sound") if sound else (),
        *(("--setenv", name, value) for name, value in variables.items()),
        ("--remount-ro", "/dev", "--remount-ro", "/", "--chdir", GUEST_HOME, "--"),
    ]
    words = (word for group in options for word in group)
    return python_command("node.virtual_desktops.sandbox.abstract_sockets", barrier, "bwrap", *words)


def create_guest_home(path: Path) -> None:
    """Create a home directory beside `transfers`, with a link that leads there from inside and outside the sandbox."""
    path.mkdir(mode=0o700)
    (path / "Transfers").symlink_to("../transfers")


def wrap_with_owners_files(home: Path) -> list[str]:
    """Return the command prefix of a sandbox that hides only other processes, Lucid's data and the owner's services."""
    command = ["bwrap", "--die-with-parent", "--unshare-pid", "--dev-bind", "/", "/", "--proc", "/proc"]
    if os.path.isdir(_RUNTIME):
        command += ["--tmpfs", _RUNTIME, "--perms", "0700", "--dir", f"{_RUNTIME}/{os.getuid()}"]
    # The sockets of the devices' desktops would start programs outside the sandbox.
    hidden = set(filter(os.path.isdir, (*private_folders(home), SOCKETS)))
    for folder in sorted(hidden):
        if hidden.isdisjoint(folder.parents):
            command += ["--tmpfs", str(folder)]
    # The desktop's own bus would start a second keyring service on the owner's files.
    keyring = {Path(os.path.realpath(path)) for path in keyring_paths() if os.path.exists(path)}
    for path in sorted(keyring):
        if {Path(_RUNTIME), *hidden, *keyring}.isdisjoint(path.parents):
            command += _cover(str(path))
    return [*command, "--"]


def _display(display: str, cookies: Path, barrier: SocketBarrier) -> Iterator[MountOption]:
    """Yield the options that show one display, with no other display's cookie.

    libxcb tries a display's abstract socket first, and gives up if Landlock denies that. The display therefore gets a
    number that has no such socket.
    """
    number = int(display.removeprefix(":"))
    alias = number + _ALIAS_OFFSET if barrier is SocketBarrier.LANDLOCK else number
    own = next(entry for entry in entries(cookies.read_bytes()) if entry.number == b"%d" % number)
    file = cookies.with_name("sandbox-cookie")
    file.write_bytes(own._replace(number=b"%d" % alias).pack())
    yield "--ro-bind", str(file), "/run/xauthority", "--setenv", "XAUTHORITY", "/run/xauthority"
    yield "--ro-bind", f"{_X_SOCKET}{number}", f"{_X_SOCKET}{alias}", "--setenv", "DISPLAY", f":{alias}"
    yield "--setenv", "LUCID_DISPLAY", display


def _home(home: Path) -> Iterator[MountOption]:
    """Yield the options for the home directory, which ssh and others look up in the user database."""
    yield "--bind", str(home), GUEST_HOME
    with suppress(KeyError):
        listed = pwd.getpwuid(_NOBODY).pw_dir
        if listed == "/":  # as on Fedora and Arch
            with suppress(FileExistsError):
                (home / ".ssh").mkdir(mode=0o700)
            yield "--symlink", f"{GUEST_HOME}/.ssh", "/.ssh"
        else:
            yield "--symlink", GUEST_HOME, listed


def _resolver(barrier: SocketBarrier, scratch: Path) -> MountOption:
    file = Path("/etc/resolv.conf").resolve()
    if barrier is SocketBarrier.OWN_NETWORK and file.exists():
        (own := scratch / "sandbox-resolver").write_text(f"nameserver {SLIRP_RESOLVER}\n", encoding="ascii")
        return "--ro-bind", str(own), str(file)
    return () if is_shown(file) else ("--ro-bind-try", str(file), str(file))


def private_folders(home: Path) -> list[Path]:
    """Return the directories that a sandbox must hide: this data directory, the default one, and their parts."""
    homes = [Home(home), Home(Path(os.path.expanduser("~/.lucid")))]
    # The parts may be symbolic links to another disk.
    return [
        path.resolve() for each in homes for path in (each.path, each.journals.path, each.jobs, each.store, each.chunks)
    ]


async def sandbox_problem(prefix: Sequence[str]) -> str:
    """Return why a command prefix cannot start its sandbox, with the remedy, or an empty string if it can."""
    if shutil.which("bwrap") is None:
        return f"bubblewrap is not installed: {install_command('bubblewrap')}"
    with os.fdopen(os.memfd_create("errors"), "rb") as errors:
        async with child([*prefix, "true"], stderr=errors.fileno()) as trial:
            if await trial.wait() == 0:
                return ""
        errors.seek(0)
        last = errors.read().decode(errors="replace").strip().rpartition("\n")[2]
    return f"bubblewrap has failed ({last}). {namespace_remedy()}"


def namespace_remedy() -> str:
    """Return the sentence that says how to let bubblewrap create namespaces, also after a reboot."""
    if is_restricted_by_apparmor():
        ours, ubuntus = _PROFILES / "lucid-bwrap", _PROFILES / "bwrap-userns-restrict"
        # A reload would leave the profile of a removed or rewritten file in the kernel.
        steps = [f"sudo apparmor_parser -R {shell_word(ours)}; sudo rm {shell_word(ours)}"] if ours.exists() else []
        if not ubuntus.exists():
            steps.append(f"echo '{_PROFILE}' | sudo tee {shell_word(ours)}")
        steps.append(f"sudo apparmor_parser -r {shell_word(ubuntus if ubuntus.exists() else ours)}")
        return f"Allow it to create namespaces with `{' && '.join(steps)}`"
    return (
        "It needs user namespaces: in /etc/sysctl.d, set user.max_user_namespaces=10000 and, on Debian, "
        "kernel.unprivileged_userns_clone=1, then run `sudo sysctl --system`"
    )


def display_warning() -> str:
    """Return a warning if a sandbox cannot be kept from the owner's X display, or else an empty string."""
    if available_barrier() is not SocketBarrier.NONE:
        return ""
    otherwise = "" if is_restricted_by_apparmor() else f", or run `{install_command('slirp4netns')}`"
    return f"a sandbox can reach your own X display while you are logged in: use Linux 6.12 with Landlock{otherwise}"


def system_options(secrets: Collection[Path]) -> Iterator[MountOption]:
    """Yield the options that show the system's files. Blocks.

    `secrets` are resolved paths that are hidden whatever their permissions.
    """
    private = {secret for secret in secrets if is_shown(secret) and os.path.exists(secret)}
    for top, levels in SYSTEM_FOLDERS.items():
        if os.path.dirname(top) not in SYSTEM_FOLDERS:
            yield _show(Path(top))
        if not os.path.islink(top):
            private.update(_private_entries(top, levels))
    private = {path for path in private if private.isdisjoint(path.parents)}
    for folder in sorted({path.parent for path in private}):
        yield from _hide(folder, {path for path in private if path.parent == folder})


def is_shown(path: Path) -> bool:
    """Return whether a path is in one of the system's directories."""
    return any(map(path.is_relative_to, SYSTEM_FOLDERS))


def _private_entries(folder: str, levels: float) -> Iterator[Path]:
    if not levels or not os.path.isdir(folder):
        return
    try:
        entries = [entry for entry in os.scandir(folder) if not entry.is_symlink() and entry.path not in SYSTEM_FOLDERS]
    except OSError:
        yield Path(folder)
        return
    for entry in entries:
        with suppress(FileNotFoundError):
            if _is_public(entry.stat()):
                if entry.is_dir():
                    yield from _private_entries(entry.path, levels - 1)
            elif os.access(entry.path, os.X_OK if entry.is_dir() else os.R_OK):
                yield Path(entry.path)


def _is_public(about: os.stat_result) -> bool:
    if not stat.S_ISDIR(about.st_mode):
        return stat.S_ISREG(about.st_mode) and bool(about.st_mode & stat.S_IROTH)
    is_owners = about.st_uid != 0 and about.st_uid == os.geteuid()  # it may get a private file at any time
    return not is_owners and bool(about.st_mode & stat.S_IROTH and about.st_mode & stat.S_IXOTH)


def _hide(folder: Path, private: set[Path]) -> Iterator[MountOption]:
    """Yield the options that hide some entries of a directory.

    A mount that covers a file disappears when an editor replaces the file, so the directory is rebuilt without it.
    """
    if not all(map(Path.is_dir, private)) and len(entries := set(folder.iterdir())) <= _FEW_ENTRIES:
        yield "--tmpfs", str(folder)
        yield from map(_show, sorted(entries - private))
        yield "--remount-ro", str(folder)
        return
    yield from map(_cover, map(str, sorted(private)))


def _cover(path: str) -> MountOption:
    return ("--tmpfs", path, "--remount-ro", path) if os.path.isdir(path) else ("--ro-bind", os.devnull, path)


def _show(path: Path) -> MountOption:
    return ("--symlink", os.readlink(path), str(path)) if path.is_symlink() else ("--ro-bind-try", str(path), str(path))

"""Compares an inventory with the table of what a sandbox gets. Whatever the table does not name is a surprise."""

from fnmatch import fnmatchcase
from pathlib import Path

from node.virtual_desktops.sandbox.contents import (
    DESKTOP_VARIABLES,
    GUEST_HOME,
    GUEST_TRANSFERS,
    SERVER_FILES,
    SOUND_VARIABLES,
    SYSTEM_FOLDERS,
    X_SOCKETS,
    DesktopNetwork,
)
from tests.node.virtual_desktops.inventory import IPC_KEY, MARKER

OWN_PROGRAMS = {
    *("bwrap", "dbus-run-sessio", "dbus-daemon", "sh", "bash", "openbox", "tint2", "xterm", "python3", "setsid"),
    *("openbox-xdg-aut", "sleep", "utempter", ""),
}
SET_BY_PROGRAMS = (
    *("PWD", "OLDPWD", "SHLVL", "_", "DBUS_SESSION_BUS_ADDRESS", "LUCID_START", "LUCID_WORKSPACE"),
    *("TERM", "WINDOWID", "XTERM_*", "LOGNAME", "LC_CTYPE"),
)
"""What the session's own shell, bus, terminal and Python add."""
DEVICES = {
    *("core", "fd", "full", "null", "ptmx", "pts", "random", "shm", "stderr", "stdin", "stdout", "tty", "urandom"),
    "zero",
}
ANONYMOUS = ("pipe:", "socket:", "anon_inode:", "/memfd:", "/dev/null", "/dev/pts/", "/dev/ptmx", "/proc/")


def is_below(path, folders):
    return any(map(Path(path).is_relative_to, folders))


def surprises(found, contents, network):
    """Return a sentence for each thing in an inventory that a kind of sandbox is not meant to have."""
    own_servers = (SERVER_FILES, f"{X_SOCKETS}/X{found['display'][1:]}")
    named = [*contents.variables, *contents.inherited, *DESKTOP_VARIABLES, *SOUND_VARIABLES, *SET_BY_PROGRAMS]
    variables = {entry for process in found["processes"] for entry in process["variables"]}
    descriptors = {target for process in found["processes"] for target in process["descriptors"]}
    kinds = {
        "mount": [] if contents.has_owners_files else _unnamed_mounts(found["mounts"], contents, own_servers),
        "file": [
            path
            for path in found["files"]
            if not contents.has_owners_files or is_below(path, contents.empty_folders) or "private" in path
        ],
        "socket": [name for name, pid in found["sockets"].items() if _is_foreign(name, pid, own_servers)],
        "network socket": [] if network is DesktopNetwork.HOST else found["network"],
        "process": {process["name"] for process in found["processes"]} - OWN_PROGRAMS,
        "IPC object": [entry for entry in found["ipc"] if entry.split()[-1] != "0"],
        "key": found["keys"],
        "variable": [
            entry
            for entry in variables
            if MARKER in entry or not any(fnmatchcase(entry.partition("=")[0], name) for name in named)
        ],
        "descriptor": [
            target
            for target in descriptors
            if MARKER in target or not (target.startswith(ANONYMOUS) or is_below(target, _own_folders(contents)))
        ],
        "device": set(found["devices"]) - DEVICES,
        "terminal": set(found["terminals"]) - {"0"},
        "cookie": ["of another display"] * (found["cookies"] - 1),
    }
    return sorted(f"{kind}: {item}".replace(str(IPC_KEY), MARKER) for kind, items in kinds.items() for item in items)


def _own_folders(contents):
    homes = ["/home"] if contents.has_owners_files else [GUEST_HOME, GUEST_TRANSFERS]
    return [*SYSTEM_FOLDERS, *contents.empty_folders, *homes]


def _is_foreign(name, pid, own_servers):
    return MARKER in name or (pid == 0 and not is_below(name, own_servers))


def _unnamed_mounts(mounts, contents, own_servers):
    writable = {*contents.empty_folders, GUEST_HOME, GUEST_TRANSFERS}
    resolver = str(Path("/etc/resolv.conf").resolve())
    return [
        f"{path} ({access})"
        for path, access in mounts.items()
        if not (
            path in writable
            or is_below(path, ("/proc", "/dev"))
            or (access == "ro" and (path in {"/", resolver} or is_below(path, (*SYSTEM_FOLDERS, *own_servers))))
        )
    ]

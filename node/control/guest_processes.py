"""Recognises the programs of a fresh desktop, which run as the owner but are controlled by guests.

A sandbox can hide only the data directories that are known when it starts, so every control socket also checks its
caller. The mark is on the command lines of the processes that start the desktop. Orphans are adopted by one of them,
and from inside the sandbox the outermost can be neither seen nor changed.

/proc may hide those processes, as it does with `hidepid` and in the unit of earlier releases. So the desktop also gets
a hard limit of no file locks: Linux does not enforce it, every program inherits it, and only root can raise it.
"""

import os
import resource
from contextlib import suppress
from pathlib import Path
from typing import Final

FRESH_DESKTOP: Final = "lucid-fresh-desktop"
"""The argument that marks the processes that start a fresh desktop."""
LIMIT_MARK: Final = ("prlimit", "--locks=0", "--")
"""The prefix of the command that starts a fresh desktop."""
_RLIMIT_LOCKS: Final = 10
_ATTEMPTS: Final = 3


def is_guest_process(pid: int) -> bool:
    """Return whether a process runs on a fresh desktop other than this one's.

    One that has exited counts as such, and so does one of this user that cannot be inspected.
    """
    for _attempt in range(_ATTEMPTS):
        with suppress(ProcessLookupError):  # an ancestor has just exited, and its children have a new parent
            desktop, is_certain = _desktop_of(pid)
            if desktop is not None:
                return desktop != _desktop_of(os.getpid())[0]
            return not is_certain and _has_limit_mark(pid)
    return True


def _desktop_of(pid: int) -> tuple[int | None, bool]:
    """Return a process's outermost marked ancestor, if any, and whether all are visible. Raises ProcessLookupError."""
    desktop = None
    while pid:  # 0 stands for a process outside this PID namespace
        try:
            if FRESH_DESKTOP.encode() in Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0"):
                desktop = pid
            pid = int(Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1])
        except (FileNotFoundError, PermissionError):
            with suppress(PermissionError):
                os.kill(pid, 0)
            return desktop, False  # it exists, but /proc hides it
    return desktop, True


def _has_limit_mark(pid: int) -> bool:
    """Return whether a process of this user has the limit that this one lacks, or may. Raises ProcessLookupError."""
    with suppress(PermissionError):
        return resource.prlimit(pid, _RLIMIT_LOCKS)[1] == 0 != resource.getrlimit(_RLIMIT_LOCKS)[1]
    with suppress(PermissionError):
        os.kill(pid, 0)  # fails for another user's process, such as root's
        return True
    return False

"""Recognises the programs of a fresh desktop, which run as the owner but are controlled by guests.

A sandbox can hide only the data directories that are known when it starts, so every control socket also checks its
caller. The mark is on the command lines of the processes that start the desktop. Orphans are adopted by one of them,
and from inside the sandbox the outermost can be neither seen nor changed.
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

FRESH_DESKTOP: Final = "lucid-fresh-desktop"
"""The argument that marks the processes that start a fresh desktop."""
_ATTEMPTS: Final = 3


def is_guest_process(pid: int) -> bool:
    """Return whether a process runs on a fresh desktop other than this one's. One that has exited counts as such."""
    for _attempt in range(_ATTEMPTS):
        with suppress(ProcessLookupError):  # an ancestor has just exited, and its children have a new parent
            return (desktop := _desktop_of(pid)) is not None and desktop != _desktop_of(os.getpid())
    return True


def _desktop_of(pid: int) -> int | None:
    """Return the outermost marked ancestor of a process, if any. Raises ProcessLookupError."""
    desktop = None
    while pid:  # 0 stands for a process outside this PID namespace
        try:
            if FRESH_DESKTOP.encode() in Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0"):
                desktop = pid
            pid = int(Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1])
        except (FileNotFoundError, PermissionError):
            with suppress(PermissionError):
                os.kill(pid, 0)
            break  # it exists, but /proc hides the processes of other users
    return desktop

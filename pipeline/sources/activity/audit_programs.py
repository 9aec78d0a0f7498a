"""The programs that are started on a desktop, found by polling /proc.

Without privileges Linux reports no other process's `exec`, so a program that ends between two polls is missed, and the
audit trail says so. A desktop that Lucid starts itself is traced instead (pipeline.sources.activity.audit_trace). Only
a program's name is recorded, because its arguments can contain passwords. Source: proc(5).
"""

import os
import pwd
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import trio

POLL_S: Final = 0.25
FORKED_WITHOUT_EXEC: Final = 0x40
"""PF_FORKNOEXEC in the flags of /proc/PID/stat: the process is still a copy of its parent."""
DISPLAY_VARIABLES: Final = (b"DISPLAY", b"WAYLAND_DISPLAY", b"LUCID_DISPLAY")
"""The last has the real name of a display that a running sandbox of 0.7.0 shows under another."""

EventSink = Callable[..., None]
"""Called with the kind and the fields of each audit event."""


class _Process(NamedTuple):
    name: str
    parent: int
    has_own_program: bool
    started: int
    """The start time in clock ticks, which tells a process from an earlier one with its PID."""


def _read_process(pid: int) -> _Process | None:
    """Return a process's entry in /proc, or None if it has ended."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_bytes()
    except OSError:
        return None
    head, _, tail = stat.rpartition(b") ")  # the name may contain any byte
    fields = tail.split()
    name = head.partition(b"(")[2].decode(errors="backslashreplace")
    return _Process(name, int(fields[1]), not int(fields[6]) & FORKED_WITHOUT_EXEC, int(fields[19]))


def _pids() -> set[int]:
    return {int(name) for name in os.listdir("/proc") if name.isdigit()}


def _without_screen(display: bytes) -> bytes:
    """Return a display's name without the X screen number, which programs add or omit."""
    return display.rpartition(b".")[0] if b"." in display.partition(b":")[2] else display


class ProgramScanner:
    """Finds the programs that have started on one display since the last scan.

    All programs of `account` count, because another user's environment cannot be read.
    """

    def __init__(self, display: str, account: str = "") -> None:
        self._user = pwd.getpwnam(account).pw_uid if account else None
        name = _without_screen(os.fsencode(display))
        own = _displays(os.getpid())
        self._names = own if name in own else {name}  # a Wayland session and its Xwayland are one desktop
        self._earlier = _pids()
        self._reported = dict[int, tuple[str, int]]()

    def scan(self) -> list[tuple[str, int]]:
        """Return the name and PID of each new program."""
        running = _pids()
        self._earlier &= running
        self._reported = {pid: known for pid, known in self._reported.items() if pid in running}
        events = []
        for pid in sorted(running - self._earlier):
            process = _read_process(pid)
            if process is None or not process.has_own_program or process.parent == os.getpid():
                continue
            if self._reported.get(pid) != (process.name, process.started):
                self._reported[pid] = process.name, process.started
                if self._is_on_display(pid):
                    events.append((process.name, pid))
        return events

    def _is_on_display(self, pid: int) -> bool:
        """Return whether the nearest process that names a display names ours. `sudo` and `env -i` hide their own."""
        while (process := _read_process(pid)) is not None:
            if displays := _displays(pid):
                return not displays.isdisjoint(self._names)
            with suppress(OSError):
                if self._user is not None and os.stat(f"/proc/{pid}").st_uid == self._user:
                    return True
            pid = process.parent
        return False


def _displays(pid: int) -> set[bytes]:
    """Return the displays in a process's environment, if it can be read."""
    with suppress(OSError):
        variables = (entry.partition(b"=") for entry in Path(f"/proc/{pid}/environ").read_bytes().split(b"\0"))
        return {_without_screen(value) for name, _, value in variables if name in DISPLAY_VARIABLES and value}
    return set()


async def poll_programs(display: str, log: EventSink, *, wants_files: bool = False, account: str = "") -> None:
    """Log the programs that start on a display, until cancelled. `wants_files` only adds a gap for them."""
    scanner = ProgramScanner(display, account)
    if account:
        log("gap", source="programs", reason=f"programs that {account} starts outside this desktop are listed too")
    if wants_files:
        log("gap", source="files", reason="the desktop's programs cannot be traced")
    log("gap", source="programs", reason=f"a program that runs for less than {POLL_S} s can be missed")
    while True:
        await trio.sleep(POLL_S)
        for name, pid in await trio.to_thread.run_sync(scanner.scan):
            log("program", name=name, pid=pid)

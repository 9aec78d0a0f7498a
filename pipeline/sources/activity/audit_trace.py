"""The programs that a sandboxed desktop starts and the files that they open, as strace reports them.

    strace ── bubblewrap ── the desktop's programs
      └─ one line per successful call, on a pipe that only strace holds ──→ DesktopTrace ──→ audit events

strace runs outside the sandbox, so guests can neither see nor stop it, and the sandbox ends with it. A seccomp filter
stops programs only at the traced calls. Arguments and file contents never reach the pipe. Source: strace(1).
"""

import os
import re
from collections.abc import Callable
from typing import Final

import trio

from pipeline.sources.activity.audit_programs import EventSink

EVENT_RATE_MAX: Final = 200
"""The events of each kind that are logged in one second. Any more are only counted."""
REPEAT_S: Final = 60.0
"""The time during which a program's further opens of a file in the same mode are not logged."""
REMEMBERED: Final = 4_096
"""The number of programs and of recent opens that are kept in memory."""
KERNEL_FILES: Final = ("/proc/", "/sys/", "/dev/null", "/dev/tty", "/dev/pts/", "/dev/ptmx", "/dev/urandom")
SYSTEM_FILES: Final = (
    "/usr/",
    "/lib/",
    "/lib64/",
    "/snap/",
    "/var/cache/fontconfig/",
    "/etc/fonts/",
    "/etc/ld.so.",
    "/etc/locale.alias",
)
"""Libraries, fonts and the like, of which every program reads hundreds. Writes to them are logged."""

_TEXT: Final = rb"((?:\\x[0-9a-f]{2})*)"
_CALL: Final = re.compile(rb"(\d+)<" + _TEXT + rb"> +(\w+)\((.*)")
_PATH_ARGUMENT: Final = re.compile(rb'"' + _TEXT + rb'"')
_DESCRIPTOR: Final = re.compile(rb"\d+<" + _TEXT + rb">")
_WRITES: Final = re.compile(rb"O_WRONLY|O_RDWR|O_CREAT|O_TRUNC")
_READS_NO_DATA: Final = re.compile(rb"O_DIRECTORY|O_PATH")


def _text(escaped: bytes) -> str:
    """Decode a string in which strace has escaped every byte."""
    return bytes.fromhex(escaped.replace(b"\\x", b"").decode()).decode(errors="backslashreplace")


class DesktopTrace:
    """Turns the trace of a desktop into audit events. With `files`, it reports opened files as well as programs."""

    def __init__(self, *, files: bool, now: Callable[[], float] = trio.current_time) -> None:
        self.files = files
        self._now = now
        self.log: EventSink = lambda _kind, **_fields: None
        """Receives the events. Those from before the recording are discarded."""
        self._names = dict[int, str]()
        self._opened = dict[tuple[str, str, bool], float]()
        self._counts = dict[str, int]()
        """The number of events of each kind in this second."""

    def command(self) -> list[str]:
        """Return the command prefix that traces a command to standard error, which the command does not inherit."""
        calls = "execve,execveat" + (",?open,openat,?openat2,?creat" if self.files else "")
        output = ["-qq", "-z", "-y", "-Y", "-xx", "-s0", "-e", "signal=none", "-o", "/dev/stderr"]
        detached = ["sh", "-c", 'exec "$@" 2>/dev/null', "sh"]
        return ["strace", "-f", "--seccomp-bpf", "-e", f"trace={calls}", *output, *detached]

    async def read(self, pipe: trio.abc.ReceiveStream) -> None:
        """Log the events from strace's output until it ends. The desktop's programs wait while the pipe is full."""
        rest = b""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._count_seconds)
            async for data in pipe:
                *lines, rest = (rest + data).split(b"\n")
                for line in lines:
                    self.on_line(line)
            nursery.cancel_scope.cancel()
        self.end_second()
        for source in ("programs", "files") if self.files else ("programs",):
            self.log("gap", source=source, reason="strace has ended")

    async def _count_seconds(self) -> None:
        while True:
            await trio.sleep(1)
            self.end_second()

    def end_second(self) -> None:
        """Log how many events exceeded the limit, and start counting again."""
        for kind, count in self._counts.items():
            if count > EVENT_RATE_MAX:
                self.log("dropped", n=count - EVENT_RATE_MAX, source=f"{kind}s")
        self._counts.clear()

    def on_line(self, line: bytes) -> None:
        """Handle one line of strace's output."""
        if (call := _CALL.match(line)) is None:
            return
        pid = int(call[1])
        arguments, _, result = call[4].rpartition(b" = ")
        if call[3].startswith(b"execve"):
            self._on_program(pid, arguments)
        elif (opened := _DESCRIPTOR.match(result)) is not None and not _READS_NO_DATA.search(arguments):
            is_write = call[3] == b"creat" or _WRITES.search(arguments) is not None
            self._on_file(self._names.get(pid) or _text(call[2]), pid, _text(opened[1]), is_write=is_write)

    def _on_program(self, pid: int, arguments: bytes) -> None:
        # With an empty path, execveat runs the file behind its descriptor.
        paths = [*_PATH_ARGUMENT.findall(arguments)[:1], *_DESCRIPTOR.findall(arguments)]
        name = os.path.basename(_text(next(filter(None, paths), b"")))
        self._names[pid] = name  # strace goes on showing the name from before the call
        if len(self._names) > REMEMBERED:
            del self._names[next(iter(self._names))]
        self._emit("program", name=name, pid=pid)

    def _on_file(self, name: str, pid: int, path: str, *, is_write: bool) -> None:
        if not path.startswith("/") or path.startswith(KERNEL_FILES):
            return
        if not is_write and path.startswith(SYSTEM_FILES):
            return
        key = name, path, is_write
        if self._now() - self._opened.get(key, -REPEAT_S) < REPEAT_S:
            return
        if self._emit("file", name=name, pid=pid, path=path, write=is_write):
            self._opened[key] = self._now()
            if len(self._opened) > REMEMBERED:
                del self._opened[next(iter(self._opened))]

    def _emit(self, kind: str, **fields: object) -> bool:
        """Log an event unless its kind has reached the limit, and return whether it was logged."""
        self._counts[kind] = self._counts.get(kind, 0) + 1
        is_allowed = self._counts[kind] <= EVENT_RATE_MAX
        if is_allowed:
            self.log(kind, **fields)
        return is_allowed

    async def follow(self, log: EventSink) -> None:
        """Send the events to `log` until cancelled."""
        self._opened.clear()
        self.log = log
        try:
            await trio.sleep_forever()
        finally:
            self.end_second()

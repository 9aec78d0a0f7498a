"""Child processes that never outlive their parent, even if the parent is killed.

Linux sends the parent-death signal when the *thread* that forked the child exits, not the process. trio's
`open_process` forks in a worker thread, which exits after ten idle seconds and would take the child with it. Children
are therefore started inline, by the thread that runs trio (a fork takes 1-3 ms). `setpriv` from util-linux sets the
signal and then execs the program, so the PID is the program's own and no Python code runs between fork and exec.
"""

import os
import signal
import subprocess
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Final

import trio

from pipeline.linux_calls import pidfd_open

GRACE_S: Final = 2.0
"""Time that a child gets to exit before it is killed."""


@dataclass(frozen=True, slots=True)
class Child:
    """A running child process. `pidfd` becomes readable when it exits."""

    process: "subprocess.Popen[bytes]"
    pidfd: int

    @property
    def pid(self) -> int:
        return self.process.pid

    def signal(self, number: signal.Signals) -> None:
        """Send a signal. This does nothing if the child has already exited."""
        self.process.send_signal(number)

    async def wait(self) -> int:
        """Wait for the exit status, negative if a signal killed the child. Only one task may wait at a time."""
        if self.process.returncode is None:
            await trio.lowlevel.wait_readable(self.pidfd)
        return self.process.wait()


@asynccontextmanager
async def child(
    command: Sequence[str],
    *,
    stdout: int = subprocess.DEVNULL,
    stderr: int = subprocess.DEVNULL,
    pass_fds: Sequence[int] = (),
    ending: signal.Signals = signal.SIGKILL,
    grace_s: float = GRACE_S,
) -> AsyncIterator[Child]:
    """Run a command until the context exits.

    The child gets its own session, so Ctrl-C in a terminal reaches only the parent. It receives `ending` when the
    context exits or the parent dies. On exit it is also sent SIGKILL after `grace_s`, and is reaped.

    Raises FileNotFoundError if `setpriv` is missing. A missing program results in exit status 127.
    """
    process = subprocess.Popen(  # noqa: ASYNC220 - forked by this thread on purpose, see above
        ["setpriv", "--pdeathsig", ending.name.removeprefix("SIG"), "--", *command],
        stdin=subprocess.DEVNULL,
        stdout=stdout,
        stderr=stderr,
        pass_fds=pass_fds,
        start_new_session=True,
    )
    running = Child(process, pidfd_open(process.pid))
    try:
        yield running
    finally:
        with trio.CancelScope(shield=True):
            running.signal(ending)
            with trio.move_on_after(grace_s):
                await running.wait()
            running.signal(signal.SIGKILL)
            await running.wait()
        os.close(running.pidfd)

"""Ends all programs of a desktop where no cgroup does.

    owner ── supervisor (this module as a program) ── sandbox, if any ── session ── its bus and programs

The supervisor adopts orphans, so the programs remain its descendants however they detach themselves. It ends them when
the session ends or the owner does, even by SIGKILL. The desktop process of unattended access adopts orphans too. If
both have been killed, the programs are recognised by a variable that they have inherited.

A sandbox needs the supervisor too: bubblewrap's `--die-with-parent` has no effect while it is starting.
"""

import ctypes
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

from pipeline.child import GRACE_S, Child, child
from pipeline.programs import enter, python_command

DESKTOP_MARK: Final = "LUCID_DESKTOP"
_PR_SET_CHILD_SUBREAPER: Final = 36
_POLL_S: Final = 0.05


def supervised(command: Sequence[str], *, stdout: int, stderr: int) -> AbstractAsyncContextManager[Child]:
    """Run a session until the context exits. Nothing that it starts outlives the context or this process."""
    supervisor = python_command("node.virtual_desktops.processes", *command)
    # Killing the supervisor before `_end_all` has finished would release the programs.
    return child(supervisor, stdout=stdout, stderr=stderr, ending=signal.SIGTERM, grace_s=5 * GRACE_S)


async def run_supervised(command: Sequence[str], output: int) -> int:
    """Run a session until it and all that it has started have ended, and return its exit status."""
    async with supervised(command, stdout=output, stderr=output) as session:
        return await session.wait()


@contextmanager
def owning_descendants() -> Iterator[None]:
    """Adopt orphans during the block, and then end every descendant of this process."""
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    try:
        yield
    finally:
        _end_all(_descendants)


def reap_orphans() -> None:
    """Release the adopted processes that have exited."""
    with suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass


def end_marked(mark: str) -> None:
    """End the programs that a killed desktop has left behind. Blocks."""
    _end_all(partial(_marked, os.fsencode(f"{DESKTOP_MARK}={mark}")))


def _supervise(command: Sequence[str]) -> int:
    """Run a command until it exits or SIGTERM arrives, end all that it started, and return a status as a shell does."""
    awaited = {signal.SIGCHLD, signal.SIGTERM}
    signal.pthread_sigmask(signal.SIG_BLOCK, awaited)
    with owning_descendants():
        session = subprocess.Popen(
            ["setpriv", "--pdeathsig", "KILL", "--", "env", "--default-signal", *command],  # `env` unblocks the signals
            start_new_session=True,  # a program that signals its process group must not reach the supervisor
        )
        while signal.sigwait(awaited) == signal.SIGCHLD:
            while exited := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG):
                if exited.si_pid == session.pid:
                    return exited.si_status + (0 if exited.si_code == os.CLD_EXITED else 128)
    return 128 + signal.SIGTERM


def _end_all(find: Callable[[], set[int]]) -> None:
    """Ask processes to exit, and then kill those that remain or have been started meanwhile."""
    _send(find(), signal.SIGTERM)
    started = time.monotonic()
    while (remaining := find()) and (waited := time.monotonic() - started) < 2 * GRACE_S:
        if waited > GRACE_S / 2:
            _send(remaining, signal.SIGKILL)
        time.sleep(_POLL_S)
    _send(remaining, signal.SIGKILL)


def _send(processes: set[int], number: signal.Signals) -> None:
    for pid in processes:
        with suppress(ProcessLookupError, PermissionError):  # only systemd can end what sudo has started
            os.kill(pid, number)


def _descendants() -> set[int]:
    reap_orphans()
    parents = {pid: int(stat.rpartition(b")")[2].split()[1]) for pid, stat in _read_all("stat")}
    descendants, generation = set[int](), {os.getpid()}
    while generation := {pid for pid, parent in parents.items() if parent in generation} - descendants:
        descendants |= generation
    return descendants


def _marked(variable: bytes) -> set[int]:
    return {pid for pid, environment in _read_all("environ") if variable in environment.split(b"\0")}


def _read_all(name: str) -> Iterator[tuple[int, bytes]]:
    """Yield one file of /proc for each other process."""
    for pid in {int(entry) for entry in os.listdir("/proc") if entry.isdigit()} - {os.getpid()}:
        with suppress(OSError):  # it has exited, or is not ours to read
            if content := Path(f"/proc/{pid}/{name}").read_bytes():
                yield pid, content


if __name__ == "__main__":
    enter(_supervise, sys.argv[1:])

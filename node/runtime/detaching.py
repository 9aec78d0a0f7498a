"""Lets a command continue in the background once it has started, while its caller still sees how the start went."""

import os
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

from node.exits import DONE, UNAVAILABLE
from node.text.console import Console


def detach(console: Console, log: Path) -> Callable[[], None]:
    """Continue in a child process that has no terminal, and return the function that lets the caller go.

    Until that is called, `console` still prints to the caller, who gets the child's exit code if it ends. Then the
    caller gets 0, the output is dropped because it may hold secrets, and warnings and errors are appended to `log`.
    """
    sys.stdout.flush()
    sys.stderr.flush()
    log_fd = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    reading, writing = os.pipe()
    if child := os.fork():
        os.close(writing)
        _wait_for_start(child, reading)
    os.close(reading)
    os.setsid()
    signal.signal(signal.SIGHUP, signal.SIG_IGN)  # as under nohup, the command does not need anyone to read its output
    # Subprocesses must not inherit the caller's streams: a caller that reads them would wait until they all end.
    console.out, console.err = (
        os.fdopen(os.dup(stream.fileno()), "w", encoding=stream.encoding, errors=stream.errors)
        for stream in (console.out, console.err)
    )
    null = os.open(os.devnull, os.O_RDWR)
    for fd in range(3):
        os.dup2(null, fd)

    def release() -> None:
        os.dup2(null, console.out.fileno(), inheritable=False)
        os.dup2(log_fd, console.err.fileno(), inheritable=False)
        with suppress(BrokenPipeError):  # the caller was killed
            os.write(writing, b"\0")

    return release


def _wait_for_start(child: int, pipe: int) -> NoReturn:
    """Exit once the child has started or ended. The child does all the cleanup and logging of the command."""
    is_cancelled = False

    def cancel(_number: int, _frame: object) -> None:
        nonlocal is_cancelled
        if not is_cancelled:  # a second signal would abandon the child's cleanup
            is_cancelled = True
            os.kill(child, signal.SIGTERM)

    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, cancel)
    if os.read(pipe, 1) and not is_cancelled:
        os._exit(DONE)
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    os._exit(code if code > 0 else UNAVAILABLE)

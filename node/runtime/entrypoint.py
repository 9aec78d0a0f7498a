"""Start-up and shutdown of a program: every failure becomes one error message and an exit code.

Failures of the environment (a full disk, a closed pipe, Ctrl-C) exit with UNAVAILABLE. An unexpected exception is a
bug: it exits with CRASHED, which a script cannot mistake for a result, and its traceback is saved to a file.
"""

import errno
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from types import FrameType
from typing import Final

from node.exits import (
    UNAVAILABLE,
    CommandError,
    ErrorId,
    InternalError,
    UnavailableError,
    UsageError,
    reason,
)
from node.runtime.portability import IS_LINUX

ErrorReporter = Callable[[CommandError], None]
"""A callback that reports the error that ended the program."""
STOP_GRACE_S: Final = 30.0
"""Time for cleanup after SIGTERM or SIGHUP; well below the 90 s after which systemd sends SIGKILL by default."""
_STOP_SIGNALS: Final = [getattr(signal, name) for name in ("SIGTERM", "SIGHUP", "SIGBREAK") if hasattr(signal, name)]
"""Windows has no SIGHUP, and only Windows has SIGBREAK, for Ctrl-Break."""


def run(work: Callable[[], int], report: ErrorReporter, folders: Sequence[Path] = ()) -> int:
    """Run `work` and return its exit code. After a crash, the traceback goes to the first writable one of `folders`."""
    with suppress(KeyboardInterrupt), _handle_stop_signals(report):
        try:
            code = work()
        except SystemExit:
            _finish_output()
            raise
        except BaseException as error:
            failure = as_command_error(error, folders)
            code = failure.code
            if str(failure):
                with suppress(OSError, CommandError):  # if the message cannot be printed, the exit code must suffice
                    report(failure)
        return _finish_output() or code
    return UNAVAILABLE  # a signal arrived after the work, so its output may be incomplete


def explain(error: BaseException, folders: Sequence[Path] = ()) -> tuple[str, int]:
    """Return the message and the exit code for an exception."""
    failure = as_command_error(error, folders)
    return str(failure), failure.code


def as_command_error(error: BaseException, folders: Sequence[Path] = ()) -> CommandError:
    """Return the error that reports an exception. A closed pipe, as after `| head`, gets no message."""
    if isinstance(error, BaseExceptionGroup):
        error = error.subgroup(KeyboardInterrupt) or error
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    match error:
        case CommandError():
            return error
        case KeyboardInterrupt():
            return UnavailableError("interrupted", ErrorId.INTERRUPTED)
        case BrokenPipeError():
            return UnavailableError()
        case MemoryError():
            return UnavailableError(reason(OSError(errno.ENOMEM, "")))
        case EOFError():
            return UsageError("the input ended before an answer was given: type one, or pass it as an option")
        case PermissionError() if IS_LINUX and (foreign := _ownership_hint(error, folders)):
            return UnavailableError(foreign)
        case OSError():
            failure = UnavailableError(f"{error.filename}: {reason(error)}" if error.filename else reason(error))
            failure.__cause__ = error
            return failure
        case _:
            kind = type(error).__name__
            path = _save_traceback(error, folders)
            return InternalError(
                f"internal error ({kind}): the details are in {path}; please report this bug", ErrorId.INTERNAL_ERROR
            )


def _ownership_hint(error: OSError, folders: Sequence[Path]) -> str:
    """Return the fix if the error was caused by another user's file in the data directory, else an empty string."""
    from node.runtime.ownership import ownership_message

    for folder in folders:
        with suppress(OSError):
            if error.filename and Path(error.filename).is_relative_to(folder):
                path = Path(error.filename)
                return ownership_message(folder, path) if path.lstat().st_uid != os.geteuid() else ""
    return ""


def _save_traceback(error: BaseException, folders: Sequence[Path]) -> str:
    """Save a crash's traceback, without any of the data being processed, and return where it is."""
    import tempfile  # these imports take longer than most commands
    import traceback

    text = "".join([f"{sys.version}\n", *traceback.format_exception(error)])
    for folder in folders if IS_LINUX else ():  # elsewhere nothing is written to a data directory
        with suppress(OSError):
            flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW | os.O_CLOEXEC
            with os.fdopen(os.open(folder / "crash.txt", flags, 0o600), "w", encoding="utf-8") as out:
                out.write(text)
            return str(folder / "crash.txt")
    with suppress(OSError):
        fd, name = tempfile.mkstemp(prefix="lucid-crash-", suffix=".txt")
        with os.fdopen(fd, "w", encoding="utf-8") as out:
            out.write(text)
        return name
    sys.stderr.write(text)
    return "the lines above"


@contextmanager
def _handle_stop_signals(report: ErrorReporter) -> Iterator[None]:
    """Handle SIGTERM and SIGHUP like Ctrl-C, so work can clean up; a signal that nohup ignores stays ignored."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return

    def abandon() -> None:
        # Cleanup is waiting for a thread or a server. Every write is safe against a crash at any point, so exit now.
        with suppress(OSError, CommandError):
            report(as_command_error(KeyboardInterrupt()))
        os._exit(UNAVAILABLE)

    deadline = threading.Timer(STOP_GRACE_S, abandon)
    deadline.daemon = True
    is_stopping = False

    def end(_number: int, frame: FrameType | None) -> None:
        nonlocal is_stopping
        if is_stopping:  # timeout(1) and systemd send two signals in a row; the second must not interrupt the cleanup
            return
        is_stopping = True
        if signal.getsignal(signal.SIGTERM) is end:  # otherwise the command handles signals and sets its own deadline
            deadline.start()
        interrupt = signal.getsignal(signal.SIGINT)
        if callable(interrupt):
            interrupt(signal.SIGINT, frame)  # trio installs its own handler, which accepts no other number

    before = {number: signal.getsignal(number) for number in (signal.SIGINT, *_STOP_SIGNALS)}
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell starts background jobs with SIGINT ignored
    for number in _STOP_SIGNALS:
        if before[number] is signal.SIG_DFL:
            signal.signal(number, end)
    try:
        yield
    finally:
        deadline.cancel()
        for number, handler in before.items():
            if handler is not None:
                signal.signal(number, handler)


def open_streams() -> None:
    """Attach closed standard streams to /dev/null. Call it first, or the next open file takes their descriptors."""
    while (fd := os.open(os.devnull, os.O_RDWR)) < 3:
        os.set_inheritable(fd, True)
    os.close(fd)
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        if getattr(sys, name) is None:
            setattr(sys, name, os.fdopen(number, "w" if number else "r", closefd=False))
    for stream in (sys.stdout, sys.stderr):
        if (change := getattr(stream, "reconfigure", None)) is not None:
            change(errors="backslashreplace")  # for characters that the terminal's encoding cannot represent


def _finish_output() -> int:
    """Flush the output, and return UNAVAILABLE if that fails.

    A failed stream is redirected to /dev/null; otherwise Python would retry at exit and print its own error.
    """
    code = 0
    for stream in (sys.stdout, sys.stderr):
        try:
            stream.flush()
        except (OSError, ValueError):
            code = UNAVAILABLE
            with suppress(OSError, ValueError):
                os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())
    return code

"""How a program starts and ends whatever happens: with one sentence, and an exit code that says whose affair it is.

What the world does (a full disk, a closed pipe, Ctrl-C) ends with UNAVAILABLE. What nobody foresaw is a fault of the program: it
ends with CRASHED, which no script takes for an answer, and the details are kept in a file.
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

from node.exits import CRASHED, UNAVAILABLE, USAGE, CommandError, reason

Tell = Callable[[str, int], None]
"""Says why the program ends, and with which code."""
STOP_GRACE_S: Final = 30.0
"""Time for cleanup after SIGTERM or SIGHUP; well below the 90 s after which systemd sends SIGKILL by default."""


def run(work: Callable[[], int], tell: Tell, folders: Sequence[Path] = ()) -> int:
    """The exit code of the work. `folders` are looked at when it crashed: the first that takes a file gets the details."""
    with _ending_by_signals(tell):
        try:
            code = work()
        except SystemExit:
            _finish_output()
            raise
        except BaseException as error:
            sentence, code = explain(error, folders)
            if sentence:
                with suppress(OSError, CommandError):  # where nothing can be said any more the code has to do
                    tell(sentence, code)
        return _finish_output() or code


def explain(error: BaseException, folders: Sequence[Path] = ()) -> tuple[str, int]:
    """Why the program ends and with which code; nothing is said to who closed the pipe, having seen enough."""
    if isinstance(error, BaseExceptionGroup):
        error = error.subgroup(KeyboardInterrupt) or error
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    match error:
        case CommandError():
            return str(error), error.code
        case KeyboardInterrupt():
            return "interrupted", UNAVAILABLE
        case BrokenPipeError():
            return "", UNAVAILABLE
        case MemoryError():
            return reason(OSError(errno.ENOMEM, "")), UNAVAILABLE
        case EOFError():
            return "the input ended before there was an answer: type one, or give it as an option", USAGE
        case PermissionError() if foreign := _foreign(error, folders):
            return foreign, UNAVAILABLE
        case OSError():
            return f"{error.filename}: {reason(error)}" if error.filename else reason(error), UNAVAILABLE
        case _:
            kind, place = type(error).__name__, _kept(error, folders)
            return f"a fault of this program ({kind}); its details are in {place}: please report them", CRASHED


def _foreign(error: OSError, folders: Sequence[Path]) -> str:
    """How to give a home back, where another user's file in it is in the way."""
    from node.ownership import mend

    for folder in folders:
        with suppress(OSError):
            if error.filename and Path(error.filename).is_relative_to(folder):
                path = Path(error.filename)
                return mend(folder, path) if path.lstat().st_uid != os.geteuid() else ""
    return ""


def _kept(error: BaseException, folders: Sequence[Path]) -> str:
    """Where the details of a crash lie: how it came about, and nothing of what the program was working on."""
    import tempfile  # these take longer to load than most commands to run
    import traceback

    text = "".join([f"{sys.version}\n", *traceback.format_exception(error)])
    for folder in folders:
        with suppress(OSError):
            flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW | os.O_CLOEXEC
            with os.fdopen(os.open(folder / "crash.txt", flags, 0o600), "w") as out:
                out.write(text)
            return str(folder / "crash.txt")
    with suppress(OSError):
        fd, name = tempfile.mkstemp(prefix="lucid-crash-", suffix=".txt")
        with os.fdopen(fd, "w") as out:
            out.write(text)
        return name
    sys.stderr.write(text)
    return "the lines above"


@contextmanager
def _ending_by_signals(tell: Tell) -> Iterator[None]:
    """Handle SIGTERM and SIGHUP like Ctrl-C, so that the work can clean up; a signal that nohup ignores stays ignored."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return

    def abandon() -> None:
        # Cleanup is waiting for a thread or a server. Every write is safe against a crash at any point, so exit now.
        with suppress(OSError, CommandError):
            tell("interrupted", UNAVAILABLE)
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

    before = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)}
    signal.signal(signal.SIGINT, signal.default_int_handler)  # what a shell starts in the background ignores it
    for number in (signal.SIGTERM, signal.SIGHUP):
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
    """First of all: streams that were closed before the start lead nowhere; else the next file that is opened would take their place."""
    while (fd := os.open(os.devnull, os.O_RDWR)) < 3:
        os.set_inheritable(fd, True)
    os.close(fd)
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        if getattr(sys, name) is None:
            setattr(sys, name, os.fdopen(number, "w" if number else "r", closefd=False))
    for stream in (sys.stdout, sys.stderr):
        if (change := getattr(stream, "reconfigure", None)) is not None:
            change(errors="backslashreplace")  # a name or a sign that the terminal has no letters for


def _finish_output() -> int:
    """UNAVAILABLE where what was said did not reach anybody; Python would try again at its end, and fail in its own words."""
    code = 0
    for stream in (sys.stdout, sys.stderr):
        try:
            stream.flush()
        except (OSError, ValueError):
            code = UNAVAILABLE
            with suppress(OSError, ValueError):
                os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())
    return code

"""Stop a command cleanly when its terminal closes or it is asked to quit."""

import select
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TextIO


def is_ignored(number: signal.Signals) -> bool:
    """Return whether a signal is ignored, as SIGHUP is under nohup."""
    return signal.getsignal(number) is signal.SIG_IGN


def terminal_signals() -> list[signal.Signals]:
    """Return SIGHUP and SIGQUIT, except those that the command was started to ignore."""
    return [number for number in (signal.SIGHUP, signal.SIGQUIT) if not is_ignored(number)]


async def wait_disconnected(stream: TextIO) -> None:
    """Return once the terminal or pipe behind an output stream has closed. For a file this never happens."""
    import trio  # most commands do not need it, and it is slow to load

    with select.epoll() as poller:  # trio cannot wait for a hangup alone, but it can wait for this
        try:
            poller.register(stream.fileno(), 0)  # hangups and errors are always reported
        except (OSError, ValueError):
            await trio.sleep_forever()
        while not poller.poll(0):
            await trio.lowlevel.wait_readable(poller.fileno())


@contextmanager
def quit_as_terminate() -> Iterator[None]:
    """Handle SIGQUIT like SIGTERM. Its default action skips all cleanup and can dump unlocked keys to a core file."""
    is_main = threading.current_thread() is threading.main_thread()
    if not is_main or not hasattr(signal, "SIGQUIT") or signal.getsignal(signal.SIGQUIT) is not signal.SIG_DFL:
        yield
        return
    signal.signal(signal.SIGQUIT, lambda _number, _frame: signal.raise_signal(signal.SIGTERM))
    try:
        yield
    finally:
        signal.signal(signal.SIGQUIT, signal.SIG_DFL)

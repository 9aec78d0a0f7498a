"""Waiting for a file in a directory to be written, without polling. Source: inotify(7)."""

import ctypes
import os
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Final

import trio

_IN_CLOSE_WRITE: Final = 0x08
_IN_MOVED_TO: Final = 0x80
_READ_BYTES: Final = 4096


@contextmanager
def watch_writes(folder: Path, poll_s: float) -> Iterator[Callable[[], Awaitable[object]]]:
    """Yield a function that returns once a file in the directory may have been written since it last returned.

    If the kernel refuses to watch the directory, for example at the user's limit, the function waits for `poll_s`.
    """
    libc = ctypes.CDLL(None)
    fd = libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)

    async def written() -> None:
        await trio.lowlevel.wait_readable(fd)
        os.read(fd, _READ_BYTES)

    try:
        is_watched = fd >= 0 and libc.inotify_add_watch(fd, os.fsencode(folder), _IN_CLOSE_WRITE | _IN_MOVED_TO) >= 0
        yield written if is_watched else partial(trio.sleep, poll_s)
    finally:
        if fd >= 0:
            trio.lowlevel.notify_closing(fd)
            os.close(fd)

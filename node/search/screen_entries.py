"""Runs the process that reads the text in a video (pipeline.video.screen_text), and limits its share of the CPU."""

import json
import os
import signal
import sys
from collections.abc import Callable, Iterable
from contextlib import ExitStack, suppress
from typing import Final

import trio

from consensus.errors import LucidError
from node.net.nursery import bare_nursery
from pipeline.child import Child, child
from pipeline.video.clips import failure_reason

_RUN_S: Final = 0.05
"""How long the process runs at a time while its share is limited. It is shorter than the interval between frames."""
_CHECK_S: Final = 0.5


class ScreenReadingError(LucidError):
    """The process that reads a video has failed."""


async def read_screen(
    mp4: Iterable[bytes],
    start_ms: int,
    languages: str,
    cpu_share: Callable[[], float],
    on_text: Callable[[int, str], None],
) -> None:
    """Call `on_text` with the time and the new text of each frame that is examined. Raises ScreenReadingError."""
    with ExitStack() as stack:
        video, feed = _pipe(stack)
        results, output = _pipe(stack)
        messages = stack.enter_context(open(os.memfd_create("messages"), "w+b"))
        program = [sys.executable, "-P", "-m", "pipeline.video.screen_text"]
        arguments = [str(video.fileno()), str(start_ms), "+".join(languages.split())]
        os.set_blocking(video.fileno(), True)
        os.set_blocking(output.fileno(), True)
        async with child(
            ["env", "OMP_THREAD_LIMIT=1", "OPENBLAS_NUM_THREADS=1", *program, *arguments],
            stdout=output.fileno(),
            stderr=messages.fileno(),
            pass_fds=(video.fileno(),),
        ) as running:
            video.close()
            output.close()
            async with bare_nursery() as nursery:
                nursery.start_soon(_feed, mp4, feed)
                nursery.start_soon(_throttle, running, cpu_share)
                rest = b""
                async for data in results:
                    *lines, rest = (rest + data).split(b"\n")
                    for line in lines:
                        on_text(*json.loads(line))
                status = await running.wait()
                nursery.cancel_scope.cancel()
        if status:
            messages.seek(0)
            raise ScreenReadingError(failure_reason(messages.read(), status))


def _pipe(stack: ExitStack) -> tuple[trio.lowlevel.FdStream, trio.lowlevel.FdStream]:
    readable, writable = map(trio.lowlevel.FdStream, os.pipe())
    stack.callback(readable.close)
    stack.callback(writable.close)
    return readable, writable


async def _feed(mp4: Iterable[bytes], feed: trio.lowlevel.FdStream) -> None:
    with suppress(trio.BrokenResourceError):  # the exit status explains a broken pipe
        for part in mp4:
            await feed.send_all(part)
    feed.close()


async def _throttle(running: Child, cpu_share: Callable[[], float]) -> None:
    """Stop the process for most of the time while its share is below 1.

    A low priority is not enough: it counts only within one control group, and a recorder is often in another.
    """
    while True:
        share = cpu_share()
        await trio.sleep(_CHECK_S if share == 1 else _RUN_S)
        if share < 1:
            running.signal(signal.SIGSTOP)
            await trio.sleep(_RUN_S / share - _RUN_S)
            running.signal(signal.SIGCONT)

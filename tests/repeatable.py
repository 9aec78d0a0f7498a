"""Makes trio tests repeatable, by removing two sources of chance from the event loop.

An auto-jumping clock skips ahead whenever all tasks wait, which includes waiting for a worker thread. File access and
even binding a Unix socket use such threads, so the simulated time that they took would depend on the machine's load.
Here the clock stands still until the threads have finished.

trio also shuffles the tasks that are ready to run. Each test starts from the same seed, except under `./lucid fuzz`.

trio has no public hook for either, so tests/test_repeatable.py checks that both take effect.
"""

import os
import time
from typing import Final

import trio
import trio.testing

_THREAD_POLL_S: Final = 0.0002
_jump: Final = trio.testing.MockClock._autojump


def _jump_unless_threads_run(clock: trio.testing.MockClock) -> None:
    if trio.testing.active_thread_count():
        time.sleep(_THREAD_POLL_S)
    else:
        _jump(clock)


def hold_clock_for_threads() -> None:
    """Keep every auto-jumping clock from advancing while a worker thread runs."""
    trio.testing.MockClock._autojump = _jump_unless_threads_run


def seed_scheduler() -> None:
    """Reset the order in which trio runs tasks that are ready at the same time."""
    if "LUCID_FUZZ" not in os.environ:
        trio._core._run._r.seed(0)

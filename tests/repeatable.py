"""Makes tests repeatable, by removing three sources of chance from trio and Hypothesis.

An auto-jumping clock skips ahead whenever all tasks wait, which includes waiting for a worker thread. File access and
even binding a Unix socket use such threads, so the simulated time that they took would depend on the machine's load.
Here the clock stands still until the threads have finished.

trio also shuffles the tasks that are ready to run. Each test starts from the same seed.

Hypothesis draws some values from the constants of whichever project modules are imported, so its examples would depend
on the tests that ran earlier in the process, and would change with any edit to the source. Here it ignores them.

`./lucid fuzz` keeps the last two, because it looks for new cases. The libraries have no public hooks for any of this,
so tests/test_repeatable.py checks that each change takes effect.
"""

import os
import time
from typing import Final

import trio
import trio.testing
from hypothesis.internal.conjecture import providers
from hypothesis.internal.constants_ast import Constants

FUZZING: Final = "LUCID_FUZZ" in os.environ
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
    trio._core._run._r.seed(0)


def ignore_source_constants() -> None:
    """Make the examples of a property test depend only on that test."""
    no_constants = Constants()
    providers._get_local_constants = lambda: no_constants

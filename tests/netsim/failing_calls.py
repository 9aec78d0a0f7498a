"""Calls for the executor's tests. A child process imports them, so they cannot be part of a test module."""

import os
import signal
import time
from collections import Counter

from netsim.results.live import RunProgress


def half_done_until(path):
    """Report half of the work as done, and wait for a file. Return whether it appeared."""
    RunProgress(as_lines=True).report(0.5, "")
    deadline = time.monotonic() + 120
    while not path.exists() and time.monotonic() < deadline:
        time.sleep(0.05)
    return path.exists()


def run_block_unless(fatal_seed, seeds, _settings, *, has_replays):
    """Stand in for a block of clubs, one of which ends its process."""
    if fatal_seed in seeds:
        os.kill(os.getpid(), signal.SIGKILL)
    return [], Counter(clubs=len(seeds))

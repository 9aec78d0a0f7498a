"""A child that works gets more time than one that hangs. The children are real, and the clock is virtual."""

import os
import signal
import subprocess
from contextlib import contextmanager

import pytest
import trio

from pipeline.patience import SLOWDOWN, move_on_when_stalled

LOOP = "echo; while :; do :; done"


@contextmanager
def running(script):
    with subprocess.Popen(["sh", "-c", script], stdout=subprocess.PIPE, start_new_session=True) as process:
        try:
            process.stdout.readline()
            yield process
        finally:
            os.killpg(process.pid, signal.SIGKILL)


async def seconds_until_timeout(pid):
    start = trio.current_time()
    with move_on_when_stalled(4, pid):
        await trio.sleep_forever()
    return trio.current_time() - start


@pytest.mark.parametrize("script", [LOOP, f"({LOOP}) & wait"], ids=["child", "grandchild"])
async def test_working_process_gets_more_time_but_not_for_ever(script, autojump_clock):
    with running(script) as process:
        for pid in (process.pid, None):
            assert await seconds_until_timeout(pid) == pytest.approx(4 * SLOWDOWN, rel=0.1)


async def test_stopped_or_vanished_process_gets_no_more_time(autojump_clock):
    with running(LOOP) as process, running(LOOP):
        process.send_signal(signal.SIGSTOP)
        os.waitpid(process.pid, os.WUNTRACED)
        assert await seconds_until_timeout(process.pid) == 4
    assert await seconds_until_timeout(process.pid) == 4

"""Timeout handling for tests that hang inside `trio.run`.

The test is cancelled like any trio task, so its traceback shows where each task was waiting. On its own, pytest-timeout
raises wherever the main thread happens to be. Inside trio's event loop that leaves an unfinished run behind, which
makes the next test in the process fail.
"""

import signal

import trio

WINDING_UP_S = 60
"""Time that a cancelled test gets for its clean-up before pytest-timeout fails it."""


def cancel_first() -> None:
    """Make the alarm that pytest-timeout has just set cancel the trio run first, and fire again later."""
    last_resort = signal.getsignal(signal.SIGALRM)
    if not callable(last_resort):
        return  # pytest-timeout is using its thread method

    def ring(number: int, frame: object) -> None:
        if trio.lowlevel.in_trio_run():
            signal.signal(signal.SIGALRM, last_resort)
            signal.setitimer(signal.ITIMER_REAL, WINDING_UP_S)
            trio.lowlevel.current_trio_token().run_sync_soon(_cancel)
        else:
            last_resort(number, frame)  # type: ignore[arg-type]

    signal.signal(signal.SIGALRM, ring)


def _cancel() -> None:
    root = trio.lowlevel.current_root_task()
    assert root is not None
    root.child_nurseries[-1].cancel_scope.cancel(reason="the test did not end in time")  # the nursery of the main task

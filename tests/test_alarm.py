"""A test that times out is cancelled, reports where it was waiting, and does not affect the next test."""

import signal
from traceback import extract_tb

import pytest
import trio
from trio.testing import MockClock


async def stands_still() -> None:
    signal.raise_signal(signal.SIGALRM)  # pytest-timeout has set the handler for this test
    await trio.sleep_forever()


@pytest.mark.parametrize("clock", [None, MockClock()], ids=["time", "no time"])
def test_hanging_run_is_cancelled_and_next_run_is_unaffected(clock: MockClock | None) -> None:
    with pytest.raises(trio.Cancelled, match="the test did not end in time") as told:
        trio.run(stands_still, clock=clock)
    assert "stands_still" in [line.name for line in extract_tb(told.tb)]
    trio.run(trio.sleep, 0)


def test_timeout_outside_trio_fails_immediately() -> None:
    with pytest.raises(pytest.fail.Exception, match="Timeout") as told:
        signal.raise_signal(signal.SIGALRM)
    assert told.value.__context__ is None  # the runner announces the first error of a chain

"""Ctrl-C reaches both a demonstration and its recorder, and must count as one request."""

import io
import signal
from types import SimpleNamespace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from node.commands.desktop.record_terminal import _signals
from node.testbed.sharing_demo import _end
from node.text.console import Console


@pytest.fixture
def at_a_terminal():
    before = signal.signal(signal.SIGHUP, signal.SIG_DFL)
    yield
    signal.signal(signal.SIGHUP, before)


async def deliver(numbers, handler, *arguments):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(handler, *arguments)
        await wait_all_tasks_blocked()
        for number in numbers:
            signal.raise_signal(number)
            await wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()


@pytest.mark.usefixtures("at_a_terminal")
@pytest.mark.parametrize("direct", [[], [signal.SIGINT]], ids=["kill", "terminal"])
async def test_one_interrupt_seals_the_session(direct):
    forwarded, abandoning, recorder = [], trio.CancelScope(), SimpleNamespace(stop=trio.Event())
    sharing = SimpleNamespace(returncode=None, send_signal=forwarded.append)
    await deliver([signal.SIGINT], _end, sharing, trio.CancelScope())
    await deliver(direct + forwarded, _signals, recorder, abandoning, Console(err=io.StringIO()))
    assert (recorder.stop.is_set(), abandoning.cancel_called) == (True, False)

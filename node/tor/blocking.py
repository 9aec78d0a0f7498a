"""Waiting for tor to bootstrap, and a managed tor that a background thread supervises for a synchronous command."""

from collections.abc import Callable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import contextmanager
from threading import Event
from typing import Final

import trio

from node.exits import UnavailableError
from node.runtime.nursery import bare_nursery
from node.tor.interface import ManagedTor, Tor, TorLimits, TorOutdatedError, TorState
from node.tor.supervisor import NOT_STARTED, open_tor

BOOTSTRAP_TIMEOUT_S: Final = 300.0
"""Bootstrap timeout. A new tor must first download the relay list, which takes minutes over a bridge."""
FAILURE_CHECK_S: Final = 0.5


async def wait_bootstrapped(tor: Tor, report: Callable[[str], None], failure: Callable[[], str] = lambda: "") -> None:
    """Wait until tor has bootstrapped, passing progress to `report`. Raises UnavailableError.

    `failure` returns the reason why tor's supervisor has given up, if it has.
    """
    deadline = trio.current_time() + BOOTSTRAP_TIMEOUT_S
    reported = (-1, False)
    while (status := tor.status()).progress < 100:
        is_down = status.state is TorState.DOWN
        if reason := failure():
            raise UnavailableError(reason)
        if (is_down and status is not NOT_STARTED) or trio.current_time() >= deadline:
            raise UnavailableError(f"cannot connect to the Tor network: {status.reason}")
        if not is_down and (news := (status.progress, status.is_unreachable)) != reported:
            reported = news
            report(f"tor: {status.progress} %, {status.reason}")
        with trio.move_on_after(FAILURE_CHECK_S):
            await tor.changed(status)


@contextmanager
def run_tor_in_thread(mode: ManagedTor, limits: TorLimits, report: Callable[[str], None]) -> Iterator[None]:
    """Start tor and enter the block once it has bootstrapped, passing progress to `report`. Raises UnavailableError."""
    arrived = Future[None]()
    ended = Event()

    async def keep() -> None:
        async with open_tor(mode, limits) as tor:
            await wait_bootstrapped(tor, report)
            arrived.set_result(None)
            await trio.sleep_forever()

    async def until_ended() -> None:
        async with bare_nursery() as nursery:
            nursery.start_soon(keep)
            await trio.to_thread.run_sync(ended.wait, abandon_on_cancel=True)
            nursery.cancel_scope.cancel()

    with ThreadPoolExecutor(1) as thread:
        try:
            kept = thread.submit(trio.run, until_ended)
            if kept in wait((arrived, kept), return_when=FIRST_COMPLETED).done:
                kept.result()
            yield
        except TorOutdatedError as error:
            raise UnavailableError(str(error)) from error
        finally:
            ended.set()

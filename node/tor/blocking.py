"""A managed tor for synchronous commands. A background thread supervises it until the command ends."""

from collections.abc import Callable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import contextmanager
from threading import Event
from typing import Final

import trio

from node.exits import UnavailableError
from node.net.nursery import bare_nursery
from node.tor.interface import ManagedTor, TorLimits, TorOutdatedError, TorState
from node.tor.supervisor import open_tor

BOOTSTRAP_TIMEOUT_S: Final = 300.0
"""Bootstrap timeout. A new tor must first download the relay list, which takes minutes over a bridge."""


@contextmanager
def run_tor_in_thread(mode: ManagedTor, limits: TorLimits, report: Callable[[str], None]) -> Iterator[None]:
    """Start tor and enter the block once it has bootstrapped, passing progress to `report`. Raises UnavailableError."""
    arrived = Future[None]()
    ended = Event()

    async def keep() -> None:
        async with open_tor(mode, limits) as tor:
            status = await tor.changed(tor.status())
            deadline = trio.current_time() + BOOTSTRAP_TIMEOUT_S
            while status.progress < 100:
                if status.state is TorState.DOWN or trio.current_time() >= deadline:
                    raise UnavailableError(f"cannot connect to the Tor network: {status.reason}")
                report(f"tor: {status.progress} %, {status.reason}")
                with trio.move_on_at(deadline):
                    status = await tor.changed(status)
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

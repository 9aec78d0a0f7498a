"""Benchmark of the time to the first byte through an onion service on a private Tor network, and of fault recovery.

Each round creates a network in an empty directory, and two nodes with their own tor. The start-up stages add up to
`total`. The server then fails in three ways, each timed until the client has reconnected:

- killed: its tor is killed, and a new one publishes the onion service.
- moved: its connections stay open but silent, as when a machine changes networks or sleeps.
- elsewhere: its tor is frozen, and another machine publishes the onion service.
"""

import os
import secrets
import signal
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Final

import trio

from node.testbed.tor_network import tor_network
from node.tor.control import open_control
from node.tor.interface import ManagedTor, OnionService, Tor, TorLimits, TorState, TorStatus
from node.tor.onion import Onion
from node.tor.socks import DialFailedError
from node.tor.supervisor import open_tor
from tests.bench.measure import spread, table
from tests.node.tor.echo import echo_at, echoed
from tests.node.tor.road import road

LIMITS: Final = TorLimits()


class Laps:
    """A stopwatch with named laps."""

    def __init__(self) -> None:
        self.began = self.last = trio.current_time()
        self.seconds: dict[str, float] = {}

    def mark(self, name: str) -> None:
        """Record the time since the previous mark."""
        now = trio.current_time()
        self.seconds[name] = now - self.last
        self.last = now


async def _until(tor: Tor, holds: Callable[[TorStatus], bool]) -> None:
    status = tor.status()
    while not holds(status):
        status = await tor.changed(status)


async def _dial_until_echo(tor: Tor, onion: Onion, isolation: str) -> None:
    while True:
        try:
            async with await tor.dial(onion, 80, isolation) as stream:
                await echoed(stream)
                return
        except DialFailedError as failed:
            print(f"  retrying: {failed}", flush=True)


async def _signal(folder: Path, number: signal.Signals) -> None:
    async with open_control(folder / "control") as control:
        os.kill(int(await control.info("process/pid")), number)


async def _round(folder: Path) -> dict[str, float]:
    laps = Laps()
    async with tor_network(folder / "net") as net:
        laps.mark("network")
        async with (
            echo_at(folder / "echo") as target,
            road() as way,
            open_tor(ManagedTor(folder / "a", net.torrc + way.torrc), LIMITS) as server,
            open_tor(ManagedTor(folder / "b", net.torrc), LIMITS) as client,
        ):
            for tor in (server, client):
                await _until(tor, lambda status: status.progress == 100)
            laps.mark("bootstrapped")
            service = OnionService(secrets.token_bytes(32), {80: target})
            onion = await server.serve(service)
            laps.mark("published")
            await _dial_until_echo(client, onion, "a")
            laps.mark("dialled")
            laps.seconds["total"] = laps.last - laps.began
            await _dial_until_echo(client, onion, "a")
            laps.mark("dialled again")
            await _signal(folder / "a", signal.SIGKILL)
            laps.mark("")
            await _until(server, lambda status: status.state is not TorState.UP)
            await _until(server, lambda status: status.state is TorState.UP)
            laps.mark("killed: published")
            await _dial_until_echo(client, onion, "a")
            laps.mark("killed: dialled")
            way.leave()
            await _dial_until_echo(client, onion, "a")
            laps.mark("moved: dialled")
            await _signal(folder / "a", signal.SIGSTOP)
            async with open_tor(ManagedTor(folder / "c", net.torrc), LIMITS) as elsewhere:
                await elsewhere.serve(service)
                laps.mark("")
                await _dial_until_echo(client, onion, "a")
                laps.mark("elsewhere: dialled")
    return {name: seconds for name, seconds in laps.seconds.items() if name}


def main(_: Path, rounds: int) -> None:
    """Print the seconds of each stage."""
    seen = []
    for _number in range(rounds):
        with tempfile.TemporaryDirectory(prefix="tb") as folder:  # short, because socket paths are limited to 107 bytes
            seen.append(trio.run(_round, Path(folder)))
    table([("stage", "seconds"), *((name, spread([laps[name] for laps in seen])) for name in seen[0])])

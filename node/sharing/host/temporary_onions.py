"""Publishes a session's temporary onion addresses, with the tor that carries the session itself."""

import os
from contextlib import suppress
from functools import partial
from pathlib import Path

import trio

from node.control.client import ask
from node.exits import CommandError
from node.runtime.serving import BACKLOG
from node.sharing.calls import RENEW, RenewArguments
from node.sharing.circuits.addresses import Announce
from node.sharing.connections.entrance import Entrance
from node.sharing.links.circuit_gateway import CircuitGateway
from node.sharing.links.link_onion import LinkWatch, publish_link, publish_through
from node.tor.onion import onion_of, parse_onion
from node.tor.reachability import AddressState, Reachability
from node.transport.command_tor import CommandTor


class TemporaryOnions:
    """`lender` is the directory of the process that is asked for its tor, and `own` is used if that has none.

    The addresses lead to the loopback port `port`, or to that of `serve`.
    """

    def __init__(self, lender: Path, own: CommandTor | None, port: int = 0) -> None:
        self._lender = lender
        self._own = own
        self._port = port

    async def serve(self, entrance: Entrance, *, task_status: trio.TaskStatus[None]) -> None:
        """Accept additional circuits until cancelled."""
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1", backlog=BACKLOG)
        self._port = listener.socket.getsockname()[1]
        await CircuitGateway(entrance).run(listener, task_status=task_status)

    async def host(self, announce: Announce) -> None:
        """Keep a new address published until cancelled. Raises CommandError or OSError."""
        seed = os.urandom(32)

        def on_change(reachability: Reachability) -> None:
            if reachability.state is AddressState.REACHABLE and not watch.has_worked:
                announce(f"{onion_of(seed)}.onion")

        watch = LinkWatch(on_change)
        if self._own is None:
            await publish_through(self._lender, seed, self._port, watch, is_temporary=True)
        else:
            await publish_link(self._lender, self._own, seed, self._port, watch, is_temporary=True)

    async def close_circuits(self, host: str) -> None:
        """Close the circuits to an address, in whichever tor has published it."""
        onion = parse_onion(host)
        if self._own and (tor := self._own.started):
            await tor.close_circuits(onion)
        with suppress(CommandError, OSError):  # there need not be a lender
            call = partial(ask, self._lender, RENEW, RenewArguments(onion=onion))
            await trio.to_thread.run_sync(call, abandon_on_cancel=True)

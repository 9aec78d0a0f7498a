"""Publishing a link's onion service, with the daemon's tor if it has one and otherwise with the command's own."""

import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

import trio

from node.control.client import ask
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.exits import CommandError, UnavailableError, UsageError
from node.runtime.nursery import bare_nursery
from node.sharing.calls import LINK, RENEW, LinkArguments, RenewArguments
from node.sharing.links.link import PORT
from node.tor.external import ExternalTor
from node.tor.interface import OnionService, Tor
from node.tor.onion import Onion, onion_of
from node.tor.reachability import AddressState, Reachability, reachability_of
from node.transport.command_tor import CommandTor

WITHDRAW_S = 5.0
PROBE_REQUEST = b"?"


class LinkWatch:
    """The reachability of one address, whichever tor publishes it. `on_change` receives each new value."""

    def __init__(self, on_change: Callable[[Reachability], None]) -> None:
        self._on_change = on_change
        self._current = Reachability()
        self.has_worked = False
        self.request_probe: Callable[[], None] = lambda: None
        """Asks the tor that publishes the address to probe it."""

    def update(self, reachability: Reachability) -> None:
        """Take a tor's report. Once the address has worked, connecting again is part of an outage."""
        if self.has_worked and reachability.state is AddressState.CONNECTING:
            if self._current.state is AddressState.UNREACHABLE:
                return
            reachability = Reachability(AddressState.UNREACHABLE, "tor has stopped and is starting again")
        if reachability != self._current:
            self._current = reachability
            self._on_change(reachability)
        self.has_worked |= reachability.state is AddressState.REACHABLE


async def publish_link(
    home: Path, tor: CommandTor, seed: bytes, port: int, watch: LinkWatch, *, is_temporary: bool = False
) -> None:
    """Keep an onion service published that leads to a loopback port, until cancelled. Raises UnavailableError.

    If the daemon stops, the command's own tor takes over the address.
    """
    with suppress(CommandError, OSError):
        await publish_through(home, seed, port, watch, is_temporary=is_temporary)
    watch.update(Reachability())
    own, onion = await tor.start(), onion_of(seed)
    watch.request_probe = partial(own.request_probe, onion)
    await tor.connected(lambda _progress: watch.update(reachability_of(own.status(), onion)))

    async def report(reachability: Reachability) -> None:
        watch.update(reachability)

    await _serve(own, _service(seed, port, is_temporary=is_temporary), report)


def _service(seed: bytes, port: int, *, is_temporary: bool) -> OnionService:
    return OnionService(seed, {PORT: ("127.0.0.1", port)}, is_temporary=is_temporary)


async def _serve(tor: Tor, service: OnionService, report: Callable[[Reachability], Awaitable[None]]) -> None:
    onion, status, reported = onion_of(service.seed), tor.status(), None
    try:
        async with bare_nursery() as nursery:
            nursery.start_soon(tor.serve, service)
            while True:
                if (reachability := reachability_of(status, onion)) != reported:
                    reported = reachability
                    await report(reachability)
                status = await tor.changed(status)
    finally:
        with trio.CancelScope(shield=True), trio.move_on_after(WITHDRAW_S):
            await tor.withdraw(onion)


async def publish_through(home: Path, seed: bytes, port: int, watch: LinkWatch, *, is_temporary: bool = False) -> None:
    """Have the process whose control socket is in `home` publish the service while it can. Raises CommandError."""
    arguments = LinkArguments(seed=seed.hex(), port=port)
    if is_temporary:  # a daemon of an earlier release must still accept the link itself
        arguments["temporary"] = True
    ours, theirs = socket.socketpair()
    token = trio.lowlevel.current_trio_token()

    def request_probe() -> None:
        with suppress(OSError):  # the other process has ended, or has unread requests
            ours.send(PROBE_REQUEST, socket.MSG_DONTWAIT)

    def apply(update: dict[str, object]) -> None:
        problem = str(update.get("status", ""))
        if "state" in update:
            watch.request_probe = request_probe
            watch.update(Reachability(AddressState(str(update["state"])), problem))
        else:  # a daemon of 0.4.0 has only prose for outages, and would take a request for the end of the call
            is_published = update.get("published") or watch.has_worked
            watch.update(Reachability(AddressState.REACHABLE if is_published else AddressState.CONNECTING, problem))

    def progress(update: dict[str, object]) -> None:
        with suppress(trio.RunFinishedError):
            token.run_sync_soon(apply, update)

    def call() -> None:
        with theirs:
            ask(home, LINK, arguments, progress=progress, fd=theirs.fileno())

    with ours:
        await trio.to_thread.run_sync(call, abandon_on_cancel=True)


class LinkApi:
    """The call with which the daemon, or the listener of unattended access, lends its tor to a shared session."""

    def __init__(self, tor: Tor | None) -> None:
        self._tor = tor

    def register(self, control: ControlServer) -> None:
        """Register the handlers."""
        control.register(LINK, self.publish)
        control.register(RENEW, self.renew)

    async def renew(self, request: Request[RenewArguments]) -> NoFields:
        """Close the circuits to a temporary service, if this tor hosts it."""
        if self._tor is not None:
            await self._tor.close_circuits(Onion(request.args["onion"]))
        return {}

    async def publish(self, request: Request[LinkArguments]) -> NoFields:
        """Host an onion service until the caller closes its socket, which also happens if the caller is killed."""
        tor = self._tor
        if tor is None or isinstance(tor, ExternalTor):
            raise UnavailableError("this node has no tor that can create onion services")
        try:
            seed = bytes.fromhex(request.args["seed"])
            onion = onion_of(seed)
        except ValueError as error:
            raise UsageError("the argument seed must be 64 hex digits") from error
        port = request.args["port"]
        if not 0 < port < 1 << 16:
            raise UsageError("the argument port must be between 1 and 65535")
        caller = trio.SocketStream(trio.socket.from_stdlib_socket(socket.socket(fileno=request.take_fd())))

        async def report(reachability: Reachability) -> None:
            state, problem = reachability.state, reachability.problem
            await request.progress(
                {"state": state.value, "status": problem, "published": state is AddressState.REACHABLE}
            )

        async with caller, bare_nursery() as nursery:
            service = _service(seed, port, is_temporary=request.args.get("temporary", False))
            nursery.start_soon(_serve, tor, service, report)
            with suppress(trio.BrokenResourceError):
                while await caller.receive_some(1) == PROBE_REQUEST:
                    tor.request_probe(onion)
            nursery.cancel_scope.cancel()
        return {}

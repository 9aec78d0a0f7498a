"""Publishing a link's onion service, with the daemon's tor if it has one and otherwise with the command's own."""

import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

import trio

from node.command_tor import CommandTor
from node.control.client import ask
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.exits import CommandError, UnavailableError, UsageError
from node.net.nursery import bare_nursery
from node.sharing.calls import LINK, RENEW, LinkArguments, RenewArguments
from node.sharing.links.link import PORT
from node.tor.external import ExternalTor
from node.tor.interface import OnionService, Tor, TorState
from node.tor.onion import Onion, onion_of

WITHDRAW_S = 5.0
UNREACHABLE = "The link does not work yet, because Tor cannot be reached. "
RECOVERED = "Tor works again. A guest whose page does not reconnect should choose “New Tor circuit for this site”."


async def publish_link(
    home: Path,
    tor: CommandTor,
    seed: bytes,
    port: int,
    report: Callable[[str], None],
    reachable: Callable[[], None],
    *,
    is_temporary: bool = False,
) -> None:
    """Keep an onion service published that leads to a loopback port, until cancelled. Raises UnavailableError.

    `report` receives tor's progress and outages. If the daemon stops, the command's own tor takes over the address.
    """
    with suppress(CommandError, OSError):
        await publish_through(home, seed, port, report, reachable, is_temporary=is_temporary)
    own = await tor.connected(report, UNREACHABLE)

    async def published() -> None:
        reachable()

    async def tell(message: str) -> None:
        report(message)

    report("tor: publishing the link")
    await _serve(own, _service(seed, port, is_temporary=is_temporary), published, tell)


def _service(seed: bytes, port: int, *, is_temporary: bool) -> OnionService:
    return OnionService(seed, {PORT: ("127.0.0.1", port)}, is_temporary=is_temporary)


async def _serve(
    tor: Tor, service: OnionService, published: Callable[[], Awaitable[None]], tell: Callable[[str], Awaitable[None]]
) -> None:
    try:
        async with bare_nursery() as nursery:
            nursery.start_soon(_report_unreachable, tor, tell)
            await tor.serve(service)
            nursery.cancel_scope.cancel()
        await published()
        await _report_outages(tor, tell)
    finally:
        with trio.CancelScope(shield=True), trio.move_on_after(WITHDRAW_S):
            await tor.withdraw(onion_of(service.seed))


async def _report_unreachable(tor: Tor, tell: Callable[[str], Awaitable[None]]) -> None:
    """Report it once if the daemon's tor cannot connect to its network, since publishing then waits for ever."""
    status = tor.status()
    while not status.is_unreachable:
        status = await tor.changed(status)
    await tell(f"{UNREACHABLE}tor: {status.progress} %, {status.reason}")


async def _report_outages(tor: Tor, tell: Callable[[str], Awaitable[None]]) -> None:
    """Report each cause of an outage once, and the outage's end, until cancelled."""
    status, causes = tor.status(), set[str]()
    while True:
        if status.state in {TorState.DOWN, TorState.DEGRADED} and status.reason not in causes:
            causes.add(status.reason)
            await tell(f"Guests may be unable to connect: {status.reason}. The recording continues.")
        elif status.state is TorState.UP and causes:
            causes.clear()
            await tell(RECOVERED)
        status = await tor.changed(status)


async def publish_through(
    home: Path,
    seed: bytes,
    port: int,
    report: Callable[[str], None],
    reachable: Callable[[], None],
    *,
    is_temporary: bool = False,
) -> None:
    """Have the process whose control socket is in `home` publish the service while it can. Raises CommandError."""
    arguments = LinkArguments(seed=seed.hex(), port=port)
    if is_temporary:  # a daemon of an earlier release must still accept the link itself
        arguments["temporary"] = True
    ours, theirs = socket.socketpair()
    token = trio.lowlevel.current_trio_token()

    def progress(update: dict[str, object]) -> None:
        with suppress(trio.RunFinishedError):
            if update.get("published"):
                token.run_sync_soon(reachable)
            else:
                token.run_sync_soon(report, str(update["status"]))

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
            onion_of(seed)
        except ValueError as error:
            raise UsageError("the argument seed must be 64 hex digits") from error
        port = request.args["port"]
        if not 0 < port < 1 << 16:
            raise UsageError("the argument port must be between 1 and 65535")
        caller = trio.SocketStream(trio.socket.from_stdlib_socket(socket.socket(fileno=request.take_fd())))
        async with caller, bare_nursery() as nursery:
            status = tor.status()
            await request.progress({"status": f"tor: {status.progress} %, {status.reason or 'publishing the link'}"})
            nursery.start_soon(
                _serve,
                tor,
                _service(seed, port, is_temporary=request.args.get("temporary", False)),
                lambda: request.progress({"published": True}),
                lambda message: request.progress({"status": message}),
            )
            with suppress(trio.BrokenResourceError):
                await caller.receive_some(1)
            nursery.cancel_scope.cancel()
        return {}

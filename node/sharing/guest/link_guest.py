"""The guest's side of a link, for `connect LINK`: it needs no daemon, and signs with the node's own key."""

import json
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, contextmanager
from functools import partial
from typing import Final, NoReturn, cast

import trio
from trio_websocket import HandshakeError

from consensus.ids import Millis, Network
from consensus.signing import KeyPair
from node.exits import CheckFailedError, UnavailableError
from node.net.http import NoHttp, send_request
from node.net.websockets import wrap_client_stream
from node.runtime.nursery import bare_nursery
from node.sharing.calls import ConsentArguments
from node.sharing.guest.silence import SilenceLimit, WatchedStream
from node.sharing.guest.viewer import Visit
from node.sharing.guest.visit_file import VisitFile
from node.sharing.invitation import Invitation
from node.sharing.links.link import ACCESS_PATH, PORT, DeviceLink, Link
from node.sharing.links.link_handshake import GuestHandshake, LinkedDesktop
from node.sharing.links.sign_in_messages import SIGN_IN_BYTES_MAX, read_ticket, signed_request
from node.sharing.links.websocket_stream import WebSocketStream
from node.sharing.protocol import BadMessageError, SharingMessageKind
from node.tor.onion import BadOnionError, parse_onion
from node.tor.socks import DialFailedError
from node.transport.command_tor import CommandTor
from pipeline.proofs.delivery import ReceiptClaim, SeenFrames, receipt_message
from pipeline.proofs.manifest import consent
from pipeline.video.fmp4 import PIECE_BYTES_MAX

HANDSHAKE_S: Final = 60.0
UNUSED_S: Final = 30.0
"""Well within the time for which a desktop waits for HELLO."""
ADVICE: Final = "Check that it is still being shared, and that `share` has reported the link as reachable."
_SIGN_IN_ADVICE: Final = "check that it is on, that `lucid-node access` there shows this address, and any client key"


class _BrokenHandshakeError(UnavailableError):
    """The gateway was reached, but the circuit broke or went silent."""


@contextmanager
def _handshaking() -> Iterator[None]:
    try:
        with trio.fail_after(HANDSHAKE_S):
            yield
    except (HandshakeError, BadMessageError, ValueError, trio.BrokenResourceError, trio.TooSlowError) as error:
        raise _BrokenHandshakeError("the desktop did not complete the link's handshake") from error


@asynccontextmanager
async def _open_socket(
    dial: Callable[[], Awaitable[trio.SocketStream]], host: str, path: str, patience_s: Callable[[], float]
) -> AsyncIterator[WebSocketStream]:
    try:
        stream = WatchedStream(await dial(), patience_s)
    except DialFailedError as error:
        if isinstance(error.__cause__, OSError):  # no request has left this computer
            raise UnavailableError(f"this computer's tor does not answer ({error.__cause__.strerror})") from error
        raise UnavailableError(f"the link is unreachable: {error}") from error
    async with stream, bare_nursery() as nursery:
        with _handshaking():
            plain = cast(trio.SocketStream, stream)  # the library uses only the methods of any stream
            most = PIECE_BYTES_MAX + 5
            connection = await wrap_client_stream(nursery, plain, host, f"{path}/desk", max_message_size=most)
        nursery.start_soon(stream.ping_when_quiet, connection)
        async with WebSocketStream(connection) as socket:
            yield socket
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def open_temporary_circuit(
    tor: CommandTor, silence: SilenceLimit, temporary_address: Callable[[], Awaitable[str]]
) -> AsyncIterator[WebSocketStream]:
    """Open an additional circuit for a visit by invitation. Raises UnavailableError."""
    host = await temporary_address()
    try:
        dial = partial((await tor.onion_dialer(lambda _progress: None)).dial, parse_onion(host), PORT, host)
    except BadOnionError as error:
        raise UnavailableError(str(error)) from error
    async with _open_socket(dial, host, "", silence.seconds) as socket:
        yield socket


async def sign_in(
    link: DeviceLink, identity: KeyPair, dial: Callable[[], Awaitable[trio.SocketStream]]
) -> tuple[Link, str]:
    """Sign in to a machine with unattended access, with this node's key as the second factor.

    Return the link to a new visit, and this device's name. Raises UnavailableError, or CheckFailedError.
    """
    request = signed_request(link, identity)
    try:
        async with await dial() as stream:
            with trio.fail_after(HANDSHAKE_S):
                status, body = await send_request(stream, link.address, ACCESS_PATH, request, SIGN_IN_BYTES_MAX)
        if status == 403:
            raise CheckFailedError(str(json.loads(body)["error"]))
        return read_ticket(link.address, body)
    except DialFailedError as error:
        raise UnavailableError(f"the machine is unreachable ({error}): {_SIGN_IN_ADVICE}") from error
    except (NoHttp, ValueError, TypeError, KeyError, trio.BrokenResourceError, trio.TooSlowError) as error:
        raise UnavailableError("the machine did not complete the sign-in: try again") from error


class LinkConnector:
    """Opens authenticated streams to the desktop behind a link. `dial` reaches its gateway on a new circuit."""

    def __init__(self, link: Link, identity: KeyPair, dial: Callable[[], Awaitable[trio.SocketStream]]) -> None:
        self.link = link
        self.identity = identity
        self.silence = SilenceLimit()
        self._dial = dial
        self._handshake = GuestHandshake(link, identity)
        self._unused: WebSocketStream | None = None

    @asynccontextmanager
    async def identified(self) -> AsyncIterator[LinkedDesktop]:
        """Make the first handshake, on a second circuit if necessary: no viewer retries it. Raises as `open` does.

        During the block, a viewer that comes soon enough gets that stream, and so waits for no new circuit.
        """
        async with AsyncExitStack() as stack:
            try:
                self._unused, desktop = await stack.enter_async_context(self.open())
            except _BrokenHandshakeError:
                self._unused, desktop = await stack.enter_async_context(self.open())
            async with bare_nursery() as nursery:
                nursery.start_soon(self._close_unused)
                yield desktop
                self._unused = None
                nursery.cancel_scope.cancel()

    async def _close_unused(self) -> None:
        await trio.sleep(UNUSED_S)
        socket, self._unused = self._unused, None
        if socket is not None:
            await socket.aclose()

    @asynccontextmanager
    async def open_stream(self) -> AsyncIterator[trio.abc.Stream]:
        """Like `open`, but use the stream of `identified` if nothing else has."""
        unused, self._unused = self._unused, None
        if unused is not None:
            async with unused:
                yield unused
        else:
            async with self.open() as (socket, _):
                yield socket

    @asynccontextmanager
    async def open(self) -> AsyncIterator[tuple[WebSocketStream, LinkedDesktop]]:
        """Open a stream until the context exits. Raises UnavailableError, or CheckFailedError if it is refused."""
        async with self.open_socket() as socket:
            with _handshaking():
                desktop = await self._authenticate(socket)
            yield socket, desktop

    def open_socket(self, _temporary_address: object = None) -> AbstractAsyncContextManager[WebSocketStream]:
        """Open a WebSocket on a new circuit, without a handshake. Raises UnavailableError."""
        return _open_socket(self._dial, self.link.address, self.link.path, self.silence.seconds)

    async def _authenticate(self, socket: WebSocketStream) -> LinkedDesktop:
        await socket.send(SharingMessageKind.KEY, self._handshake.hello())
        kind, content = await socket.receive()
        if kind == SharingMessageKind.NO:
            raise CheckFailedError(str(json.loads(content)))
        reply, desktop = self._handshake.answer(content)
        await socket.send(SharingMessageKind.KEY, reply)
        return desktop


class LinkVisit(Visit):
    """A visit through a link. `desktop` is the result of a first handshake."""

    advice = f"{ADVICE} The viewer keeps retrying."

    def __init__(
        self,
        connector: LinkConnector,
        desktop: LinkedDesktop,
        print_line: Callable[..., None],
        *,
        name: str = "",
        file: VisitFile | None = None,
        several_circuits: bool = False,
    ) -> None:
        invitation = Invitation(desktop.owner, (), desktop.session, connector.link.secret, Millis(0))
        open_circuit = connector.open_socket if several_circuits else None
        super().__init__(
            _no_daemon,
            invitation,
            print_line,
            _no_daemon,
            name=name,
            file=file,
            open_circuit=open_circuit,
            silence=connector.silence,
        )
        self._connector = connector
        self.code = desktop.code

    def open_stream(self) -> AbstractAsyncContextManager[trio.abc.Stream]:
        """Open a stream through the link."""
        return self._connector.open_stream()

    async def sign_consent(self, terms: ConsentArguments) -> bytes:
        """Sign the recording notice with this node's key."""
        notice = consent(self._invitation.session, bytes.fromhex(terms["policy"]), Millis(terms["started"]))
        return self._connector.identity.sign("consent", Network(bytes.fromhex(terms["network"])), notice)

    async def sign_receipt(self, seen: SeenFrames, claim: ReceiptClaim) -> bytes:
        """Sign a view receipt with this node's key."""
        return self._connector.identity.sign(claim.domain, Network(bytes.fromhex(self._network)), receipt_message(seen))


def _no_daemon(*_arguments: object) -> NoReturn:
    raise UnavailableError("a link lasts for one session, so it offers no standing access")

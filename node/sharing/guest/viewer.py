"""The guest's side: serves the viewer page on 127.0.0.1 and relays between it and the remote desktop.

    browser ── http://127.0.0.1:PORT/TOKEN/ ──→ the page
            ── WebSocket ──→ Visit ── `visit` call ──→ the daemon ══→ the desktop

Another website may know the port, but not the token, and the browser reveals its origin. After a broken connection, the
page initiates the reconnect.
"""

import json
import secrets
import textwrap
import webbrowser
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager, suppress
from functools import partial
from typing import Final, NotRequired, Protocol, TypedDict

import trio
from trio_websocket import ConnectionClosed, ConnectionRejected, HandshakeError

from consensus.encoding import MalformedError
from consensus.ids import Network
from node.control.declaration import DaemonCall
from node.exits import CheckFailedError, CommandError
from node.net.http import HttpConnection, NoHttp, PrefixedStream
from node.net.websockets import wrap_server_stream
from node.runtime.log import EventLog
from node.runtime.nursery import bare_nursery
from node.runtime.serving import ConnectionServer
from node.sharing.calls import CONSENT, SEEN, ConsentArguments, SeenArguments
from node.sharing.circuits.guest_bundle import GuestBundle, OpenCircuit
from node.sharing.circuits.messages import FEATURE
from node.sharing.guest.conditions import Conditions
from node.sharing.guest.guest_files import FILES, GuestFiles
from node.sharing.guest.receipt_signer import COUNTERSIGN_S, ReceiptSigner
from node.sharing.guest.silence import SilenceLimit
from node.sharing.guest.visit_file import NO_STATEMENTS, VisitFile
from node.sharing.invitation import Invitation
from node.sharing.protocol import (
    GUEST_BYTES_MAX,
    BadMessageError,
    SharingMessage,
    SharingMessageKind,
)
from node.sharing.tunnels.tunnel import Arguments, DaemonCaller, Result, open_tunnel, tunnel_target
from node.sharing.view_receipts import ReceiptBudget
from node.sharing.viewer_file import send_viewer
from node.text.ordinary_text import clean_line
from pipeline.proofs.delivery import ReceiptClaim, SeenFrames
from pipeline.proofs.policy import Policy, verify_policy

CONNECTIONS_MAX: Final = 32
TRY_AGAIN: Final = 1013
REASON_BYTES_MAX: Final = 123
"""The maximum length of a WebSocket close reason."""
FROM_PAGE: Final = frozenset(
    {SharingMessageKind.RDP, SharingMessageKind.INPUT, SharingMessageKind.PASTE, SharingMessageKind.ASK}
    | {SharingMessageKind.OPTIONS, SharingMessageKind.CHAT, SharingMessageKind.RESIZE, SharingMessageKind.POINT}
)
DECLINED: Final = (
    "you did not agree to the policy of this desktop, so nothing was signed: connect again if you change your mind"
)
REPLACED: Final = 4000
"""The WebSocket close code for a page whose visit has moved to another tab."""
NOTICE: Final = (
    "Open this address in a browser to continue. "
    "The session is recorded. When you open it, your node signs that you were informed of this."
)
UNKNOWN: Final = (
    "this desktop's policy is not signed by its owner or does not match the session: ask the owner for a new invitation"
)
UNREACHABLE_ADVICE: Final = (
    "Check that it is still being shared, and that your node has joined the same network as its owner's "
    "(`lucid-node status`). The viewer keeps retrying."
)


Agree = Callable[[], Awaitable[str]]
"""Makes a reconnect agreement for this node, and returns the instructions to show to the guest."""


class TermsMessage(ConsentArguments):
    """The notice that a desktop asks its guest to sign."""

    signed: NotRequired[str]
    """The signed policy, in hex."""
    archives: NotRequired[list[str]]


class WelcomeMessage(TypedDict):
    """The fields of a desktop's admission that the guest's node reads."""

    network: str
    features: NotRequired[list[str]]


class RightsMessage(TypedDict):
    """The fields of a change of rights that the guest's node reads."""

    allowed: list[str]
    paused: NotRequired[bool]
    suspended: NotRequired[str]
    waiting: NotRequired[bool]
    expired: NotRequired[bool]
    tick: NotRequired[int]
    """For an RDP client: a number to return, which stands for a frame and so dates the input that follows."""


class Page(Protocol):
    """The connection to a guest's viewer."""

    async def get_message(self) -> str | bytes:
        """Return the viewer's next message. Raises ConnectionClosed at the end."""

    async def send_message(self, message: bytes, /) -> None:
        """Send a message from the desktop to the viewer."""


class Visit:
    """A guest's visit to a desktop, from the first connection until either side ends it."""

    way = b""
    """The suffix of the HELLO message, which selects the kind of viewer."""
    advice = UNREACHABLE_ADVICE
    waiting_advice = "The desktop appears in the viewer once they have."
    retry_advice = "Press Retry in the viewer."

    def __init__(
        self,
        ask: DaemonCaller,
        invitation: Invitation,
        print_line: Callable[..., None],
        agree: Agree,
        *,
        name: str = "",
        file: VisitFile | None = None,
        open_circuit: OpenCircuit | None = None,
        silence: SilenceLimit | None = None,
    ) -> None:
        self._open_circuit = open_circuit
        """Set if the visit may use several circuits."""
        self._silence = silence or SilenceLimit()
        self._may_spread = False
        self._ask = ask
        self._invitation = invitation
        self._print = print_line
        self._agree = agree
        self._token = secrets.token_urlsafe(16)
        self._port = 0
        self._network = ""
        self._reports_failure = True
        """Whether a failed connection is printed. Only the first is, and none after the guest was admitted."""
        self._sending = trio.Lock()
        self._page: Page | None = None
        self._files = GuestFiles(self.open_stream, self._send_to_page)
        self.name = name
        """The display name that the owner sees."""
        self.code = ""
        """The verification code, for a visit through a link."""
        self.file = file
        """Where the signed frames are saved, if anywhere."""
        self._newest = trio.CancelScope()
        self._one_page = trio.Lock()
        self._agreed_policy = ""
        self._is_waiting = False
        self._has_expired = False
        """Whether the desktop is about to end the connection only because a dialog was not answered in time."""
        self._has_sent_name = False
        self._receipts = ReceiptBudget()
        self.ended = trio.Event()
        self.agreed = trio.Event()
        self.refusal = ""
        """The reason why the visit was ended, usually as sent by the desktop."""

    @property
    def url(self) -> str:
        """The URL of the viewer page."""
        return f"http://127.0.0.1:{self._port}/{self._token}/"

    def announce(self) -> None:
        """Print the viewer's URL and the recording notice."""
        self._print(f"The desktop is at {self.url}", self.url)
        self._print(NOTICE)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Serve the page until cancelled."""
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1", backlog=CONNECTIONS_MAX)
        self._port = listener.socket.getsockname()[1]
        await ConnectionServer(EventLog(), CONNECTIONS_MAX).run(listener, self._serve, task_status=task_status)

    def open_stream(self) -> AbstractAsyncContextManager[trio.abc.Stream]:
        """Open a stream to the desktop. Raises CommandError."""
        return open_tunnel(self._ask, tunnel_target(self._invitation))

    async def sign_consent(self, terms: ConsentArguments) -> bytes:
        """Sign the recording notice with this node's key."""
        return bytes.fromhex((await self._call_daemon(CONSENT, terms))["signature"])

    async def sign_receipt(self, seen: SeenFrames, claim: ReceiptClaim) -> bytes:
        """Sign a view receipt with this node's key."""
        arguments = SeenArguments(
            session=seen.session.hex(),
            network=self._network,
            first=seen.first,
            last=seen.last,
            frames=seen.frames,
            digest=seen.digest.hex(),
        )
        if claim is ReceiptClaim.RECEIVED:
            arguments["received"] = True
        return bytes.fromhex((await self._call_daemon(SEEN, arguments))["signature"])

    async def _serve(self, stream: trio.SocketStream) -> None:
        with suppress(NoHttp, trio.BrokenResourceError):
            connection = HttpConnection(stream, GUEST_BYTES_MAX)
            while (request := await connection.head()) is not None:
                headers = {name.decode("ascii"): value.decode("latin-1") for name, value in request.headers}
                token, _, name = request.target.decode("ascii").removeprefix("/").partition("/")
                here = f"127.0.0.1:{self._port}"
                is_ours = headers.get("host") == here and headers.get("origin") in {None, f"http://{here}"}
                if not is_ours or not secrets.compare_digest(token, self._token):
                    await connection.answer(
                        403, b"this desktop is available only at the address that its guest was given\n"
                    )
                    return
                if name.startswith(FILES):
                    if not await self._files.serve(connection, request, name.removeprefix(FILES)):
                        return
                    continue
                while await connection.part():
                    pass
                if name == "desk" and headers.get("upgrade", "").lower() == "websocket":
                    await self._show(PrefixedStream(stream, connection.read))
                    return
                if name:
                    await connection.answer(404, b"there is no such page\n")
                    return
                if not await send_viewer(connection, request):
                    return

    async def _show(self, stream: PrefixedStream) -> None:
        """Serve one page's WebSocket, relaying to the desktop until either side closes."""
        with suppress(ConnectionClosed, ConnectionRejected, HandshakeError, trio.BrokenResourceError):
            async with bare_nursery() as nursery:
                asked = await wrap_server_stream(nursery, stream, max_message_size=GUEST_BYTES_MAX)
                self._page = page = await asked.accept()
                try:
                    is_replaced = await self._take_over(page)
                    await page.aclose(REPLACED if is_replaced else 1000)
                except CheckFailedError as error:
                    await self._leave(str(error), page)
                except (CommandError, BadMessageError, OSError) as error:  # the page retries
                    if self._reports_failure:
                        self._reports_failure = False
                        self._print(f"Cannot connect to the desktop: {error}. {self.advice}")
                    reason = textwrap.shorten(str(error), REASON_BYTES_MAX - 8, placeholder=" …")  # "…" has 3 bytes
                    await page.aclose(TRY_AGAIN, reason.encode()[:REASON_BYTES_MAX].decode(errors="ignore"))
                nursery.cancel_scope.cancel()

    async def _take_over(self, page: Page) -> bool:
        """Relay for this page instead of any earlier one. Return True if a later one has replaced it.

        The desktop permanently ends the older of two connections from one node, so the older one is closed here first.
        """
        self._newest.cancel()
        with trio.CancelScope() as scope:
            self._newest = scope
            async with self._one_page:
                await self._relay(page)
        return scope.cancelled_caught

    async def _from_page(
        self, data: bytes, page: Page, desktop: GuestBundle, signer: ReceiptSigner
    ) -> SeenFrames | None:
        """Handle a message from the viewer. If it ends a sequence of displayed frames, return them for signing."""
        kind = data[0]
        content = data[1:]
        if kind == SharingMessageKind.CONSENT:
            self.agreed.set()
        elif kind == SharingMessageKind.NO:
            await self._leave(DECLINED, page)
        elif kind == SharingMessageKind.HELLO:
            self.name = content.decode(errors="replace")
            await self._send_to_desktop(desktop, SharingMessage(SharingMessageKind.HELLO, content))
        elif kind == SharingMessageKind.SHOWN:
            await self._send_to_desktop(desktop, SharingMessage(SharingMessageKind.SHOWN, content[:4]))
            return signer.note_shown(content)
        elif kind in FROM_PAGE:
            if kind == SharingMessageKind.OPTIONS and b"delivery" in content:
                signer.expect_statements()
            await self._send_to_desktop(desktop, SharingMessage(SharingMessageKind(kind), content))
        return None

    async def _relay(self, page: Page) -> None:
        async with self.open_stream() as first, bare_nursery() as nursery:
            desktop = GuestBundle(first, nursery)
            self._is_waiting = self._has_expired = self._has_sent_name = self._may_spread = False
            send = partial(self._send_to_desktop, desktop)
            signer = ReceiptSigner(self._invitation.session, self.sign_receipt, send)
            if self.file:
                signer.expect_statements()

            async def finish() -> None:
                await signer.finish()
                nursery.cancel_scope.cancel()

            async def up() -> None:
                with suppress(trio.BrokenResourceError, ConnectionClosed):
                    while True:
                        data = await page.get_message()
                        ended = (
                            await self._from_page(data, page, desktop, signer)
                            if isinstance(data, bytes) and data
                            else None
                        )
                        if ended and self._receipts.spend(trio.current_time()):
                            nursery.start_soon(signer.send, ended)
                await finish()

            nursery.start_soon(up)
            nursery.start_soon(signer.run)
            with suppress(trio.BrokenResourceError):
                await self._send_to_desktop(
                    desktop, SharingMessage(SharingMessageKind.HELLO, self._invitation.secret + self.way)
                )
                async for message in desktop:
                    if message.kind is SharingMessageKind.FRAME:
                        signer.note_frame(message.content)
                    if message.kind is SharingMessageKind.AGAIN:
                        nursery.start_soon(self._accept_reconnect_offer, page)
                    else:
                        with suppress(ConnectionClosed):  # `up` finishes the connection
                            await self._from_desktop(message, page, desktop)
                    if message.kind is SharingMessageKind.DELIVERY:  # last, because it can end the connection
                        signer.note_statement(message.content)
                    if message.kind is SharingMessageKind.NO:
                        nursery.start_soon(finish)
            nursery.cancel_scope.cancel()

    async def _from_desktop(self, message: SharingMessage, page: Page, desktop: GuestBundle) -> None:
        self._save(message)
        match message.kind:
            case SharingMessageKind.TERMS:
                terms: TermsMessage = json.loads(message.content)
                if terms["session"] != self._invitation.session.hex():
                    raise CheckFailedError(
                        "this desktop asks for a signature for another session: ask its owner for a new invitation"
                    )
                conditions = self._conditions(terms)
                if (words := conditions.sentences()) and terms["policy"] != self._agreed_policy:
                    self.agreed = trio.Event()
                    for line in ("This desktop has a policy:", *(f"  {sentence}" for sentence in words)):
                        self._print(line)
                    await self.consent(conditions, page)
                    await self.agreed.wait()
                    self._agreed_policy = terms["policy"]
                signature = await self.sign_consent(terms)
                await self._send_to_desktop(desktop, SharingMessage(SharingMessageKind.CONSENT, signature))
                await self._send_name(desktop)  # the owner is asked about this guest at once
                return
            case SharingMessageKind.WELCOME:
                await self._welcomed(json.loads(message.content), page, desktop)
            case SharingMessageKind.RIGHTS:
                rights: RightsMessage = json.loads(message.content)
                self._note_admission(rights)
                await self._return_tick(rights, desktop)
            case SharingMessageKind.FRAME | SharingMessageKind.RDP if self._may_spread and self._open_circuit:
                desktop.spread(self._open_circuit)
            case SharingMessageKind.NO if self._has_expired:
                self._print(f"The connection has ended: {json.loads(message.content)}. {self.retry_advice}")
            case SharingMessageKind.NO:
                await self._leave(json.loads(message.content), page)
                return
            case _:
                pass
        await page.send_message(bytes((message.kind,)) + message.content)

    async def _welcomed(self, welcome: WelcomeMessage, page: Page, desktop: GuestBundle) -> None:
        self._network = welcome["network"]
        self._reports_failure = False
        self._may_spread = FEATURE in welcome.get("features", ())
        self._print("Connected. The session is recorded, and your node has signed the notice.")
        await self._send_name(desktop)
        if self.code:
            await page.send_message(bytes((SharingMessageKind.KEY,)) + json.dumps({"code": self.code}).encode())
        if self.file:
            if "delivery" not in welcome.get("features", ()):
                raise CheckFailedError(NO_STATEMENTS)
            await self._send_to_desktop(desktop, SharingMessage(SharingMessageKind.OPTIONS, b'["delivery"]'))

    async def _send_name(self, desktop: GuestBundle) -> None:
        if self.name and not self._has_sent_name:
            await self._send_to_desktop(desktop, SharingMessage(SharingMessageKind.HELLO, self.name.encode()))
        self._has_sent_name = True

    async def _return_tick(self, rights: RightsMessage, desktop: GuestBundle) -> None:
        if isinstance(tick := rights.get("tick"), int) and 0 <= tick < 1 << 32:
            with suppress(trio.BrokenResourceError):  # the desktop's last messages are still to be read
                await self._send_to_desktop(desktop, SharingMessage(SharingMessageKind.SHOWN, tick.to_bytes(4, "big")))

    def _note_admission(self, rights: RightsMessage) -> None:
        """Say when the guest starts and stops waiting. Only an admitted guest has rights."""
        was_waiting, self._is_waiting = self._is_waiting, rights.get("waiting", False)
        self._has_expired = rights.get("expired", False)
        if self._has_expired:
            self._is_waiting = False
        elif not self._is_waiting:
            if was_waiting:
                self._print("The owner has admitted you.")
            self._silence.is_paused = bool(rights.get("paused"))
            self._rights(rights)
        elif not was_waiting:
            self._print(f"Waiting for the owner to admit you. {self.waiting_advice}")

    def _save(self, message: SharingMessage) -> None:
        try:
            if self.file:
                self.file.add(message)
        except OSError as error:
            raise CheckFailedError(f"your copy cannot be written ({error.strerror}), so it ends here") from error

    def _rights(self, rights: RightsMessage) -> None:
        """Handle a change of rights. This does nothing here, because the page shows them itself."""

    async def _accept_reconnect_offer(self, page: Page) -> None:
        """Accept the owner's offer to let this guest join later sessions without an invitation."""
        try:
            sentence = await self._agree()
        except (CommandError, OSError) as error:
            sentence = (
                f"The desktop's owner offered to let you reconnect later, but the grant could not be created: {error}"
            )
        self._print(sentence)
        await page.send_message(bytes((SharingMessageKind.AGAIN,)) + json.dumps(sentence).encode())

    async def consent(self, conditions: Conditions, page: Page) -> None:
        """Ask the guest to accept the policy. `agreed` is set on acceptance."""
        await page.send_message(bytes((SharingMessageKind.TERMS,)) + conditions.for_viewer())

    def _conditions(self, terms: TermsMessage) -> Conditions:
        policy = self._policy(terms) if any(bytes.fromhex(terms["policy"])) else None
        return Conditions(policy, tuple(clean_line(str(name)) for name in terms.get("archives", ())))

    def _policy(self, terms: TermsMessage) -> Policy:
        """Return the policy. Raises CheckFailedError if it is not the one that the node would sign."""
        named = bytes.fromhex(terms["policy"])
        network = Network(bytes.fromhex(terms["network"]))
        try:
            return verify_policy(bytes.fromhex(terms["signed"]), named, self._invitation.host, network)
        except (KeyError, ValueError, MalformedError):
            raise CheckFailedError(UNKNOWN) from None

    async def _leave(self, why: str, page: Page) -> None:
        """End the visit permanently."""
        self.refusal = why
        self.ended.set()
        await page.send_message(bytes((SharingMessageKind.NO,)) + json.dumps(why).encode())

    async def wait_until_closed(self) -> None:
        """Wait until the connection of a visit that has ended has exchanged its last signatures."""
        with trio.move_on_after(COUNTERSIGN_S):
            async with self._one_page:
                pass

    async def _send_to_page(self, status: Mapping[str, object]) -> None:
        """Send a file transfer's status to the current page."""
        with suppress(ConnectionClosed):
            if self._page is not None:
                await self._page.send_message(bytes((SharingMessageKind.TRANSFER,)) + json.dumps(status).encode())

    async def _send_to_desktop(self, desktop: GuestBundle, message: SharingMessage) -> None:
        async with self._sending:
            await desktop.send_all(message.pack())

    async def _call_daemon(self, call: DaemonCall[Arguments, Result], args: Arguments) -> Result:
        return await trio.to_thread.run_sync(lambda: self._ask(call, args, None), abandon_on_cancel=True)


async def visit(one: Visit, *, browser: bool, stop: trio.Event) -> None:
    """Run a visit until `stop` is set or the owner ends it. In that case, raise CheckFailedError with the reason."""
    async with trio.open_nursery() as nursery:
        await nursery.start(one.run)
        one.announce()
        if browser:
            with suppress(webbrowser.Error):
                await trio.to_thread.run_sync(webbrowser.open, one.url, abandon_on_cancel=True)

        async def ending() -> None:
            await stop.wait()
            nursery.cancel_scope.cancel()

        nursery.start_soon(ending)
        await one.ended.wait()
        await trio.sleep(0.5)  # let the page show the reason
        await one.wait_until_closed()
        nursery.cancel_scope.cancel()
    if one.refusal:
        raise CheckFailedError(one.refusal)

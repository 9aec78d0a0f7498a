"""The `connect` action: visit a shared desktop by a link, an invitation or a reconnect grant."""

import os
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import trio

from consensus.ids import NodeId, SessionId
from consensus.records import pack
from node.control.client import NoDaemonError, answers, ask, start_hint
from node.control.declaration import DaemonCall
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.home.data_directory import Home, display
from node.network_spec.membership import no_network_error
from node.runtime.nursery import bare_nursery
from node.sharing.calls import AGREE, AgreeArguments
from node.sharing.guest.link_guest import ADVICE, LinkConnector, LinkVisit, open_temporary_circuit, sign_in
from node.sharing.guest.rdp_guest import RdpVisit
from node.sharing.guest.request import ConnectRequest, GrantAccess
from node.sharing.guest.silence import SilenceLimit
from node.sharing.guest.viewer import Visit, visit
from node.sharing.guest.visit_file import VisitFile
from node.sharing.invitation import Invitation
from node.sharing.links.link import PORT, DeviceLink, Link
from node.sharing.reconnecting.agreements import CHECK_INTERVAL_S, Agreements, GuestAgreement
from node.sharing.reconnecting.exchanges import ASK_ANOTHER, agree, redeem_agreement
from node.sharing.tunnels.tunnel import Arguments, DaemonCaller, Result, open_tunnel, tunnel_target
from node.text.console import format_time
from node.tor.transport import parse_multiaddr
from node.transport.command_tor import open_command_tor
from node.wallet.reconnect_phrase import new_phrase, pair
from node.wallet.vault import Secrets
from pipeline import durable
from pipeline.clock import wall_ms


@dataclass(frozen=True, slots=True)
class ConnectResult:
    """The desktop of a visit, and the local address at which it is served."""

    owner: NodeId
    session: SessionId
    code: str = ""
    """The verification code, for a visit through a link."""
    url: str = ""
    """The viewer's URL, or the host and port for an RDP client."""


class ConnectObserver:
    """An observer that ignores everything. Override the methods that you need."""

    def on_wait(self, message: str) -> None:
        """Receive what the visit is waiting for, such as tor."""

    def on_code(self, code: str) -> None:
        """Receive the verification code of a link, which the guest reads to the owner."""

    def on_ready(self, message: str, result: ConnectResult) -> None:
        """Receive the address at which the desktop can be opened."""

    def on_message(self, message: str) -> None:
        """Receive an event or an instruction for the guest."""

    async def attend(self, stop: trio.Event) -> None:
        """Run while the desktop is served. Setting `stop` ends the visit."""

    def on_saved(self, name: str, *, is_kept: bool) -> None:
        """Receive the outcome of `save`. The file is removed if no signed video has arrived."""


async def connect(
    home: Home,
    target: Link | DeviceLink | Invitation | GrantAccess,
    request: ConnectRequest,
    *,
    secrets: Secrets | None = None,
    observer: ConnectObserver | None = None,
    stop: trio.Event | None = None,
) -> ConnectResult:
    """Serve a desktop on this machine until `stop` is set. Only a link needs `secrets`; otherwise the daemon signs.

    Raises CommandError: CheckFailedError if the owner refuses or ends the visit.
    """
    request.check(target)
    guest = _Guest(home, request, observer or ConnectObserver(), stop or trio.Event())
    if not isinstance(target, Link | DeviceLink):
        return await guest.through_daemon(target)
    if secrets is None:
        raise UsageError("a visit through a link is signed with this node's key: pass `secrets`")
    return await guest.by_link(target, secrets)


def require_daemon(home: Home) -> None:
    """Raise CommandError unless this node is running in a network, as an invitation or a grant requires."""
    home.check()
    if not home.network.exists():
        raise no_network_error("connecting without a link")
    if not answers(home.path):
        raise UnavailableError(f"connecting requires your own node, which is not running: {start_hint(home)}")


@dataclass(frozen=True, slots=True)
class _Guest:
    home: Home
    request: ConnectRequest
    observer: ConnectObserver
    stop: trio.Event

    async def by_link(self, link: Link | DeviceLink, secrets: Secrets) -> ConnectResult:
        config = self.home.config()
        async with open_command_tor(self.home, config) as tor, AsyncExitStack() as stack:
            if isinstance(link, DeviceLink) and link.client_key:
                await (await tor.connected(self.observer.on_wait)).add_reader(link.onion, link.client_key)
            dialer = await tor.onion_dialer(self.observer.on_wait)
            self.observer.on_wait("Connecting to the link.")
            dial = partial(dialer.dial, link.onion, PORT, link.address)
            device = ""
            if isinstance(link, DeviceLink):
                link, device = await sign_in(link, secrets.identity, dial)
            connector = LinkConnector(link, secrets.identity, dial)
            try:
                desktop = await stack.enter_async_context(connector.identified())
            except UnavailableError as error:
                raise UnavailableError(f"{error}. {ADVICE}") from error
            if not device:
                self.observer.on_code(desktop.code)
            result = ConnectResult(desktop.owner, desktop.session, "" if device else desktop.code)
            named = replace(self, request=replace(self.request, name=self.request.name or device))
            create = partial(LinkVisit, connector, desktop, several_circuits=config.tor_several_circuits)
            return await named._stay(create, result, None)

    async def through_daemon(self, target: Invitation | GrantAccess) -> ConnectResult:
        await trio.to_thread.run_sync(require_daemon, self.home)
        if isinstance(target, GrantAccess):
            invitation, grant = await redeem_grant(target, self._ask), target.grant.agreement
        else:
            invitation, grant = target, None
        accept = partial(accept_grant, Agreements(self.home.agreements), self._ask, invitation)
        config = self.home.config()
        spreads = config.tor_several_circuits and any(map(parse_multiaddr, invitation.addresses))
        async with open_command_tor(self.home, config) as tor:
            silence = SilenceLimit()
            open_circuit = partial(open_temporary_circuit, tor, silence) if spreads else None
            kind = RdpVisit if self.request.rdp else Visit
            create = partial(kind, self._ask, invitation, agree=accept, open_circuit=open_circuit, silence=silence)
            return await self._stay(create, ConnectResult(invitation.host, invitation.session), grant)

    def _ask(self, call: DaemonCall[Arguments, Result], args: Arguments, fd: int | None) -> Result:
        try:
            return ask(self.home.path, call, args, fd=fd)
        except NoDaemonError as error:
            raise UnavailableError(str(error)) from error

    async def _stay(
        self, create: Callable[..., Visit], result: ConnectResult, grant: GuestAgreement | None
    ) -> ConnectResult:
        """Run a visit until it is stopped, the owner ends it, or its grant ends."""

        def announce(message: str, url: str = "") -> None:
            nonlocal result
            if url:
                result = replace(result, url=url)
                self.observer.on_ready(message, result)
            else:
                self.observer.on_message(message)

        opens_browser = self.request.browser and display() is not None and not self.request.rdp
        with self._saving(result) as file:
            current = create(announce, name=self.request.name or "", file=file)
            async with bare_nursery() as nursery:
                nursery.start_soon(self.observer.attend, self.stop)
                if grant is not None:
                    nursery.start_soon(self._leave_when_ended, grant, current)
                await visit(current, browser=opens_browser, stop=self.stop)
                nursery.cancel_scope.cancel()
        return result

    async def _leave_when_ended(self, grant: GuestAgreement, current: Visit) -> None:
        reason = await wait_until_ended(Agreements(self.home.agreements), grant)
        current.refusal = current.refusal or reason
        current.ended.set()

    @contextmanager
    def _saving(self, desktop: ConnectResult) -> Iterator[VisitFile | None]:
        """Create the visit file, if one is wanted, and remove it again if it stays empty."""
        if (name := self.request.save) is None:
            yield None
            return
        try:
            descriptor = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        except OSError as error:
            raise UnavailableError(f"{name} cannot be created ({error.strerror}): choose another for --save") from error
        with open(descriptor, "wb", buffering=0) as file:
            try:
                yield VisitFile(file, desktop.owner, desktop.session)
            finally:
                if is_kept := file.tell() > 0:
                    os.fsync(descriptor)
                    durable.sync_name(Path(name))
                else:
                    os.unlink(name)
                self.observer.on_saved(name, is_kept=is_kept)


async def accept_grant(agreements: Agreements, ask: DaemonCaller, invitation: Invitation) -> str:
    """Accept the host's offer of a reconnect grant, and return the instructions for the guest."""

    async def sign(agreement: GuestAgreement) -> bytes:
        arguments = AgreeArguments(agreement=pack(agreement).hex())
        return bytes.fromhex((await trio.to_thread.run_sync(lambda: ask(AGREE, arguments, None)))["signature"])

    key = os.urandom(32)
    phrase = new_phrase()
    keys = await trio.to_thread.run_sync(pair, key, phrase)
    async with open_tunnel(ask, tunnel_target(invitation) | {"again": True}) as stream:
        signed = await agree(stream, invitation.host, keys.public, key, sign)
    agreements.save(signed, wall_ms())
    until = format_time(signed.agreement.until)
    return f"You may reconnect until {until} with `lucid-node connect --grant` and this phrase; write it down: {phrase}"


async def redeem_grant(access: GrantAccess, ask: DaemonCaller) -> Invitation:
    """Get a new invitation from the host. Raises CommandError."""
    agreement = access.grant.agreement
    keys = await trio.to_thread.run_sync(pair, access.grant.key, access.phrase)
    if keys.public != agreement.entry:
        raise CheckFailedError(
            "this is not the phrase that you wrote down when you accepted the grant; nothing was sent"
        )
    async with open_tunnel(ask, {"node": agreement.host.hex(), "session": bytes(32).hex(), "again": True}) as stream:
        return await redeem_agreement(stream, agreement, keys)


async def wait_until_ended(agreements: Agreements, agreement: GuestAgreement) -> str:
    """Wait until a reconnect grant is revoked on this node or expires, and return the reason to show to the guest."""
    while agreements.is_valid(agreement.name, wall_ms()):  # noqa: ASYNC110 - another process removes the file
        await trio.sleep(CHECK_INTERVAL_S)
    if wall_ms() > agreement.until:
        return f"this grant expired on {format_time(agreement.until)}: {ASK_ANOTHER}"
    return f"you have revoked this grant: {ASK_ANOTHER}"

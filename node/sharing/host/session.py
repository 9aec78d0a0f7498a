"""The host of one shared session: builds its parts, and runs their tasks while the desktop is recorded."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from math import inf
from pathlib import Path
from typing import Final

import trio

from consensus.ids import Millis, NodeId
from consensus.records import pack
from consensus.signing import KeyPair
from node.alerts import queue_alert
from node.alerts.anomalies import RefusedGuests
from node.control.client import ask
from node.exits import CheckFailedError, CommandError, UnavailableError
from node.home.data_directory import TRANSFERS_ON_DESKTOP, Home, display, downloads
from node.net.multiaddrs import encode_multiaddr
from node.overlay.kademlia.rendezvous import REPUBLISH_CHECK_MS
from node.sessions.archive.links import ArchiveLinks
from node.sessions.recording.recorder import Recorder
from node.sharing.calls import AGREE, MEET, AgreeArguments, MeetArguments
from node.sharing.circuits.addresses import TemporaryAddresses
from node.sharing.connections.entrance import Entrance, serve_guest
from node.sharing.connections.guest_messages import handle_message
from node.sharing.connections.guest_rights import GuestChannel
from node.sharing.files.shared_folder import SharedFiles
from node.sharing.host.calls import ADDRESSES, InvitationText
from node.sharing.host.closing import warn_before_closing
from node.sharing.host.desktop import SharedDesktop
from node.sharing.host.device_visit import DeviceVisit
from node.sharing.host.host_commands import HostCommandHandler
from node.sharing.host.link_offer import LinkOffer
from node.sharing.host.links import LinkSharing
from node.sharing.host.observer import IssuedInvitation, ShareObserver
from node.sharing.host.owner_view import NO_DISPLAY, OwnerView
from node.sharing.host.portal_consent import PortalConsent
from node.sharing.host.rdp_host import RdpServer
from node.sharing.host.request import FPS, ShareRequest
from node.sharing.host.sockets import accept_guests, serve_owner
from node.sharing.host.takeover import take_over_display, takeover_reason
from node.sharing.host.temporary_onions import TemporaryOnions
from node.sharing.indicator.view import SharedArea
from node.sharing.input.devices import Devices
from node.sharing.invitation import Invitation
from node.sharing.policies.policy import UNRESTRICTED
from node.sharing.protocol import AGAIN, GUESTS, OWNER
from node.sharing.reconnecting.agreements import Agreements, GuestAgreement
from node.sharing.reconnecting.exchanges import ReconnectEndpoint
from node.transport.command_tor import CommandTor
from node.virtual_desktops.application.supervision import SoleApplication, supervise
from node.virtual_desktops.resizing import DisplayResizer
from node.virtual_desktops.sandbox.contents import GUEST_TRANSFERS, DesktopNetwork
from node.wallet.passphrases import vault_bytes
from node.wallet.vault import needs_passphrase
from pipeline.child import child
from pipeline.programs import python_command
from pipeline.proofs.link_guests import link_guest_incident, link_guests
from pipeline.proofs.manifest import Opening, Role, new_note
from pipeline.proofs.policy import extract_policy
from pipeline.proofs.rights import known_rights
from pipeline.proofs.wording import ONE_APPLICATION
from pipeline.sealing.participants import save_link_guests, save_notes, save_participants
from pipeline.sources.activity.audit_trace import DesktopTrace
from pipeline.sources.x11.selection import window_id

FIRST_SIZE_S: Final = 3.0
"""How long a recording that starts with its guest waits for the size of that guest's window. A phone sends none."""


@dataclass(frozen=True, slots=True)
class SharedDisplay:
    """The display that is shared, with the services of a virtual one."""

    name: str
    rdp: RdpServer | None = None
    resizer: DisplayResizer | None = None
    trace: DesktopTrace | None = None
    application: SoleApplication | None = None
    transfers: Path | None = None
    """The directory for uploads and downloads that its sandbox shows."""
    network: DesktopNetwork | None = None
    """What the programs of a desktop that was started for this session can connect to."""

    @property
    def reach(self) -> tuple[str, str] | None:
        """The kind and the network of such a desktop."""
        return ("isolated" if self.transfers else "fresh", self.network.value) if self.network else None


@dataclass(frozen=True, slots=True)
class HostContext:
    """What the host has before the recording starts."""

    home: Home
    identity: KeyPair
    request: ShareRequest
    display: SharedDisplay
    tor: CommandTor
    observer: ShareObserver
    on_invitation: Callable[[IssuedInvitation], object]
    device: DeviceVisit | None = None


class SharingHost:
    """Serves the guests and the owner of one session. `folder` is the session's journal directory."""

    def __init__(
        self, context: HostContext, recorder: Recorder, opening: Opening, folder: Path, devices: Devices
    ) -> None:
        self._context = context
        self._recorder = recorder
        self._opening = opening
        self._folder = folder
        self._addresses: tuple[bytes, ...] = ()
        """The daemon's addresses, for invitations."""
        home, observer, rdp = context.home, context.observer, context.display.rdp
        desktop = self._desktop = self._create_desktop(devices)
        self._files = self._create_files()
        on_refused = RefusedGuests(recorder.now, partial(queue_alert, home)).note
        may_see_rdp = partial(desktop.wait_until_allowed, channel=GuestChannel.RDP)
        self._onions = self._create_onions() if home.config().tor_several_circuits else None
        self._entrance = Entrance(
            desktop,
            files=self._files,
            transfers_on_desktop=self._transfers_on_desktop(),
            identity=context.identity,
            admit_rdp=partial(rdp.admit, partial(handle_message, desktop), desktop.audit, may_see_rdp) if rdp else None,
            keep_participants=partial(save_participants, folder),
            mark_link_guest=self._mark_link_guest,
            on_refused=on_refused,
            has_application=context.display.application is not None,
            addresses=TemporaryAddresses(self._onions.host, self._onions.close_circuits) if self._onions else None,
        )
        is_link = context.request.link
        self._links = LinkSharing(self._entrance, context.identity, observer, context.device) if is_link else None
        self._reconnect = ReconnectEndpoint(
            opening,
            Agreements(home.agreements),
            self._sign_grant,
            self._readmit,
            recorder.now,
            self._report_event,
            on_refused=on_refused,
        )
        consent = self._consent = recorder.portal and PortalConsent(
            recorder.portal, desktop, recorder.seen, observer.say
        )
        self._commands = HostCommandHandler(
            desktop,
            self._reconnect,
            self._files,
            recorder,
            self._invite,
            observer.say,
            on_allow=consent.ask_if_needed if consent else lambda _rights: None,
            on_executed=partial(observer.on_command, opening.session),
        )

    def _create_desktop(self, devices: Devices) -> SharedDesktop:
        context, recorder = self._context, self._recorder
        return SharedDesktop(
            self._opening,
            recorder.steering,
            devices.injector,
            devices.clipboard,
            context.request.fps or FPS,
            recorder.now,
            self._report_event,
            recorder.participants,
            context.request.policy or UNRESTRICTED,
            extract_policy(recorder.notes) or b"",
            recorder.breach,
            archives=ArchiveLinks(context.home.archive).waiting_for(self._opening.session),
            refusals=devices.refusals,
            resize=context.display.resizer.request if context.display.resizer else None,
            on_used_up=lambda right: context.observer.say(f"`{right}` was allowed once, and has ended."),
            asks=context.request.admit == "ask",
        )

    def _create_onions(self) -> TemporaryOnions:
        context = self._context
        if context.device:  # the listener must see these circuits, or it would take the device for absent
            return TemporaryOnions(context.home.access_local, None, context.device.gateway_port)
        return TemporaryOnions(context.home.path, context.tor if context.request.link else None)

    def _create_files(self) -> SharedFiles:
        named, device = self._context.request.files, self._context.device
        lasting = device.transfers if device else self._context.display.transfers
        default = lasting or downloads() / f"lucid-{self._opening.session.hex()[:12]}"
        return SharedFiles(
            Path(named or default).absolute(),
            self._desktop,
            offers_folders=not named,  # an owner who names a directory does not expect its subdirectories to be shared
            room=device.upload_room if device else None,
            folder_on_desktop=Path(GUEST_TRANSFERS) if self._transfers_on_desktop() == TRANSFERS_ON_DESKTOP else None,
        )

    def _transfers_on_desktop(self) -> str:
        """Return where guests find their files. Only a device is told of a directory outside a sandbox."""
        if device := self._context.device:
            return device.transfers_on_desktop
        return TRANSFERS_ON_DESKTOP if self._context.display.transfers else ""

    async def run(self) -> None:
        """Accept guests' connections and the owner's commands until cancelled."""
        context, desktop, recorder = self._context, self._desktop, self._recorder

        def show_state() -> None:
            desktop.set_recording_state(is_paused=bool(recorder.paused), missing=recorder.figures.missing)

        try:
            with recorder.subscribe(
                on_frame=desktop.show, on_sound=desktop.sound, on_audit=desktop.process_audit, on_state=show_state
            ):
                self._allow_initial_rights()
                self._addresses, web_address = await trio.to_thread.run_sync(self._ask_addresses)
                async with trio.open_nursery() as nursery:
                    await self._store_notes()
                    await self._start_services(nursery)
                    offer = self._create_offer()
                    await self._take_display(nursery, offer, has_web_ui=web_address.startswith("http"))
                    if context.device:
                        self._expect_device(context.device)
                    else:
                        invitation = self._invite(Role.CLIENT)
                        if offer:
                            nursery.start_soon(offer.run, invitation)
                    if self._links:
                        nursery.start_soon(self._links.run, context.home, context.tor)
                    self._commands.print_hints()
                    nursery.start_soon(context.observer.attend, self._commands, recorder, web_address)
        finally:
            (self._folder / "display").unlink(missing_ok=True)

    def _allow_initial_rights(self) -> None:
        desktop, allowed = self._desktop, self._context.request.allow
        for right in dict.fromkeys((*allowed, *known_rights(desktop.policy.begin))):
            if refusal := desktop.grants.refusals.get(right):
                self._context.observer.warn(f"`{right}` cannot be allowed, because {refusal}")
            elif right in allowed:
                desktop.allow(right)

    async def _start_services(self, nursery: trio.Nursery) -> None:
        context, desktop, folder = self._context, self._desktop, self._folder
        if application := context.display.application:
            nursery.start_soon(supervise, application, desktop, context.observer.on_application_failed)
        if context.device.is_virtual if context.device else context.request.is_virtual:
            nursery.start_soon(partial(warn_before_closing, desktop, self._closes_at, is_application=bool(application)))
        if self._consent:
            nursery.start_soon(self._consent.follow)
        await nursery.start(accept_guests, partial(serve_guest, self._entrance), folder / GUESTS)
        if self._onions and not context.device:
            await nursery.start(self._onions.serve, self._entrance)
        if self._links is None:
            await nursery.start(accept_guests, self._reconnect.serve, folder / AGAIN)
            nursery.start_soon(self._publish_address)
        shown = context.display.name, bool(context.request.window), self._unused, context.display.reach
        await nursery.start(serve_owner, context.home, self._commands, folder / OWNER, *shown)
        nursery.start_soon(self._reconnect.watch, desktop.end)
        nursery.start_soon(desktop.monitor_guests)
        nursery.start_soon(desktop.share_clipboard, self._files.set_copied_image)
        nursery.start_soon(self._files.announce)
        nursery.start_soon(desktop.enforce_time_limits)
        nursery.start_soon(self._commands.confirmations.expire, context.observer.say)
        nursery.start_soon(self._close_when_stopped)
        nursery.start_soon(self._record_with_first_guest)

    async def _record_with_first_guest(self) -> None:
        """End the recorder's wait. A desktop that follows its guest's window then needs only one picture size."""
        desktop, resizer = self._desktop, self._context.display.resizer
        while not desktop.guests:
            await desktop.wait_changed()
        if resizer and desktop.has_working_guest():
            with trio.move_on_after(FIRST_SIZE_S):
                await resizer.applied.wait()
        self._commands.begin_recording()

    async def _open_chat(self) -> None:
        """Show the chat of the live page in the owner's browser."""
        page = f"/remote#chat-{self._opening.session.hex()[:12]}"
        async with child(python_command("node", "--home", self._context.home.path, "open", page)) as launcher:
            await launcher.wait()

    def _closes_at(self) -> float:
        device, duration = self._context.device, self._context.request.duration
        return device.closes_at() if device else self._opening.started + 1000 * (duration or inf)

    def _create_offer(self) -> LinkOffer | None:
        context, links = self._context, self._links
        if not (links and context.request.copy_link and context.request.display):
            return None
        has_passphrase = needs_passphrase(vault_bytes(context.home))
        return LinkOffer(self._commands, context.display.name, has_passphrase=has_passphrase)

    async def _take_display(self, nursery: trio.Nursery, offer: LinkOffer | None, *, has_web_ui: bool) -> None:
        """End the sessions that this one replaces, and show its indicator on the owner's own display."""
        context = self._context
        request, observer = context.request, context.observer
        if context.device and request.admit == "ask":
            nursery.start_soon(self._take_over_when_admitted)
        else:
            self._take_over()
        if context.device and context.device.is_virtual:
            return
        if name := request.display or display():
            monitor, window = self._recorder.monitor, self._recorder.window
            if has_web_ui and not context.device:  # an absent owner's browser must not open for a visitor
                self._commands.open_chat = partial(nursery.start_soon, self._open_chat)
            view = OwnerView(
                self._commands,
                name,
                observer.say,
                observer.warn,
                blocks_input=self._recorder.portal is not None,
                stays=request.indicator or offer is not None,
                area=None if request.is_virtual else SharedArea(monitor, window_id(window) if window else 0),
                offer=offer,
            )
            await nursery.start(view.run)
            if context.device and not view.has_indicator:
                raise UnavailableError(
                    "this desktop cannot show the indicator, without which nobody may visit it unattended: "
                    "turn on Xwayland"
                )
        elif request.indicator:
            observer.say(NO_DISPLAY)

    async def _take_over_when_admitted(self) -> None:
        while not self._desktop.guests:
            await self._desktop.wait_changed()
        self._take_over()

    def _take_over(self) -> None:
        context = self._context
        for older in take_over_display(context.home, self._folder, context.display.name, alone=context.request.alone):
            context.observer.say(f"Ending session {older.hex()[:12]}, which you shared earlier. Its recording is kept.")

    async def _close_when_stopped(self) -> None:
        recorder = self._recorder
        with recorder.hold_trail():  # for the guests' last receipts, and the bytes of interrupted transfers
            await recorder.stop.wait()
            portal = recorder.portal
            interruption = portal.interruption if portal and portal.ended.is_set() else ""
            device = self._context.device
            failure = device.no_space_ending if device and recorder.is_out_of_space else recorder.failure
            reason = str(recorder.breached or "") or interruption or takeover_reason(self._folder) or failure
            await (self._desktop.close(f"the session is over: {reason}") if reason else self._desktop.close())
            await self._entrance.streams.drain()

    def _report_event(self, kind: str, **fields: object) -> None:
        self._recorder.log_event(kind, **fields)
        self._context.observer.on_event(kind, fields)

    def _mark_link_guest(self, guest: NodeId) -> None:
        recorder = self._recorder
        if guest not in (marked := link_guests(recorder.notes)):
            save_link_guests(self._folder, [*marked, guest])
            recorder.notes.append(link_guest_incident(guest, recorder.now()))

    # ------------------------------------------------------------------ invitations

    def _invite(self, role: Role) -> str:
        """Create a link or an invitation for the owner to pass on, and return its text."""
        if self._context.device:
            raise CheckFailedError("a device's visit admits nobody else: add a device, or start `lucid-node share`")
        secret, expires = self._create_secret(role)
        text = self._text(secret, expires)
        is_link, watches = self._links is not None, role is Role.OBSERVER
        self._context.on_invitation(IssuedInvitation(self._opening.session, text, is_link, watches, expires))
        return text

    async def _store_notes(self) -> None:
        """Describe the device and the desktop in the manifest before anyone comes in, even if the recorder crashes."""
        device, application = self._context.device, self._context.display.application
        sentences = [*device.notes] if device else []
        if application:
            sentences.append(ONE_APPLICATION)
        if notes := [new_note(self._opening.started, sentence) for sentence in sentences]:
            await trio.to_thread.run_sync(save_notes, self._folder, notes)
            self._recorder.notes += notes

    def _expect_device(self, device: DeviceVisit) -> None:
        """Make a device's secret valid."""
        guest_list = self._desktop.guest_list
        expires = Millis(self._desktop.now() + round(self._context.request.invitation_lasts * 1000))
        guest_list.invite(expires, watches=False, secret=device.secret)
        if device.key:
            guest_list.reserve(device.secret, device.key)

    def _text(self, secret: bytes, expires: Millis) -> str:
        return self._links.link(secret) if self._links else self._invitation(secret, expires).text()

    def _unused(self) -> list[InvitationText]:
        rows = list[InvitationText]()
        for secret, unused in self._desktop.guest_list.unused(self._desktop.now()).items():
            text = self._text(secret, Millis(unused["expires"]))
            row = InvitationText(invitation=text, watches=unused["watches"], expires=unused["expires"])
            rows.append({**row, "link": text} if self._links else row)
        return rows

    def _readmit(self, role: Role, node: NodeId) -> Invitation:
        """Create an invitation that is tied to a node, so that ending the node's visit revokes it even if unused."""
        secret, expires = self._create_secret(role)
        self._desktop.guest_list.reserve(secret, node)
        return self._invitation(secret, expires)

    def _create_secret(self, role: Role) -> tuple[bytes, Millis]:
        lasts_ms = round(self._context.request.invitation_lasts * 1000)
        return self._desktop.invite(lasts_ms, watches=role is Role.OBSERVER)

    def _invitation(self, secret: bytes, expires: Millis) -> Invitation:
        return Invitation(self._opening.identity, self._addresses, self._opening.session, secret, expires)

    # ------------------------------------------------------------------ the daemon

    def _ask_addresses(self) -> tuple[tuple[bytes, ...], str]:
        """Return the daemon's addresses and that of its web UI. Links need no daemon."""
        try:
            status = ask(self._context.home.path, ADDRESSES)
        except CommandError:
            if self._links is None:
                raise
            return (), ""
        web = status.get("web")
        addresses = () if self._links else tuple(map(encode_multiaddr, status["addresses"]))
        return addresses, (web["address"] or "") if web else ""

    async def _sign_grant(self, agreement: GuestAgreement) -> bytes:
        """Ask the daemon to sign a grant that lets a guest join later sessions without an invitation."""
        arguments = AgreeArguments(agreement=pack(agreement).hex())
        signed = await trio.to_thread.run_sync(lambda: ask(self._context.home.path, AGREE, arguments))
        return bytes.fromhex(signed["signature"])

    async def _publish_address(self) -> None:
        """Keep this session's address in the DHT, even if the daemon restarts or its address changes."""
        arguments = MeetArguments(session=self._opening.session.hex())
        while True:
            with suppress(CommandError):  # the daemon is down at the moment; the recording continues
                await trio.to_thread.run_sync(
                    lambda: ask(self._context.home.path, MEET, arguments), abandon_on_cancel=True
                )
            await trio.sleep(REPUBLISH_CHECK_MS / 1000)

"""The `share` command: record a desktop and stream it to guests. The owner grants permissions at the terminal."""

import argparse
from base64 import b64encode
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack, ExitStack, suppress
from dataclasses import fields
from functools import partial
from pathlib import Path
from typing import Any, Final

import trio

from consensus.ids import NodeId
from consensus.records import pack
from consensus.signing import KeyPair
from node import value_parsers
from node.alerts import queue_alert as tell_owner
from node.alerts.anomalies import RefusedGuests
from node.command_tor import CommandTor, open_command_tor
from node.commands.init import BACK_UP_KEYS, open_or_create
from node.commands.logged import log_host_command
from node.commands.options import CommandParser, SingleValue
from node.commands.policy import policy_from_options
from node.commands.qr import render_qr
from node.commands.record import add_portal_options, add_programs_option, add_sound_option
from node.commands.record_terminal import RecordTerminal, status_line
from node.commands.recover import run_guarded
from node.commands.share_link import LinkSharing
from node.commands.timestamps import ask_once
from node.config import Home, display, downloads
from node.console import Console, clock
from node.control.client import answers, ask, short_socket_path, start_hint
from node.control.server import ControlServer, Request
from node.exits import CommandError, UnavailableError, UsageError
from node.health.calls import STATUS
from node.log import EventLog
from node.net.multiaddrs import encode_multiaddr
from node.net.serving import ConnectionServer
from node.overlay.kademlia.rendezvous import REPUBLISH_CHECK_MS
from node.peer_names import PeerNames
from node.sessions.recorder import Recorder
from node.sessions.recording.record import Hosting, record
from node.sessions.recording.request import NEEDS_AUDIT, PICK_WINDOW, RecordRequest
from node.sharing.calls import AGREE, MEET, AgreeArguments, MeetArguments
from node.sharing.desktop import SharedDesktop
from node.sharing.devices import WINDOW_ONLY, Devices, open_devices
from node.sharing.entrance import serve_guest
from node.sharing.guest_messages import handle_message
from node.sharing.host_commands import HostCommandHandler, command_from_args
from node.sharing.invitation import Invitation
from node.sharing.owner_view import OwnerView
from node.sharing.policy import UNRESTRICTED, file_refusal
from node.sharing.portal_consent import PortalConsent
from node.sharing.protocol import AGAIN, GUESTS, GUESTS_MAX, OWNER, SharingMessageKind
from node.sharing.rdp_host import RdpServer, rdp_server
from node.sharing.reconnect import ReconnectEndpoint
from node.sharing.reconnect_grants import Agreements, GuestAgreement
from node.sharing.resizing import DisplayResizer, resizable_display
from node.sharing.shared_folder import Permission, SharedFiles
from node.sharing.takeover import take_over_display
from node.sharing.terminal import OwnerTerminal, describe_event
from node.sharing.virtual_desktop import fresh_desktop
from node.wallet.vault import Secrets
from pipeline.proofs.link_guests import link_guest_incident, link_guests
from pipeline.proofs.manifest import Opening, Role
from pipeline.proofs.policy import extract_policy
from pipeline.proofs.rights import CONTROL, RIGHT_NAMES, Right, known_rights
from pipeline.sealing.participants import save_link_guests, save_participants
from pipeline.sources.audit_trace import DesktopTrace
from pipeline.sources.desktop import virtual_display, virtual_speaker

FRESH_SIZE: Final = (1280, 720)
FPS: Final = 25
"""The frame rate if neither --fps nor record.fps is set. It is high enough for guests to see smooth video."""


def share(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Record and share a desktop until the session ends."""
    args.policy = policy_from_options(args, console)
    args.link = args.link or not home.network.exists()
    is_virtual = args.fresh is not None or args.rdp
    config = home.config()
    args.fps = args.fps or (FPS if home.is_unset("fps") else config.fps)
    args.audit = config.audit
    args.baseline = args.link  # Tor Browser has no WebCodecs, and its WebAssembly decoder takes no other profile
    _check_options(args)
    if not args.link:
        home.check()
        if not answers(home.path):
            raise UnavailableError(
                f"guests connect through your node, which is not running: {start_hint(home)}, or use --link"
            )
    if not is_virtual:
        args.display = args.display or display()
        if args.display is None:
            raise UsageError("there is no display to share: name one with --display :N, or start one with --fresh")
    secrets, is_new = open_or_create(home, args.passphrase_file, console)
    try:
        if args.link:
            ask_once(home, console)
        return run_guarded(partial(_share, args, home, console, secrets))
    finally:
        if is_new:
            console.warn(BACK_UP_KEYS)


async def _share(args: argparse.Namespace, home: Home, console: Console, secrets: Secrets) -> int:
    async with AsyncExitStack() as stack:
        tor = await stack.enter_async_context(open_command_tor(home, home.config()))
        if args.link and not (home.network.exists() and await trio.to_thread.run_sync(answers, home.path)):
            await tor.start()  # it connects while the desktop and the recording start
        rdp = await stack.enter_async_context(rdp_server()) if args.rdp else None
        resizer = await _start_fresh(args, home, console, stack, rdp) if args.fresh is not None or rdp else None

        async def host(recorder: Recorder, opening: Opening, folder: Path) -> None:
            is_window = bool(args.window)
            async with open_devices(
                args.display, recorder.monitor, is_window=is_window, portal=recorder.portal
            ) as devices:
                hosting = partial(_host, args, home, console, secrets.identity, tor, rdp)
                await hosting(recorder, opening, folder, devices=devices, resizer=resizer)

        request = RecordRequest(**{field.name: getattr(args, field.name) for field in fields(RecordRequest)})
        hosting = Hosting(host, tor, args.policy, args.baseline, args.audit_files, args.trace)
        with RecordTerminal(home, console) as terminal:
            return terminal.finish(await record(home, secrets, request, observer=terminal, hosting=hosting))


def _check_options(args: argparse.Namespace) -> None:
    """Raise UsageError if the options, the policy and the settings conflict."""
    policy = args.policy or UNRESTRICTED
    if args.rdp and args.display:
        raise UsageError("--rdp always shares a new virtual desktop: leave --display out")
    if args.rdp and args.fresh:
        raise UsageError(
            "the RDP client sets the desktop's size: leave the size out, and give xfreerdp /size:WIDTHxHEIGHT"
        )
    if args.rdp and args.monitor:
        raise UsageError("an RDP client sees the whole desktop: leave --monitor out")
    if args.rdp and (policy.covered or policy.applications or policy.zones):
        raise UsageError("windows and zones cannot be hidden from an RDP client: remove [screen] from the policy")
    if args.window and (args.rdp or args.fresh is not None):
        raise UsageError("a new virtual desktop has no window to choose yet: leave --window out")
    if args.window and CONTROL & {*(args.allow or ()), *policy.begin}:
        raise UsageError(f"{WINDOW_ONLY}: allow neither keyboard nor mouse, or leave --window out")
    if args.files and not {Right.UPLOAD, Right.DOWNLOAD} & {*policy.rights}:
        raise UsageError("the policy allows no file transfers: leave --files out")
    if args.audit_files and not (args.rdp or args.fresh is not None):
        raise UsageError("opened files can only be traced on a new desktop: add --fresh, or use --audit-programs")
    if (args.audit_programs or args.audit_files) and not args.audit:
        raise UsageError(NEEDS_AUDIT)
    if policy.ends and not args.audit:
        raise UsageError(
            'others = "end" in the policy needs the audit trail: set audit = true under [record] in config.toml'
        )


async def _start_fresh(
    args: argparse.Namespace, home: Home, console: Console, stack: AsyncExitStack, rdp: RdpServer | None
) -> DisplayResizer | None:
    """Start a virtual desktop that lasts until `stack` closes, and select it as the display to share.

    Return its resizer, unless the size is fixed. A policy's zones fix it, because windows would move out of them.
    """
    resizer = None
    if rdp:
        args.display = rdp.display
    elif args.fresh or args.monitor or (args.policy or UNRESTRICTED).zones:
        args.display = await stack.enter_async_context(virtual_display(*(args.fresh or FRESH_SIZE)))
    else:
        resizer = await stack.enter_async_context(resizable_display(*FRESH_SIZE, console.warn))
        args.display = resizer.display
    if (args.sound or home.config().sound) == "desktop":
        await stack.enter_async_context(virtual_speaker())
    trace = DesktopTrace(files=args.audit_files) if args.audit_programs or args.audit_files else None
    desktop = fresh_desktop(args.display, home.path, console.warn, maximised=resizer is not None, trace=trace)
    args.trace = await stack.enter_async_context(desktop)
    console.say("Guests get a separate virtual desktop. Programs on it run as you and can access your files.")
    return resizer


def _create_desktop(
    args: argparse.Namespace,
    fps: int,
    recorder: Recorder,
    opening: Opening,
    devices: Devices,
    report_event: Callable[..., None],
) -> tuple[SharedDesktop, SharedFiles]:
    """Create the shared desktop and its file transfer directory, both restricted by the policy."""
    policy = args.policy or UNRESTRICTED
    signed = extract_policy(recorder.notes) or b""
    now = recorder.now
    under = policy, signed, recorder.breach
    injector, clipboard, refusals = devices
    injector.count = recorder.count_input
    desktop = SharedDesktop(
        opening, recorder.steering, injector, clipboard, fps, now, report_event, recorder.participants, *under
    )

    def crossed(kind: str, **fields: object) -> None:
        report_event(kind, **fields)
        for right in known_rights([kind]):
            desktop.note_use(right)

    def is_once(right: str) -> bool:
        return right in desktop.grants.once

    kept = Path(args.files) if args.files else downloads() / f"lucid-{opening.session.hex()[:12]}"
    files = SharedFiles(
        kept.absolute(),
        Permission(desktop.refusal, desktop.wait_until_refused, partial(file_refusal, policy), is_once),
        crossed,
        clipboard.offer,
        offers_folders=not args.files,  # an owner who names a directory does not expect its subdirectories to be shared
    )
    desktop.streams |= {SharingMessageKind.OFFER: files.receive, SharingMessageKind.FETCH: files.send}
    desktop.grants.refusals = refusals
    desktop.allowed.difference_update(refusals)
    for right in map(Right, args.allow or ()):
        if right not in refusals:
            desktop.allow(right)
    return desktop, files


async def _host(
    args: argparse.Namespace,
    home: Home,
    console: Console,
    identity: KeyPair,
    tor: CommandTor,
    rdp: RdpServer | None,
    recorder: Recorder,
    opening: Opening,
    folder: Path,
    *,
    devices: Devices,
    resizer: DisplayResizer | None,
) -> None:
    """Accept guest connections and the owner's commands for a shared desktop, until cancelled."""
    report_event = partial(_report_event, recorder, console, PeerNames(home.names))
    desktop, files = _create_desktop(args, args.fps, recorder, opening, devices, report_event)
    if rdp:
        desktop.by_rdp, rdp.hear = rdp.admit, partial(handle_message, desktop)
    desktop.keep_participants = partial(save_participants, folder)
    desktop.identity = identity
    desktop.resize = resizer.request if resizer else None
    desktop.mark_link_guest = partial(_mark_link_guest, recorder, folder)
    links = LinkSharing(desktop, identity, console, args.invitation_lasts) if args.link else None
    facts = await trio.to_thread.run_sync(partial(_daemon_status, home, is_required=links is None))

    def invitation(role: Role) -> Invitation:
        secret, expires = desktop.invite(round(args.invitation_lasts * 1000), watches=role is Role.OBSERVER)
        addresses = tuple(encode_multiaddr(address) for address in facts["addresses"])
        return Invitation(opening.identity, addresses, opening.session, secret, expires)

    def invite(role: Role = Role.CLIENT) -> str:
        if links:
            return links.invite(role)
        made = invitation(role)
        text = made.text()
        watches = role is Role.OBSERVER
        console.draw(partial(render_qr, text.upper()))
        console.say(
            f"Invitation for one {'view-only ' if watches else ''}guest, valid for {clock(args.invitation_lasts)}:\n"
        )
        console.say(f"  lucid-node connect {text}\n")
        console.result({"session": opening.session, "invitation": text, "watches": watches, "expires": made.expires})
        return text

    door = ReconnectEndpoint(
        opening, Agreements(home.agreements), partial(_sign_grant, home), invitation, recorder.now, report_event
    )
    desktop.refused_guest = door.refused_guest = RefusedGuests(recorder.now, partial(tell_owner, home)).note
    door.reserve = desktop.invitations.reserve
    orders = HostCommandHandler(desktop, door, files, recorder, invite, console.say)
    orders.on_executed = partial(log_host_command, home, args.actor, opening.session)
    desktop.used_up = lambda right: console.say(f"`{right}` was allowed once, and has ended.")
    for right in dict.fromkeys((*(args.allow or ()), *desktop.policy.begin)):
        if right in devices.refusals:
            console.warn(f"`{right}` cannot be allowed, because {devices.refusals[right]}")
    portal = recorder.portal

    def show_state() -> None:
        desktop.set_recording_state(is_paused=bool(recorder.paused), missing=recorder.figures.missing)

    with ExitStack() as stack:
        stack.callback((folder / "display").unlink, missing_ok=True)
        stack.enter_context(
            recorder.subscribe(
                on_frame=desktop.show, on_sound=desktop.sound, on_audit=desktop.process_audit, on_state=show_state
            )
        )
        async with trio.open_nursery() as nursery:
            if portal:
                consent = PortalConsent(portal, desktop, recorder.seen, console.say)
                orders.on_allow = consent.ask_if_needed
                nursery.start_soon(consent.follow)
            await nursery.start(_listen, partial(serve_guest, desktop), folder / GUESTS)
            if links is None:
                await nursery.start(_listen, door.serve, folder / AGAIN)
                nursery.start_soon(_publish_address, home, opening)
            await nursery.start(_serve_owner, args, home, orders, folder / OWNER)
            nursery.start_soon(door.watch, desktop.end)
            nursery.start_soon(desktop.monitor_guests)
            nursery.start_soon(desktop.share_clipboard, files.set_copied_image)
            nursery.start_soon(files.announce, desktop.guests, desktop.wait_changed)
            nursery.start_soon(desktop.enforce_time_limits)
            nursery.start_soon(_close, desktop, recorder)
            for older in take_over_display(home, folder, args.display, alone=args.alone):
                console.say(f"Ending session {older.hex()[:12]}, which you shared earlier. Its recording is kept.")
            if owners_display := display() if args.fresh is not None or rdp else args.display:
                view = OwnerView(
                    orders,
                    owners_display,
                    console.say,
                    console.warn,
                    blocks_input=portal is not None,
                    stays=args.indicator,
                )
                await nursery.start(view.run)
            invite()
            if links:
                nursery.start_soon(links.run, home, tor)
            orders.print_hints()
            web = facts.get("web")
            web_address = None if web is None else web["address"]
            nursery.start_soon(_attend, orders, recorder, console, PeerNames(home.names), web_address or "")


def _daemon_status(home: Home, *, is_required: bool) -> Mapping[str, Any]:
    try:
        return ask(home.path, STATUS)
    except CommandError:
        if is_required:
            raise
        return {}


def _mark_link_guest(recorder: Recorder, folder: Path, guest: NodeId) -> None:
    if guest not in (marked := link_guests(recorder.notes)):
        save_link_guests(folder, [*marked, guest])
        recorder.notes.append(link_guest_incident(guest, recorder.now()))


async def _attend(
    orders: HostCommandHandler, recorder: Recorder, console: Console, names: PeerNames, web_address: str
) -> None:
    """Print the guests' permissions, and serve the owner's terminal until cancelled."""
    grants = orders.desktop.grants
    rights = f"may use: {grants.describe()}" if grants.allowed else "may do nothing until you `allow` it here"
    console.say(f"Guests see this desktop and {rights}; `help` lists the commands.")
    if web_address.startswith("http"):
        console.say(f"You can also manage guests in the web UI: {web_address}remote")
    terminal = OwnerTerminal(orders, console, partial(status_line, recorder, has_pictures=True), recorder.now, names)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(orders.confirmations.expire, console.say)
        nursery.start_soon(terminal.run)
        nursery.start_soon(terminal.report_pauses)


def _report_event(recorder: Recorder, console: Console, names: PeerNames, kind: str, **fields: Any) -> None:
    recorder.log_event(kind, **fields)
    if sentence := describe_event(kind, fields, names):
        (console.say if kind == "ask" else console.report)(sentence)  # a request names the terminal's commands


async def _sign_grant(home: Home, agreement: GuestAgreement) -> bytes:
    """Ask the daemon to sign a grant that lets a guest join later sessions without an invitation."""
    facts = await trio.to_thread.run_sync(
        lambda: ask(home.path, AGREE, AgreeArguments(agreement=pack(agreement).hex()))
    )
    return bytes.fromhex(facts["signature"])


async def _publish_address(home: Home, opening: Opening) -> None:
    """Periodically ask the daemon to publish this session's address in the DHT, which covers restarts and address
    changes.
    """
    while True:
        with suppress(CommandError):  # the daemon is down at the moment; the recording continues
            await trio.to_thread.run_sync(
                lambda: ask(home.path, MEET, MeetArguments(session=opening.session.hex())), abandon_on_cancel=True
            )
        await trio.sleep(REPUBLISH_CHECK_MS / 1000)


async def _close(desktop: SharedDesktop, recorder: Recorder) -> None:
    await recorder.stop.wait()
    portal = recorder.portal
    reason = recorder.breached or (portal.interruption if portal and portal.ended.is_set() else "")
    await (desktop.close(f"the session is over: {reason}") if reason else desktop.close())


async def _listen(
    come: Callable[[NodeId, trio.SocketStream], Awaitable[None]], place: Path, *, task_status: trio.TaskStatus[None]
) -> None:
    """Accept the guest connections that the daemon forwards. Each starts with the guest's 32-byte node ID."""

    async def serve(stream: trio.SocketStream) -> None:
        node = bytearray()
        while len(node) < 32 and (part := await stream.receive_some(32 - len(node))):
            node += part
        if len(node) == 32:
            await come(NodeId(bytes(node)), stream)

    with trio.socket.socket(trio.socket.AF_UNIX, trio.socket.SOCK_STREAM) as listener:
        with short_socket_path(place) as path:
            await listener.bind(path)
        listener.listen(GUESTS_MAX)
        try:
            serving = ConnectionServer(
                EventLog(), 2 * GUESTS_MAX
            )  # invalid input from a guest ends only that guest's stream
            await serving.run(trio.SocketListener(listener), serve, task_status=task_status)
        finally:
            place.unlink(missing_ok=True)


async def _serve_owner(
    args: argparse.Namespace, home: Home, orders: HostCommandHandler, place: Path, *, task_status: trio.TaskStatus[None]
) -> None:
    """Serve the control socket through which the daemon relays the owner's commands from the web UI."""

    async def describe(_request: Request) -> Mapping[str, Any]:
        return orders.to_json() | {"display": args.display, "window": bool(args.window)}

    async def obey(request: Request) -> Mapping[str, Any]:
        return await orders.execute(command_from_args(request.args), is_relayed=True)

    async def film(request: Request) -> Mapping[str, Any]:
        await orders.desktop.serve_owner(lambda data: request.progress({"data": b64encode(data).decode()}))
        return {}

    control = ControlServer(home.path, place=place)
    control.add("desk", describe)
    control.add("obey", obey)
    control.add("film", film)
    await control.serve(task_status=task_status)


def define_share(parser: CommandParser) -> None:
    """Define `lucid-node share`."""
    parser.describe(
        share,
        "With --link, or if you have joined no network, prints a link that your guest opens in Tor Browser. That "
        "needs no running node, and creates the data directory if there is none. Otherwise prints an invitation, "
        "which a member of your network passes to `lucid-node connect`; both nodes must be running.",
        "Guests can only watch until you allow more, and you can withdraw a permission at any time. "
        "Type `help` while sharing to list the commands.",
        examples=[
            "lucid-node share --link",
            "lucid-node share",
            "lucid-node share --window Firefox",
            "lucid-node share --fresh 1920x1080 --duration 1h",
            "lucid-node share --policy office.policy --visit-lasts 30m",
        ],
    )
    parser.add_argument(
        "--link", action="store_true", help="print a link for Tor Browser (default if you have joined no network)"
    )
    source = parser.add_mutually_exclusive_group()
    source.add_argument(
        "--display",
        metavar=":N",
        action=SingleValue,
        help="the X or Wayland display to share (default: $DISPLAY, else $WAYLAND_DISPLAY)",
    )
    source.add_argument(
        "--fresh",
        metavar="WIDTHxHEIGHT",
        nargs="?",
        const=(),
        type=value_parsers.screen,
        help="share a new virtual desktop that ends with the session, instead of your own "
        "(default size: that of the guest's window)",
    )
    parser.add_argument("--rdp", action="store_true", help="share a new virtual desktop that also accepts RDP clients")
    area = parser.add_mutually_exclusive_group()
    area.add_argument(
        "--monitor",
        metavar="NAME",
        action=SingleValue,
        help="share one monitor: its name, its number starting at 1, or `primary`",
    )
    area.add_argument(
        "--window",
        metavar="TITLE",
        nargs="?",
        const=PICK_WINDOW,
        action=SingleValue,
        help="share one window, view-only: its title, a part of its title, or its ID; on GNOME and KDE Plasma with "
        "Wayland, leave TITLE out and pick the window in the desktop's dialog; it stays shared while minimised",
    )
    parser.add_argument(
        "--allow",
        action="append",
        choices=RIGHT_NAMES,
        help="grant this permission from the start; can be repeated (default: grant permissions at the terminal)",
    )
    parser.add_argument(
        "--policy",
        metavar="FILE",
        action=SingleValue,
        help="a policy that limits what can be allowed; see `lucid-node policy check FILE`",
    )
    parser.add_argument(
        "--for",
        metavar="NODE",
        dest="guests",
        action="append",
        help="admit only the guest with this node ID; can be repeated",
    )
    parser.add_argument(
        "--visit-lasts", metavar="TIME", type=value_parsers.duration, help="how long a guest may stay connected"
    )
    parser.add_argument(
        "--files",
        metavar="DIR",
        type=value_parsers.file_name,
        help=(
            "the directory for guests' uploads and downloads (default: "
            "a directory for this session in your downloads directory)"
        ),
    )
    parser.add_argument(
        "--invitation-lasts",
        metavar="TIME",
        type=value_parsers.duration,
        default=3600,
        help="how long a link or an invitation is valid (default: 1h)",
    )
    parser.add_argument(
        "--duration",
        metavar="TIME",
        type=value_parsers.duration,
        help="stop after this time, such as 90s, 5m or 2h (default: no limit)",
    )
    parser.add_argument(
        "--fps",
        metavar="N",
        type=value_parsers.fps,
        help="frames per second, 1 to 60 (default: record.fps if config.toml sets it, else 25)",
    )
    parser.add_argument(
        "--alone",
        action="store_true",
        help="end all other sessions that this node shares (default: only those of the same display)",
    )
    add_programs_option(parser)
    parser.add_argument(
        "--audit-files",
        action="store_true",
        help="with --fresh or --rdp, record the programs that start and the paths of the files that they open",
    )
    parser.add_argument(
        "--indicator", action="store_true", help="show the on-screen indicator even while no guest is connected"
    )
    parser.keep_abbreviations("--invitation-lasts")
    add_sound_option(parser)
    add_portal_options(parser)
    parser.set_defaults(input=None, encoder=None, audit=True, chunk_bytes=None, live=True, baseline=False)

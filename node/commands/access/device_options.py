"""The options that describe a device, for `access on`, `access add` and `access change`."""

import argparse
from dataclasses import replace
from math import inf
from typing import Final

from consensus.ids import NodeId
from node.access.devices import DesktopChoice, DeviceDesktop
from node.access.managing.actions import DeviceRequest
from node.access.managing.changes import DeviceChange, parse_idle_limit
from node.access.managing.presets import DeviceUser, is_usually_sandboxed, usual_rights
from node.commands.desktop.policy import load_policy
from node.commands.options import CommandParser, SingleValue
from node.exits import UsageError
from node.sharing.connections.guest_rights import Level
from node.sharing.host.request import ADMISSIONS
from node.text import value_parsers
from node.text.console import Console
from node.virtual_desktops.sandbox.contents import NETWORK_HELP, DesktopNetwork
from node.wallet.passphrases import from_file
from pipeline.proofs.rights import RIGHT_NAMES, Right

_DEVICE_OPTIONS: Final = (
    *("password_file", "totp", "node", "owner", "guest", "level", "allow", "policy", "lasts", "admit", "idle"),
    *("desktop", "start", "app", "layout", "storage", "network", "account", "sandbox", "no_sandbox"),
)


def read_device_request(args: argparse.Namespace, console: Console, recorder: int) -> DeviceRequest | None:
    """Return the checked request for the device that the command names, if any. A person is asked whose it is."""
    if args.name is None:
        if given := [name for name in _DEVICE_OPTIONS if getattr(args, name)]:
            raise UsageError(f"--{given[0].replace('_', '-')} describes a device: add its name after `access on`")
        return None
    common = DeviceRequest(
        name=args.name,
        password=_password(args),
        totp=args.totp,
        node=_node(args),
        desktop=DeviceDesktop(
            DesktopChoice[(args.desktop or "virtual").upper()],
            args.start or "",
            args.account or "",
            application=args.app or "",
            layout=args.layout or "",
            storage_bytes=None if args.storage == "default" else args.storage,
            network=args.network or DesktopNetwork.HOST.value,
        ),
        policy=load_policy(args.policy, console) if args.policy else None,
        lasts=None if args.lasts == inf else args.lasts,
        needs_admission=args.admit == "ask",
        idle=None if args.idle == inf else args.idle,
    )
    user = DeviceUser.OWNER if args.owner else DeviceUser.GUEST if args.guest else None
    if user is None and console.is_interactive:
        console.say(*(f"  {each}: {_summary(_for_user(common, args, each))}" for each in DeviceUser))
        user = DeviceUser(console.choose(f"Is “{args.name}” the owner's device or a guest's?", [*DeviceUser]))
    request = _for_user(common, args, user)
    request.check(recorder)
    return request


def _for_user(request: DeviceRequest, args: argparse.Namespace, user: DeviceUser | None) -> DeviceRequest:
    rights = usual_rights(user, request.policy, Level(args.level) if args.level else None)
    is_sandboxed = args.sandbox or (not args.no_sandbox and is_usually_sandboxed(user, request.desktop))
    return replace(
        request,
        rights=rights | frozenset(map(Right, args.allow or ())),
        desktop=replace(request.desktop, is_sandboxed=is_sandboxed),
        is_owner=user is DeviceUser.OWNER,
    )


def _summary(request: DeviceRequest) -> str:
    desktop = request.desktop
    parts = [", ".join(right for right in Right if right in request.rights) or "only watches"]
    if desktop.choice is not DesktopChoice.VIRTUAL:
        parts.append("on your logged-in desktop")
    elif desktop.account:
        parts.append(f"as {desktop.account}")
    else:
        parts.append("in a sandbox" if desktop.is_sandboxed else "as you, with your files and keys")
    if request.is_owner:
        parts.append("may make a rescue visit")
    return "; ".join(parts)


def read_device_change(args: argparse.Namespace) -> DeviceChange:
    """Return what `access change` asks for. Raises UsageError if that is nothing."""
    change = DeviceChange(
        level=Level(args.level) if args.level else None,
        allow=frozenset(map(Right, args.allow or ())),
        deny=frozenset(map(Right, args.deny or ())),
        password=_password(args),
        new_password=args.new_password,
        totp=args.totp,
        node=_node(args),
        keeps_visit=args.visit == "keep" if args.visit else None,
        lasts=args.lasts,
        idle=args.idle,
        is_owner=args.owner if args.owner or args.guest else None,
        needs_admission=args.admit == "ask" if args.admit else None,
        session=_removable(args.start),
        application=_removable(args.app),
        layout=_removable(args.layout),
        storage_bytes=args.storage,
        network=args.network,
    )
    if change == DeviceChange():
        raise UsageError("nothing to change: add an option such as --allow, --lasts or --new-password")
    return change


def _removable(text: str | None) -> str | None:
    return "" if text == "none" else text


def _password(args: argparse.Namespace) -> str | None:
    return from_file(args.password_file).decode(errors="replace") if args.password_file else None


def _node(args: argparse.Namespace) -> NodeId | None:
    return NodeId(bytes.fromhex(args.node)) if args.node else None


def _time_limit(text: str) -> float:
    return inf if text == "never" else value_parsers.duration(text)


def _idle_limit(text: str) -> float:
    return inf if text == "never" else parse_idle_limit(text)


def _storage_limit(text: str) -> int | str:
    return text if text == "default" else value_parsers.size(text)


def add_changeable_options(parser: CommandParser, *, is_new: bool) -> None:
    """Add the options for what can be changed about a device. Only a new device has defaults."""

    def default(value: str) -> str:
        return f" (default: {value})" if is_new else ""

    user = parser.add_mutually_exclusive_group()
    user.add_argument(
        "--owner",
        action="store_true",
        help="it is yours, and may make a rescue visit" + "; implies --level full and --no-sandbox" * is_new,
    )
    user.add_argument(
        "--guest",
        action="store_true",
        help="it is someone else's" + ", and may use the keyboard and the mouse, and paste" * is_new,
    )
    factor = parser.add_mutually_exclusive_group()
    factor.add_argument(
        "--password-file",
        metavar="FILE",
        help="take the device's password from the first line of this file" + default("generate one"),
    )
    factor.add_argument("--totp", action="store_true", help="ask for a code from an authenticator app instead")
    factor.add_argument(
        "--node", metavar="NODE", help="ask for the key of this node instead, whose ID `lucid-node keys show` prints"
    )
    if not is_new:
        factor.add_argument("--new-password", action="store_true", help="generate a new password")
        parser.add_argument(
            "--visit",
            choices=("keep", "end"),
            help="with a new second factor: keep a running visit if you are working in it, or end it",
        )
    parser.add_argument(
        "--level",
        choices=[level.value for level in Level],
        help="watch, control (keyboard and mouse), or full (also the clipboard and files)" + default("control"),
    )
    parser.add_argument("--allow", action="append", choices=RIGHT_NAMES, help="add one right; can be repeated")
    if not is_new:
        parser.add_argument("--deny", action="append", choices=RIGHT_NAMES, help="remove one right; can be repeated")
    parser.add_argument(
        "--lasts",
        metavar="TIME",
        type=_time_limit,
        help="let the device expire after this time from now, such as 30d, or `never`",
    )
    parser.add_argument(
        "--admit",
        choices=ADMISSIONS,
        help="ask: each visit waits until you admit it; auto: signing in is enough" + default("auto"),
    )
    parser.add_argument(
        "--idle",
        metavar="TIME",
        type=_idle_limit,
        help="end a visit after this time without input, such as 15m, or `never`",
    )
    parser.add_argument(
        "--start",
        metavar="COMMAND",
        action=SingleValue,
        help="run this on the virtual desktop, such as startxfce4" + default("a panel and a terminal"),
    )
    parser.add_argument(
        "--app",
        metavar="COMMAND",
        action=SingleValue,
        help="show this application and nothing else, and run it only during a visit",
    )
    parser.add_argument(
        "--layout", metavar="LAYOUT", action=SingleValue, help="with --app: fix the keyboard layout, such as de"
    )
    parser.add_argument(
        "--storage",
        metavar="SIZE",
        type=_storage_limit,
        help="how much the sandbox may store, such as 20GB, or `default`",
    )
    parser.add_argument(
        "--network",
        choices=[network.value for network in DesktopNetwork],
        help=f"what the sandbox's programs can connect to; {NETWORK_HELP}" + default("host"),
    )
    if not is_new:
        parser.keep_abbreviations("--new-password", "--node")


def add_device_options(parser: CommandParser) -> None:
    """Add the options of a new device."""
    parser.set_defaults(keeps_root=True, installs_service=True)
    add_changeable_options(parser, is_new=True)
    parser.keep_abbreviations("--lasts", "--level", "--start")
    parser.add_argument(
        "--policy",
        metavar="FILE",
        help="apply this policy, as it is now, to every visit; it is readable in every proof",
    )
    parser.add_argument(
        "--desktop",
        choices=[choice.name.lower() for choice in DesktopChoice],
        help="virtual: one of its own, which keeps its windows between visits; login: your logged-in desktop; "
        "either: the logged-in one if possible (default: virtual)",
    )
    separation = parser.add_mutually_exclusive_group()
    separation.add_argument(
        "--account",
        metavar="USER",
        action=SingleValue,
        help="run the virtual desktop as this other user, without a sandbox, so that ps and sudo work",
    )
    separation.add_argument(
        "--no-sandbox", action="store_true", help="run the virtual desktop as you, with your files and your keys"
    )
    separation.add_argument("--sandbox", action="store_true", help="use a sandbox even with --owner")

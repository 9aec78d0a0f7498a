"""The `connect` command: open a shared desktop in the local browser or an RDP client."""

import argparse
import os
import signal
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from typing import BinaryIO, Final

import trio

from consensus.ids import NodeId, SessionId
from node import value_parsers
from node.command_tor import open_command_tor
from node.commands.grants import agreement_to_use, grant_acceptor, redeem_grant, wait_until_ended
from node.commands.init import BACK_UP_KEYS, open_or_create
from node.commands.options import CommandParser
from node.config import Home, display
from node.console import Console, shell_word
from node.control.client import NoDaemonError, answers, ask, start_hint
from node.control.declaration import DaemonCall
from node.exits import DONE, CheckFailedError, UnavailableError, UsageError
from node.input_files import read_input
from node.network_spec.membership import no_network_error
from node.sharing.invitation import TEXT_CHARACTERS_MAX, Invitation, read
from node.sharing.link import PORT, Link, is_link, read_link
from node.sharing.link_guest import ADVICE, LinkConnector, LinkVisit
from node.sharing.rdp_guest import RdpVisit
from node.sharing.reconnect_grants import GuestAgreement
from node.sharing.tunnel import Arguments, Result
from node.sharing.viewer import Visit, visit
from node.sharing.visit_file import VisitFile
from node.value_parsers import decode_text
from pipeline.session import cause

NAME_CHARACTERS_MAX: Final = 40


def connect(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Connect to a desktop. Exit with 1 if its owner refuses or ends the connection."""
    if (args.invitation is None) is (args.again is None):
        raise UsageError("give either an invitation or --grant: `lucid-node grants` lists your grants")
    if args.save and args.rdp:
        raise UsageError("an RDP client does not receive the recorded frames: leave --save or --rdp out")
    if args.save and os.path.lexists(args.save):
        raise UsageError(f"{args.save} already exists: choose another name for --save")
    given = None if args.invitation is None else _read_invitation(args.invitation)
    try:
        if isinstance(given, Link):
            _connect_by_link(args, home, console, given)
        else:
            _connect_through_daemon(args, home, console, given)
    except* (CheckFailedError, UnavailableError) as group:
        raise cause(group) from None
    return DONE


def _connect_through_daemon(args: argparse.Namespace, home: Home, console: Console, given: Invitation | None) -> None:
    home.check()
    if not home.network.exists():
        raise no_network_error("connecting without a link")
    if not answers(home.path):
        raise UnavailableError(f"connecting requires your own node, which is not running: {start_hint(home)}")

    def asked(call: DaemonCall[Arguments, Result], facts: Arguments, fd: int | None) -> Result:
        try:
            return ask(home.path, call, facts, fd=fd)
        except NoDaemonError as error:
            raise UnavailableError(str(error)) from error

    kept = None if given else agreement_to_use(args, home)
    invitation = given or redeem_grant(args, home, asked, kept)
    announce = partial(_announce, args, console, {"session": invitation.session, "node": invitation.host})

    async def stay() -> None:
        one = (RdpVisit if args.rdp else Visit)(asked, invitation, announce, grant_acceptor(home, asked, invitation))
        async with trio.open_nursery() as nursery:
            if kept is not None:
                nursery.start_soon(_leave_when_ended, home, kept.agreement, one)
            await _stay(args, console, one, invitation.host, invitation.session)
            nursery.cancel_scope.cancel()

    trio.run(stay)


def _connect_by_link(args: argparse.Namespace, home: Home, console: Console, link: Link) -> None:
    if args.rdp:
        raise UsageError("an RDP client needs an invitation within a network: leave --rdp out to use the link")
    secrets, is_new = open_or_create(home, args.passphrase_file, console)
    if is_new:
        console.warn(BACK_UP_KEYS)

    async def stay() -> None:
        async with open_command_tor(home, home.config()) as tor:
            dialer = await tor.onion_dialer(console.report_wait)
            console.report_wait("Connecting to the link.")
            dial = partial(dialer.dial, link.onion, PORT, link.address)
            connector = LinkConnector(link, secrets.identity, dial)
            try:
                async with connector.open() as (_, desktop):
                    console.say(f"Verification code: {desktop.code}. Read it to the desktop's owner.")
            except UnavailableError as error:
                raise UnavailableError(f"{error}. {ADVICE}") from error
            facts = {"session": desktop.session, "node": desktop.owner, "code": desktop.code}
            one = LinkVisit(connector, desktop, partial(_announce, args, console, facts))
            await _stay(args, console, one, desktop.owner, desktop.session)

    trio.run(stay)


async def _stay(args: argparse.Namespace, console: Console, one: Visit, owner: NodeId, session: SessionId) -> None:
    """Run a visit until a signal arrives or the owner ends it."""
    stop = trio.Event()
    one.name = args.name or ""
    with _saving(args.save, console) as file:
        one.file = VisitFile(file, owner, session) if file else None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_stop_on_signal, stop)
            await visit(one, browser=args.browser and display() is not None and not args.rdp, stop=stop)
            nursery.cancel_scope.cancel()


async def _stop_on_signal(stop: trio.Event) -> None:
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as received:
        async for _ in received:
            stop.set()


@contextmanager
def _saving(name: str | None, console: Console) -> Iterator[BinaryIO | None]:
    """Create the visit file, if one is wanted, and remove it again if it stays empty."""
    if name is None:
        yield None
        return
    try:
        descriptor = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except OSError as error:
        raise UnavailableError(f"{name} cannot be created ({error.strerror}): choose another for --save") from error
    with open(descriptor, "wb", buffering=0) as file:
        try:
            yield file
        finally:
            if file.tell():
                os.fsync(descriptor)
                console.say(f"Saved your visit. To verify it: lucid-node verify {shell_word(name)}")
            else:
                os.unlink(name)
                console.warn(f"no signed video arrived, so {name} was not saved")


def _announce(
    args: argparse.Namespace, console: Console, facts: Mapping[str, object], sentence: str, url: str = ""
) -> None:
    (console.say if url else console.report)(sentence)
    if url:
        console.result({"url": url, **facts})
    elif console.as_json and args.rdp:  # there is no viewer to show the policy, the question and the phrase
        console.warn(sentence)


async def _leave_when_ended(home: Home, agreement: GuestAgreement, current: Visit) -> None:
    reason = await wait_until_ended(home, agreement)
    current.refusal = current.refusal or reason
    current.ended.set()


def _read_invitation(text: str) -> Invitation | Link:
    """Parse an invitation or a link from a text, or from the file with that name."""
    if os.path.isfile(text):
        data = read_input(text, 2 * TEXT_CHARACTERS_MAX, "invitation")
        with suppress(ValueError):  # a binary file is rejected below as an invalid invitation
            text = decode_text(data)
    return read_link(text) if is_link(text) else read(text)


def _display_name(text: str) -> str:
    name = value_parsers.line(text)
    if not 0 < len(name) <= NAME_CHARACTERS_MAX or not name.isprintable():
        raise argparse.ArgumentTypeError(f"a name has 1 to {NAME_CHARACTERS_MAX} printable characters on one line")
    return name


def define_connect(parser: CommandParser) -> None:
    """Define `lucid-node connect`."""
    parser.describe(
        connect,
        "Opens the desktop in your browser. With an invitation or a grant, your own node must be running. "
        "A link needs no running node and no common network. "
        "Exits with 1 if the owner refuses or ends the connection.",
        examples=[
            "lucid-node connect link.txt --save visit.mp4",
            "lucid-node connect invitation.txt --name Ann",
            "lucid-node connect --grant",
        ],
    )
    parser.add_argument(
        "invitation",
        metavar="INVITATION",
        nargs="?",
        help="the link or invitation that `share` printed, or a file that contains it",
    )
    parser.add_argument(
        "--grant",
        "--again",
        metavar="HOST",
        dest="again",
        nargs="?",
        const="",
        help=(
            "reconnect with a grant and its phrase instead of an invitation; if you have several, "
            "give its number or a prefix of the host's node ID"
        ),
    )
    parser.add_argument(
        "--rdp", action="store_true", help="open a local port for your RDP client instead of using a browser"
    )
    parser.add_argument(
        "--name",
        metavar="NAME",
        type=_display_name,
        help="show this name to the owner, as unverified text (default: none)",
    )
    parser.add_argument(
        "--no-browser", dest="browser", action="store_false", help="print the viewer's URL without opening a browser"
    )
    parser.add_argument(
        "--save",
        metavar="FILE",
        type=value_parsers.file_name,
        help="write what you are shown, with the owner's signatures, to this MP4 file (default: save from the viewer)",
    )
    parser.keep_abbreviations("--no-browser")

"""The `connect` command: open a shared desktop in the local browser or an RDP client."""

import argparse
import os
import signal
from contextlib import suppress
from typing import Final

import trio

from node import value_parsers
from node.commands.grants import agreement_to_use, grant_acceptor, redeem_grant, wait_until_ended
from node.commands.options import CommandParser
from node.config import Home, display
from node.console import Console
from node.control.client import NoDaemonError, answers, ask, start_hint
from node.control.declaration import DaemonCall
from node.exits import DONE, CheckFailedError, UnavailableError, UsageError
from node.input_files import read_input
from node.sharing.invitation import TEXT_CHARACTERS_MAX, Invitation, read
from node.sharing.rdp_guest import RdpVisit
from node.sharing.reconnect_grants import GuestAgreement
from node.sharing.tunnel import Arguments, Result
from node.sharing.viewer import Visit, visit
from node.value_parsers import decode_text
from pipeline.session import cause

NAME_CHARACTERS_MAX: Final = 40


def connect(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Connect to a desktop. Exit with 1 if its owner refuses or ends the connection."""
    if (args.invitation is None) is (args.again is None):
        raise UsageError("give either an invitation or --grant: `lucid-node grants` lists your grants")
    given = None if args.invitation is None else _read_invitation(args.invitation)
    home.check()
    if not answers(home.path):
        raise UnavailableError(f"connecting requires your own node, which is not running: {start_hint(home)}")

    def asked(call: DaemonCall[Arguments, Result], facts: Arguments, fd: int | None) -> Result:
        try:
            return ask(home.path, call, facts, fd=fd)
        except NoDaemonError as error:
            raise UnavailableError(str(error)) from error

    kept = None if given else agreement_to_use(args, home)
    invitation = given or redeem_grant(args, home, asked, kept)

    async def stay() -> None:
        stop = trio.Event()
        opens = args.browser and display() is not None
        async with trio.open_nursery() as nursery:

            async def signals() -> None:
                with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as received:
                    async for _ in received:
                        stop.set()

            nursery.start_soon(signals)
            one = (RdpVisit if args.rdp else Visit)(
                asked, invitation, announce, grant_acceptor(home, asked, invitation)
            )
            one.name = args.name or ""
            if kept is not None:
                nursery.start_soon(_leave_when_ended, home, kept.agreement, one)
            await visit(one, browser=opens and not args.rdp, stop=stop)
            nursery.cancel_scope.cancel()

    def announce(sentence: str, url: str = "") -> None:
        console.say(sentence)
        if url:
            console.result({"url": url, "session": invitation.session, "node": invitation.host})
        elif console.as_json and args.rdp:  # there is no viewer to show the policy, the question and the phrase
            console.warn(sentence)

    try:
        trio.run(stay)
    except* (CheckFailedError, UnavailableError) as group:
        raise cause(group) from None
    return DONE


async def _leave_when_ended(home: Home, agreement: GuestAgreement, current: Visit) -> None:
    reason = await wait_until_ended(home, agreement)
    current.refusal = current.refusal or reason
    current.ended.set()


def _read_invitation(text: str) -> Invitation:
    """Parse an invitation from a text, or from the file with that name."""
    if os.path.isfile(text):
        data = read_input(text, 2 * TEXT_CHARACTERS_MAX, "invitation")
        with suppress(ValueError):  # a binary file is rejected below as an invalid invitation
            text = decode_text(data)
    return read(text)


def _display_name(text: str) -> str:
    name = value_parsers.line(text)
    if not 0 < len(name) <= NAME_CHARACTERS_MAX or not name.isprintable():
        raise argparse.ArgumentTypeError(f"a name has 1 to {NAME_CHARACTERS_MAX} printable characters on one line")
    return name


def define_connect(parser: CommandParser) -> None:
    """Define `lucid-node connect`."""
    parser.describe(
        connect,
        "Opens the desktop in your browser. Your own node must be running. "
        "Exits with 1 if the owner refuses or ends the connection.",
        examples=["lucid-node connect invitation.txt --name Ann", "lucid-node connect --grant"],
    )
    parser.add_argument(
        "invitation",
        metavar="INVITATION",
        nargs="?",
        help="the invitation that `share` printed, or a file that contains it",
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
    parser.keep_abbreviations("--no-browser")

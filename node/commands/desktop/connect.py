"""The `connect` command: open a shared desktop in the local browser or an RDP client."""

import argparse
import os
import signal
from dataclasses import fields
from functools import partial

import trio

from node.commands.desktop.job_options import add_job_options
from node.commands.getting_started.init import BACK_UP_KEYS, open_or_create
from node.commands.options import CommandParser, logged
from node.exits import DONE, UsageError
from node.files.input_files import read_input
from node.home.data_directory import Home
from node.jobs.options import CONNECT
from node.sharing.guest.connect import ConnectObserver, ConnectResult, connect, require_daemon
from node.sharing.guest.machines import find_machine, saved_machines
from node.sharing.guest.request import ConnectRequest, GrantAccess, read_target
from node.sharing.invitation import MESSAGE_BYTES_MAX, Invitation
from node.sharing.links.link import DeviceLink, Link
from node.sharing.reconnecting.agreements import Agreements, list_grants, select_grant
from node.text import value_parsers
from node.text.console import Console, shell_word
from node.wallet.passphrases import passphrase_from_others
from node.wallet.vault import Secrets
from pipeline.clock import wall_ms


def run_connect(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Connect to a desktop. Exit with 1 if its owner refuses or ends the connection."""
    if (args.invitation is None) is (args.again is None):
        raise UsageError("give either an invitation or --grant: `lucid-node grants` lists your grants")
    request = ConnectRequest(**{field.name: getattr(args, field.name) for field in fields(ConnectRequest)})
    request.check()
    target = _ask_for_grant(args, home) if args.invitation is None else _read_invitation(args.invitation, home)
    secrets = None
    if isinstance(target, Link | DeviceLink):
        request.check(target)  # before a data directory is created
        secrets, is_new = open_or_create(home, args.passphrase_file, console)
        if is_new:
            console.warn(BACK_UP_KEYS)
    return run_connect_request(target, request, home, console, secrets)


def run_connect_request(
    target: Link | DeviceLink | Invitation | GrantAccess,
    request: ConnectRequest,
    home: Home,
    console: Console,
    secrets: Secrets | None,
) -> int:
    """Visit a desktop until a signal arrives or the owner ends the visit, and return the exit code."""
    terminal = _GuestTerminal(console, is_rdp=request.rdp)
    trio.run(partial(connect, home, target, request, secrets=secrets, observer=terminal))
    return DONE


class _GuestTerminal(ConnectObserver):
    def __init__(self, console: Console, *, is_rdp: bool) -> None:
        self._console = console
        self._is_rdp = is_rdp

    def on_wait(self, message: str) -> None:
        self._console.report_wait(message)

    def on_code(self, code: str) -> None:
        self._console.say(f"Verification code: {code}. Read it to the desktop's owner.")

    def on_ready(self, message: str, result: ConnectResult) -> None:
        self._console.say(message)
        code = {"code": result.code} if result.code else {}
        self._console.result({"url": result.url, "session": result.session, "node": result.owner, **code})

    def on_message(self, message: str) -> None:
        self._console.report(message)
        if self._console.as_json and self._is_rdp:  # there is no viewer to show the policy, the question and the phrase
            self._console.warn(message)

    async def attend(self, stop: trio.Event) -> None:
        with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as received:
            async for _ in received:
                stop.set()

    def on_saved(self, name: str, *, is_kept: bool) -> None:
        if is_kept:
            self._console.say(f"Saved your visit. To verify it: lucid-node verify {shell_word(name)}")
        else:
            self._console.warn(f"no signed video arrived, so {name} was not saved")


def _ask_for_grant(args: argparse.Namespace, home: Home) -> GrantAccess:
    """Select the grant that --grant names, and ask for its phrase."""
    require_daemon(home)
    grant = select_grant(
        [grant for grant in list_grants(Agreements(home.agreements), wall_ms()) if grant.key], args.again
    )
    phrase = passphrase_from_others(args.passphrase_file, f"your grant from {grant.agreement.host.hex()[:12]}")
    return GrantAccess(grant, phrase.decode(errors="replace"))


def _read_invitation(text: str, home: Home) -> Invitation | Link | DeviceLink:
    """Parse an invitation or a link from a text, or take it from the saved machine or the file with that name."""
    if len(value_parsers.line(text)) <= value_parsers.NAME_CHARACTERS_MAX and (machine := find_machine(home, text)):
        return machine.link
    if os.path.isfile(text):
        text = value_parsers.decode_message(read_input(text, MESSAGE_BYTES_MAX, "invitation"))
    elif len(text) <= value_parsers.NAME_CHARACTERS_MAX and (machines := saved_machines(home)):
        names = ", ".join(machine.name for machine in machines)
        raise UsageError(f"“{text}” is no link, file or saved machine: choose from {names}")
    return read_target(text)


def define_connect(parser: CommandParser) -> None:
    """Define `lucid-node connect`."""
    parser.describe(
        logged(run_connect),
        "Opens the desktop in your browser. With an invitation or a grant, your own node must be running. "
        "A link needs no running node and no common network. "
        "Exits with 1 if the owner refuses or ends the connection.",
        examples=[
            "lucid-node connect link.txt --save visit.mp4",
            "lucid-node connect invitation.txt --name Ann",
            "lucid-node connect home-server",
            "lucid-node connect --grant",
        ],
    )
    parser.add_argument(
        "invitation",
        metavar="INVITATION",
        nargs="?",
        help="the link or invitation that `share` printed, a file that contains it, or the name of a saved machine",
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
    add_job_options(parser, CONNECT)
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

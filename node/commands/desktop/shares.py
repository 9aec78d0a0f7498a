"""The `shares` command: list and control the running `share` processes of a data directory, without a daemon."""

import argparse
import sys
import termios
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

import trio

from node.commands.desktop.guest_text import STATES, describe_link, format_code_question, print_invitation
from node.commands.options import CommandHandler, CommandParser, SingleValue, logged, not_logged
from node.exits import DONE, CheckFailedError, CommandError, UnavailableError
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.sharing.calls import DeskArguments, DeskResult, DesktopRow, ListedGuestRow
from node.sharing.connections.guest_rights import Level
from node.sharing.host.calls import InvitationText
from node.sharing.host.host_commands import ONCE
from node.sharing.managing.desktop_api import list_desktops
from node.sharing.managing.running_share import RunningShare
from node.text.console import Console, format_count, format_time
from pipeline.clock import wall_ms
from pipeline.proofs.rights import RIGHT_NAMES

GUEST_HELP: Final = "the guest's name, or the start of the ID that `lucid-node shares` lists"


def _list(_args: argparse.Namespace, home: Home, console: Console) -> int:
    home.check()
    rows = trio.run(list_desktops, home)
    for row in rows:
        console.say(*_lines(row, PeerNames(home.names)))
    if not rows:
        console.say("No desktop is being shared. To share one, run `lucid-node share`.")
    console.result({"shares": rows})
    return DONE


def _lines(row: DesktopRow, names: PeerNames) -> Iterator[str]:
    short = row["session"][:12]
    if not row["answers"]:
        yield f"{short}  does not respond: if you suspended it with Ctrl-Z, type fg in its terminal"
        return
    unused = format_count(len(row["invitations"]), "unused link")
    yield f"{short}  display {row['display']}  since {format_time(row['since'])}  {unused}{'  PAUSED' * row['paused']}"
    if row.get("awaits_guest"):
        yield "  Nothing is recorded until the first guest is in."
    if "reachability" in row:
        yield f"  {describe_link(row['reachability'], row['problem'])}"
    if row["allowed"]:
        yield f"  Allowed for the session: {_rights_text(row['allowed'], row['once'])}"
    for guest in row.get("guest_list", ()):  # a process that was started before an update has no list
        yield f"  {_guest_line(guest, names)}"
    for request in row["asks"]:
        yield f"  {request['node'][:12]} asks for: {request['right']}"
    if reused := row.get("reused"):
        yield f"  A link that was already used has been tried again {format_count(reused, 'time')}."


def _rights_text(rights: list[str], once: list[str]) -> str:
    return ", ".join(f"{right} (once)" if right in once else right for right in rights)


def _guest_line(guest: ListedGuestRow, names: PeerNames) -> str:
    parts = (
        names.title(guest["node"]),
        f"“{guest['name']}”" if guest["name"] else "",
        STATES[guest["state"]],
        f"code {guest['code']}" if "code" in guest and guest["state"] != "ended" else "",
        "observer" if guest["watches"] else _rights_text(guest["rights"], guest["once"]),
    )
    return "  ".join(filter(None, parts))


def _link(args: argparse.Namespace, home: Home, console: Console) -> int:
    share = trio.run(RunningShare.find, home, args.session)
    unused = trio.run(share.invitations)
    if not unused:
        raise UnavailableError("every link of this session is used or has expired: run `lucid-node shares invite`")
    for invitation in unused:
        _print_invitation(console, invitation)
    console.result({"session": share.session, "invitations": unused})
    return DONE


def _print_invitation(console: Console, invitation: InvitationText) -> None:
    text, lasts_ms = invitation["invitation"], invitation["expires"] - wall_ms()
    print_invitation(console, text, is_link="link" in invitation, watches=invitation["watches"], lasts_ms=lasts_ms)


def _invite(args: argparse.Namespace, home: Home, console: Console) -> int:
    share = trio.run(RunningShare.find, home, args.session)
    text = _execute(share, {"session": share.session, "do": "invite", "watch": args.watch or bool(args.how)}, console)[
        "invitation"
    ]
    for invitation in trio.run(share.invitations):
        if invitation["invitation"] == text:
            _print_invitation(console, invitation)
            console.result({"session": share.session, **invitation})
            return DONE
    raise UnavailableError("the new link is no longer valid: run `lucid-node shares` to see whether it was used")


def _change(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Run a command about guests or their rights, and print the state that results."""
    share = trio.run(RunningShare.find, home, args.session)
    command = DeskArguments(session=share.session, do=args.command_name.split()[-1], node=args.node or "")
    if "rights" in args:
        rights = [word for word in args.rights if word != ONCE]  # the words of the terminal of `share` work here too
        command |= {"rights": rights, "once": args.once or ONCE in args.rights, "only": args.node is not None}
    if "level" in args and not args.level and args.node in {*Level}:
        command |= {"node": "", "level": args.node}
    if getattr(args, "level", None):
        command["level"] = args.level
    _execute(share, command, console)
    row = trio.run(share.describe)
    console.say(*_lines(row, PeerNames(home.names)))
    console.result(row)
    return DONE


def _execute(share: RunningShare, command: DeskArguments, console: Console) -> DeskResult:
    """Send a command. A grant is confirmed first if a guest could have typed it."""
    could_be_guest = sys.stdin.isatty() and trio.run(share.has_guest_in_control)
    command["interactive"] = could_be_guest
    result = trio.run(share.execute, command)
    if (question := result.get("confirmation")) is None:
        return result
    code = ""
    try:
        with suppress(termios.error):
            termios.tcflush(sys.stdin, termios.TCIFLUSH)  # input that was typed ahead must not count as the answer
        console.warn(format_code_question(question["text"], question["code"]))
        code = sys.stdin.readline().strip()
    finally:
        if not code:
            with suppress(CommandError):  # the guests' input would stay blocked until the question expires
                trio.run(share.execute, DeskArguments(session=share.session, do="cancel"))
    if not code:
        raise CheckFailedError("the command was not confirmed, so nothing was granted")
    return trio.run(share.execute, DeskArguments(session=share.session, do="confirm", code=code))


def _say(args: argparse.Namespace, home: Home, console: Console) -> int:
    share = trio.run(RunningShare.find, home, args.session)
    trio.run(share.execute, DeskArguments(session=share.session, do="say", text=" ".join(args.words)))
    guests = len(trio.run(share.describe)["guests"])
    console.say(f"The message is in the chat; {format_count(guests, 'guest is', 'guests are')} connected.")
    console.result({"session": share.session, "guests": guests})
    return DONE


def _stop(args: argparse.Namespace, home: Home, console: Console) -> int:
    share = trio.run(RunningShare.find, home, args.session)
    trio.run(share.stop)
    console.say(f"Session {share.session[:12]} has ended. To check it, run `lucid-node verify {share.session[:12]}`.")
    console.result({"session": share.session})
    return DONE


def _describe(parser: CommandParser, handler: CommandHandler, details: str, *examples: str) -> None:
    """Describe a subcommand that acts on one session. Each example is the arguments after its name."""
    parser.describe(logged(handler), details, examples=[f"{parser.prog} {example}".strip() for example in examples])
    parser.add_argument(
        "--session",
        metavar="SESSION",
        action=SingleValue,
        help="the session's ID or the start of it (default: the only session that is being shared)",
    )


def _define_list(parser: CommandParser) -> None:
    parser.describe(
        not_logged(_list), "Guests who are away or waiting are listed too.", examples=["lucid-node shares list --json"]
    )


def _define_link(parser: CommandParser) -> None:
    _describe(parser, _link, "Exits with 3 if there is none. `invite` creates another.", "", "--session 3f2a")


def _define_invite(parser: CommandParser) -> None:
    _describe(parser, _invite, "Each link or invitation admits one guest.", "", "--watch")
    parser.add_argument("--watch", action="store_true", help="invite an observer, who can only watch")
    parser.add_argument("how", nargs="?", choices=["watch"], help="the same as --watch")


def _define_admit(parser: CommandParser) -> None:
    details = "First compare the guest's verification code with the one that `lucid-node shares` lists."
    _describe(parser, _change, details, "", "8a88 --level control")
    parser.add_argument("node", metavar="GUEST", nargs="?", action=SingleValue, help=f"{GUEST_HELP}, if several wait")
    parser.add_argument(
        "--level",
        choices=[level.value for level in Level],
        help="control adds keyboard and mouse, and full also the clipboard and files (default: the session's rights)",
    )


def _define_refuse(parser: CommandParser) -> None:
    _describe(parser, _change, "The guest cannot return without a new link or invitation.", "", "8a88")
    parser.add_argument("node", metavar="GUEST", nargs="?", action=SingleValue, help=f"{GUEST_HELP}, if several wait")


def _add_rights(parser: CommandParser, default: str) -> None:
    parser.add_argument("rights", metavar="RIGHT", nargs="*", help=f"{', '.join(RIGHT_NAMES)} (default: {default})")
    parser.add_argument(
        "--for", metavar="GUEST", dest="node", action=SingleValue, help=f"only for this guest: {GUEST_HELP}"
    )


def _define_allow(parser: CommandParser) -> None:
    _describe(parser, _change, "Without --for, the rights apply to all guests.", "", "download --once --for 8a88")
    _add_rights(parser, "keyboard and mouse")
    parser.add_argument(
        "--once", action="store_true", help="allow one text or file, or keyboard and mouse until the last guest leaves"
    )


def _define_deny(parser: CommandParser) -> None:
    _describe(parser, _change, "Guests can still watch; `end` removes one.", "", "keyboard mouse --for 8a88")
    _add_rights(parser, "all")
    parser.set_defaults(once=False)


def _define_end(parser: CommandParser) -> None:
    _describe(parser, _change, "The guest cannot return without a new link or invitation.", "8a88")
    parser.add_argument("node", metavar="GUEST", action=SingleValue, help=GUEST_HELP)


def _define_say(parser: CommandParser) -> None:
    _describe(parser, _say, "The chat is recorded.", "I am back in five minutes")
    parser.add_argument("words", metavar="TEXT", nargs="+", help="the message")


def _define_stop(parser: CommandParser) -> None:
    _describe(parser, _stop, "Returns once the recording is sealed. A fresh desktop ends with its session.", "")


def define_shares(parser: CommandParser) -> None:
    """Define `lucid-node shares`."""
    parser.describe(
        not_logged(_list),
        "Without a subcommand, lists the sessions. It reaches every running `share` of this data directory, and needs "
        "neither a running node nor the passphrase.",
        "While a guest has the keyboard or the mouse, `invite`, `admit` and `allow` ask at a terminal for a "
        "confirmation that the guest cannot type.",
        examples=["lucid-node shares", "lucid-node shares --json"],
    )
    parser.add_command("list", "list the shared desktops and their guests", _define_list)
    parser.add_command("link", "show the unused links or invitations again", _define_link)
    parser.add_command("invite", "create a link or an invitation for one more guest", _define_invite)
    parser.add_command("admit", "let a waiting guest in", _define_admit)
    parser.add_command("refuse", "turn a waiting guest away", _define_refuse)
    parser.add_command("allow", "give guests rights", _define_allow)
    parser.add_command("deny", "revoke guests' rights", _define_deny)
    parser.add_command("end", "end a guest's visit, even if the guest is away", _define_end)
    parser.add_command("say", "write to the guests", _define_say)
    parser.add_command("stop", "end a session", _define_stop)

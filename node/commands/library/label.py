"""The `label`, `note` and `hold` commands. The daemon stores the annotation if it is running, else the command does."""

import argparse

from node.commands.options import SESSION_HELP, CommandParser, logged
from node.console import Console, format_count
from node.exits import DONE
from node.home.data_directory import Home
from node.sessions.calls import (
    HOLD,
    LABEL,
    NOTE,
    RELEASE,
    AnnotationChange,
    HoldArguments,
    ReleaseArguments,
    SessionTextArguments,
)
from node.sessions.local_fallback import ask_or_run_locally


def label(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Set or remove a session's label."""
    change = ask_or_run_locally(
        home, LABEL, SessionTextArguments(session=args.session, text=args.text), args.passphrase_file
    )
    words = f"is labelled {change['label']}" if change["label"] else "has no label"
    return _print_result(console, change, words)


def note(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Add a note to a session."""
    change = ask_or_run_locally(
        home, NOTE, SessionTextArguments(session=args.session, text=args.text), args.passphrase_file
    )
    return _print_result(console, change, f"has {format_count(len(change['notes']), 'note')}")


def hold(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Place a legal hold on a session, or with --release remove it."""
    if args.release:
        reason = console.ask_reason("Why is the hold released?") if args.reason is None else args.reason
        release = ReleaseArguments(session=args.session, reason=reason, actor=args.actor)
        change = ask_or_run_locally(home, RELEASE, release, args.passphrase_file)
    else:
        change = ask_or_run_locally(
            home, HOLD, HoldArguments(session=args.session, reason=args.reason or ""), args.passphrase_file
        )
    return _print_result(
        console, change, "is on hold and cannot be deleted" if change["legal_hold"] else "is not on hold"
    )


def _print_result(console: Console, change: AnnotationChange, words: str) -> int:
    console.say(f"Session {change['session'][:12]} {words}.")
    console.result(change)
    return DONE


def define_label(parser: CommandParser) -> None:
    """Define `lucid-node label`."""
    parser.describe(
        logged(label), "Your paired devices see the label too.", examples=['lucid-node label last "Monday shift"']
    )
    parser.add_argument("session", metavar="SESSION", help=SESSION_HELP)
    parser.add_argument("text", metavar="TEXT", help="the label; an empty string removes it")


def define_note(parser: CommandParser) -> None:
    """Define `lucid-node note`."""
    parser.describe(logged(note), examples=['lucid-node note last "the printer was replaced"'])
    parser.add_argument("session", metavar="SESSION", help=SESSION_HELP)
    parser.add_argument("text", metavar="TEXT", help="the note")


def define_hold(parser: CommandParser) -> None:
    """Define `lucid-node hold`."""
    parser.describe(
        logged(hold, action=lambda args: "release" if args.release else "hold"),
        "A session on legal hold cannot be deleted, either by `delete` or by the retention period. "
        "A released hold stays visible in `lucid-node sessions`, with who released it, when and why.",
        examples=['lucid-node hold last --reason "case 17"', "lucid-node hold last --release --reason settled"],
    )
    parser.add_argument("session", metavar="SESSION", help=SESSION_HELP)
    parser.add_argument(
        "--reason",
        metavar="TEXT",
        help="the reason for the hold or for its release; may be empty (default: `--release` asks on a terminal)",
    )
    parser.add_argument("--release", action="store_true", help="release the holds that this device knows about")

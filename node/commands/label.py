"""The `label`, `note` and `hold` commands. The daemon stores the annotation if it is running, else the command does."""

import argparse
from typing import Any

from node.commands.options import SESSION_HELP, CommandParser
from node.config import Home
from node.console import Console, format_count
from node.exits import DONE
from node.sessions.local_fallback import ask_or_run_locally


def label(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Set or remove a session's label."""
    facts = _annotate(args, home, "label", {"text": args.text})
    words = f"is labelled {facts['label']}" if facts["label"] else "has no label"
    return _print_result(console, facts, words)


def note(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Add a note to a session."""
    facts = _annotate(args, home, "note", {"text": args.text})
    return _print_result(console, facts, f"has {format_count(len(facts['notes']), 'note')}")


def hold(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Place a legal hold on a session, or with --release remove it."""
    facts = (
        _annotate(args, home, "release", {}) if args.release else _annotate(args, home, "hold", {"reason": args.reason})
    )
    return _print_result(
        console, facts, "is on hold and cannot be deleted" if facts["legal_hold"] else "is not on hold"
    )


def _print_result(console: Console, facts: dict[str, Any], words: str) -> int:
    console.say(f"Session {facts['session'][:12]} {words}.")
    console.result(facts)
    return DONE


def _annotate(args: argparse.Namespace, home: Home, call: str, more: dict[str, str]) -> dict[str, Any]:
    return ask_or_run_locally(home, call, {"session": args.session, **more}, args.passphrase_file)


def define_label(parser: CommandParser) -> None:
    """Define `lucid-node label`."""
    parser.describe(label, "Your paired devices see the label too.", examples=['lucid-node label last "Monday shift"'])
    parser.add_argument("session", metavar="SESSION", help=SESSION_HELP)
    parser.add_argument("text", metavar="TEXT", help="the label; an empty string removes it")


def define_note(parser: CommandParser) -> None:
    """Define `lucid-node note`."""
    parser.describe(note, examples=['lucid-node note last "the printer was replaced"'])
    parser.add_argument("session", metavar="SESSION", help=SESSION_HELP)
    parser.add_argument("text", metavar="TEXT", help="the note")


def define_hold(parser: CommandParser) -> None:
    """Define `lucid-node hold`."""
    parser.describe(
        hold,
        "A session on legal hold cannot be deleted, either by `delete` or by the retention period.",
        examples=['lucid-node hold last --reason "case 17"', "lucid-node hold last --release"],
    )
    parser.add_argument("session", metavar="SESSION", help=SESSION_HELP)
    parser.add_argument("--reason", metavar="TEXT", default="", help="the reason for the hold, such as a case number")
    parser.add_argument("--release", action="store_true", help="release the holds that this device knows about")

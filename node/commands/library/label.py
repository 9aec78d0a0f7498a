"""The `label`, `note` and `hold` commands. The daemon stores the annotation if it is running, else the command does."""

import argparse
from collections.abc import Callable

from node.backup_destinations.registry import load_destinations
from node.commands.library.session_filters import add_filters, has_filters, matching_sessions
from node.commands.options import SESSION_HELP, CommandParser, logged
from node.exits import DONE, NotFoundError, UsageError
from node.home.data_directory import Home
from node.search.selecting import catch_up_with_devices
from node.sessions.calls import (
    ANNOTATE,
    HOLD,
    LABEL,
    NOTE,
    RELEASE,
    REMOVE_NOTE,
    AnnotateArguments,
    AnnotationChange,
    HoldArguments,
    ReleaseArguments,
    RemoveNoteArguments,
    SessionTextArguments,
)
from node.sessions.id_prefix import is_id_prefix
from node.sessions.listing import is_changeable
from node.sessions.local_fallback import NodeCaller
from node.text.console import Console, format_count


def label(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Set or remove the label of sessions."""
    caller = NodeCaller(home, args.passphrase_file)
    sessions = _select(args, caller, console, "name either the sessions or a filter, and then the label")
    if is_id_prefix(args.text) and len(args.text) >= min([8, *map(len, filter(is_id_prefix, args.session))]):
        console.warn(f"{args.text} looks like a session ID, but the last argument is used as the label")
    if len(sessions) == 1:
        changes = [caller.ask(LABEL, SessionTextArguments(session=sessions[0], text=args.text))]
    else:
        changes = caller.ask(ANNOTATE, AnnotateArguments(sessions=sessions, action="label", text=args.text))["sessions"]
    return _print_result(
        args, console, changes, lambda change: f"is labelled {change['label']}" if change["label"] else "has no label"
    )


def note(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Add a note to a session, or with --remove remove it."""
    caller = NodeCaller(home, args.passphrase_file)
    if args.remove:
        change = caller.ask(REMOVE_NOTE, RemoveNoteArguments(session=args.session, text=args.text))
    else:
        change = caller.ask(NOTE, SessionTextArguments(session=args.session, text=args.text))
    console.say(f"Session {change['session'][:12]} has {format_count(len(change['notes']), 'note')}.")
    if args.remove and load_destinations(home.backups):
        console.say("Older backup snapshots keep the note until they expire, or you delete the session.")
    console.log_sessions([change["session"]])
    console.result(change)
    return DONE


def hold(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Place a legal hold on sessions, or with --release remove it."""
    caller = NodeCaller(home, args.passphrase_file)
    sessions = _select(args, caller, console, "name either the sessions or a filter")
    reason = args.reason or ""
    if args.release and args.reason is None:
        reason = console.ask_reason("Why is the hold released?")
    if len(sessions) > 1:
        action = "release" if args.release else "hold"
        asked = AnnotateArguments(sessions=sessions, action=action, text=reason, actor=args.actor)
        changes = caller.ask(ANNOTATE, asked)["sessions"]
    elif args.release:
        changes = [caller.ask(RELEASE, ReleaseArguments(session=sessions[0], reason=reason, actor=args.actor))]
    else:
        changes = [caller.ask(HOLD, HoldArguments(session=sessions[0], reason=reason))]
    if args.release:
        _warn_of_several_holds(changes, console)
    return _print_result(args, console, changes, _describe_hold)


def _describe_hold(change: AnnotationChange) -> str:
    device = where["name"] if (where := change.get("stored_on")) else "its device"
    if change.get("hold_state") == "requested":
        return f"is on {device}: the hold is requested, and protects it once `lucid-node sessions` says ON HOLD"
    if change.get("hold_state") == "late":
        return f"was deleted on {device} before the hold reached it"
    if change["legal_hold"]:
        return "is on hold and cannot be deleted"
    return "was released from its hold" if change["changed"] else "is not on hold"


def _warn_of_several_holds(changes: list[AnnotationChange], console: Console) -> None:
    for change in changes:
        released = change.get("released_holds", [])  # the daemon may be of an earlier release
        latest = max((one["released_at"] for one in released), default=0)
        reasons = [one["reason"] for one in released if one["released_at"] == latest]
        if change["changed"] and len(reasons) > 1:
            console.warn(
                f"session {change['session'][:12]} had {len(reasons)} holds, and all were released "
                f"({'; '.join(reasons)}): hold it again if one still applies"
            )


def _select(args: argparse.Namespace, caller: NodeCaller, console: Console, usage: str) -> list[str]:
    if bool(args.session) is has_filters(args):
        raise UsageError(f"{usage}: `lucid-node sessions` lists the sessions")
    if args.session:
        return list(args.session)
    if unheard := catch_up_with_devices(caller.home, caller):
        console.warn(
            f"not heard from {', '.join(unheard)}: the newest sessions there may be missing, so repeat this command "
            "when both devices are running"
        )
        console.json_warnings["unheard"] = unheard
    rows = [row for row in matching_sessions(args, caller, console) if is_changeable(row)]
    if not rows:
        raise NotFoundError("only deleted sessions match: `lucid-node sessions` lists all")
    return [row["session"] for row in rows]


def _print_result(
    args: argparse.Namespace,
    console: Console,
    changes: list[AnnotationChange],
    words: Callable[[AnnotationChange], str],
) -> int:
    console.log_sessions(change["session"] for change in changes)
    for change in changes:
        console.say(f"Session {change['session'][:12]} {words(change)}.")
    console.result(changes[0] if len(args.session) == 1 else {"sessions": changes})
    return DONE


def _add_selection(parser: CommandParser) -> None:
    parser.add_argument("session", metavar="SESSION", nargs="*", help=SESSION_HELP)
    add_filters(parser)
    parser.keep_abbreviations("--help", "--home", "--reason", "--release")


def _take_label(args: argparse.Namespace, words: list[str]) -> None:
    given = [*args.session, args.text, *words]
    args.session, args.text = given[:-1], given[-1]


def define_label(parser: CommandParser) -> None:
    """Define `lucid-node label`."""
    parser.describe(
        logged(label),
        "Labels the sessions that you name, or those that match every filter. Your paired devices see the label too.",
        examples=['lucid-node label last "Monday shift"', 'lucid-node label --last 3 "Audit"'],
    )
    _add_selection(parser)
    parser.add_argument("text", metavar="TEXT", help="the label; an empty string removes it")
    parser.take_words = _take_label


def define_note(parser: CommandParser) -> None:
    """Define `lucid-node note`."""
    parser.describe(
        logged(note, action=lambda args: "remove note" if args.remove else "note"),
        "`lucid-node sessions` shows the notes. Those of a session on legal hold cannot be removed.",
        examples=[
            'lucid-node note last "the printer was replaced"',
            'lucid-node note last "the printer was replaced" --remove',
        ],
    )
    parser.add_argument("session", metavar="SESSION", help=SESSION_HELP)
    parser.add_argument("text", metavar="TEXT", help="the note")
    parser.add_argument("--remove", action="store_true", help="remove the newest note that has this text")


def define_hold(parser: CommandParser) -> None:
    """Define `lucid-node hold`."""
    parser.describe(
        logged(hold, action=lambda args: "release" if args.release else "hold"),
        "Name the sessions, or select them with filters. "
        "A session on legal hold cannot be deleted, either by `delete` or by the retention period. "
        "A hold on the session of another paired device is only requested until that device confirms it. "
        "A released hold stays visible in `lucid-node sessions`, with who released it, when and why.",
        examples=[
            'lucid-node hold last --reason "case 17"',
            'lucid-node hold --recorder ann --on 2026-10..2026-12 --reason "case 17"',
            "lucid-node hold last --release --reason settled",
        ],
    )
    _add_selection(parser)
    parser.add_argument(
        "--reason",
        metavar="TEXT",
        help="the reason for the hold or for its release; may be empty (default: `--release` asks on a terminal)",
    )
    parser.add_argument("--release", action="store_true", help="release the holds that this device knows about")

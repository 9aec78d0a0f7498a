"""The `delete` command: show what will be deleted, ask for confirmation, and delete with or without the daemon."""

import argparse
from collections.abc import Iterator

from node.commands.confirming import add_yes
from node.commands.options import SESSION_HELP, CommandParser, logged
from node.console import Console, format_count, format_time, size
from node.exits import DONE, NO, UsageError
from node.home.data_directory import Home
from node.sessions.calls import (
    DELETE,
    DELETE_UNKNOWN,
    DELETION_PLAN,
    DeleteArguments,
    DeleteUnknownArguments,
    DeletionPlanArguments,
    OrphanSummary,
    PlannedDeletion,
)
from node.sessions.local_fallback import ask_or_run_locally


def delete(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Delete sessions. Exit with 1 if one is on legal hold or the user declines."""
    if bool(args.session) is args.unknown:
        raise UsageError("name either the sessions to delete or `--unknown`: `lucid-node sessions` lists the sessions")
    if args.unknown:
        return _delete_unknown(args, home, console)
    plans = ask_or_run_locally(home, DELETION_PLAN, DeletionPlanArguments(sessions=args.session), args.passphrase_file)[
        "sessions"
    ]
    new = [plan for plan in plans if plan["deletion"] is None]
    for line in _format_plans(plans):
        console.say(line)
    if new and not console.confirm("Delete?", "nothing was deleted", yes=args.yes):
        return NO
    reason = console.ask_reason("Why is it deleted?") if new and not (args.yes or args.reason) else args.reason
    done = [
        ask_or_run_locally(home, DELETE, DeleteArguments(session=plan["session"], reason=reason), args.passphrase_file)
        for plan in new
    ]
    if done:
        total = size(sum(plan["size"] for plan in new))
        console.say(
            f"Deleted {format_count(len(done), 'session')}, {total}. "
            "`lucid-node verify SESSION` shows what can still be "
            "proven."
        )
    before = [{"session": plan["session"], "deletion": plan["deletion"]} for plan in plans if plan["deletion"]]
    console.result({"deleted": done, "deleted_before": before, "bytes": sum(plan["size"] for plan in new)})
    return DONE


def _format_plans(plans: list[PlannedDeletion]) -> Iterator[str]:
    for plan in plans:
        label = f"  {plan['label']}" if plan["label"] else ""
        what = f"{format_count(plan['chunks'], 'chunk')}, {size(plan['size'])}"
        if plan["deletion"] is not None:
            what = f"was deleted at {format_time(plan['deletion']['at'])}"
        yield f"  {plan['session'][:12]}  {format_time(plan['started'])}  {what}{label}"
    if any(plan["deletion"] is None for plan in plans):
        yield (
            "The video and the audit trail will be deleted permanently, here and on storage nodes. "
            "The signed and anchored records remain verifiable."
        )


def _delete_unknown(args: argparse.Namespace, home: Home, console: Console) -> int:
    result = ask_or_run_locally(home, DELETE_UNKNOWN, DeleteUnknownArguments(look=True), args.passphrase_file)
    if result["files"]:
        console.say(
            f"No record refers to {format_count(result['files'], 'sealed file')} ({size(result['bytes'])}) of "
            f"{format_count(len(result['sessions']), 'session')}. They could be played again if their records were "
            "restored "
            "from a store or from the network."
        )
        if not console.confirm("Delete?", "nothing was deleted", yes=args.yes):
            return NO
        confirmed = OrphanSummary(files=result["files"], bytes=result["bytes"], sessions=result["sessions"])
        result = ask_or_run_locally(
            home, DELETE_UNKNOWN, DeleteUnknownArguments(confirmed=confirmed), args.passphrase_file
        )
    console.say(f"Freed {size(result['bytes'])}.")
    if kept := result.get("kept"):
        console.warn(
            f"{format_count(kept, 'file was', 'files were')} kept for sessions that are on legal hold or were "
            "interrupted: "
            "`lucid-node recover` closes the interrupted ones"
        )
    console.result(result)
    return NO if kept else DONE


def define_delete(parser: CommandParser) -> None:
    """Define `lucid-node delete`."""
    parser.describe(
        logged(delete),
        "Deletes the video and the audit trail permanently. The signed and anchored records remain and can still be "
        "verified, and the deletion is itself a signed record. To delete old sessions automatically, set `retention` "
        "under [store] in config.toml. Exits with 1 if a session is on legal hold or you do not confirm.",
        examples=['lucid-node delete last --reason "requested by the customer"'],
    )
    parser.add_argument("session", metavar="SESSION", nargs="*", help=SESSION_HELP)
    parser.add_argument(
        "--reason",
        metavar="TEXT",
        default="",
        help="the reason, which is signed with the deletion (default: ask, unless --yes is given)",
    )
    add_yes(parser)
    parser.add_argument(
        "--unknown",
        action="store_true",
        help="delete the sealed files that no record refers to, as reported by `recover`",
    )

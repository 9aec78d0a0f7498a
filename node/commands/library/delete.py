"""The `delete` command: show what will be deleted, ask for confirmation, and delete with or without the daemon."""

import argparse
from collections.abc import Iterator

from consensus.ids import SessionId
from node.backup.calls import BACKUPS, BackupsArguments, ErasureRow
from node.commands.confirming import add_yes
from node.commands.library.session_filters import add_filters, has_filters, matching_sessions
from node.commands.options import SESSION_HELP, CommandParser, logged
from node.control.client import ask
from node.exits import DONE, NO, CommandError, UsageError
from node.home.data_directory import Home
from node.home.trial_restore import is_trial, is_unconfirmed, kind_of_restore
from node.sessions.calls import (
    DELETE,
    DELETE_SESSIONS,
    DELETE_UNKNOWN,
    DELETION_PLAN,
    DeleteArguments,
    DeleteResult,
    DeleteSessionsArguments,
    DeleteUnknownArguments,
    DeletionPlanArguments,
    OrphanSummary,
    PlannedDeletion,
    PlannedDeletions,
)
from node.sessions.deletions.remains import ENCRYPTED_COPY, Remainder, find_remains
from node.sessions.local import LocalSessions
from node.sessions.local_fallback import NodeCaller, ask_or_run_locally
from node.text.console import Console, format_count, format_time, size


def delete(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Delete sessions. Exit with 1 if one is on legal hold or the user declines."""
    if [bool(args.session), has_filters(args), args.unknown].count(True) != 1:
        raise UsageError(
            "name either the sessions to delete, a filter or `--unknown`: `lucid-node sessions` lists the sessions"
        )
    if args.unknown:
        return _delete_unknown(args, home, console)
    caller = NodeCaller(home, args.passphrase_file)
    named, skipped = (args.session, []) if args.session else _select(args, caller, console)
    planned = caller.ask(DELETION_PLAN, DeletionPlanArguments(sessions=named))
    plans = planned["sessions"]
    new = {plan["session"]: plan for plan in plans if plan["deletion"] is None}
    for line in _format_plans(plans if args.session or not new else [*new.values()], home):
        console.say(line)
    if new:
        _warn_of_others(planned, console)
    if new and not console.confirm("Delete?", "nothing was deleted", yes=args.yes):
        return NO
    reason = (
        console.ask_reason("Why is it deleted? Every proof will show this.")
        if new and not (args.yes or args.reason)
        else args.reason
    )
    console.log_sessions(new)
    # Sessions that were deleted before are included, which finishes whatever was left of them.
    sessions = [plan["session"] for plan in plans]
    done = _delete_sessions(caller, sessions, reason)
    console.logged_outcome = "succeeded" if new else None
    _print_result(console, plans, done, skipped, _erase_elsewhere(caller, console, set(sessions)))
    return NO if skipped else DONE


def _warn_of_others(planned: PlannedDeletions, console: Console) -> None:
    if unheard := planned.get("unheard"):
        console.warn(f"not heard from {', '.join(unheard)}: a legal hold that was placed there would come too late")
    for archive in sorted({name for plan in planned["sessions"] for name in plan.get("undelivered", ())}):
        console.warn(f"the archive {archive} has not confirmed its delivery, and may get only the signed records")


def _select(args: argparse.Namespace, caller: NodeCaller, console: Console) -> tuple[list[str], list[str]]:
    """Return the matching sessions that can be deleted, and the others."""
    named, skipped = list[str](), list[str]()
    for row in matching_sessions(args, caller, console, is_local=True):
        if row["legal_hold"] or row["recorder"]:
            obstacle = "on legal hold" if row["legal_hold"] else "being recorded"
            console.warn(f"session {row['session'][:12]} is kept: it is {obstacle}")
            skipped.append(row["session"])
        else:
            named.append(row["session"])
    return named, skipped


def _delete_sessions(caller: NodeCaller, sessions: list[str], reason: str) -> list[DeleteResult]:
    try:
        return caller.ask(DELETE_SESSIONS, DeleteSessionsArguments(sessions=sessions, reason=reason))["sessions"]
    except UsageError:  # a daemon of an earlier release lacks the call; an invalid argument is refused again
        return [caller.ask(DELETE, DeleteArguments(session=session, reason=reason)) for session in sessions]


def _erase_elsewhere(caller: NodeCaller, console: Console, names: set[str]) -> list[Remainder]:
    """Apply the deletions to the backups, and return what remains anywhere."""
    if not names:
        return []
    home = caller.home
    sessions = {SessionId(bytes.fromhex(name)) for name in names}
    try:
        rows = _erase_backups(caller)
    except CommandError as error:
        console.warn(f"the deletion has not reached the backups ({error}): run the same command again")
        rows = []
    attempts = [
        Remainder("backup", ENCRYPTED_COPY, row.get("label", row["place"]), f"until {row['until']} ({row['reason']})")
        for row in rows
        if not names.isdisjoint(row["remaining"])
    ]
    for path in (path for row in rows for path in row.get("unsearched", ())):
        console.warn(f"{path} cannot be searched: if that disk was ever repaired, look there for parts of the backup")
    return find_remains(LocalSessions.of(home), home.backups, sessions, attempts)


def _erase_backups(caller: NodeCaller) -> list[ErasureRow]:
    from node.backup.deletions.erasure import erase_from_backups, has_destinations  # too slow to import for `--help`

    if not has_destinations(caller.home):
        return []
    if caller.secrets is None:
        return ask(caller.home.path, BACKUPS, BackupsArguments(do="erase")).get("erasures", [])
    return [result.row() for result in erase_from_backups(caller.home, caller.secrets)]


def _print_result(
    console: Console,
    plans: list[PlannedDeletion],
    results: list[DeleteResult],
    skipped: list[str],
    remains: list[Remainder],
) -> None:
    sizes = {plan["session"]: plan["size"] for plan in plans if plan["deletion"] is None}
    if sizes:
        console.say(
            f"Deleted {format_count(len(sizes), 'session')}, {size(sum(sizes.values()))}. "
            "`lucid-node verify SESSION` shows what can still be proven."
        )
    if remains:
        console.say("What remains:")
    for remainder in remains:
        console.say(f"  {remainder.what}: {remainder.where}, {remainder.until}")
    console.result(
        {
            "deleted": [result for result in results if result["session"] in sizes],
            "deleted_before": [result for result in results if result["session"] not in sizes],
            "bytes": sum(sizes.values()),
            "skipped": skipped,
            "unheard": sorted({name for result in results for name in result.get("unheard", ())}),
            "remains": [remainder._asdict() for remainder in remains],
        }
    )


def _format_plans(plans: list[PlannedDeletion], home: Home) -> Iterator[str]:
    for plan in plans:
        label = f"  {plan['label']}" if plan["label"] else ""
        what = f"{format_count(plan['chunks'], 'chunk')}, {size(plan['size'])}"
        if plan["deletion"] is not None:
            what = f"was deleted at {format_time(plan['deletion']['at'])}"
        yield f"  {plan['session'][:12]}  {format_time(plan['started'])}  {what}{label}"
    if any(plan["deletion"] is None for plan in plans):
        where = "here, in backups and on storage nodes" if home.network.exists() else "here and in backups"
        if is_trial(home.backups):
            where = f"but only here, because this is {kind_of_restore(home.backups)}"
        elif is_unconfirmed(home.backups):
            where = "here and in backups, except that backups keep the sessions from before the restore"
        yield f"The recording, audit trail, label, notes and bookmarks will be deleted permanently, {where}."


def _delete_unknown(args: argparse.Namespace, home: Home, console: Console) -> int:
    result = ask_or_run_locally(home, DELETE_UNKNOWN, DeleteUnknownArguments(look=True), args.passphrase_file)
    if result["files"]:
        console.say(
            f"No record refers to {format_count(result['files'], 'sealed file')} ({size(result['bytes'])}) of "
            f"{format_count(len(result['sessions']), 'session')}. They could be played again if their records were "
            f"restored from a backup{' or from the network' if home.network.exists() else ''}."
        )
        if not console.confirm("Delete?", "nothing was deleted", yes=args.yes):
            return NO
        confirmed = OrphanSummary(files=result["files"], bytes=result["bytes"], sessions=result["sessions"])
        result = ask_or_run_locally(
            home, DELETE_UNKNOWN, DeleteUnknownArguments(confirmed=confirmed), args.passphrase_file
        )
        console.logged_outcome = "succeeded" if result["files"] else None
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
        "Permanently deletes the recording, audit trail, label, notes and bookmarks of the sessions that you name or "
        "that match every filter, also in backups, and prints what remains. The signed records can still be "
        "verified, and the deletion is itself a signed record. To delete old sessions automatically, set `retention` "
        "under [store] in config.toml. Exits with 1 if a session is on legal hold or you do not confirm. With --json, "
        "an entry of `remains` has `versioned` if a bucket keeps old versions.",
        examples=['lucid-node delete last --reason "requested by the customer"'],
    )
    parser.add_argument("session", metavar="SESSION", nargs="*", help=SESSION_HELP)
    parser.add_argument(
        "--reason",
        metavar="TEXT",
        default="",
        help="the reason, which is signed and readable in every proof (default: ask, unless --yes is given)",
    )
    add_yes(parser)
    add_filters(parser)
    parser.keep_abbreviations("--unknown", "--help", "--home", "--reason")
    parser.add_argument(
        "--unknown",
        action="store_true",
        help="delete the sealed files that no record refers to, as reported by `recover`",
    )

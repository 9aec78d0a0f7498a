"""The `restore` command: fetch the owner's sessions from the network through the running daemon."""

import argparse
from collections.abc import Iterator, Mapping
from typing import Final

from node.commands.options import CommandParser, logged
from node.control.client import ask
from node.exits import DONE, NO, UNAVAILABLE
from node.home.data_directory import Home
from node.network_spec.membership import joined_network
from node.network_spec.storage_terms import describe_lease
from node.sessions.calls import RESTORE, RestoreArguments, RestoreResult
from node.sessions.keys.missing_keys import KEYS_MISSING
from node.text.console import Console, format_count, size

_BACKUP: Final = "`lucid-node backup restore DIR` restores the contents of your last backup"
_RESULT: Final = (
    *("sessions", "missing", "chunks", "deleted", "known", "chunks_missing", "incomplete"),
    *("pages_missing", "pages_lost", "unreadable", "unindexed_chunks", "holders_unreached", "holders_outdated"),
    *("chunks_lost", "lost", "records_lost"),
)


def restore(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Fetch sessions from the network. Exit with 0 only if everything requested is on this disk."""
    home.check()
    if not home.network.exists():
        console.warn(f"this node is in no network to restore from; {_BACKUP}")
    result = _ask(home, console, {"session": args.session} if args.session else {"all": args.all})
    console.logged_outcome = "failed"
    if result["sessions"]:
        console.say(f"Restored the records of {format_count(result['sessions'], 'session')}.")
    if result["chunks"]:
        console.say(f"Fetched {format_count(result['chunks'], 'chunk')} from storage nodes.")
    if result["deleted"]:
        which = f": {result['session'][:12]}" if args.session else ""
        console.say(f"Skipped {format_count(result['deleted'], 'deleted session')}{which}.")
    problems = [] if args.session else [*_problems(result)]
    for _, sentence in problems:
        console.say(sentence)
    if args.session and not result["deleted"]:
        console.say(f"Session {result['session'][:12]} is on this disk, and all its chunks are intact.")
    elif not args.session and not problems:
        console.say(_summary(result, with_chunks=args.all))
    terms = joined_network(home) if not args.session and _may_have_lapsed(result) else None
    if terms is not None and (lease := describe_lease(terms)) is not None:
        console.say(f"Members may have removed replicas if this node was away for longer than the lease of {lease}.")
    counts = {name: result.get(name, 0) for name in _RESULT}
    console.result({**counts, "lost_sessions": result.get("lost_sessions", []), "complete": not problems})
    return max((code for code, _ in problems), default=DONE)


def fetch_session(wanted: str, home: Home, console: Console) -> None:
    """Ensure that a session's records and chunks are on this disk, fetching them from storage nodes if necessary."""
    home.check()
    if chunks := _ask(home, console, {"session": wanted})["chunks"]:
        console.say(f"Fetched {format_count(chunks, 'chunk')} from storage nodes.")


def _ask(home: Home, console: Console, arguments: RestoreArguments) -> RestoreResult:
    line = console.progress("restoring")
    try:
        return ask(home.path, RESTORE, arguments, progress=lambda update: line.show(_progress(update)))
    finally:
        line.end()


def _progress(update: Mapping[str, int]) -> str:
    if update["checked"]:
        return (
            f"chunks: {format_count(update['checked'], 'session')} checked, "
            f"{update['chunks']:,} fetched ({size(update['fetched_bytes'])})"
        )
    if update["sessions"] or update["missing"]:
        return f"records: {format_count(update['sessions'], 'session')} restored, {update['missing']:,} to go"
    return f"looking for your recordings: {format_count(update['holders_asked'], 'node')} asked"


def _summary(done: RestoreResult, *, with_chunks: bool) -> str:
    if not done["known"]:
        return (
            "No node in this network holds a recording for these keys. `lucid-node sessions --chain` may still list "
            "your sessions: the chain stores their hashes, not their contents. A session that was never replicated "
            f"can only come from a backup: {_BACKUP}."
        )
    rest = "with all their chunks" if with_chunks else "and `lucid-node restore --all` fetches their chunks"
    return f"This node has {format_count(done['known'], 'session')}, {rest}."


def _may_have_lapsed(result: RestoreResult) -> bool:
    return not result["known"] or any(result.get(name) for name in ("chunks_lost", "records_lost", "pages_lost"))


def _losses(result: RestoreResult) -> Iterator[str]:
    """Yield what no storage node has, so that another attempt is useless."""
    answered = "Every storage node has answered, and none has"
    if records := result.get("records_lost", 0):
        yield f"{answered} the records of {format_count(records, 'session')}: {_BACKUP}."
    if chunks := result.get("chunks_lost", 0):
        names = ", ".join(session[:12] for session in result["lost_sessions"])
        more = " and others" if result["lost"] > len(result["lost_sessions"]) else ""
        sessions = format_count(result["lost"], "session")
        yield f"{answered} {format_count(chunks, 'chunk')} of {sessions} ({names}{more}): {_BACKUP}."


def _problems(result: RestoreResult) -> Iterator[tuple[int, str]]:
    """Yield each reason why the restore is not complete, with its exit code."""
    later = "Run this command again when more of the network is online."
    if not result["connected"]:
        sentence = (
            "This node has not reached any other node: `lucid-node doctor` shows why. If members are online, "
            "ask one for an invitation, and run `lucid-node network join INVITATION`."
        )
        yield UNAVAILABLE, sentence
    lost = result.get("pages_lost", 0)
    if unfetched := result["pages_missing"] - lost:
        yield UNAVAILABLE, f"Could not fetch {format_count(unfetched, 'page')} of your session index. {later}"
    if lost:
        pages = format_count(lost, "page")
        yield NO, f"The storage nodes no longer have {pages} of your session index. If sessions are missing, {_BACKUP}."
    if (records := result["missing"] - result.get("records_lost", 0)) > 0:
        yield UNAVAILABLE, f"Could not fetch the records of {format_count(records, 'session')}. {later}"
    if result["incomplete"] > result.get("lost", 0) or result["chunks_missing"] > result.get("chunks_lost", 0):
        chunks = format_count(result["chunks_missing"], "chunk")
        sessions = format_count(result["incomplete"], "session")
        yield UNAVAILABLE, f"Could not fetch {chunks} of {sessions}: {result['reason']}."
    yield from ((UNAVAILABLE, sentence) for sentence in _losses(result))
    if result["unreadable"]:
        yield NO, f"{KEYS_MISSING[0].upper()}{KEYS_MISSING[1:]}."
    if result["unindexed_chunks"]:
        chunks = format_count(result["unindexed_chunks"], "chunk")
        cause = (
            "A session was not yet replicated when the disk was lost, or the nodes that store the index are offline: "
            f"{_BACKUP}."
        )
        yield NO, f"Storage nodes have {chunks} of yours that no session in your index refers to. {cause}"
    unasked = result["holders_unreached"] + result["holders_outdated"]
    if not result["known"] and not result["missing"] and unasked:
        why = (
            f"{result['holders_unreached']} did not respond, {result['holders_outdated']} run a version that cannot "
            "list its replicas"
        )
        yield (
            UNAVAILABLE,
            (
                f"Found no session, but {unasked} of {format_count(result['holders'], 'storage node')} could not be "
                "queried "
                f"({why})."
            ),
        )


def define_restore(parser: CommandParser) -> None:
    """Define `lucid-node restore`."""
    parser.describe(
        logged(restore),
        "The node must be running. Exits with 0 only if nothing is missing afterwards. "
        "To restore from a backup instead, use `lucid-node backup restore DIR`.",
        examples=["lucid-node restore --all"],
    )
    parser.add_argument(
        "session", metavar="SESSION", nargs="?", help="fetch the missing and damaged chunks of this session"
    )
    parser.add_argument(
        "--all", action="store_true", help="fetch the chunks of all sessions (default: only their records)"
    )

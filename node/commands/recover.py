"""The `recover` command, and the error handling shared by commands that write sessions."""

import argparse
import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

import trio

from consensus.encoding import MalformedError
from consensus.ids import Millis, SessionId
from node.commands.options import CommandParser
from node.config import Home
from node.console import Console, format_count
from node.exits import DONE, NO, UnavailableError, UsageError
from node.sessions.deletions.deletion import SessionDeleter
from node.sessions.deletions.queries import format_orphan_notice
from node.sessions.deletions.retention import Retention, RetentionResult
from node.sessions.index.annotations import Annotations
from node.sessions.library import close_interrupted, reclaim
from node.sessions.open_home import OpenHome, open_for_writing
from node.sessions.orphans import OrphanFile, orphans_json
from node.store import CommitConflictError, StoreBusyError
from node.store.integrity import RECOVER_HINT
from node.store.lmdb import set_damaged_aside
from node.wallet.passphrases import unlock
from pipeline.proofs.link_guests import event_incidents
from pipeline.proofs.manifest import Manifest
from pipeline.session import SessionNotClosedError, cause
from pipeline.sources.capture import NoEncoderError
from pipeline.sources.desktop import NoDisplayError
from pipeline.sources.sound import NoSoundError
from pipeline.stores import NoSpaceError


def now() -> Millis:
    """Return the wall clock time in Unix milliseconds."""
    return Millis(time.time_ns() // 1_000_000)


def run_recover(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Close interrupted sessions and repair the store. Exit with 1 if some records could not be recovered."""

    async def main() -> int:
        home.check()
        secrets = await trio.to_thread.run_sync(unlock, home, args.passphrase_file)
        home.store.mkdir(mode=0o700, parents=True, exist_ok=True)
        aside = await trio.to_thread.run_sync(set_damaged_aside, home.store)
        is_lost = aside is not None and not home.redo.exists()
        if is_lost:
            console.say(
                f"The store was damaged, and there is no {home.redo} to rebuild it from. "
                f"The damaged file is kept as {aside}."
            )
        elif aside is not None:
            console.say(
                f"The store was damaged and is being rebuilt from {home.redo}. The damaged file is kept as {aside}."
            )
        async with open_for_writing(home, home.config(), secrets) as opened:
            closed = await close_interrupted(opened.library, now, partial(print_closed, console))
            back, left = await reclaim(opened.library)
            print_recovered(console, opened, back, left)
            applied = await apply_retention(console, opened)
            orphans = sorted({stray.session for stray in left if stray.session is not None})
            lost = [session for session in orphans if await opened.store.get("sessions", (session,)) is None]
            if lost:
                console.say(
                    f"INCOMPLETE: the records of {format_count(len(lost), 'session are', 'sessions are')} missing: "
                    "`lucid-node restore --all` or `lucid-node backup restore DIR` may restore them."
                )
            elif not (closed or back or opened.restored or is_lost):
                console.say("No session was interrupted.")
            facts = {
                "restored": opened.restored,
                "taken_in": back,
                "unknown": orphans_json(left),
                "lost": lost,
                "damaged_store": aside and str(aside),
            }
            retention = {"deleted": applied.deleted, "due": applied.coming}
            console.result({"closed": [manifest.session for manifest in closed], **facts, "retention": retention})
        return NO if lost or is_lost else DONE

    return run_guarded(main)


def print_recovered(console: Console, opened: OpenHome, back: Sequence[SessionId], left: Sequence[OrphanFile]) -> None:
    """Print which session records were recovered, and how many chunk files belong to no known session."""
    if opened.restored:
        sessions = opened.restored.get("sessions", 0)
        rows = sum(opened.restored.values())
        console.say(
            f"The store was out of date: recovered {format_count(rows, 'record')}, "
            f"including the start of {format_count(sessions, 'session')}."
        )
    if back:
        console.say(f"Sessions recovered from the metadata archives among the chunks: {len(back)}.")
    if left:
        console.say(format_orphan_notice(len(left), sum(one.size for one in left)))


async def apply_retention(console: Console, opened: OpenHome) -> RetentionResult:
    """Delete the sessions that are past the retention period, and announce those that are due next."""
    deletions = SessionDeleter(opened.library, Annotations(opened.store, opened.chunks, opened.secrets), now)
    await deletions.finish()
    applied = await Retention(deletions, lambda: opened.config.retention_s, now).apply()
    if applied.deleted:
        console.say(f"Deleted {format_count(len(applied.deleted), 'session')} older than {opened.config.retention}.")
    if applied.coming:
        several = (
            f"{format_count(len(applied.coming), 'session is', 'sessions are')} older than {opened.config.retention} "
            "(store.retention)"
        )
        console.say(
            f"{several} and will be deleted one day after the first notice; `lucid-node hold SESSION` keeps one."
        )
    return applied


def print_closed(console: Console, manifest: Manifest) -> None:
    """Print that an interrupted session was closed, and the problems that its manifest records."""
    console.say(
        f"Session {manifest.session.hex()} had been interrupted: "
        f"closed as incomplete with {format_count(manifest.chunk_count, 'chunk')}."
    )
    for incident in event_incidents(manifest):
        console.warn(f"incident: {incident.what}")


def run_guarded(main: Callable[[], Awaitable[int]]) -> int:
    """Run an asynchronous command, and convert failures of the environment to UnavailableError (exit code 3)."""
    try:
        return trio.run(main)
    except* (
        StoreBusyError,
        CommitConflictError,
        NoSpaceError,
        SessionNotClosedError,
        NoDisplayError,
        NoEncoderError,
        NoSoundError,
        UnavailableError,
        UsageError,
        MalformedError,
        OSError,
    ) as group:
        failure = cause(group)
    match failure:
        case UsageError() | UnavailableError() | OSError():
            raise failure
        case MalformedError() | CommitConflictError():
            raise UnavailableError(f"this node's records are damaged ({failure}): {RECOVER_HINT}") from failure
        case SessionNotClosedError() | NoSpaceError():
            raise UnavailableError(f"{failure}; free some space, then run `lucid-node recover`") from failure
        case _:
            raise UnavailableError(str(failure)) from failure


def define_recover(parser: CommandParser) -> None:
    """Define `lucid-node recover`."""
    parser.describe(
        run_recover,
        "Seals everything that the journals of interrupted sessions contain, and rebuilds a damaged or outdated "
        "record store. The next `record` also closes interrupted sessions. "
        "Exits with 1 if the records of some sessions could not be recovered.",
        examples=["lucid-node recover"],
    )

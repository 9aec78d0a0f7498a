"""The `recover` command, and the error handling shared by commands that write sessions."""

import argparse
from collections.abc import Awaitable, Callable
from functools import partial

import trio

from consensus.errors import LucidError
from node.commands.options import CommandParser, logged
from node.exits import DONE, NO
from node.home.data_directory import Home
from node.sessions.deletions.queries import format_orphan_notice
from node.sessions.recording.failures import explained_failures
from node.sessions.recording.recovery import Cleanup, DamagedStore, apply_retention, recover
from node.sessions.storage.orphans import orphans_json
from node.text.console import Console, format_count
from node.wallet.passphrases import unlock
from node.wallet.vault import Secrets
from pipeline.proofs.link_guests import event_incidents
from pipeline.proofs.manifest import Manifest


def run_recover(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Close interrupted sessions and repair the store. Exit with 1 if some records could not be recovered."""

    def print_damaged(store: DamagedStore) -> None:
        rebuilt = f" and is being rebuilt from {home.redo}"
        outcome = rebuilt if store.can_rebuild else f", and there is no {home.redo} to rebuild it from"
        console.say(f"The store was damaged{outcome}. The damaged file is kept as {store.path}.")

    home.check()
    secrets = unlock(home, args.passphrase_file)
    on_closed, on_cleanup = partial(print_closed, console), partial(print_cleanup, console)
    result = trio.run(
        partial(recover, home, secrets, on_damaged=print_damaged, on_closed=on_closed, on_cleanup=on_cleanup)
    )
    cleanup = result.cleanup
    erase_expired(home, secrets, console, cleanup)
    from_network = "`lucid-node restore --all` or " if home.network.exists() else ""
    remedy = f"{from_network}`lucid-node backup restore DIR` may restore them"
    if result.used_damaged_log:
        console.logged_outcome = "failed"
        console.say(f"INCOMPLETE: {home.redo} is damaged, so records, labels or holds may be missing: {remedy}.")
    if result.lost:
        console.logged_outcome = "failed"
        console.say(
            f"INCOMPLETE: the records of {format_count(len(result.lost), 'session are', 'sessions are')} missing: "
            f"{remedy}."
        )
    elif result.is_complete and not (cleanup.closed or cleanup.reclaimed or cleanup.restored):
        console.say("No session was interrupted.")
    console.result(
        {
            "closed": cleanup.closed,
            "restored": cleanup.restored,
            "taken_in": cleanup.reclaimed,
            "unknown": orphans_json(cleanup.orphans),
            "lost": result.lost,
            "damaged_store": result.damaged_store and str(result.damaged_store.path),
            "damaged_redo": result.used_damaged_log,
            "retention": {"deleted": cleanup.deleted, "due": cleanup.due},
        }
    )
    return DONE if result.is_complete else NO


def run_retention(home: Home, secrets: Secrets, console: Console) -> None:
    """Apply the retention period for a command that has the keys. A failure does not stop that command."""
    try:
        cleanup = trio.run(apply_retention, home, secrets)
    except (LucidError, OSError) as error:
        console.warn(f"store.retention was not applied: {error}")
        return
    if cleanup is not None:
        print_cleanup(console, cleanup)
        erase_expired(home, secrets, console, cleanup)


def erase_expired(home: Home, secrets: Secrets, console: Console, cleanup: Cleanup | None) -> None:
    """Remove the sessions that retention has just deleted from the backups. The store must be closed."""
    if cleanup is None or not cleanup.deleted:
        return
    from node.backup.deletions.erasure import erase_from_backups  # slow to load

    for destination in erase_from_backups(home, secrets):
        if destination.remaining:
            console.warn(destination.message)


def print_cleanup(console: Console, cleanup: Cleanup) -> None:
    """Print the recovered records, the chunk files of unknown sessions, and the effect of the retention period."""
    if cleanup.restored:
        console.say(
            f"The store was out of date: recovered {format_count(sum(cleanup.restored.values()), 'record')}, "
            f"including the start of {format_count(cleanup.restored.get('sessions', 0), 'session')}."
        )
    if cleanup.reclaimed:
        console.say(f"Sessions recovered from the metadata archives among the chunks: {len(cleanup.reclaimed)}.")
    if cleanup.orphans:
        console.say(format_orphan_notice(len(cleanup.orphans), sum(orphan.size for orphan in cleanup.orphans)))
    if deleted := cleanup.deleted:
        console.say(f"Deleted {format_count(len(deleted), 'session')} older than {cleanup.retention_setting}.")
    if due := cleanup.due:
        console.say(
            f"{format_count(len(due), 'session is', 'sessions are')} older than {cleanup.retention_setting} "
            "(store.retention) and will be deleted one day after the first notice; `lucid-node hold SESSION` keeps one."
        )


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
    with explained_failures():
        return trio.run(main)


def define_recover(parser: CommandParser) -> None:
    """Define `lucid-node recover`."""
    parser.describe(
        logged(run_recover),
        "Seals everything that the journals of interrupted sessions contain, and rebuilds a damaged or outdated "
        "record store. Also applies `store.retention`. The next `record` also closes interrupted sessions. "
        "Exits with 1 if the records of some sessions could not be recovered.",
        examples=["lucid-node recover"],
    )

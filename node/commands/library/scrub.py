"""The `scrub` command: check that every sealed chunk exists and matches its hash."""

import argparse

from node.commands.options import CommandParser, not_logged
from node.console import Console, format_count, size
from node.exits import DONE, NO, UNAVAILABLE
from node.home.data_directory import Home
from node.sessions.deletions.queries import format_orphan_notice
from node.sessions.local import LocalSessions
from node.sessions.replicas.repair_client import FROM_BACKUP
from node.sessions.storage.scrub import scrub
from node.store.integrity import RECOVER_HINT


def run_scrub(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Check all chunks. Exit with 1 if one is damaged or missing, and with 3 if some could not be checked."""
    progress = console.progress("scrubbed")
    result = scrub(LocalSessions.of(home), lambda done, _total: progress.update(done))
    progress.end()
    faults, is_complete = result.faults, result.is_complete
    for fault in faults:
        console.say(f"  {fault['chunk']}: {fault['reason']} ({fault['file']})")
    verdict = f"{len(faults)} damaged or missing" if faults else "all intact" if is_complete else "not all were checked"
    console.say(f"{format_count(result.chunks, 'chunk')}, {size(result.size)}: {verdict}.")
    if faults:
        from_replicas = "with the node running, `lucid-node restore --all` fetches good copies from storage nodes"
        console.say(f"To repair: {from_replicas if home.network.exists() else FROM_BACKUP}.")
    if result.unreached:
        console.say(
            f"{format_count(result.unreached, 'chunk')} could not be read, "
            "because store.chunks_to cannot be reached now."
        )
    if result.is_outdated:
        console.say(f"{home.store} is missing the newest records, so their chunks were not checked: {RECOVER_HINT}.")
    if result.orphans:
        console.say(format_orphan_notice(result.orphans, result.orphan_bytes))
    console.result(
        {
            "chunks": result.chunks,
            "bytes": result.size,
            "faults": faults,
            "valid": is_complete and not faults,
            "complete": is_complete,
            "unreached": result.unreached,
            "unknown": {"files": result.orphans, "bytes": result.orphan_bytes},
        }
    )
    return NO if faults else DONE if is_complete else UNAVAILABLE


def define_scrub(parser: CommandParser) -> None:
    """Define `lucid-node scrub`."""
    parser.describe(
        not_logged(run_scrub),
        "Reads every sealed chunk and compares it with its hash. Exits with 1 if a chunk is damaged or missing, "
        "and with 3 if some chunks could not be checked.",
        examples=["lucid-node scrub"],
    )

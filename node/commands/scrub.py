"""The `scrub` command: check that every sealed chunk exists and matches its hash."""

import argparse

from consensus.ids import Digest
from node.commands.options import CommandParser
from node.config import Home
from node.console import Console, format_count, size
from node.exits import DONE, NO, UNAVAILABLE
from node.sessions.deletions.queries import format_orphan_notice
from node.sessions.read_home import is_outdated, open_for_reading, records_of
from node.sessions.records import sessions
from node.sessions.repair_client import FROM_BACKUP
from node.sessions.tiers import chunks_of
from node.store.files import Damage
from node.store.integrity import RECOVER_HINT


def scrub(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Check all chunks. Exit with 1 if one is damaged or missing, and with 3 if some could not be checked."""
    files = chunks_of(home)
    progress = console.progress("scrubbed")
    with open_for_reading(home.records) as reader:

        def is_known(digest: Digest) -> bool:
            return reader.get("files", (digest,)) is not None

        damages = list(files.scrub(lambda done, _total: progress.update(done)))
        count = 0
        for key, _ in reader.scan("files"):
            count, digest = count + 1, Digest(bytes(key[0]))  # type: ignore[arg-type]
            if not files.has(digest) and is_known(digest):  # otherwise its session has just been deleted
                damages.append(Damage(files.path(digest), digest, "missing"))
        owners = dict.fromkeys((damage.digest for damage in damages), "unknown session")
        for session in sessions(reader):
            for chunk in records_of(reader, session).chunks:
                if chunk.file in owners:
                    owners[chunk.file] = f"{session.hex()[:12]} {chunk.name}"
        unknown = [files.size(digest) for digest in files.digests() if not is_known(digest)]
        is_behind = is_outdated(home.records, reader)
    progress.end()
    faults = [{"file": str(damage.path), "chunk": owners[damage.digest], "reason": damage.reason} for damage in damages]
    for found in faults:
        console.say(f"  {found['chunk']}: {found['reason']} ({found['file']})")
    is_complete = not files.unreached and not is_behind
    verdict = f"{len(faults)} damaged or missing" if faults else "all intact" if is_complete else "not all were checked"
    console.say(f"{format_count(count, 'chunk')}, {size(files.usage())}: {verdict}.")
    if faults:
        from_replicas = "with the node running, `lucid-node restore --all` fetches good copies from storage nodes"
        console.say(f"To repair: {from_replicas if home.network.exists() else FROM_BACKUP}.")
    if files.unreached:
        console.say(
            f"{format_count(files.unreached, 'chunk')} could not be read, "
            "because store.chunks_to cannot be reached now."
        )
    if is_behind:
        console.say(f"{home.store} is missing the newest records, so their chunks were not checked: {RECOVER_HINT}.")
    if unknown:
        console.say(format_orphan_notice(len(unknown), sum(unknown)))
    facts = {"chunks": count, "bytes": files.usage(), "faults": faults, "valid": is_complete and not faults}
    facts |= {"complete": is_complete, "unreached": files.unreached}
    console.result({**facts, "unknown": {"files": len(unknown), "bytes": sum(unknown)}})
    return NO if faults else DONE if is_complete else UNAVAILABLE


def define_scrub(parser: CommandParser) -> None:
    """Define `lucid-node scrub`."""
    parser.describe(
        scrub,
        "Reads every sealed chunk and compares it with its hash. Exits with 1 if a chunk is damaged or missing, "
        "and with 3 if some chunks could not be checked.",
        examples=["lucid-node scrub"],
    )

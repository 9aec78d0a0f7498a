"""The `scrub` command: check every part of every session, and repair what can be repaired."""

import argparse
from typing import Final

from node.admin_log.files import LogFiles
from node.commands.options import CommandParser, not_logged
from node.exits import DONE, NO, UNAVAILABLE
from node.home.data_directory import Home
from node.proofs.scrub import ScrubRequest, ScrubResult, scrub
from node.proofs.scrub_checks import DamagedPart
from node.proofs.vault_check import VAULT_REMEDY
from node.sessions import parts
from node.sessions.deletions.queries import format_orphan_notice
from node.store.integrity import RECOVER_HINT
from node.text.console import Console, format_count, size

_ADVICE: Final = {
    parts.CHUNKS: "To repair a chunk, connect a backup that has an intact copy and run `lucid-node scrub` again.",
    parts.TIMESTAMPS: "Proofs leave out a damaged timestamp. If no backup has it, remove its file.",
    parts.SEARCH_INDEX: "`lucid-node scrub` removes the damaged parts of the search index.",
    parts.VAULT: f"{VAULT_REMEDY}.",
    parts.REDO_LOG: "`lucid-node scrub` writes the redo log again if the node is stopped and the records are intact.",
}
_FROM_BACKUP: Final = "To get intact records, run `lucid-node backup restore DIR`."


def run_scrub(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Check all sessions. Exit with 1 if damage remains, and with 3 if some chunks could not be checked."""
    progress = console.progress("scrubbed")
    request = ScrubRequest(repair=not args.no_repair, passphrase_file=args.passphrase_file)
    result = scrub(home, request, lambda done, _total: progress.update(done))
    progress.end()
    _print(result, home, console)
    console.result(
        {
            "chunks": result.chunks,
            "bytes": result.size,
            "faults": [_to_json(item) for item in result.faults],
            "repaired": [_to_json(item) | {"repair": how} for item, how in result.repaired.items()],
            "valid": result.is_complete and not result.faults,
            "complete": result.is_complete,
            "unreached": result.unreached,
            "unknown": {"files": result.orphans, "bytes": result.orphan_bytes},
        }
    )
    return NO if result.faults else DONE if result.is_complete else UNAVAILABLE


def _to_json(item: DamagedPart) -> dict[str, str]:
    return {"file": str(item.file), "chunk": item.title, "reason": item.reason, "part": item.part.name}


def _print(result: ScrubResult, home: Home, console: Console) -> None:
    for item, how in result.repaired.items():
        console.say(f"  {item.title}: {how}")
    for item in result.faults:
        console.say(f"  {item.title}: {item.reason} ({item.file})")
    verdict = "all intact" if result.is_complete else "not all were checked"
    if result.faults:
        verdict = f"{len(result.faults)} damaged or missing"
    if result.repaired:
        verdict += f" after {format_count(len(result.repaired), 'repair')}"
    console.say(f"{format_count(result.chunks, 'chunk')}, {size(result.size)}: {verdict}.")
    for warning in result.warnings:
        console.warn(warning)
    remedies = _ADVICE | {parts.ADMIN_LOG: f"The log is never rewritten: {LogFiles(home.admin_log).remedy}."}
    for advice in dict.fromkeys(remedies.get(item.part, _FROM_BACKUP) for item in result.faults):
        console.say(advice)
    if result.unreached:
        console.say(
            f"{format_count(result.unreached, 'chunk')} could not be read, "
            "because store.chunks_to cannot be reached now."
        )
    if result.is_outdated:
        console.say(f"{home.store} is missing the newest records, so their chunks were not checked: {RECOVER_HINT}.")
    if result.orphans:
        console.say(format_orphan_notice(result.orphans, result.orphan_bytes))


def define_scrub(parser: CommandParser) -> None:
    """Define `lucid-node scrub`."""
    parser.describe(
        not_logged(run_scrub),
        "Checks every session's chunks, signed records, timestamps, annotations and search index, and the "
        "key vault, redo log and administrative log. Damaged files are replaced with intact copies where there are "
        "any, for example in a backup. "
        "Exits with 1 if damage remains, and with 3 if some chunks could not be checked.",
        examples=["lucid-node scrub"],
    )
    parser.add_argument("--no-repair", action="store_true", help="only report damage, and repair nothing")

"""Verifies the hash chain and the signatures of the administrative log, or of an export of it."""

import re
from collections.abc import Iterable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from node.admin_log.entries import (
    DAMAGE_ACTION,
    NODE,
    START_HASH,
    AdminEntry,
    decode_entry,
    has_valid_signature,
    hash_of,
)
from node.admin_log.files import LogFiles

FAULTS_LISTED: Final = 50


@dataclass(frozen=True, slots=True)
class AdminLogVerdict:
    """The result of verifying a log."""

    entries: int
    first: AdminEntry | None
    last: AdminEntry | None
    signer: str | None
    """The key that made the signatures; None if no entry is signed."""
    unsigned: int
    """The number of entries after the last signature, which anyone could have written."""
    longest_unsigned_ms: int
    """The longest time that an entry waited for a signature."""
    faults: tuple[str, ...]
    fault_count: int
    """The number of faults, including those that are not listed."""


def verify_lines(lines: Iterable[bytes]) -> AdminLogVerdict:
    """Verify consecutive entries. They need not start with the log's first one."""
    first = last = None
    signer = waiting_since = None
    entries = unsigned = longest = fault_count = 0
    faults = list[str]()
    for number, line in enumerate(lines, 1):
        if not line.strip():
            continue
        entry = decode_entry(line)
        problems = [f"line {number} is not an entry"] if entry is None else _faults(entry, last, signer)
        fault_count += len(problems)
        faults += problems[: FAULTS_LISTED - len(faults)]
        if entry is None:
            continue
        first, last = first or entry, entry
        entries += 1
        unsigned += 1
        waiting_since = entry["at"] if waiting_since is None else waiting_since
        if "signature" in entry and not problems:
            signer = entry["signer"]
            longest = max(longest, entry["at"] - waiting_since)
            unsigned, waiting_since = 0, None
    return AdminLogVerdict(entries, first, last, signer, unsigned, longest, tuple(faults), fault_count)


def _faults(entry: AdminEntry, previous: AdminEntry | None, signer: str | None) -> list[str]:
    seq = entry["seq"]
    faults = []
    if previous is not None and seq != previous["seq"] + 1:
        faults.append(f"entry {seq} follows entry {previous['seq']}: entries are missing, repeated or out of order")
    elif (previous is not None and entry["prev"] != previous["hash"]) or (seq == 1) != (entry["prev"] == START_HASH):
        faults.append(f"entry {seq} does not continue the entry before it: one of them was replaced")
    if hash_of(entry) != entry["hash"]:
        faults.append(f"entry {seq} was changed")
    elif "signer" in entry or "signature" in entry:
        if not has_valid_signature(entry):
            faults.append(f"entry {seq} has an invalid signature")
        elif signer not in {None, entry["signer"]}:
            faults.append(f"entry {seq} is signed by another key than the entries before it")
    if (entry["actor"], entry["action"]) == (NODE, DAMAGE_ACTION):
        faults.append(f"entry {seq} reports that {entry['details'].get('problem', 'the log was damaged')}")
    return faults


def verify_folder(folder: Path, node_id_file: Path) -> AdminLogVerdict:
    """Verify a data directory's log, which must also be complete and signed by that node. Raises OSError."""
    files = LogFiles(folder)
    verdict = verify_lines(files.lines())
    node = (
        node_id_file.read_text(errors="replace", encoding="utf-8").strip() if node_id_file.exists() else verdict.signer
    )
    faults = []
    if node is not None and not re.fullmatch("[0-9a-f]{64}", node):
        faults.append(f"{node_id_file} is damaged, so the signer cannot be checked")
        node = verdict.signer
    if verdict.first is not None and verdict.first["seq"] != 1:
        faults.append(f"the entries before entry {verdict.first['seq']} are missing")
    if verdict.signer not in {None, node}:
        faults.append("the entries are signed by another key than this node's")
    if (problem := files.truncation(node)) is not None:
        faults.append(problem)
    return replace(verdict, faults=(*faults, *verdict.faults), fault_count=verdict.fault_count + len(faults))

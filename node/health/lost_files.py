"""Finds the losses that no file's own parser can see, by comparing the files of a data directory with each other."""

import hashlib
import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from consensus.encoding import MalformedError
from consensus.ids import SessionId
from node.admin_log.entries import SUCCEEDED, decode_entry
from node.admin_log.files import LogFiles
from node.alerts.findings import Finding
from node.alerts.state import HEALTH_STATE, load_health_state
from node.backup.last_run import BACKUP_STATUS, backup_command, load_backup_status
from node.backup.source import FileChecks
from node.backup_destinations.destination import DESTINATION_IDS
from node.backup_destinations.receipts import load_receipts
from node.exits import CommandError
from node.files.state_file import DamagedFileError, DamageScan, OnDamage
from node.health.state_catalog import STATE_FILES
from node.home.data_directory import Home
from node.network_spec.membership import NETWORK
from node.payouts.batches.inbox import SIGNED_BATCH
from node.payouts.stages.stage_change import APPLIED, APPLIED_STAGES, OUTDATED
from node.sessions.deletions.queries import DELETIONS
from node.sessions.parts import NOT_IN_SNAPSHOTS
from node.sessions.read_home import open_for_reading
from node.sessions.recording.journal_lock import is_recording
from node.sessions.records import sessions_in
from node.sessions.timestamps.files import TimestampFiles
from node.store.chunks.files import file_size
from node.store.reading import has_store
from node.text.console import shell_word
from node.wallet.web_credentials import launcher_account
from pipeline.sealing import journal

_SEEN: Final = "seen "
"""The key prefix with which the stored health state remembers a file's fingerprint."""
_PERMANENT: Final = {
    "admin-log": "the earlier actions are not on record",
    "eras/seed": "this node gets new voting keys, which no key export holds",
    "onion": "this node gets a new address",
    "rpc.onion": "the JSON-RPC server loses its onion address",
    "web.onion": "the web UI loses its onion address",
}
"""What Lucid never removes but creates when it is absent, with the effect of losing it."""
_NEVER_RESTORED: Final = ("alerts", "node-id", "web/links", "web/logins")
"""Files that expire or are written again, so that nobody needs an earlier copy."""


def remember_files(home: Home, before: Mapping[str, int]) -> dict[str, int]:
    """Return the fingerprints for the health state. The first one stays until the owner accepts a loss."""
    fingerprints = {}
    for name in _PERMANENT:
        with suppress(OSError):  # `doctor` names what cannot be read
            if fingerprint := before.get(_SEEN + name) or _fingerprint(home.path / name):
                fingerprints[_SEEN + name] = fingerprint
    return fingerprints


def _fingerprint(path: Path) -> int | None:
    """Return a number for what never changes about a file, or None if it is absent. Raises OSError."""
    if path.name == "admin-log":
        if (entry := decode_entry(next(LogFiles(path).lines(), b""))) is None:
            return None
        content = entry["hash"].encode(errors="replace")
    elif path.exists():
        content = path.read_bytes() if path.suffix == ".onion" else b""  # the other keys rotate
    else:
        return None
    return int.from_bytes(hashlib.sha256(content).digest()[:4]) + 1


def find_losses(home: Home) -> Iterator[str]:
    """Describe each loss with its remedy."""
    return _run(home, _permanent_files, _access, _launcher, _journals, _timestamps, _payment_records, _backup_state)


def find_restorable_losses(root: Path) -> Iterator[str]:
    """Describe the losses that an earlier snapshot may repair."""
    home = Home(root)
    with suppress(OSError):  # a backup names what it cannot read
        yield from (finding.mend for finding in find_missing_files(home))
    yield from _run(home, _permanent_files, _access, _launcher, _timestamps)


def find_restorable_damage(root: Path) -> list[Path]:
    """Return the damaged state files that an earlier snapshot may repair."""
    scan = DamageScan()
    left_out = tuple(f"{path}/" for path in (*NOT_IN_SNAPSHOTS, *_NEVER_RESTORED))
    for kind in STATE_FILES:
        if kind.on_damage is not OnDamage.REBUILD and not f"{kind.pattern}/".startswith(left_out):
            list(kind.find_damage(root, scan))
    return sorted(scan.damaged)


BACKUP_CHECKS: Final = FileChecks(find_restorable_damage, find_restorable_losses)


def find_missing_files(home: Home) -> Iterator[Finding]:
    """Name the files that must have been removed, and without which the node would silently do less."""
    if home.vault.exists() and home.version.exists() and not file_size(home.settings):
        yield Finding(
            "file.unusable",
            f"{home.settings} is missing or empty, so all settings have their defaults, including backups and alerts: "
            f"restore it, or accept that with `echo '# defaults' > {shell_word(home.settings)}`",
        )
    if not home.next_network.exists() and not home.network.exists() and has_store(home.chain):
        remedy = NETWORK.remedy.format(file=shell_word(home.network))
        yield Finding("file.damaged", f"{home.network} is missing, so {NETWORK.effect}: {remedy}", stops=True)


def _run(home: Home, *finders: Callable[[Home], Iterator[str]]) -> Iterator[str]:
    for find in finders:
        with suppress(CommandError, OSError, MalformedError):  # damaged and unreadable files have their own checks
            yield from find(home)


def _permanent_files(home: Home) -> Iterator[str]:
    figures = load_health_state(home).figures
    for name, effect in _PERMANENT.items():
        path = home.path / name
        known = figures.get(_SEEN + name)
        if known and known != _fingerprint(path):
            yield (
                f"{path} is missing or was replaced, so {effect}: copy it from a restored backup, "
                f"or accept that with `rm -f {shell_word(home.path / HEALTH_STATE.pattern)}`"
            )


def _access(home: Home) -> Iterator[str]:
    if not home.access.exists() and os.listdir(home.access_confirmed):
        yield (
            f"{home.access} is missing, so the address and the devices of unattended access are lost: "
            f"copy it from a restored backup, or accept that with `rm -r {shell_word(home.access_confirmed)}`"
        )


def _launcher(home: Home) -> Iterator[str]:
    try:
        launcher_account(home.web)
    except DamagedFileError as error:
        if error.__cause__ is None:  # otherwise the file exists, and its own check names it
            yield str(error)


def _journals(home: Home) -> Iterator[str]:
    for folder in home.journals.directories():
        for stream, index, file in () if is_recording(folder) else journal.find(folder):
            if not journal.has_header(file, stream, index):
                yield (
                    f"{file} is damaged, so the end of an interrupted session may be lost: "
                    "run `lucid-node recover`, which saves what can be read"
                )


def _timestamps(home: Home) -> Iterator[str]:
    """Check the closed sessions that have a directory of tokens, or for which the log shows a request."""
    entries = LogFiles(home.admin_log).newest_first(containing=b'"action":"timestamps"')
    names = {entry["details"].get("session") for entry in entries if entry["outcome"] == SUCCEEDED}
    names |= {folder.name for folder in home.timestamps.glob("*")}
    if not names:
        return
    with open_for_reading(home.records) as reader:
        sessions = sessions_in(reader, "manifests") - sessions_in(reader, DELETIONS)
    for session in sorted(sessions):
        if session.hex() in names and _lacks_tokens(home, session):
            yield (
                f"tokens are missing from {home.timestamps / session.hex()}, so that session's time is not proved: "
                "copy them from a restored backup, "
                f"or request later ones with `lucid-node timestamps --on {session.hex()[:12]}`"
            )


def _lacks_tokens(home: Home, session: SessionId) -> bool:
    if TimestampFiles(home.timestamps).is_pending(session):
        return False
    folder = home.timestamps / session.hex()
    records = {name.partition(".")[0] for name in os.listdir(folder)} if folder.exists() else set()
    return not records >= {"opening", "manifest"}


def _payment_records(home: Home) -> Iterator[str]:
    if home.signed_batches.exists() and not os.listdir(home.signed_batches):  # the newest batch is always kept
        yield (
            f"the batches are missing from {home.signed_batches}, so {SIGNED_BATCH.effect}: sign nothing until a day "
            f"after your last signature, and then run `rm -d {shell_word(home.signed_batches)}`"
        )
    if (home.payrolls / OUTDATED).exists() and not (home.payrolls / APPLIED).exists():
        yield f"{home.payrolls / APPLIED} is missing, so {APPLIED_STAGES.effect}: restart the node"


def _backup_state(home: Home) -> Iterator[str]:
    """A restored data directory has a receipt too, but has written no snapshot."""
    receipts = load_receipts(home.backups)
    if receipts and any(home.backups.glob("written-[0-9a-f]*")):
        command = backup_command("", load_backup_status(home.backups).place or receipts[0].title)
        for kind in (BACKUP_STATUS, DESTINATION_IDS):
            if not (file := home.path / kind.pattern).exists():
                yield f"{file} is missing, so {kind.effect}: run {command}"

"""Backup receipts: the local record of which sessions each backup destination holds. Reading them needs no keys.

Each destination has one file in `receipts/` under the backup state directory: a SHA-256 checksum of the rest, a line
of JSON, and the session IDs, first those that are complete and then the others. A damaged receipt counts as absent.
Writers hold the data directory's backup lock.
"""

import hashlib
import json
from collections.abc import Collection, Iterable
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from consensus.encoding import MalformedError, decode
from consensus.ids import Millis, SessionId
from node.backup_destinations.destination import Destination, load_destinations, unlisted_destination
from node.files.failures import activity_for, reporting_failure
from node.files.state_file import DamagedFileError, OnDamage, StateFile
from node.sessions.id_prefix import name_sessions
from node.text.console import format_count
from pipeline import durable

DIRECTORY: Final = "receipts"
_VERSION: Final = 1
_ID_BYTES: Final = 32
_CHECKSUM_BYTES: Final = 32


@dataclass(frozen=True, slots=True)
class BackupReceipt:
    """The sessions at one destination."""

    key: str
    """The destination's key (node/backup_destinations/destination)."""
    made: Millis
    """The time of its newest snapshot."""
    append_only: bool = False
    same_disk: bool = False
    """Whether it shares a physical disk with the data directory (node/home/disks)."""
    with_recordings: bool = True
    """Whether the newest backup was set to include the recordings."""
    complete: frozenset[SessionId] = frozenset()
    """The sessions whose manifest, other records and chunks are all known to be there."""
    present: frozenset[SessionId] = frozenset()
    """The sessions of which any content may still be there. In a loaded receipt, this includes `complete`."""
    deleted_elsewhere: frozenset[SessionId] = frozenset()
    """The sessions that the newest backup left out, because another data directory had deleted them there."""
    listed: Destination | None = field(default=None, compare=False)
    """The entry in the list of destinations, which `load_receipts` adds."""

    @property
    def destination(self) -> Destination:
        """The destination that this receipt describes."""
        return self.listed or unlisted_destination((), self.key)

    @property
    def title(self) -> str:
        """The path or URL at which the destination was last seen."""
        return self.destination.location

    @property
    def label(self) -> str:
        """The destination's description in messages."""
        return self.destination.label


def describe_deleted_elsewhere(title: str, sessions: Collection[SessionId]) -> str:
    """Say why backups to a destination leave out some sessions, and what to do."""
    names = name_sessions(sessions)
    return (
        f"backups to {title} leave out {format_count(len(sessions), 'session')} ({names}) deleted on another machine "
        "or in a restored copy: run `lucid-node delete SESSION` here too, or keep it with `lucid-node hold SESSION` "
        "and back up again, or back up to a new destination"
    )


def save_receipt(state: Path, receipt: BackupReceipt) -> None:
    """Replace a destination's receipt. If the disk is full, the outdated one is removed: it may promise too much."""
    flags = [receipt.append_only, receipt.same_disk, receipt.with_recordings]
    elsewhere = sorted(session.hex() for session in receipt.deleted_elsewhere)
    header = json.dumps([_VERSION, receipt.key, receipt.made, *flags, len(receipt.complete), *elsewhere])
    body = b"".join([header.encode(), b"\n", *sorted(receipt.complete), *sorted(receipt.present - receipt.complete)])
    file = _file(state, receipt.key)
    with _updating(state, receipt.key):
        try:
            state.mkdir(mode=0o700, exist_ok=True)
            file.parent.mkdir(mode=0o700, exist_ok=True)
            durable.replace(file, hashlib.sha256(body).digest() + body)
        except OSError:
            stored = RECEIPT.read(file)
            if stored is not None and not stored.complete <= receipt.complete:
                file.unlink()
            raise


def _updating(state: Path, key: str) -> AbstractContextManager[None]:
    activity = activity_for("backup-receipt", _file(state, key).stem)
    return reporting_failure(state.parent, activity, f"the list of the sessions at {key} cannot be updated")


def load_receipt(state: Path, key: str) -> BackupReceipt | None:
    """Return a destination's receipt, if it has one."""
    return RECEIPT.read(_file(state, key))


def load_receipts(state: Path) -> list[BackupReceipt]:
    """Return the receipts of all destinations, newest first."""
    try:
        receipts = [receipt for _, receipt in RECEIPT.read_all(state / DIRECTORY)]
    except DamagedFileError:
        return []  # no session counts as backed up, and `doctor` names the directory
    listed = {each.key: each for each in load_destinations(state, (receipt.key for receipt in receipts))}
    receipts = [replace(receipt, listed=listed[receipt.key]) for receipt in receipts]
    return sorted(receipts, key=lambda receipt: (-receipt.made, receipt.key))


def possible_copies(
    state: Path, receipts: Collection[BackupReceipt], sessions: Collection[SessionId]
) -> list[BackupReceipt]:
    """Return a receipt for each destination that may have content of the sessions, with only those as `present`.

    A destination without a receipt may have all of them. A restored data directory knows its other disks that way.
    """
    if not sessions:
        return []
    copies = [replace(receipt, present=receipt.present.intersection(sessions)) for receipt in receipts]
    keys = {receipt.key for receipt in receipts}
    if not unrecorded_backup_time(state):
        copies += (
            BackupReceipt(each.key, Millis(0), each.append_only, present=frozenset(sessions), listed=each)
            for each in load_destinations(state, keys)
            if each.key not in keys and not each.is_new
        )
    return [copy for copy in copies if copy.present]


def withdraw_sessions(state: Path, key: str, sessions: Iterable[SessionId], *, erased: bool = False) -> None:
    """Record that sessions cannot be restored from a destination, and with `erased` that their content is gone."""
    if (receipt := load_receipt(state, key)) is not None:
        withdrawn = frozenset(sessions)
        present = receipt.present - withdrawn if erased else receipt.present
        save_receipt(state, replace(receipt, complete=receipt.complete - withdrawn, present=present))


def remove_receipt(state: Path, key: str) -> None:
    """Record that a destination holds nothing."""
    with _updating(state, key), suppress(FileNotFoundError):
        (state / DIRECTORY).mkdir(mode=0o700, exist_ok=True)  # see `unrecorded_backup_time`
        _file(state, key).unlink()


def unrecorded_backup_time(state: Path) -> int:
    """Return the time of the last backup (node/backup/last_run) if its release wrote no receipts, or else 0."""
    with suppress(OSError, MalformedError):
        account = None if (state / DIRECTORY).exists() else decode((state / "account").read_bytes())
        if isinstance(account, dict) and isinstance(made := account.get("made"), int):
            return made
    return 0


def _file(state: Path, key: str) -> Path:
    name = hashlib.sha256(key.encode(errors="surrogateescape")).hexdigest()[:32]
    return state / DIRECTORY / f"{name}.receipt"


def _parse(data: bytes) -> BackupReceipt:
    body = data[_CHECKSUM_BYTES:]
    if hashlib.sha256(body).digest() != data[:_CHECKSUM_BYTES]:
        raise ValueError("the checksum does not match")
    header, _, packed = body.partition(b"\n")
    match json.loads(header):
        case [1, str(key), int(made), bool(append_only), bool(same_disk), bool(with_recordings), int(count), *others]:
            sessions = [SessionId(packed[at : at + _ID_BYTES]) for at in range(0, len(packed), _ID_BYTES)]
            complete = frozenset(sessions[:count])
            present = complete.union(sessions[count:]) if count < len(sessions) else complete
            elsewhere = frozenset(SessionId(bytes.fromhex(session)) for session in others)
            return BackupReceipt(
                key, Millis(made), append_only, same_disk, with_recordings, complete, present, elsewhere
            )
        case _:
            raise ValueError("the header has an unknown format")


RECEIPT: Final = StateFile(
    f"backups/{DIRECTORY}/*.receipt",
    _parse,
    OnDamage.REBUILD,
    "the sessions at one destination do not count as backed up",
    "run `rm {file}`, and back up there again",
)

"""The protection of sessions against the loss of this disk. Every command, alert, metric and page shows this result.

A session is replicated if the network stores it completely, and backed up if a destination on another disk has its
records and all its chunks. The answer comes from the store and the backup receipts, so it needs no keys.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import cache
from itertools import islice
from pathlib import Path
from typing import Annotated, Final, Literal, NotRequired, TypedDict, cast

from consensus.ids import Millis
from consensus.time_units import DAY_MS
from node.backup_destinations.outcomes import has_old_passphrase
from node.backup_destinations.receipts import BackupReceipt
from node.backup_destinations.registry import load_receipts, unrecorded_backup_time
from node.exits import CommandError
from node.sessions import summaries
from node.sessions.calls import SessionRow
from node.sessions.deletions.queries import DELETIONS
from node.sessions.records import all_summary_rows, newest, sessions_in
from node.sessions.replicas.placement import DOSSIERS, STANDING, stored_replication
from node.sessions.replicas.replication_status import TOTALS, has_one_copy, read_standing, read_totals
from node.store.reading import Reader
from node.text.console import format_local_time
from node.wallet.vault import needs_passphrase

Level = Literal["replicated", "backed_up", "unconfirmed", "unprotected"]
"""`unconfirmed` means that the session is older than a backup that left no receipt."""
LEVELS: Final[tuple[Level, ...]] = ("replicated", "backed_up", "unconfirmed", "unprotected")
GRACE_MS: Final = 2 * DAY_MS
"""How long a closed session may wait for the next backup before that is a problem."""


class BackupCopy(TypedDict):
    """A destination that holds a session, and the time of its newest snapshot."""

    place: str
    label: NotRequired[Annotated[str, "The place with its name, if it has been given one or shares its path."]]
    made: Annotated[int, "In milliseconds since 1970."]


class Protection(TypedDict):
    """The protection of one session."""

    level: Annotated[str, "`replicated`, `backed_up`, `unconfirmed` or `unprotected`."]
    backups: list[BackupCopy]
    copies: Annotated[int, "The number of other nodes that have each of its chunks."]


class ProtectionTotals(TypedDict):
    """The number of sessions at each level, without the deleted ones."""

    replicated: int
    backed_up: int
    unconfirmed: int
    unprotected: int
    overdue: bool
    """Whether an unprotected session is closed and is not just waiting for the next backup."""
    partly_replicated: NotRequired[int]
    """The unprotected sessions that the network could restore, but from too few copies. Absent if there are none."""


@dataclass(frozen=True, slots=True)
class KnownBackups:
    """The backups of a data directory, from which the protection of its sessions follows."""

    receipts: list[BackupReceipt]
    unrecorded: int
    """The time of a backup that left no receipt, or 0."""

    @classmethod
    def load(cls, state: Path) -> "KnownBackups":
        """Read the backup state directory."""
        return cls(load_receipts(state), unrecorded_backup_time(state))

    @property
    def _on_other_disks(self) -> list[BackupReceipt]:
        return [receipt for receipt in self.receipts if receipt.is_protection]

    def protection(self, row: SessionRow) -> Protection | None:
        """Return the protection of a local session, or None if it is deleted."""
        if row["state"] == "deleted":
            return None
        session = bytes.fromhex(row["session"])
        backups = [_copy_at(receipt) for receipt in self._on_other_disks if session in receipt.complete]
        level = self._level(row["started"], row["state"] == "replicated", bool(backups))
        return {"level": level, "backups": backups, "copies": row["copies"]}

    def _level(self, started: int, is_replicated: bool, is_backed_up: bool) -> Level:
        if is_replicated:
            return "replicated"
        if is_backed_up:
            return "backed_up"
        return "unconfirmed" if started < self.unrecorded else "unprotected"

    def totals(self, reader: Reader | None, now: Millis) -> ProtectionTotals:
        """Count the sessions at each level without decoding their records. `reader` is None if there is no store."""
        totals = ProtectionTotals(replicated=0, backed_up=0, unconfirmed=0, unprotected=0, overdue=False)
        if reader is None:
            return totals
        if not self.receipts and not self.unrecorded:
            totals["replicated"] = read_totals(reader)["sessions_replicated"] if reader.count(DOSSIERS) else 0
            settled = totals["replicated"] + reader.count(DELETIONS)
            totals["unprotected"] = max(0, reader.count("sessions") - settled)
            totals["overdue"] = reader.count("manifests") > settled
            return _with_partly_replicated(totals, reader, islice(_unreplicated(reader), totals["unprotected"]))
        deleted = sessions_in(reader, DELETIONS)
        replicated = _replicated_sessions(reader)
        backed_up = frozenset[bytes]().union(*(receipt.complete for receipt in self._on_other_disks))
        expected = max([now - GRACE_MS, *(receipt.made for receipt in self._on_other_disks if receipt.with_recordings)])
        unprotected = list[tuple[int, bytes]]()
        for started, session, value in all_summary_rows(reader):
            if session in deleted:
                continue
            level = self._level(started, session in replicated, session in backed_up)
            totals[level] += 1
            if level == "unprotected":
                unprotected.append((started, session))
            if level == "unprotected" and started < expected and not totals["overdue"]:
                summary = summaries.read_row((started, session), value)
                totals["overdue"] = summary is not None and (summary.ended or now) < expected
        return _with_partly_replicated(totals, reader, unprotected)


def _unreplicated(reader: Reader) -> Iterator[tuple[int, bytes]]:
    """Yield the start and ID of the sessions that are neither replicated nor deleted. Most are among the newest."""
    for key, _ in reader.scan(summaries.TABLE, reverse=True):
        is_replicated = read_standing(reader.get(STANDING, ("session", *key))).sessions_replicated
        if not is_replicated and reader.get(DELETIONS, key[1:]) is None:
            yield cast(tuple[int, bytes], key)


def _with_partly_replicated(
    totals: ProtectionTotals, reader: Reader, unprotected: Iterable[tuple[int, bytes]]
) -> ProtectionTotals:
    if reader.count(DOSSIERS) and (count := sum(has_one_copy(reader, *key) for key in unprotected)):
        totals["partly_replicated"] = count
    return totals


def without_second_copy(totals: ProtectionTotals) -> int:
    """Count the sessions that would be lost with this disk, wholly or in part."""
    return totals["unprotected"] - totals.get("partly_replicated", 0)


def are_keys_backed_up(state: Path, vault: Path) -> bool:
    """Return whether a backup on another disk has the current vault. One without a passphrase is never backed up."""
    try:
        changed = vault.stat().st_mtime_ns // 1_000_000
        newer = [receipt for receipt in load_receipts(state) if receipt.is_protection and receipt.made >= changed]
        return any(not has_old_passphrase(state, each.key) for each in newer) and needs_passphrase(vault.read_bytes())
    except (OSError, CommandError):  # the check of the vault reports it
        return False


def _copy_at(receipt: BackupReceipt) -> BackupCopy:
    copy = BackupCopy(place=receipt.title, made=receipt.made)
    if receipt.label != receipt.title:
        copy["label"] = receipt.label
    return copy


def _replicated_sessions(reader: Reader) -> set[bytes]:
    if not reader.count(DOSSIERS):
        return set()
    if reader.get(STANDING, TOTALS) is None:  # no daemon has counted this store yet
        rows = (stored_replication(reader.get, summary, lambda _file: True) for summary in newest(reader))
        return {bytes.fromhex(row["session"]) for row in rows if row["state"] == "replicated"}
    tally = cache(read_standing)  # nearly all rows are equal
    return {session for _, session, row in reader.scan_ids(STANDING, ("session",)) if tally(row).sessions_replicated}


def describe_protection(protection: Protection) -> str:
    """Say in a few words how a session is protected."""
    if protection["backups"]:
        copies = " and ".join(
            f"{copy.get('label', copy['place'])} ({format_local_time(copy['made'])})" for copy in protection["backups"]
        )
        return f"backed up at {copies}"
    if protection["level"] == "replicated":
        return "replicated"
    if protection["level"] == "unconfirmed":
        return "backup not confirmed"
    return "partly replicated" if protection["copies"] else "only on this disk"


def describe_totals(totals: ProtectionTotals | Counter[str], *, has_network: bool) -> str:
    """List the number of sessions at each level that has any."""
    names = {
        "replicated": "replicated",
        "backed_up": "backed up",
        "unconfirmed": "not confirmed until the next backup",
        "unprotected": "neither fully replicated nor backed up" if has_network else "only on this disk",
    }
    return ", ".join(f"{totals[level]} {names[level]}" for level in LEVELS if totals[level])

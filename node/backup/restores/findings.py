"""What `status` and `doctor` say about restores, and the notes that a backup leaves for that. It needs no keys."""

from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Final

from consensus.ids import SessionId
from consensus.time_units import DAY_MS
from node.alerts import Alert, AlertCause, queue_alert
from node.alerts.findings import Finding
from node.backup_destinations.destination import DESTINATION_NOTE, cache_folder
from node.backup_destinations.registry import load_receipts, possible_copies
from node.home.data_directory import Home
from node.home.trial_restore import (
    REPLACE_COMMAND,
    is_assumed_replacement,
    is_declared_trial,
    is_trial,
    trial_notice,
)
from node.text.console import format_count, shell_word
from pipeline.clock import wall_ms

if TYPE_CHECKING:  # it loads trio, which `status` does without
    from node.backup_destinations.cache import DestinationCache

_REPLACED: Final = "replaced"
"""The note with the time at which a backup last found another directory's provisional lists, and their names."""
_REPLACED_SHOWN_MS: Final = 7 * DAY_MS
_DIVERGED: Final = "diverged"
"""The note that is not empty if the last backup found the original in use, with sessions that this copy deleted."""
_MORE_SESSIONS: Final = "more-sessions"
"""The note with a snapshot's name and a number for each snapshot that has sessions that the library lacks."""


def restore_findings(home: Home, deleted: Collection[SessionId], kept: Collection[SessionId]) -> Iterator[Finding]:
    """Report an open answer, a copy that has acted as this node's replacement, and sessions that only a backup has.

    `kept` are the deleted sessions that the backups keep for the original.
    """
    state = home.backups
    receipts = load_receipts(state)
    if is_trial(state):
        yield Finding("backup.trial" if is_declared_trial(state) else "backup.trial_undecided", trial_notice(state))
    elif is_assumed_replacement(state) and deleted:
        is_shared = home.network.exists() or bool(home.config().store_chunks_to)
        if is_shared or possible_copies(state, receipts, kept):
            yield Finding(
                "backup.trial_undecided",
                "this restored data directory is only assumed to replace its original, so copies of deleted sessions "
                f"remain elsewhere: if the original is no longer in use, run {REPLACE_COMMAND}",
            )
    for destination in (receipt.destination for receipt in receipts if not receipt.destination.is_retired):
        noticed = "".join(_read_note(state, destination.key, _REPLACED)[:1])
        if noticed.isdecimal() and wall_ms() - int(noticed) < _REPLACED_SHOWN_MS:
            yield Finding("backup.replaced", _describe_replaced(destination.label), destination=destination.name)
        if is_trial(state) and _read_note(state, destination.key, _DIVERGED):
            yield Finding(
                "backup.diverged",
                f"the original also backs up to {destination.label}, and a restore would take its snapshot, without "
                f"your new sessions: use another destination, or stop using the original and run {REPLACE_COMMAND}",
                destination=destination.name,
            )
        if count := count_missing_sessions(state, destination.key):
            yield Finding(
                "backup.more_sessions",
                f"{destination.label} has {format_count(count, 'session')} that this data directory lacks: "
                f"run `lucid-node backup add-sessions --from {shell_word(destination.name)}`",
                destination=destination.name,
            )


def report_replaced(known: "DestinationCache", lists: Collection[str]) -> str:
    """Raise an alert, once, for provisional lists that another data directory wrote. Return its message."""
    message = _describe_replaced(known.label)
    if not set(known.read_note(_REPLACED)).issuperset(lists):
        queue_alert(Home(known.state.parent), Alert("BackupReplaced", message, causes=(AlertCause("backup.replaced"),)))
        known.save_note(_REPLACED, [str(wall_ms()), *sorted(lists)])
    return message


def _describe_replaced(label: str) -> str:
    return (
        f"a restored copy of this data directory has acted as its replacement at {label}, and each backup puts back "
        "the sessions that the copy erased: stop using one of the two, or give the copy a destination of its own"
    )


def save_divergence(known: "DestinationCache", *, has_diverged: bool) -> None:
    """Record whether a restore from this destination would prefer the original's snapshots to this copy's."""
    known.save_note(_DIVERGED, [_DIVERGED] if has_diverged else [])


def count_missing_sessions(state: Path, key: str) -> int:
    """Return the number of sessions that a destination had at its last backup, and that the library lacks."""
    counts = (line.rpartition(" ")[2] for line in _read_note(state, key, _MORE_SESSIONS))
    return sum(int(count) for count in counts if count.isdecimal())


def save_missing_sessions(known: "DestinationCache", counts: Mapping[str, int]) -> None:
    """Record how many sessions each snapshot has that the library lacks."""
    known.save_note(_MORE_SESSIONS, (f"{name} {count}" for name, count in counts.items()))


def limit_missing_sessions(known: "DestinationCache", snapshots: Collection[str]) -> None:
    """Stop reporting the sessions of all other snapshots, which have been added or removed."""
    lines = known.read_note(_MORE_SESSIONS)
    known.save_note(_MORE_SESSIONS, (line for line in lines if line.partition(" ")[0] in snapshots))


def _read_note(state: Path, key: str, kind: str) -> list[str]:
    return DESTINATION_NOTE.read(cache_folder(state, key) / f"{kind}.json") or []

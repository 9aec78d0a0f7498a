"""Which destinations are within reach, and which of them are due for their daily check. It needs no keys."""

from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from node.backup.checks.results import is_check_due
from node.backup_destinations.outcomes import load_backup_status
from node.backup_destinations.registry import backup_targets, connected_disks

if TYPE_CHECKING:
    from node.home.settings import Config


class Destinations(NamedTuple):
    """The keys of the backup destinations that are within reach."""

    connected: tuple[str, ...] = ()
    targets: tuple[str, ...] = ()
    unchecked: tuple[str, ...] = ()


def find_destinations(state: Path, config: "Config", now: int) -> Destinations:
    """Look for the known destinations. It blocks for as long as one of their file systems does."""
    connected = connected_disks(state)
    targets = backup_targets(state, config.backup_to)
    readable = [key for key in targets if key in connected or config.backup_check_mb_per_day]
    unchecked = [key for key in readable if is_check_due(state, key, now) and load_backup_status(state, key).made]
    return Destinations(tuple(sorted(connected)), tuple(sorted(targets)), tuple(sorted(unchecked)))

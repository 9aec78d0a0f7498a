"""What the loss of the records of backups means."""

from collections.abc import Iterator
from typing import Final

from node.backup.last_run import backup_command
from node.backup_destinations.cache import WRITTEN_SNAPSHOTS
from node.backup_destinations.outcomes import BACKUP_STATUS, load_backup_status
from node.backup_destinations.registry import DESTINATION_IDS, load_receipts
from node.backup_destinations.repository import is_provisional_list
from node.home.data_directory import Home
from node.home.loss_check import LossCheck


def _find_lost_state(home: Home) -> Iterator[str]:
    """A restored data directory has a receipt too, and perhaps lists of deletions, but has written no snapshot."""
    receipts = load_receipts(home.backups)
    written = (name for file in home.backups.glob("written-[0-9a-f]*") for name in WRITTEN_SNAPSHOTS.read(file) or ())
    if receipts and not all(map(is_provisional_list, written)):
        command = backup_command("", load_backup_status(home.backups).place or receipts[0].title)
        for kind in (BACKUP_STATUS, DESTINATION_IDS):
            if not (file := home.path / kind.pattern).exists():
                yield f"{file} is missing, so {kind.effect}: run {command}"


LOST_BACKUP_STATE: Final = LossCheck(_find_lost_state, is_restorable=False)

"""Which backup disks have nothing left to receive, so that their owner can take them away."""

from consensus.ids import SessionId
from node.backup_destinations.destination import Destination
from node.backup_destinations.local_lock import is_backup_running
from node.backup_destinations.manage import DestinationStatus, list_destinations
from node.backup_destinations.paths import BackupPaths
from node.exits import CommandError
from node.home.data_directory import Home
from node.sessions.deletions.authority import deleted_by_decision
from node.sessions.deletions.queries import DELETIONS
from node.sessions.read_home import open_for_reading
from node.sessions.records import sessions_in
from node.store.reading import has_store


def ready_to_unplug(home: Home) -> list[Destination]:
    """Return the connected disks that have every finished session and deletion, and are not in use. Blocks.

    Each change at a disk is flushed as it is made. Raises CommandError.
    """
    kept, deleted = set[SessionId](), set[SessionId]()
    if has_store(home.store):
        with open_for_reading(home.records) as reader:
            kept = sessions_in(reader, "manifests") - sessions_in(reader, DELETIONS)
            deleted = deleted_by_decision(reader)

    def is_up_to_date(status: DestinationStatus) -> bool:
        receipt = status.receipt
        if receipt is None or receipt.same_disk or status.account.trouble or status.failed_check:
            return False
        stored = receipt.complete if receipt.with_recordings else receipt.present
        return kept <= stored and (receipt.append_only or not status.pending_deletions)

    ready = [each.destination for each in list_destinations(home, deleted) if each.is_connected and is_up_to_date(each)]
    return [] if not ready or is_backup_running(BackupPaths.of(home)) else ready


def is_ready_to_unplug(home: Home, destination: Destination) -> bool:
    """Return whether a disk is known to be among those that are `ready_to_unplug`."""
    try:
        return any(each.key == destination.key for each in ready_to_unplug(home))
    except CommandError:  # `doctor` names damaged records or settings
        return False

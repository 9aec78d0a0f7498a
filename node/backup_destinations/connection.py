"""Opening a backup destination, and testing whether it can hold backups."""

import os
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Final

from node.backup_destinations.destination import make_folder
from node.backup_destinations.directory import BackupDirectory
from node.backup_destinations.paths import BackupPaths
from node.backup_destinations.presence import holds_backup
from node.backup_destinations.registry import load_receipts
from node.exits import ErrorId, UnavailableError, UsageError, reason
from node.home import disks, mounts
from node.home.hanging import DiskHangsError, is_hanging
from node.home.settings import Config
from node.net.endpoints import Endpoint
from node.objectstore.backends import DirectoryObjectStore, ObjectStore, bare_mount_point, store_at, warnings_of
from node.objectstore.errors import DeleteRefusedError, ObjectNotFoundError

PROBE: Final = "lucid-connection-test"
"""The name of the object that a test writes."""


@contextmanager
def open_destination(
    config: Config, open_socks: Callable[[], AbstractContextManager[Endpoint]], option: str = "--to"
) -> Iterator[ObjectStore]:
    """Open the configured destination. Only a bucket needs `open_socks`, and errors name `option`."""
    with ExitStack() as stack:
        store = store_at(
            config.backup_to,
            config.backup_keys_file,
            lambda: stack.enter_context(open_socks()),
            option=option,
            region=config.backup_region,
            addressing=config.backup_addressing,
        )
        if isinstance(store, DirectoryObjectStore):
            _refuse_hanging(store.root)
            store = BackupDirectory(store.root)
        with closing(store):
            yield store


def _refuse_hanging(directory: Path) -> None:
    if is_hanging(directory):
        raise UnavailableError(f"{directory} cannot be used: {reason(DiskHangsError(directory))}")


def destination_warnings(store: ObjectStore, data_directory: Path) -> list[str]:
    """Return the warnings about a destination. It may be inside the data directory only as a separate disk."""
    warnings = [*warnings_of(store)]
    if (
        isinstance(store, DirectoryObjectStore)
        and store.root.resolve().is_relative_to(data_directory.resolve())
        and disks.is_same_disk(store.root, data_directory)
    ):
        warnings.append(f"{store.title} is inside the data directory, and would be lost with it: use another disk")
    return warnings


def refuse_new_directory_inside(store: ObjectStore, data_directory: Path) -> None:
    """Raise UnavailableError for a missing destination that the owner should not be advised to create."""
    if (
        isinstance(store, DirectoryObjectStore)
        and not os.path.lexists(store.root)
        and Path(os.path.realpath(store.root)).is_relative_to(data_directory.resolve())
        and mounts.missing_mount(store.root) is None
    ):
        raise UnavailableError(
            f"there is no directory {store.title}, and it would be lost with the data directory: use another disk",
            ErrorId.INSIDE_DATA_DIRECTORY,
        )


def refuse_empty_mount_point(paths: BackupPaths, store: ObjectStore) -> None:
    """Raise UnavailableError if a location that was on a separate disk is now empty, and on the disk of the data."""
    receipts = (receipt for receipt in load_receipts(paths.state) if receipt.destination.was_at(store.title))
    was_separate = any(not receipt.same_disk for receipt in receipts)
    if was_separate and not holds_backup(store.title) and paths.shares_disk(store):
        raise bare_mount_point(store, "backup disk", "connect the disk")


def create_directory(directory: Path) -> None:
    """Create only the last part of a path: a missing parent is usually a disk that is not connected."""
    _refuse_hanging(directory)
    if (point := mounts.missing_mount(directory)) is not None:
        raise UnavailableError(mounts.unmounted_message(directory, point), ErrorId.DIRECTORY_MISSING)
    try:
        make_folder(directory)
    except FileNotFoundError:
        raise UsageError(
            f"there is no directory {directory.parent}: connect its disk, or check the path", ErrorId.DIRECTORY_MISSING
        ) from None
    except OSError as error:
        raise DirectoryObjectStore(directory).write_error(error) from error


def probe_destination(
    store: ObjectStore, *, append_only: bool, alternative: str = "choose never to delete anything there"
) -> None:
    """Write, list, read and delete an object, as a backup does. `alternative` is the advice if deleting is refused."""
    name = f"{PROBE}-{os.urandom(8).hex()}"
    data = os.urandom(32)
    store.put(name, data)
    is_stored = False
    with suppress(ObjectNotFoundError):
        is_stored = name in store.names(name) and store.get(name) == data
    if not is_stored:
        raise UnavailableError(f"{store.title} did not return what was written to it: choose another destination")
    if not append_only:
        try:
            store.remove(name)
        except DeleteRefusedError as error:
            raise UsageError(f"{error}: allow deleting, or {alternative}") from error

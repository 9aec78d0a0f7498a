"""The destinations that this node has used or is set to use, and how to reach them again."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack
from dataclasses import replace
from pathlib import Path

from node.backup.destinations.cache import AccessOptions, location_of, read_access, save_access, used_locations
from node.backup.destinations.connection import open_destination
from node.backup.last_run import load_backup_status
from node.exits import CommandError
from node.home.data_directory import Home
from node.home.settings import Config
from node.objectstore.backends import ObjectStore
from node.sessions.backup_receipts import load_receipts


def remember_destination(state: Path, title: str, config: Config) -> None:
    """Record the options with which a destination was opened. The credentials stay in their file."""
    keys_file = Path(config.backup_keys_file).resolve()
    access: AccessOptions = {
        "backup_keys_file": str(keys_file) if keys_file.is_file() else "",
        "backup_region": config.backup_region,
        "backup_addressing": config.backup_addressing,
        "backup_append_only": config.backup_append_only,
    }
    save_access(state, title, access)


def known_destinations(home: Home) -> list[Config]:
    """Return the settings for each destination, directories first. Raises the errors of `Home.config`."""
    config = home.config()
    append_only = {receipt.title: receipt.append_only for receipt in load_receipts(home.backups)}
    for title in (load_backup_status(home.backups).place, config.backup_to, *used_locations(home.backups)):
        if title and location_of(title) not in map(location_of, append_only):
            append_only[title] = False
    destinations = []
    for title in sorted(append_only):
        used = replace(config, **read_access(home.backups, title))
        is_append_only = append_only[title] or used.backup_append_only
        if config.backup_to and location_of(title) == location_of(config.backup_to):
            used = config if config.backup_keys_file else used
            is_append_only |= config.backup_append_only
        destinations.append(replace(used, backup_to=title, backup_append_only=is_append_only))
    return destinations


def open_known(home: Home, config: Config) -> AbstractContextManager[ObjectStore]:
    """Open one of the `known_destinations`. A remote bucket is reached through tor. Raises CommandError."""
    from node.transport_setup import open_exit_socks  # slow to import

    return open_destination(config, lambda: open_exit_socks(home, config, lambda _progress: None))


def open_known_destinations(home: Home, warn: Callable[[str], None]) -> Iterator[ObjectStore]:
    """Yield each destination that answers, open until the next is requested. The others are reported to `warn`."""
    for config in known_destinations(home):
        with ExitStack() as stack:
            try:
                store = stack.enter_context(open_known(home, config))
                store.names("keys/")
            except CommandError as error:
                warn(f"the backup at {config.backup_to} cannot be used: {error}")
            else:
                yield store

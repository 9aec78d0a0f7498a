"""The destinations that this node has used or is set to use, and the settings that reach each of them."""

import os
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass, replace

from node.backup_destinations import registry
from node.backup_destinations.connection import open_destination
from node.backup_destinations.destination import Destination, location_of, new_destination
from node.backup_destinations.presence import AbsentDisk, find_disks, is_unused
from node.exits import CommandError, ErrorId, UnavailableError
from node.home.data_directory import Home
from node.home.settings import Config
from node.objectstore.backends import ObjectStore


@dataclass(frozen=True, slots=True)
class KnownDestination:
    """A destination, and the settings that open it where it is now."""

    destination: Destination
    config: Config
    is_away: bool
    """Whether it is a disk that is not connected. Another disk may be at its location."""


def known_destinations(home: Home) -> list[KnownDestination]:
    """Return all destinations, directories first, as append-only if in doubt. Raises the errors of `Home.config`."""
    config = home.config()
    listed = registry.all_destinations(home.backups)
    connected = find_disks(listed)
    keys = {each.key for each in listed}
    unlisted = [location for key, location in connected.items() if key not in keys]
    if config.backup_to and is_unused(config.backup_to, listed, connected):
        unlisted.append(config.backup_to)
    for location in unlisted:
        listed.append(new_destination(listed, location))
    known = []
    for each in listed:
        used = settings_for(home, config, each, connected.get(each.key, each.location))
        receipt = registry.load_receipt(home.backups, each.key)
        append_only = receipt is not None and receipt.append_only
        if receipt is None or not each.shares_location:  # else these options may have been those of the other disk
            append_only |= registry.read_access(home.backups, each.location).get(
                "backup_append_only", config.backup_append_only
            )
        is_away = each.key in keys and not each.is_bucket and each.key not in connected
        used = replace(used, backup_append_only=used.backup_append_only or append_only)
        known.append(KnownDestination(each, used, is_away))
    return sorted(known, key=lambda each: each.config.backup_to)


def connected_destinations(home: Home) -> list[Config]:
    """Return the settings for each destination of an automatic backup now. Raises the errors of `Home.config`."""
    config = home.config()
    listed = registry.all_destinations(home.backups)
    settings = []
    for key, location in registry.backup_targets(home.backups, config.backup_to).items():
        candidates = [each for each in listed if each.key == key] or [each for each in listed if each.was_at(location)]
        strictest = max(candidates, key=lambda each: each.append_only, default=new_destination(listed, location))
        settings.append(settings_for(home, config, strictest, location))
    return settings


def select_destination(home: Home, config: Config, wanted: str) -> Config:
    """Return the settings for a path, URL or name. The default is backup.to, or a connected destination in its absence.

    Raises UnavailableError for the name of a disk that is away.
    """
    if not (listed := registry.all_destinations(home.backups)):
        return replace(config, backup_to=wanted or config.backup_to)
    if not wanted:
        connected = connected_destinations(home)
        configured = [each for each in connected if location_of(each.backup_to) == location_of(config.backup_to)]
        return [*configured, *connected, config][0]
    here = registry.key_at(home.backups, wanted)
    for each in listed:
        if each.key == here and each.is_added:
            return settings_for(home, config, each, wanted)
        if each.name.casefold() == wanted.casefold() and not os.path.lexists(wanted):
            location = each.location if each.is_bucket else find_disks(listed).get(each.key)
            if location is None:
                is_wiped = AbsentDisk(each, is_wiped=True) in registry.absent_disks(home.backups)
                raise UnavailableError(AbsentDisk(each, is_wiped).message, ErrorId.DIRECTORY_MISSING)
            return settings_for(home, config, each, location)
    return replace(config, backup_to=wanted)


def suggest_name(wanted: str, destinations: list[Destination]) -> str:
    """Return a question with the name that is closest to a mistyped one, or an empty string."""
    from difflib import get_close_matches  # only needed after a mistake

    names = {each.name.casefold(): each.name for each in destinations}
    closest = [] if wanted.casefold() in names else get_close_matches(wanted.casefold(), names, n=1)
    return f"did you mean {names[closest[0]]}?" if closest else ""


def settings_for(home: Home, config: Config, destination: Destination, location: str) -> Config:
    """Return the settings for a backup to a destination at its current location."""
    used = replace(config, **registry.read_access(home.backups, destination.location))
    append_only = destination.append_only if destination.is_added else used.backup_append_only
    if destination.seen_at(location).was_at(config.backup_to):
        used = config if config.backup_keys_file else used
        append_only = destination.append_only or config.backup_append_only
    return replace(used, backup_to=location, backup_append_only=append_only)


def open_known(home: Home, config: Config) -> AbstractContextManager[ObjectStore]:
    """Open one of the `known_destinations`. A remote bucket is reached through tor. Raises CommandError."""
    from node.transport.setup import open_exit_socks  # slow to import

    return open_destination(config, lambda: open_exit_socks(home, config, lambda _progress: None))


def open_known_destinations(home: Home, warn: Callable[[str], None]) -> Iterator[ObjectStore]:
    """Yield each destination that answers, open until the next is requested. The others are reported to `warn`."""
    for known in known_destinations(home):
        config = known.config
        if known.is_away:
            warn(f"the backup at {known.destination.label} cannot be used: its disk is not connected")
            continue
        with ExitStack() as stack:
            try:
                store = stack.enter_context(open_known(home, config))
                store.names("keys/")
            except CommandError as error:
                warn(f"the backup at {config.backup_to} cannot be used: {error}")
            else:
                yield store

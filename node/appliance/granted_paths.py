"""The paths outside the data directory that a node's service needs.

A data disk is granted whole. systemd would bind-mount a directory on it, which keeps the disk mounted in the sandbox
after it is unmounted outside, and hides the next disk at that mount point.
"""

import os
import re
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from node.appliance.unit import is_hidden
from node.backup_destinations import registry
from node.home import mounts
from node.home.data_directory import Home
from node.home.disks import mounted_disks
from node.home.hanging import is_hanging
from node.home.replica_location import replica_directories
from node.home.settings import Config
from node.sessions.archive.links import ArchiveLinks

_MNT: Final = Path("/mnt")
_IN_A_HOME: Final = re.compile("/home/[^/]+/.")


def backup_locations(home: Home) -> list[str]:
    """Return every path and URL of a listed destination. Deleted sessions are also erased at those not in use."""
    listed = registry.all_destinations(home.backups)
    return [location for each in listed for location in each.locations if location.isprintable()]


def written_folders(home: Home, config: Config) -> set[Path]:
    """Return the directories that the daemon writes to. It starts without them, so that it can report their disks."""
    return _configured_folders(home, config) | _directories(
        home, [*backup_locations(home), *(link.location for link in ArchiveLinks(home.archive).all())]
    )


def awaited_folders(home: Home, config: Config) -> set[Path]:
    """Return those whose disks the start waits for. Waiting for a backup disk that is away would only delay it.

    An automount needs no wait, because the first look mounts it.
    """
    return {path for path in _configured_folders(home, config) if _automount_of(path) is None}


def _automount_of(path: Path) -> Path | None:
    automounts = (each.point for each in mounts.configured_mounts() if "x-systemd.automount" in each.options)
    return next(filter(path.is_relative_to, automounts), None)


def _configured_folders(home: Home, config: Config) -> set[Path]:
    settings = (config.backup_to, config.store_chunks_to, os.path.dirname(config.alerts_file))
    folders = {_resolved(folder) for folder in replica_directories(home)} | _directories(home, settings)
    return {folder for folder in folders if folder != home.replicas or os.path.ismount(folder)}


def _directories(home: Home, locations: Iterable[str]) -> set[Path]:
    paths = (Path(location) for location in locations if location.startswith("/") and not is_hanging(location))
    # The sandbox would hide a symbolic link in a user's home.
    return {path if is_hidden(path) and not path.is_relative_to(home.path) else _resolved(path) for path in paths}


def _resolved(path: Path) -> Path:
    return path if mounts.absent_automount(path) else path.resolve()


def read_files(home: Home, config: Config) -> set[Path]:
    """Return the files with keys, passwords and certificates that the daemon reads."""
    settings = (
        config.backup_keys_file,
        config.store_chunks_keys_file,
        config.store_password_file,
        config.timestamp_roots,
        *(link.keys_file for link in ArchiveLinks(home.archive).all()),
        *re.findall(r",key-file=([^\s,]+)", config.tron_nodes),
        *(registry.read_access(home.backups, each).get("backup_keys_file", "") for each in backup_locations(home)),
    )
    return {Path(setting) for setting in settings if setting.startswith("/")}


def grant_for(home: Home, folder: Path) -> Path:
    """Return the path that makes a directory writable, whichever disk is mounted there and whenever."""
    if (automount := _automount_of(folder)) is not None and not home.path.is_relative_to(automount.parent):
        # To grant the point itself, systemd would trigger it, and the start would wait for an absent disk.
        return automount if is_hidden(automount) else automount.parent
    if (away := mounts.absent_automount(folder)) is not None:
        return away
    for media in mounts.REMOVABLE_MEDIA:
        if media in folder.parents:  # a mount point, or the directory in which a desktop creates and removes them
            return media / folder.relative_to(media).parts[0]
    point = mounts.missing_mount(folder) or next(filter(os.path.ismount, (folder, *folder.parents)))
    if home.path.is_relative_to(point) or (os.path.ismount(point) and point not in mounted_disks()):
        point = folder if os.path.exists(folder) else _likely_mount_point(folder)
    # A user's home, or all of /tmp, is never granted for the sake of one directory.
    is_private = is_hidden(point) and not _IN_A_HOME.match(str(point))
    return folder if is_private or home.path.is_relative_to(point) else point


def _likely_mount_point(absent: Path) -> Path:
    """Return the empty directory or the first missing one above a path, for a disk that is mounted by hand."""
    first = [path for path in (absent, *absent.parents) if not os.path.exists(path)][-1]
    above = first.parent
    is_empty = os.access(above, os.R_OK) and above.is_dir() and not os.listdir(above)
    return above if is_empty and (above == _MNT or len(above.parts) > len(_MNT.parts)) else first

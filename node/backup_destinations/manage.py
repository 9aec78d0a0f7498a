"""Listing, adding, renaming and retiring backup destinations, and noting wiped ones. None of this needs the keys."""

import os
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from consensus.ids import SessionId
from node.backup_destinations import registry
from node.backup_destinations.connection import refuse_empty_mount_point
from node.backup_destinations.destination import Destination, new_destination, with_destination
from node.backup_destinations.local_lock import backup_lock
from node.backup_destinations.outcomes import (
    BackupAccount,
    has_old_passphrase,
    load_backup_status,
    load_failed_checks,
    save_backup_status,
    save_check,
)
from node.backup_destinations.paths import BackupPaths
from node.backup_destinations.presence import AbsentDisk, replacement_advice, tag_digest
from node.backup_destinations.receipts import BackupReceipt
from node.backup_destinations.settings import known_destinations, settings_for, suggest_name
from node.exits import ErrorId, UsageError, explain_os_errors
from node.home.data_directory import Home
from node.home.hanging import ask_disk, is_hanging
from node.home.settings import Config
from node.home.settings_file import SettingsEdit, settings_version
from node.objectstore.backends import ObjectStore
from node.text.ordinary_text import InvalidTextError, validate_text

NAME_MAX: Final = 64
_SELECTING: Final = ("backup_to", "backup_keys_file", "backup_region", "backup_addressing", "backup_append_only")
"""The settings that describe one destination."""


@dataclass(frozen=True, slots=True)
class DestinationStatus:
    """What this node knows about a destination without contacting it."""

    destination: Destination
    is_connected: bool | None
    """None for a bucket."""
    is_automatic: bool
    account: BackupAccount
    receipt: BackupReceipt | None
    sessions: int
    """The number of sessions that it holds completely, without the deleted ones."""
    pending_deletions: int
    """The number of deleted sessions that it may still hold."""
    failed_check: str
    has_old_passphrase: bool
    """Whether it has missed a change of the passphrase."""
    is_hanging: bool = False
    """Whether its disk does not respond. It then does not count as connected."""


def list_destinations(home: Home, deleted: set[SessionId]) -> list[DestinationStatus]:
    """Return all destinations by name, the retired ones last. Raises CommandError."""
    configured = home.config().backup_to
    receipts = {receipt.key: receipt for receipt in registry.load_receipts(home.backups)}
    checks = load_failed_checks(home.backups)
    pending = {
        copy.key: len(copy.present) for copy in registry.possible_copies(home.backups, receipts.values(), deleted)
    }
    rows = []
    for known in known_destinations(home):
        each = known.destination.seen_at(known.config.backup_to)
        account = load_backup_status(home.backups, each.key)
        if (receipt := receipts.get(each.key)) is not None and not account.made:
            account = replace(account, made=receipt.made)
        is_here = not (each.is_bucket or known.is_away)
        hangs = is_here and is_hanging(each.location)
        is_connected = is_here and not hangs and ask_disk(each.location, Path(each.location).is_dir, default=False)
        rows.append(
            DestinationStatus(
                each,
                is_connected=None if each.is_bucket else is_connected,
                is_automatic=each.is_automatic(configured),
                account=account,
                receipt=receipt,
                sessions=0 if receipt is None else len(receipt.complete - deleted),
                pending_deletions=pending.get(each.key, 0),
                failed_check=checks.get(each.key, ""),
                has_old_passphrase=has_old_passphrase(home.backups, each.key),
                is_hanging=hangs,
            )
        )
    return sorted(rows, key=lambda row: (row.destination.is_retired, row.destination.name.casefold()))


def add_destination(home: Home, config: Config, store: ObjectStore, name: str = "") -> Destination:
    """Give automatic backups to a destination, which `config` has opened. It may be new, known or retired.

    The first one becomes backup.to. Raises UsageError, UnavailableError.
    """
    with backup_lock(BackupPaths.of(home)):
        listed = registry.all_destinations(home.backups)
        key = registry.key_at(home.backups, store.title)
        _refuse_name_of_absent(home, name, store.title)
        marker = os.urandom(16)
        added = next((each for each in listed if each.key == key), new_destination(listed, store.title, marker.hex()))
        added = replace(
            added.seen_at(store.title),
            name=_valid_name(listed, added, name or added.name),
            is_added=True,
            is_new=added.is_new or not key,
            may_be_empty=True,
            is_retired=False,
            append_only=config.backup_append_only,
        )
        registry.remember_destination(home.backups, store.title, config)
        configured = home.config().backup_to
        edit = None
        if not configured or (added.is_bucket and added.is_at(configured)):
            edit = _prepare_settings(
                home, replace(config, backup_to=store.title, **registry.read_access(home.backups, store.title))
            )
        if not key and not added.is_bucket:
            refuse_empty_mount_point(BackupPaths.of(home), store)
            # The marker needs the keys. Until the first backup, this object tells the disk from an empty mount point.
            added = replace(added, tag=f"new-destination-{marker.hex()}", tag_digest=tag_digest(marker))
            store.put(added.tag, marker)
        _save(home, with_destination(listed, added))
        if edit is not None:
            edit.save()
    return added


def rename_destination(home: Home, wanted: str, name: str) -> Destination:
    """Rename the destination with a name or key. Raises UsageError, UnavailableError."""
    with backup_lock(BackupPaths.of(home)):
        listed = registry.all_destinations(home.backups)
        destination = find_destination(home, wanted)
        if destination not in listed:
            raise UsageError(f"{destination.location} has not been used yet: back up there first")
        renamed = replace(destination, name=_valid_name(listed, destination, name))
        _save(home, with_destination(listed, renamed))
    return renamed


def retire_destination(home: Home, wanted: str, *, destroyed: bool = False) -> Destination:
    """Stop backing up to a destination and counting on it. Nothing is removed there.

    It stays in the list as a holder of deleted sessions, unless it is `destroyed`. If it was backup.to, another
    destination takes its place, or automatic backups end. Raises UsageError, UnavailableError.
    """
    with backup_lock(BackupPaths.of(home)):
        listed = registry.all_destinations(home.backups)
        destination = find_destination(home, wanted)
        if destroyed and not destination.is_new and destination.key in registry.connected_disks(home.backups):
            raise UsageError(f"{destination.label} is connected and still has its backup: remove those files first")
        others = [each for each in listed if each.key != destination.key]
        _replace_in_settings(home, destination, others)
        retired = replace(destination, is_retired=True)
        if destination in listed and not (destroyed or destination.is_new):
            _save(home, with_destination(listed, retired))
        else:
            _save(home, others)
            registry.drop_results(home.backups, destination.key)
        _show_newest_status(home, [each for each in others if not each.is_retired])
    return retired


def withdraw_wiped(paths: BackupPaths) -> list[AbsentDisk]:
    """Record a failed check and no sessions for each wiped disk. Return all absent ones; raises BackupRunningError."""
    absent = [disk for disk in registry.absent_disks(paths.state) if not disk.destination.is_retired]
    for disk in absent:
        if disk.is_wiped and load_failed_checks(paths.state).get(disk.destination.key) != disk.message:
            with backup_lock(paths):
                registry.limit_receipt(paths.state, disk.destination.key, ())
                save_check(paths.state, disk.destination.key, disk.message)
    return absent


def find_destination(home: Home, wanted: str) -> Destination:
    """Return the destination with a name or key. Raises UsageError."""
    known = [each.destination for each in known_destinations(home)]
    matches = [each for each in known if wanted == each.key or wanted.casefold() == each.name.casefold()]
    if not matches:
        advice = suggest_name(wanted, known) or "`lucid-node backup destinations` lists the names"
        raise UsageError(f"there is no destination named {wanted}: {advice}")
    return matches[0]


def _valid_name(listed: list[Destination], destination: Destination, name: str) -> str:
    try:
        name = validate_text(" ".join(name.split()), least=1, most=NAME_MAX)
    except InvalidTextError as error:
        raise UsageError(f"the name cannot be used: {error}") from error
    if "/" in name:
        raise UsageError("the name must not contain a slash, which would make it look like a path")
    if any(each.name.casefold() == name.casefold() and each.key != destination.key for each in listed):
        raise UsageError(f"another destination is named {name}: choose a different name", ErrorId.NAME_TAKEN)
    return name


def _refuse_name_of_absent(home: Home, name: str, location: str) -> None:
    for other, _ in registry.absent_disks(home.backups):
        if other.name.casefold() == name.casefold():
            raise UsageError(
                f"another destination is named {other.name}: choose a different name. If that disk was wiped or this "
                f"one replaces it, {replacement_advice(other, location)}",
                ErrorId.NAME_TAKEN,
            )


def _replace_in_settings(home: Home, leaving: Destination, others: list[Destination]) -> None:
    config = home.config()
    staying = [each for each in others if each.is_automatic(config.backup_to)]
    if leaving.was_at(config.backup_to) and not any(each.was_at(config.backup_to) for each in staying):
        wanted = (
            settings_for(home, config, staying[0], staying[0].location) if staying else replace(config, backup_to="")
        )
        if (edit := _prepare_settings(home, wanted)) is not None:
            edit.save()


def _prepare_settings(home: Home, wanted: Config) -> SettingsEdit | None:
    version = settings_version(home)
    saved = home.config()
    changes = {name: getattr(wanted, name) for name in _SELECTING if getattr(wanted, name) != getattr(saved, name)}
    return SettingsEdit.prepare(home, changes, version) if changes else None


def _show_newest_status(home: Home, in_use: list[Destination]) -> None:
    """Make the node's status that of a destination in use, so that a retired one neither reassures nor warns."""
    accounts = (load_backup_status(home.backups, each.key) for each in in_use)
    save_backup_status(home.backups, max(accounts, key=lambda account: account.made, default=BackupAccount()))


def _save(home: Home, destinations: list[Destination]) -> None:
    with explain_os_errors(f"the list of destinations in {home.backups} cannot be written"):
        registry.save_destinations(home.backups, destinations)

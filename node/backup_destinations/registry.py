"""Who each destination is, whether it is present, which sessions it holds and which deletions it still owes.

Only this module reads and writes these records in the backup state directory:

    named-destinations      the list of destinations
    destinations            the ID in each one's marker
    access                  the options with which each location was last opened
    receipts/‹key›.receipt  the sessions at each one. A damaged receipt counts as absent.

It needs no keys and contacts no bucket. Writers hold the backup lock.
"""

import hashlib
import json
import os
import shutil
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, suppress
from dataclasses import asdict, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypedDict

from consensus.ids import Millis, SessionId
from node.backup_destinations.destination import (
    Destination,
    cache_folder,
    location_of,
    make_folder,
    new_destination,
    parse_destinations,
    unlisted_destination,
)
from node.backup_destinations.outcomes import load_backup_status, save_check
from node.backup_destinations.presence import AbsentDisk, find_disks, holds_backup, is_mounted, is_unused
from node.backup_destinations.receipts import BackupReceipt, pack_receipt, parse_receipt
from node.control.schema import json_as
from node.files.failures import activity_for, reporting_failure
from node.files.state_file import DamagedFileError, OnDamage, StateFile
from node.home.settings import Config
from node.objectstore.versions import VERSIONING_NOTE
from pipeline import durable

if TYPE_CHECKING:  # listing sessions does not need them
    from node.backup_destinations.paths import BackupPaths
    from node.objectstore.backends import ObjectStore

FILE_NAME: Final = "named-destinations"
DIRECTORY: Final = "receipts"


class AccessOptions(TypedDict, total=False):
    """The settings with which a location was opened."""

    backup_keys_file: str
    backup_region: str
    backup_addressing: str
    backup_append_only: bool


def _parse_access(data: bytes) -> dict[str, AccessOptions]:
    table = json_as(dict[str, AccessOptions])(data)
    if any(options.keys() - AccessOptions.__optional_keys__ for options in table.values()):
        raise ValueError("an option is unknown")
    return table


NAMED_DESTINATIONS: Final = StateFile(
    f"backups/{FILE_NAME}",
    parse_destinations,
    OnDamage.IGNORE,
    "the names of the backup destinations are unknown, and only backup.to gets automatic backups",
    "run `rm {file}`, and `lucid-node backup add DEST` for each destination",
)
DESTINATION_IDS: Final = StateFile(
    "backups/destinations",
    json_as(dict[str, str]),
    OnDamage.IGNORE,
    "an exchanged backup disk may not be noticed",
    "run `rm {file}`, and back up to each destination again",
)
DESTINATION_ACCESS: Final = StateFile(
    "backups/access",
    _parse_access,
    OnDamage.REFUSE,
    "deletions wait for the next backup, because any destination may be append-only",
    "run `rm {file}`, and back up to each destination again with its options",
)
RECEIPT: Final = StateFile(
    f"backups/{DIRECTORY}/*.receipt",
    parse_receipt,
    OnDamage.REBUILD,
    "the sessions at one destination do not count as backed up",
    "run `rm {file}`, and back up there again",
)


def all_destinations(state: Path) -> list[Destination]:
    """Return every destination that this node has used or added, including the retired ones."""
    destinations = load_destinations(state, (receipt.key for receipt in load_receipts(state)))
    last_used = load_backup_status(state).place  # all that a release without receipts and markers has left
    if last_used and not any(each.was_at(last_used) for each in destinations):
        destinations.append(new_destination(destinations, last_used))
    return destinations


def load_destinations(state: Path, keys: Iterable[str] = ()) -> list[Destination]:
    """Return the listed destinations, and those known only by their marker ID or by the `keys` of their receipts.

    Releases up to 0.4.0 kept no list.
    """
    destinations = NAMED_DESTINATIONS.read(state / FILE_NAME) or []
    markers = DESTINATION_IDS.read(state / "destinations") or {}
    for key in sorted(set(keys).difference(each.key for each in destinations)):
        destinations.append(unlisted_destination(destinations, key, markers.get(location_of(key), "")))
    for key, marker in markers.items():
        if not any(each.marker == marker or location_of(each.key) == key for each in destinations):
            destinations.append(unlisted_destination(destinations, key, marker))
    return _mark_shared(destinations)


def save_destinations(state: Path, destinations: list[Destination]) -> None:
    """Replace the list, unless it is unchanged. Raises OSError, and DamagedFileError rather than hide damage."""
    destinations = _mark_shared(destinations)
    make_folder(state)
    # With the marker IDs, receipts stay with their disks even if the list is lost.
    markers = {location_of(each.key): each.marker for each in destinations if each.marker}
    with suppress(DamagedFileError):  # `doctor` names it, and it may be the only trace of a destination
        if DESTINATION_IDS.read_strictly(state / "destinations") != markers:
            durable.replace(state / "destinations", json.dumps(markers).encode())
    if NAMED_DESTINATIONS.read_strictly(state / FILE_NAME) != destinations:
        durable.replace(state / FILE_NAME, json.dumps([asdict(each) for each in destinations]).encode())


def _mark_shared(destinations: list[Destination]) -> list[Destination]:
    return [
        replace(each, shares_location=sum(each.location in other.locations for other in destinations) > 1)
        for each in destinations
    ]


def drop_results(state: Path, key: str) -> None:
    """Remove the receipt, the cache and the failed check of a destination that leaves the list."""
    remove_receipt(state, key)
    save_check(state, key, None)
    shutil.rmtree(cache_folder(state, key), ignore_errors=True)


def merge_results(state: Path, key: str, duplicate: str) -> None:
    """Drop the results of a second entry for one disk, which may still hold whatever that entry's receipt lists."""
    if (other := load_receipt(state, duplicate)) is not None:
        receipt = load_receipt(state, key) or replace(other, key=key)
        save_receipt(state, replace(receipt, present=receipt.present | other.present))
    drop_results(state, duplicate)


def destination_files(state: Path) -> Iterator[tuple[Path, bytes]]:
    """Yield the files from which a restored node learns where its other backups are, and which are append-only."""
    for file in (state / "access", state / "destinations", state / FILE_NAME):
        with suppress(OSError):
            if data := file.read_bytes():
                yield file, data


def read_access(state: Path, title: str) -> AccessOptions:
    """Return the settings with which a location was last opened, if known. Call `check_access` before deleting."""
    with suppress(DamagedFileError):
        return (DESTINATION_ACCESS.read(state / "access") or {}).get(location_of(title), {})
    return {}


def check_access(state: Path) -> None:
    """Raise DamagedFileError if it is unknown which locations are append-only."""
    DESTINATION_ACCESS.read(state / "access")


def remember_destination(state: Path, title: str, config: Config) -> None:
    """Record the options with which a destination was opened. The credentials stay in their file."""
    keys_file = Path(config.backup_keys_file).resolve()
    access: AccessOptions = {
        "backup_keys_file": str(keys_file) if keys_file.is_file() else "",
        "backup_region": config.backup_region,
        "backup_addressing": config.backup_addressing,
        "backup_append_only": config.backup_append_only,
    }
    try:
        table = DESTINATION_ACCESS.read_strictly(state / "access") or {}
    except DamagedFileError:
        return  # it also has the entries of other locations, and `doctor` names it
    with reporting_failure(state.parent, "backup-access", f"the destination {title} cannot be remembered"):
        if table.get(location_of(title)) != access:
            durable.make_directory(state)
            durable.replace(state / "access", json.dumps(table | {location_of(title): access}).encode())


def connected_disks(state: Path) -> dict[str, str]:
    """Return the current path of each connected disk by its key. This blocks if a network share hangs."""
    return find_disks(all_destinations(state))


def absent_disks(state: Path) -> list[AbsentDisk]:
    """Return the listed disks that are not found, including the retired ones. Writes nothing."""
    listed = all_destinations(state)
    connected = find_disks(listed)
    identified = {connected.get(each.key) for each in listed}
    absent = []
    for each in listed:
        if not each.is_bucket and each.key not in connected:
            may_lack_only_marker = each.location not in identified and holds_backup(each.location)
            absent.append(AbsentDisk(each, is_wiped=not may_lack_only_marker and is_mounted(each, state)))
    return absent


def backup_targets(state: Path, configured: str) -> dict[str, str]:
    """Return the location of each destination that an automatic backup should reach now, by its key.

    These are the connected disks and the buckets. `configured` is the setting backup.to.
    """
    if not configured:
        return {}
    destinations = all_destinations(state)
    listed = {each.key: each for each in destinations}
    automatic = [each for each in destinations if each.is_automatic(configured)]
    connected = find_disks(destinations)
    targets = {
        key: location
        for key, location in connected.items()
        if (
            listed[key].seen_at(location).is_automatic(configured)
            if key in listed
            else any(each.was_at(location) for each in automatic)
        )
    }
    targets |= {each.key: each.location for each in automatic if each.is_bucket}
    if is_unused(configured, destinations, connected):
        targets[configured] = configured
    return targets


def key_at(state: Path, title: str) -> str:
    """Return the key of the listed destination that is at a location now, or an empty string."""
    destinations = all_destinations(state)
    for each in destinations:
        if each.is_bucket and each.is_at(title):
            return each.key
    here = [key for key, path in find_disks(destinations).items() if location_of(path) == location_of(title)]
    return next((each.key for each in destinations if each.key in here), "")


def load_receipt(state: Path, key: str) -> BackupReceipt | None:
    """Return a destination's receipt, if it has one."""
    return RECEIPT.read(_file(state, key))


def load_receipts(state: Path) -> list[BackupReceipt]:
    """Return the receipts of all destinations, newest first."""
    try:
        receipts = [receipt for _, receipt in RECEIPT.read_all(state / DIRECTORY)]
    except DamagedFileError:
        return []  # no session counts as backed up, and `doctor` names the directory
    listed = {each.key: each for each in load_destinations(state, (receipt.key for receipt in receipts))}
    receipts = [replace(receipt, listed=listed[receipt.key]) for receipt in receipts]
    return sorted(receipts, key=lambda receipt: (-receipt.made, receipt.key))


def unrecorded_backup_time(state: Path) -> int:
    """Return the time of the last backup if its release wrote no receipts, or else 0."""
    return 0 if os.path.exists(state / DIRECTORY) else load_backup_status(state).made


def save_receipt(state: Path, receipt: BackupReceipt) -> None:
    """Replace a destination's receipt. If the disk is full, the outdated one is removed: it may promise too much."""
    file = _file(state, receipt.key)
    with _updating(state, receipt.key):
        try:
            make_folder(state)
            make_folder(file.parent)
            durable.replace(file, pack_receipt(receipt))
        except OSError:
            stored = RECEIPT.read(file)
            if stored is not None and not stored.complete <= receipt.complete:
                durable.remove(file)
            raise


def write_receipt(paths: "BackupPaths", store: "ObjectStore", receipt: BackupReceipt) -> None:
    """Save a receipt, with whether its destination shares a disk with the data."""
    save_receipt(paths.state, replace(receipt, same_disk=paths.shares_disk(store)))


def expect_sessions(state: Path, receipt: BackupReceipt, sessions: frozenset[SessionId]) -> frozenset[SessionId]:
    """Record that sessions are about to be uploaded, and return all that may then be at the destination."""
    present = receipt.present | sessions
    if present != receipt.present:
        save_receipt(state, replace(receipt, present=present))
    return present


def confirm_sessions(state: Path, key: str, restorable: frozenset[SessionId]) -> None:
    """Record the result of a check that passed. This includes sessions that were withdrawn while the disk was away."""
    if (receipt := load_receipt(state, key)) is not None:
        save_receipt(state, replace(receipt, complete=restorable & receipt.present))


def limit_receipt(state: Path, key: str, restorable: Iterable[bytes]) -> None:
    """Withdraw every session that is not among `restorable`."""
    if (receipt := load_receipt(state, key)) is not None:
        save_receipt(state, replace(receipt, complete=receipt.complete.intersection(restorable)))


def rewind_receipt(state: Path, key: str, staying: Sequence[Millis], in_newest: frozenset[SessionId]) -> None:
    """If the snapshot that a receipt describes is about to go, promise only what the newest that stays has."""
    receipt = load_receipt(state, key)
    if receipt is not None and receipt.made not in staying:
        save_receipt(state, replace(receipt, made=staying[-1], complete=receipt.complete & in_newest))


def withdraw_sessions(state: Path, key: str, sessions: Iterable[SessionId], *, erased: bool = False) -> None:
    """Record that sessions cannot be restored from a destination, and with `erased` that their content is gone."""
    if (receipt := load_receipt(state, key)) is not None:
        withdrawn = frozenset(sessions)
        present = receipt.present - withdrawn if erased else receipt.present
        save_receipt(state, replace(receipt, complete=receipt.complete - withdrawn, present=present))


def remove_receipt(state: Path, key: str) -> None:
    """Record that a destination holds nothing."""
    with _updating(state, key), suppress(FileNotFoundError):
        make_folder(state / DIRECTORY)  # see `unrecorded_backup_time`
        durable.remove(_file(state, key))


def possible_copies(
    state: Path, receipts: Collection[BackupReceipt], sessions: Collection[SessionId]
) -> list[BackupReceipt]:
    """Return a receipt for each destination that may have content of the sessions, with only those as `present`.

    A destination without a receipt may have all of them. A restored data directory knows its other disks that way.
    """
    if not sessions:
        return []
    copies = [replace(receipt, present=receipt.present.intersection(sessions)) for receipt in receipts]
    keys = {receipt.key for receipt in receipts}
    if not unrecorded_backup_time(state):
        copies += (
            BackupReceipt(each.key, Millis(0), each.append_only, present=frozenset(sessions), listed=each)
            for each in load_destinations(state, keys)
            if each.key not in keys and not each.is_new
        )
    return [copy for copy in copies if copy.present]


def possibly_stored(state: Path, key: str, sessions: Iterable[SessionId]) -> frozenset[SessionId]:
    """Return those of some sessions that a destination's receipt does not rule out."""
    receipt = load_receipt(state, key)
    return frozenset(sessions) if receipt is None else receipt.present.intersection(sessions)


def pending_deletions(state: Path, key: str, deleted: Iterable[SessionId]) -> frozenset[SessionId]:
    """Return the deleted sessions that a destination may hold. One that has never been used holds none."""
    if (receipt := load_receipt(state, key)) is not None:
        return receipt.present.intersection(deleted)
    is_used = any(each.key == key and not each.is_new for each in all_destinations(state))
    return frozenset(deleted if is_used else ())


def keeps_old_versions(state: Path, key: str) -> bool:
    """Return whether a bucket is known to have versioning, so that an erasure leaves noncurrent versions."""
    return os.path.exists(cache_folder(state, key) / f"{VERSIONING_NOTE}.json")


def _updating(state: Path, key: str) -> AbstractContextManager[None]:
    activity = activity_for("backup-receipt", _file(state, key).stem)
    return reporting_failure(state.parent, activity, f"the list of the sessions at {key} cannot be updated")


def _file(state: Path, key: str) -> Path:
    name = hashlib.sha256(key.encode(errors="surrogateescape")).hexdigest()[:32]
    return state / DIRECTORY / f"{name}.receipt"

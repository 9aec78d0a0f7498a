"""`backup` and `backup add`, which create snapshots, and the list of the other subcommands."""

import argparse
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from node.appliance.outdated_units import check_units
from node.backup.deletions.erasure import erasing_afterwards
from node.backup.deletions.replacement import assume_replacement
from node.backup.options import options_from_config
from node.backup.restores.trial import check_may_add
from node.backup.runs.create import BackupResult, back_up_and_record
from node.backup.runs.rotation import back_up_connected
from node.backup.source import BackupSource
from node.backup.storage.snapshots import snapshot_id
from node.backup.unplugging import is_ready_to_unplug
from node.backup_destinations.connection import (
    create_directory,
    destination_warnings,
    open_destination,
    probe_destination,
    refuse_new_directory_inside,
)
from node.backup_destinations.destination import location_of
from node.backup_destinations.manage import add_destination
from node.backup_destinations.paths import BackupPaths
from node.backup_destinations.registry import all_destinations, key_at, remember_destination
from node.commands.backups.destinations import define_destinations, define_rename, define_retire
from node.commands.backups.output import progress_reporter, report_missing_keys, report_same_disk
from node.commands.backups.reminders import offer_login_start
from node.commands.backups.restore import define_add_sessions, define_replace_original, define_restore
from node.commands.backups.selection import (
    add_access_options,
    add_destination_options,
    default_targets,
    exit_socks,
    mention_absent,
    report_all,
    selected_settings,
    with_destination,
)
from node.commands.backups.snapshots import define_check, define_forget, define_list, define_unlock
from node.commands.options import CommandParser, logged
from node.exits import DONE, NO, CommandError, UsageError
from node.home.data_directory import Home
from node.home.settings import Config
from node.home.trial_restore import is_trial
from node.objectstore.backends import DirectoryObjectStore, ObjectStore
from node.runtime.startup import permanent_imports
from node.text.console import Console, format_count, size
from node.wallet.passphrases import unlock
from node.wallet.vault import Secrets


def backup(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Create a snapshot at one destination, or at all connected ones. Exit with 1 if one is incomplete."""
    with permanent_imports():
        from node.health.lost_files import BACKUP_CHECKS

    if args.init and "to" not in args:
        added = [each for each in all_destinations(home.backups) if each.is_added and not each.is_retired]
        if any(not each.was_at(home.config().backup_to) for each in added):
            raise UsageError("there are several destinations: name the one that starts over with --to")
    targets = default_targets(args, home)
    absent = mention_absent(args, home, console)
    if not targets or len(targets) + len(absent) < 2:
        return with_destination(_back_up_to)(args, home, console)
    home.check()
    secrets = unlock(home, args.passphrase_file)
    _assume_replacement(home, secrets, console, _open_each(home, console, targets))
    _apply_retention(home, secrets, console)
    with erasing_afterwards(home, secrets, console.warn):
        runs = back_up_connected(
            home,
            secrets,
            BACKUP_CHECKS,
            lambda _home, config: open_destination(config, partial(exit_socks, home, config, console)),
            targets=targets,
            options=partial(options_from_config, chunks=args.chunks, chain=args.chain),
            progress=progress_reporter(console, "sent"),
        )
    reports = [_report_backup(home, console, run.result, run.warnings) for run in runs if run.result is not None]
    failures = {run.location: run.failure for run in runs if run.failure is not None}
    if reports or len(failures) > 1:  # a sole failure becomes the command's error
        for location, failure in failures.items():
            console.warn(f"the backup to {location} failed: {failure}")
    return report_all(console, [(NO if each["faults"] else DONE, each) for each in reports], failures, absent)


@with_destination
def add_and_back_up(args: argparse.Namespace, home: Home, console: Console, store: ObjectStore) -> int:
    """Add a destination to the automatic backups, and make its first one."""
    home.check()
    refuse_new_directory_inside(store, home.path)
    is_another = location_of(home.config().backup_to or store.title) != location_of(store.title)
    if "append_only" not in args and is_another and not key_at(home.backups, store.title):
        args.append_only = False  # the setting describes backup.to
    config = selected_settings(args, home)
    secrets = unlock(home, args.passphrase_file)
    if isinstance(store, DirectoryObjectStore):
        create_directory(store.root)
    else:
        probe_destination(store, append_only=config.backup_append_only)
    check_may_add(BackupPaths.of(home), secrets, store)
    added = add_destination(home, config, store, args.name)
    console.logged_outcome = "succeeded"
    if is_trial(home.backups):  # the backup may still be refused
        console.say(f"{added.name} was added.")
    else:
        console.say(f"{added.name} gets automatic backups while Lucid runs.")
        offer_login_start(home, console, args.passphrase_file)
    for finding in check_units(home):
        console.warn(finding.message)
    args.to = store.title  # it may have been given by its former name
    return _back_up_to(args, home, console, store, secrets)


def _back_up_to(
    args: argparse.Namespace, home: Home, console: Console, store: ObjectStore, unlocked: Secrets | None = None
) -> int:
    from node.health.lost_files import BACKUP_CHECKS

    home.check()
    refuse_new_directory_inside(store, home.path)
    options = replace(
        options_from_config(home, selected_settings(args, home), chunks=args.chunks, chain=args.chain), init=args.init
    )
    secrets = unlocked or unlock(home, args.passphrase_file)
    remember_destination(home.backups, store.title, selected_settings(args, home))
    if unlocked is None:  # `backup add` is no answer
        _assume_replacement(home, secrets, console, [store])
    _apply_retention(home, secrets, console)
    with erasing_afterwards(home, secrets, console.warn):
        source = BackupSource.of(home, BACKUP_CHECKS)
        made = back_up_and_record(source, secrets, store, options, progress_reporter(console, "sent"))
    console.result(_report_backup(home, console, made, [*made.warnings, *destination_warnings(store, home.path)]))
    return NO if made.faults else DONE


def _open_each(home: Home, console: Console, targets: list[Config]) -> Iterator[ObjectStore]:
    for config in targets:
        # The backup that follows reports a destination that cannot be opened.
        with (
            suppress(CommandError, OSError),
            open_destination(config, partial(exit_socks, home, config, console)) as store,
        ):
            yield store


def _assume_replacement(home: Home, secrets: Secrets, console: Console, stores: Iterable[ObjectStore]) -> None:
    if notice := assume_replacement(home, secrets, stores):
        console.warn(notice)


def _apply_retention(home: Home, secrets: Secrets, console: Console) -> None:
    if home.config().retention_s:
        from node.commands.desktop.recover import run_retention  # slow to load

        run_retention(home, secrets, console)


def _report_backup(home: Home, console: Console, made: BackupResult, warnings: Sequence[str]) -> dict[str, object]:
    """Print the result at one destination, and return its JSON fields."""
    location, label = made.destination.location, made.destination.label
    sessions = format_count(made.closed, "session is", "sessions are")
    if made.faults:
        console.logged_outcome = "failed"
        console.say(f"INCOMPLETE: the new snapshot at {label} is missing the items that the warnings name.")
    elif made.left_out:
        console.say(f"Only the records of {format_count(made.closed, 'session')} are backed up at {label}.")
    else:
        console.say(f"{sessions} backed up at {label}; {size(made.sent)} were sent.")
    if made.unfinished:
        console.say(f"{format_count(made.unfinished, 'session has', 'sessions have')} not ended: back up again later.")
    if made.left_out:
        console.say(
            f"The recordings themselves ({size(made.left_out)} on this disk) are not included: "
            "add --chunks to include them."
        )
    same_disk = not made.destination.is_bucket and report_same_disk(home, DirectoryObjectStore(Path(location)), console)
    report_missing_keys(home, console)
    for fault in made.faults:
        console.warn(f"not in this snapshot: {fault}")
    if made.destination.is_retired:
        warnings = [*warnings, f"{label} is retired, and counts as protection only after `lucid-node backup add DEST`"]
    for warning in warnings:
        console.warn(warning)
    can_unplug = not (same_disk or made.destination.is_bucket) and is_ready_to_unplug(home, made.destination)
    if can_unplug:
        console.say(f"{made.destination.name} is up to date: you can eject and unplug it.")
    sizes = {"at": made.copy.at, "sessions": made.copy.sessions, "chunks": made.copy.chunks, "bytes": made.copy.size}
    sizes |= {"sent": made.sent, "left_out": made.left_out, "removed": made.removed, "same_disk": same_disk}
    names = {"place": location, "name": made.destination.name, "snapshot": snapshot_id(made.name)}
    return {**names, **sizes, "faults": made.faults, "warnings": warnings, "can_unplug": can_unplug}


def define_backup(parser: CommandParser) -> None:
    """Define `lucid-node backup`."""
    parser.describe(
        # An entry for each routine backup would outdate its snapshot at once.
        logged(backup, action=lambda args: "backup" if args.init else None),
        "Without a subcommand, writes an encrypted snapshot of the data directory to a directory or an S3 bucket. "
        "Without --to, it goes to backup.to and every added destination, except the disks that are away. "
        "Only data that the destination does not have is sent. Exits with 1 if the snapshot is incomplete. "
        "With --json, `can_unplug` says whether the disk can be unplugged, and several destinations add the fields "
        "`destinations`, `failed` and `skipped`.",
        examples=["lucid-node backup --to /media/disk/lucid"],
    )
    add_destination_options(parser, "--to")
    parser.add_argument(
        "--chunks",
        action=argparse.BooleanOptionalAction,
        help="include the recordings, not only their records (default: backup.chunks; if that is not set, they are "
        "included, except in a network at a destination whose backups have never had them)",
    )
    parser.keep_abbreviations("--no-append-only")
    parser.add_argument(
        "--chain", action="store_true", help="include the network's chain, which the other nodes also have"
    )
    parser.add_argument(
        "--init",
        action="store_true",
        help="start over at a destination that has lost this node's earlier backups, such as a new disk",
    )
    parser.add_command("destinations", "list the disks and buckets, and what each holds", define_destinations)
    parser.add_command("add", "add a disk or bucket to the automatic backups", _define_add)
    parser.add_command("rename", "rename a destination", define_rename)
    parser.add_command("retire", "stop using a destination", define_retire)
    parser.add_command("list", "list the snapshots", define_list)
    parser.add_command("restore", "restore a snapshot to a new data directory", define_restore)
    parser.add_command("add-sessions", "add a backup's sessions to this data directory", define_add_sessions)
    parser.add_command("replace-original", "let a restored data directory erase in backups", define_replace_original)
    parser.add_command(
        "check", "test-restore the newest snapshot and compare it with this node", define_check, aliases=["drill"]
    )
    parser.add_command("forget", "remove snapshots by date or by ID", define_forget)
    parser.add_command("unlock", "remove stale locks from the destination", define_unlock)


def _define_add(parser: CommandParser) -> None:
    parser.describe(
        logged(add_and_back_up),
        "Makes the first backup there, and sets backup.to if it is empty. Several disks may share a path. "
        "Exits with 1 if the snapshot is incomplete.",
        examples=["lucid-node backup add /media/disk/lucid --name Blue"],
    )
    parser.add_argument("to", metavar="DEST", help="a directory, or an S3 bucket such as https://HOST/BUCKET")
    parser.add_argument("--name", metavar="NAME", default="", help="what to call it (default: Disk 1, Disk 2, ...)")
    add_access_options(parser)

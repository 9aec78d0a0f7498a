"""The `backup` commands that list, check and remove the snapshots at a destination, and remove its locks."""

import argparse
from collections.abc import Callable
from dataclasses import asdict

from consensus.ids import Millis
from node.backup.deletions.erasure import erasing_afterwards
from node.backup.deletions.forget import forget, unlock_destination
from node.backup.deletions.replacement import assume_replacement
from node.backup.options import options_from_config
from node.backup.source import BackupSource
from node.backup.storage.inventory import read_origin
from node.backup.storage.snapshots import no_snapshot, read_catalog, snapshot_id
from node.backup.storage.vaults import OpenedSeries
from node.backup_destinations.paths import BackupPaths
from node.backup_destinations.repository import SnapshotSeries
from node.commands import date_options
from node.commands.backups.output import count_sessions, progress_reporter, report_missing_keys, report_same_disk
from node.commands.backups.selection import (
    Report,
    add_destination_options,
    add_node_option,
    add_source_options,
    default_targets,
    name_at,
    open_backup,
    open_or_list_backups,
    selected_settings,
    with_destination,
    with_each_destination,
)
from node.commands.options import CommandParser, logged, not_logged
from node.exits import DONE, NO, UsageError
from node.home.data_directory import Home
from node.objectstore.backends import ObjectStore
from node.text.console import Console, format_count, format_time, shell_word, size
from node.wallet.passphrases import unlock
from node.wallet.vault import Secrets, seal_vault
from pipeline.clock import wall_ms

# The restore code is imported on demand: loading it would take most of the time of a small backup.


@with_each_destination
def list_snapshots(
    args: argparse.Namespace, home: Home, console: Console, store: ObjectStore, keys: Callable[[], Secrets]
) -> Report:
    """List the snapshots at the destination."""
    from node.backup.deletions.restorable_rows import restored_counts

    del home, keys
    opened = open_or_list_backups(args, store, console)
    catalog = read_catalog(store, opened.secrets, console.warn)
    counts = restored_counts(catalog, opened.secrets)
    listed = []
    for name, snapshot in catalog.readable.items():
        copy, deleted = counts[name]
        is_former = snapshot.series != opened.series
        origin = read_origin(store, snapshot.series, snapshot.copy)
        writer = (
            f", from {'an unconfirmed restore on ' if origin.is_trial else ''}{origin.computer}"
            if origin.computer
            else ""
        )
        console.say(
            f"{format_time(copy.at)}  {snapshot_id(name)}  {count_sessions(copy.sessions, deleted)}, "
            f"{format_count(copy.chunks, 'chunk')} "
            f"of recordings, {size(copy.size)} of records{', under a former master key' if is_former else ''}{writer}"
        )
        result = {"at": copy.at, "sessions": copy.sessions, "chunks": copy.chunks, "bytes": copy.size}
        listed.append(
            {
                "id": snapshot_id(name),
                **result,
                "deleted": deleted,
                "former_key": is_former,
                "computer": origin.computer,
                "trial": origin.is_trial,
            }
        )
    if not listed:
        console.say(f"{no_snapshot(catalog)}.")
    damaged = [snapshot_id(name) for name in catalog.damaged]
    return DONE, {"place": store.title, "of": opened.series.name, "copies": listed, "damaged": damaged}


@with_each_destination
def check_backup(
    args: argparse.Namespace, home: Home, console: Console, store: ObjectStore, keys: Callable[[], Secrets]
) -> Report:
    """Test-restore the newest snapshot. Exit with 1 if it would not restore everything."""
    from node.backup.checks.restore_test import RestoreTest, lacks_vault
    from node.backup.checks.results import CheckScope, check_summary, describe_coverage
    from node.health.lost_files import BACKUP_CHECKS

    home.check()
    held = keys()
    source = BackupSource.of(home, BACKUP_CHECKS)
    if args.keys is None and lacks_vault(source, held, store):  # the test reports that, and checks the rest
        series = OpenedSeries(SnapshotSeries.of(held), held, seal_vault(held, None))
    else:
        series = open_backup(args, store, held)
    options = options_from_config(home, selected_settings(args, home))
    trial = RestoreTest(source, held, series, store, options, CheckScope.FULL if args.all else CheckScope.SAMPLE)
    with erasing_afterwards(home, held, console.warn):
        drill = trial.run(progress_reporter(console, "fetched"))
    if drill.faults:
        console.say(
            f"NOT SAFE: {store.title} would not restore everything. "
            "The next complete backup uploads the data that this node still has."
        )
        for fault in drill.faults:
            console.say(f"  {fault}")
    else:
        since = f"; {drill.since} more started after it" if drill.since else ""
        console.say(
            f"The snapshot of {format_time(drill.at)} was restored and compared: "
            f"{count_sessions(drill.sessions, drill.deleted)}{since}."
        )
        console.say(
            f"{drill.chunks} of {format_count(drill.stored, 'chunk')} decrypted, {drill.absent} not in the backup."
        )
        if drill.chunks < drill.stored:
            console.say("That is a sample of those unchecked longest: --all reads every chunk.")
        if drill.cached:
            console.warn(
                f"{format_count(drill.cached, 'new chunk')} may have come from the cache of this disk's driver: "
                "unplug the disk, connect it again and repeat the check"
            )
        if drill.absent:
            console.warn("this backup alone cannot restore every recording: `lucid-node backup --chunks` includes them")
    check = check_summary(home.backups, trial.key, wall_ms())
    if check["percent"] is not None:
        console.say(f"Coverage: {describe_coverage(check['percent'])}.")
    same_disk = report_same_disk(home, store, console)
    report_missing_keys(home, console)
    fields = {"place": store.title, "ok": not drill.faults, "same_disk": same_disk, "check": check, **asdict(drill)}
    return NO if drill.faults else DONE, fields


@with_destination
def forget_snapshots(args: argparse.Namespace, home: Home, console: Console, store: ObjectStore) -> int:
    """Remove snapshots. Exit with 1 if something was kept because it may hold the only record of a session."""
    if args.before is None and not args.snapshot and not args.force:
        raise UsageError("name the snapshots to remove with --before DATE or --snapshot ID")
    if selected_settings(args, home).backup_append_only:
        raise UsageError(
            "append-only mode removes nothing: add --no-append-only, and --keys-file with credentials that may delete"
        )
    home.check()
    for other in default_targets(args, home)[1:]:  # a removal reaches no further than it was asked to
        name = name_at(home, other.backup_to)
        console.warn(f"{name} keeps its snapshots: to remove them there, add --to {shell_word(name)}")
    before = None if args.before is None else Millis(args.before)
    secrets = unlock(home, args.passphrase_file)
    if notice := assume_replacement(home, secrets, [store]):
        console.warn(notice)
    with erasing_afterwards(home, secrets, console.warn):
        result = forget(BackupPaths.of(home), secrets, store, before, args.snapshot, force=args.force)
    console.say(f"{format_count(result.count, 'snapshot was', 'snapshots were')} removed from {store.title}.")
    console.logged_outcome = "succeeded" if result.count else None
    for reason in result.kept:
        console.warn(reason)
    console.result({"place": store.title, "forgotten": result.count, "kept": result.kept})
    return NO if result.kept else DONE


@with_each_destination
def remove_locks(
    args: argparse.Namespace, home: Home, console: Console, store: ObjectStore, keys: Callable[[], Secrets]
) -> Report:
    """Remove stale locks. Exit with 1 if a lock remains."""
    home.check()
    secrets = keys()
    append_only = selected_settings(args, home).backup_append_only
    removed, staying = unlock_destination(
        BackupPaths.of(home), secrets, store, append_only=append_only, everything=args.all
    )
    console.say(f"{format_count(removed, 'lock was', 'locks were')} removed from {store.title}.")
    console.logged_outcome = "succeeded" if removed else None
    for holder in staying:
        console.warn(f"the lock of {holder} is not stale: --all removes it")
    return NO if staying else DONE, {"place": store.title, "removed": removed, "locks": staying}


def define_list(parser: CommandParser) -> None:
    """Define `lucid-node backup list`."""
    parser.describe(
        not_logged(list_snapshots),
        "Without --from, lists those of every connected automatic destination.",
        examples=["lucid-node backup list --from /media/disk/lucid"],
    )
    add_source_options(parser)
    add_node_option(parser)


def define_check(parser: CommandParser) -> None:
    """Define `lucid-node backup check`."""
    parser.describe(
        not_logged(check_backup),
        "Without --from, checks every connected automatic destination. "
        "Exits with 1 if a backup would not restore everything.",
        examples=["lucid-node backup check --from /media/disk/lucid"],
    )
    add_source_options(parser)
    parser.add_argument(
        "--all",
        action="store_true",
        help="check every recording (default: a sample of those unchecked longest, and all if there is damage)",
    )
    parser.keep_abbreviations("--all")


def define_forget(parser: CommandParser) -> None:
    """Define `lucid-node backup forget`."""
    parser.describe(
        logged(forget_snapshots),
        "Exits with 1 if something was kept because it may hold the only record of a session.",
        examples=['lucid-node backup forget --before "90 days"'],
    )
    add_destination_options(parser, "--to")
    parser.add_argument(
        "--before",
        metavar="DATE",
        type=date_options.since,
        help='remove the snapshots from before this date, except the newest: 2026-12-31, 2026-12, "90 days"',
    )
    parser.add_argument(
        "--snapshot",
        metavar="ID",
        nargs="+",
        action="extend",
        default=[],
        help="remove these snapshots, as `backup list` shows them, unless a legal hold needs them",
    )
    parser.add_argument(
        "--force",
        action="store_true",
        help="also remove snapshots and leftover records with sessions that are missing from the newest snapshot, "
        "and the last snapshot with a legal hold on a session",
    )
    date_options.add_time_zone(parser)


def define_unlock(parser: CommandParser) -> None:
    """Define `lucid-node backup unlock`."""
    parser.describe(
        logged(remove_locks),
        "Without --to, unlocks every connected automatic destination. Exits with 1 if a lock remains.",
        examples=["lucid-node backup unlock"],
    )
    add_destination_options(parser, "--to")
    parser.add_argument(
        "--all", action="store_true", help="remove all locks; a backup that is still running then stops"
    )

"""The `backup` commands: create, list, restore, check and remove snapshots."""

import argparse
import os
import shlex
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, replace
from functools import cache, partial, wraps
from pathlib import Path

from consensus.ids import Millis
from node.backup.deletions.erasure import erasing_afterwards
from node.backup.deletions.forget import forget, unlock_destination
from node.backup.destinations.absence import AbsentDisk, withdraw_wiped
from node.backup.destinations.cache import read_access
from node.backup.destinations.connection import (
    create_directory,
    destination_warnings,
    open_destination,
    probe_destination,
    refuse_new_directory_inside,
)
from node.backup.destinations.manage import add_destination
from node.backup.destinations.presence import all_destinations, key_at
from node.backup.known_destinations import (
    connected_destinations,
    remember_destination,
    select_destination,
    suggest_name,
)
from node.backup.last_run import load_backup_status
from node.backup.options import options_from_config
from node.backup.paths import BackupPaths, BackupSource
from node.backup.receipts import shares_disk
from node.backup.restores.overview import check_readable, describe_backups, format_backup
from node.backup.restores.trial import check_may_add
from node.backup.runs.create import BackupResult, back_up_and_record
from node.backup.runs.rotation import back_up_connected
from node.backup.storage.origin import read_origin
from node.backup.storage.repository import SnapshotSeries
from node.backup.storage.snapshots import no_snapshot, read_catalog, snapshot_id
from node.backup.storage.vaults import OpenedSeries, SeveralBackupsError, open_series, vault_names
from node.commands import date_options
from node.commands.backups import restore as after_restore
from node.commands.backups.destinations import define_destinations, define_rename, define_retire
from node.commands.backups.reminders import offer_login_start
from node.commands.options import CommandHandler, CommandParser, logged, not_logged
from node.exits import DONE, NO, UNAVAILABLE, CommandError, UsageError, explain_os_errors
from node.home.data_directory import Home
from node.home.settings import Config
from node.net.endpoints import Endpoint
from node.objectstore.backends import DirectoryObjectStore, ObjectStore
from node.runtime.startup import permanent_imports
from node.sessions.backup_destinations import location_of
from node.sessions.trial_restore import is_trial
from node.text.console import Console, format_count, format_time, shell_word, size
from node.wallet.passphrases import passphrase_of, unlock, vault_bytes
from node.wallet.vault import Secrets, WrongPassphraseError, seal_vault
from pipeline.clock import wall_ms

# The restore code and tor are imported on demand: loading them would take most of the time of a small backup.
Command = Callable[[argparse.Namespace, Home, Console, ObjectStore], int]
Report = tuple[int, dict[str, object]]
"""The exit code and the JSON fields for one destination."""
RepeatedCommand = Callable[[argparse.Namespace, Home, Console, ObjectStore, Callable[[], Secrets]], Report]
"""Its last argument unlocks the vault, once for all destinations."""


def _with_destination(command: Command) -> CommandHandler:
    """Wrap a command so that it receives the destination that the options name, or else the settings."""

    @wraps(command)
    def run(args: argparse.Namespace, home: Home, console: Console) -> int:
        with _open_selected(args, home, console) as store:
            return command(args, home, console, store)

    return run


@contextmanager
def _open_selected(args: argparse.Namespace, home: Home, console: Console) -> Iterator[ObjectStore]:
    config = _settings(args, home)
    option = getattr(args, "destination_option", "--to")
    if not config.backup_to and (used := load_backup_status(home.backups).place):
        raise UsageError(
            f"no backup destination is set: add {option} {shlex.quote(used)} for that of the last backup, "
            "or set backup.to in config.toml"
        )
    try:
        with open_destination(config, partial(_socks, home, config, console), option) as store:
            yield store
    except CommandError:
        wanted = config.backup_to
        may_be_name = "/" not in wanted and not os.path.lexists(wanted)
        if may_be_name and (question := suggest_name(wanted, all_destinations(home.backups))):
            console.warn(f"there is no destination named {wanted}: {question}")
        raise


def _with_each_destination(command: RepeatedCommand) -> CommandHandler:
    """Wrap a command so that it runs at the destination that the options name, or else at all connected ones."""

    @wraps(command)
    def run(args: argparse.Namespace, home: Home, console: Console) -> int:
        keys = cache(partial(unlock, home, args.passphrase_file))
        targets = _default_targets(args, home)
        absent = _mention_absent(args, home, console)
        if not targets or len(targets) + len(absent) < 2:
            with _open_selected(args, home, console) as store:
                code, fields = command(args, home, console, store, keys)
            console.result(fields)
            return code
        reports, failures = list[Report](), dict[str, CommandError]()
        for location in (config.backup_to for config in targets):
            name = _name_at(home, location)
            console.say(f"{name} ({location}):")
            selected = argparse.Namespace(**vars(args), to=location)
            try:
                with explain_os_errors(f"{location} cannot be used"), _open_selected(selected, home, console) as store:
                    code, fields = command(selected, home, console, store, keys)
                reports.append((code, {**fields, "name": name}))
            except CommandError as error:
                console.warn(f"{name}: {error}")
                failures[location] = error
        return _report_all(console, reports, failures, absent)

    return run


def _default_targets(args: argparse.Namespace, home: Home) -> list[Config]:
    """Return the connected automatic destinations, backup.to first, or none if the options select a destination."""
    if _is_for_one_destination(args) or not home.settings.exists():
        return []
    configured = location_of(home.config().backup_to)
    return sorted(connected_destinations(home), key=lambda config: location_of(config.backup_to) != configured)


def _name_at(home: Home, location: str) -> str:
    key = key_at(home.backups, location)
    return next((each.name for each in all_destinations(home.backups) if each.key == key), location)


def _mention_absent(args: argparse.Namespace, home: Home, console: Console) -> list[AbsentDisk]:
    """Name and return the automatic destinations that a command for all of them skips."""
    if _is_for_one_destination(args) or not home.settings.exists():
        return []
    configured = home.config().backup_to
    absent = [disk for disk in withdraw_wiped(BackupPaths.of(home)) if disk.destination.is_automatic(configured)]
    for disk in absent:
        (console.warn if disk.is_wiped else console.say)(f"Skipped: {disk.message}.")
    return absent


def _report_all(
    console: Console, reports: list[Report], failures: dict[str, CommandError], absent: list[AbsentDisk]
) -> int:
    """Print the JSON result for several destinations, whose top level is the worst report. Return the exit code."""
    if not reports:
        raise next(iter(failures.values()))
    failed = [{"place": location, "error": str(failure)} for location, failure in failures.items()]
    failed += [{"place": disk.destination.location, "error": disk.message} for disk in absent if disk.is_wiped]
    code, worst = max(reports, key=lambda report: report[0])
    if failed:
        code = max((failure.code for failure in failures.values()), default=UNAVAILABLE)
        worst = {**worst, "ok": False} if "ok" in worst else worst
    skipped = [disk.destination.name for disk in absent]
    console.result({**worst, "destinations": [fields for _, fields in reports], "failed": failed, "skipped": skipped})
    return code


def _settings(args: argparse.Namespace, home: Home) -> Config:
    """Return the settings, overridden by the options that select a destination."""
    config = home.config() if home.settings.exists() else Config()
    wanted = getattr(args, "to", None) or (config.backup_to if _is_for_one_destination(args) else "")
    config = select_destination(home, config, wanted)
    return replace(
        config,
        backup_keys_file=getattr(args, "keys_file", None) or config.backup_keys_file,
        backup_region=getattr(args, "region", None) or config.backup_region,
        backup_addressing=getattr(args, "addressing", None) or config.backup_addressing,
        backup_append_only=getattr(args, "append_only", config.backup_append_only),
    )


def _is_for_one_destination(args: argparse.Namespace) -> bool:
    return args.init or any(name in args for name in ("to", "keys_file", "region", "addressing", "append_only"))


@contextmanager
def _socks(home: Home, config: Config, console: Console) -> Iterator[Endpoint]:
    from node.transport.setup import open_exit_socks

    line = console.progress("tor")
    with ExitStack() as stack:
        try:
            endpoint = stack.enter_context(open_exit_socks(home, config, line.show))
        finally:
            line.end()
        yield endpoint


def backup(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Create a snapshot at one destination, or at all connected ones. Exit with 1 if one is incomplete."""
    with permanent_imports():
        from node.health.lost_files import BACKUP_CHECKS

    if args.init and "to" not in args:
        added = [each for each in all_destinations(home.backups) if each.is_added and not each.is_retired]
        if any(not each.was_at(home.config().backup_to) for each in added):
            raise UsageError("there are several destinations: name the one that starts over with --to")
    targets = _default_targets(args, home)
    absent = _mention_absent(args, home, console)
    if not targets or len(targets) + len(absent) < 2:
        return _with_destination(_back_up_to)(args, home, console)
    home.check()
    secrets = unlock(home, args.passphrase_file)
    _apply_retention(home, secrets, console)
    with erasing_afterwards(home, secrets, console.warn):
        runs = back_up_connected(
            home,
            secrets,
            BACKUP_CHECKS,
            lambda _home, config: open_destination(config, partial(_socks, home, config, console)),
            targets=targets,
            options=partial(options_from_config, chunks=args.chunks, chain=args.chain),
            progress=_progress(console, "sent"),
        )
    reports = [_report_backup(home, console, run.result, run.warnings) for run in runs if run.result is not None]
    failures = {run.location: run.failure for run in runs if run.failure is not None}
    for location, failure in failures.items():
        console.warn(f"the backup to {location} failed: {failure}")
    return _report_all(console, [(NO if each["faults"] else DONE, each) for each in reports], failures, absent)


@_with_destination
def add_and_back_up(args: argparse.Namespace, home: Home, console: Console, store: ObjectStore) -> int:
    """Add a destination to the automatic backups, and make its first one."""
    home.check()
    refuse_new_directory_inside(store, home.path)
    is_another = location_of(home.config().backup_to or store.title) != location_of(store.title)
    if "append_only" not in args and is_another and not key_at(home.backups, store.title):
        args.append_only = False  # the setting describes backup.to
    config = _settings(args, home)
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
    args.to = store.title  # it may have been given by its former name
    return _back_up_to(args, home, console, store, secrets)


def _back_up_to(
    args: argparse.Namespace, home: Home, console: Console, store: ObjectStore, unlocked: Secrets | None = None
) -> int:
    from node.health.lost_files import BACKUP_CHECKS

    home.check()
    refuse_new_directory_inside(store, home.path)
    options = replace(
        options_from_config(home, _settings(args, home), chunks=args.chunks, chain=args.chain), init=args.init
    )
    secrets = unlocked or unlock(home, args.passphrase_file)
    remember_destination(home.backups, store.title, _settings(args, home))
    _apply_retention(home, secrets, console)
    with erasing_afterwards(home, secrets, console.warn):
        source = BackupSource.of(home, BACKUP_CHECKS)
        made = back_up_and_record(source, secrets, store, options, _progress(console, "sent"))
    console.result(_report_backup(home, console, made, [*made.warnings, *destination_warnings(store, home.path)]))
    return NO if made.faults else DONE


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
    same_disk = not made.destination.is_bucket and _report_same_disk(
        home, DirectoryObjectStore(Path(location)), console
    )
    for fault in made.faults:
        console.warn(f"not in this snapshot: {fault}")
    if made.destination.is_retired:
        warnings = [*warnings, f"{label} is retired, and counts as protection only after `lucid-node backup add DEST`"]
    for warning in warnings:
        console.warn(warning)
    sizes = {"at": made.copy.at, "sessions": made.copy.sessions, "chunks": made.copy.chunks, "bytes": made.copy.size}
    sizes |= {"sent": made.sent, "left_out": made.left_out, "removed": made.removed, "same_disk": same_disk}
    names = {"place": location, "name": made.destination.name, "snapshot": snapshot_id(made.name)}
    return {**names, **sizes, "faults": made.faults, "warnings": warnings}


@_with_each_destination
def list_snapshots(
    args: argparse.Namespace, home: Home, console: Console, store: ObjectStore, keys: Callable[[], Secrets]
) -> Report:
    """List the snapshots at the destination."""
    from node.backup.deletions.restoring import restored_counts

    del home, keys
    try:
        opened = _open_backup(args, store)
    except SeveralBackupsError as several:
        _print_backups(store, several.keys, console)
        raise
    catalog = read_catalog(store, opened.secrets, console.warn)
    counts = restored_counts(catalog, opened.secrets)
    listed = []
    for name, snapshot in catalog.readable.items():
        copy, deleted = counts[name]
        is_former = snapshot.series != opened.series
        origin = read_origin(store, snapshot.series, snapshot.copy)
        writer = (
            f", from {'a trial restore on ' if origin.is_trial else ''}{origin.computer}" if origin.computer else ""
        )
        console.say(
            f"{format_time(copy.at)}  {snapshot_id(name)}  {_count_sessions(copy.sessions, deleted)}, "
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


@_with_destination
def restore_snapshot(args: argparse.Namespace, home: Home, console: Console, store: ObjectStore) -> int:
    """Restore a snapshot. Exit with 1 if expected recordings, sessions or files are missing."""
    from node.backup.restores.restore import RestoreRequest, restore_home
    from node.backup.restores.target import check_target, open_with_own_keys
    from node.health.lost_files import find_restorable_damage

    target = Home(Path(args.folder).absolute())
    request = RestoreRequest(
        args.snapshot,
        args.at,
        chunks=not args.no_chunks,
        all_here=args.all_here,
        append_only=_settings(args, home).backup_append_only,
    )
    config = _settings(args, home)
    check_readable(store)
    if os.path.exists(target.vault):
        check_target(target)
        option = args.vault_passphrase_file or args.passphrase_file
        phrase = passphrase_of(
            vault_bytes(target), option, str(target.vault), target.tpm, flag="--vault-passphrase-file"
        )
        opened = open_with_own_keys(target, phrase, store, partial(_open_backup, args, store, None), console.warn)
    else:
        try:
            opened = _open_backup(args, store)
        except SeveralBackupsError as several:
            _print_backups(store, several.keys, console)
            raise
        check_target(target)
    request = replace(request, replaces_original=after_restore.ask_replaces_original(args, console))
    choice, came = restore_home(target, opened, store, request, console.warn, _progress(console, "fetched"))
    console.logged_outcome = "failed"
    if "append_only" not in args and read_access(target.backups, store.title).get("backup_append_only"):
        config = replace(config, backup_append_only=True)
    remember_destination(target.backups, store.title, config)
    name, at = choice.snapshot.name, choice.snapshot.copy.at
    console.say(
        f"Restored the snapshot of {format_time(at)} to {target.path}: {_count_sessions(came.sessions, came.deleted)}, "
        f"{format_count(came.chunks, 'chunk')}."
    )
    if came.absent:
        advice = "start the node and run `lucid-node restore --all` to fetch them from the network"
        if not target.network.exists():
            advice = "this node is in no network, so only another backup can have them"
        console.say(f"{format_count(came.absent, 'chunk is', 'chunks are')} not in the backup: {advice}.")
    if target.network.exists():
        console.say("If this node is a voter, it waits before it votes again: start it, and see `lucid-node status`.")
    after_restore.mention_trial(target, console)
    remedy = "choose an earlier snapshot from `lucid-node backup list` with --snapshot, and copy the file from there"
    damaged = (f"{file} was damaged when it was backed up: {remedy}" for file in find_restorable_damage(target.path))
    came = replace(came, faults=(*came.faults, *damaged))
    for fault in came.faults:
        console.warn(f"incomplete: {fault}")
    came = replace(came, faults=(*choice.faults, *came.faults))
    console.result(
        {
            "home": str(target.path),
            "at": at,
            "snapshot": snapshot_id(name),
            "trial": is_trial(target.backups),
            **asdict(came),
        }
    )
    return NO if came.faults else DONE


@_with_destination
def add_missing_sessions(args: argparse.Namespace, home: Home, console: Console, store: ObjectStore) -> int:
    """Add a backup's sessions to this data directory. Exit with 1 if something could not be added."""
    from node.backup.restores.add_sessions import add_sessions

    home.check()
    check_readable(store)
    secrets = unlock(home, args.passphrase_file)
    config = _settings(args, home)
    if "append_only" not in args and read_access(home.backups, store.title).get("backup_append_only"):
        config = replace(config, backup_append_only=True)
    with erasing_afterwards(home, secrets, console.warn):
        result = add_sessions(
            home, secrets, store, _progress(console, "fetched"), append_only=config.backup_append_only
        )
        remember_destination(home.backups, store.title, config)
    console.log_sessions(result.added)
    console.logged_outcome = "failed" if result.faults else None
    console.say(
        f"Added {format_count(len(result.added), 'session')} and {format_count(result.chunks, 'chunk')} "
        f"from {store.title}."
    )
    for session in result.deleted:
        console.say(f"The backup records that session {session[:12]} was deleted, so it is now deleted here too.")
    for warning in (*result.warnings, *(f"incomplete: {fault}" for fault in result.faults)):
        console.warn(warning)
    console.result({"place": store.title, **asdict(result)})
    return NO if result.faults else DONE


def _print_backups(store: ObjectStore, nodes: list[Secrets], console: Console) -> None:
    for overview in describe_backups(store, nodes):
        console.say(f"  {format_backup(overview)}")


@_with_each_destination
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
        series = _open_backup(args, store, held)
    options = options_from_config(home, _settings(args, home))
    trial = RestoreTest(source, held, series, store, options, CheckScope.FULL if args.all else CheckScope.SAMPLE)
    with erasing_afterwards(home, held, console.warn):
        drill = trial.run(_progress(console, "fetched"))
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
            f"{_count_sessions(drill.sessions, drill.deleted)}{since}."
        )
        console.say(
            f"{drill.chunks} of {format_count(drill.stored, 'chunk')} decrypted, {drill.absent} not in the backup."
        )
        if drill.chunks < drill.stored:
            console.say("That is a sample of those unchecked longest: --all reads every chunk.")
        if drill.absent:
            console.warn("this backup alone cannot restore every recording: `lucid-node backup --chunks` includes them")
    check = check_summary(home.backups, trial.key, wall_ms())
    if check["percent"] is not None:
        console.say(f"Coverage: {describe_coverage(check['percent'])}.")
    same_disk = _report_same_disk(home, store, console)
    fields = {"place": store.title, "ok": not drill.faults, "same_disk": same_disk, "check": check, **asdict(drill)}
    return NO if drill.faults else DONE, fields


@_with_destination
def forget_snapshots(args: argparse.Namespace, home: Home, console: Console, store: ObjectStore) -> int:
    """Remove snapshots. Exit with 1 if something was kept because it may hold the only record of a session."""
    if args.before is None and not args.snapshot and not args.force:
        raise UsageError("name the snapshots to remove with --before DATE or --snapshot ID")
    if _settings(args, home).backup_append_only:
        raise UsageError(
            "append-only mode removes nothing: add --no-append-only, and --keys-file with credentials that may delete"
        )
    home.check()
    for other in _default_targets(args, home)[1:]:  # a removal reaches no further than it was asked to
        name = _name_at(home, other.backup_to)
        console.warn(f"{name} keeps its snapshots: to remove them there, add --to {shell_word(name)}")
    before = None if args.before is None else Millis(args.before)
    secrets = unlock(home, args.passphrase_file)
    with erasing_afterwards(home, secrets, console.warn):
        result = forget(BackupPaths.of(home), secrets, store, before, args.snapshot, force=args.force)
    console.say(f"{format_count(result.count, 'snapshot was', 'snapshots were')} removed from {store.title}.")
    console.logged_outcome = "succeeded" if result.count else None
    for reason in result.kept:
        console.warn(reason)
    console.result({"place": store.title, "forgotten": result.count, "kept": result.kept})
    return NO if result.kept else DONE


@_with_each_destination
def remove_locks(
    args: argparse.Namespace, home: Home, console: Console, store: ObjectStore, keys: Callable[[], Secrets]
) -> Report:
    """Remove stale locks. Exit with 1 if a lock remains."""
    home.check()
    secrets = keys()
    append_only = _settings(args, home).backup_append_only
    removed, staying = unlock_destination(
        BackupPaths.of(home), secrets, store, append_only=append_only, everything=args.all
    )
    console.say(f"{format_count(removed, 'lock was', 'locks were')} removed from {store.title}.")
    console.logged_outcome = "succeeded" if removed else None
    for holder in staying:
        console.warn(f"the lock of {holder} is not stale: --all removes it")
    return NO if staying else DONE, {"place": store.title, "removed": removed, "locks": staying}


def _open_backup(
    args: argparse.Namespace, store: ObjectStore, held: Secrets | None = None, wanted: str = ""
) -> OpenedSeries:
    """Open the backup as it would be opened after a disk loss. A node with an unencrypted vault uses its local keys."""
    from node.sessions.keys.key_export import read_export

    check_readable(store)
    exported = None if args.keys is None else (args.keys, read_export(args.keys))
    if held is None:
        wanted = args.of or wanted
    else:
        ours = SnapshotSeries.of(held)
        if exported is None and not vault_names(store, ours.name):
            return OpenedSeries(ours, held, seal_vault(held, None))
        wanted = ours.name
    try:
        return open_series(store, exported, args.passphrase_file, wanted)
    except WrongPassphraseError as error:
        if exported is None and hasattr(args, "keys_file"):
            raise WrongPassphraseError(
                f"{error}; to use exported keys, give them with --keys (--keys-file is for S3 credentials)"
            ) from None
        raise


def _count_sessions(total: int, deleted: int) -> str:
    records = f" and the signed records of {format_count(deleted, 'deleted session')}" if deleted else ""
    return format_count(total - deleted, "session") + records


def _report_same_disk(home: Home, store: ObjectStore, console: Console) -> bool:
    if same_disk := shares_disk(BackupPaths.of(home), store):
        console.say("This backup is on the same disk as your data, and would be lost with it.")
    return same_disk


def _progress(console: Console, what: str) -> Callable[[int, int], None]:
    line = console.progress(what)

    def show_progress(done: int, total: int) -> None:
        line.total = total
        line.update(done)
        if done >= total:
            line.end()

    return show_progress


def _add_destination(parser: CommandParser, *names: str) -> None:
    """Add the options that select a destination. They have no defaults, so they also work before a subcommand."""
    unset = argparse.SUPPRESS
    parser.add_argument(
        *names,
        metavar="DEST",
        dest="to",
        default=unset,
        help=(
            "a directory, an S3 bucket such as http://ADDRESS.onion/BUCKET, or a name from `backup destinations` "
            "(default: backup.to in config.toml, or an added destination while that disk is away)"
        ),
    )
    _add_access(parser)


def _add_access(parser: CommandParser) -> None:
    unset = argparse.SUPPRESS
    parser.add_argument(
        "--keys-file",
        metavar="FILE",
        default=unset,
        help="a file with the bucket's access key and secret key (default: backup.keys_file)",
    )
    parser.add_argument(
        "--region",
        metavar="REGION",
        default=unset,
        help="the bucket's region (default: backup.region, else from the URL or the server)",
    )
    parser.add_argument(
        "--addressing",
        choices=("auto", "path", "virtual"),
        default=unset,
        help="virtual sends requests to BUCKET.HOST, path to HOST/BUCKET (default: backup.addressing, else auto)",
    )
    parser.add_argument(
        "--append-only",
        action=argparse.BooleanOptionalAction,
        default=unset,
        help="never delete at the destination, for credentials that may not delete (default: backup.append_only)",
    )


def _add_source(parser: CommandParser) -> None:
    _add_destination(parser, "--from", "--to")
    parser.set_defaults(destination_option="--from")
    parser.add_argument(
        "--keys", metavar="FILE", help="decrypt the backup with these exported keys instead of the vault passphrase"
    )


def _add_node(parser: CommandParser) -> None:
    parser.add_argument(
        "--node",
        "--of",
        metavar="ID",
        dest="of",
        default="",
        help="if the location holds backups of several nodes: a prefix of the ID that `backup list` shows",
    )


def define_backup(parser: CommandParser) -> None:
    """Define `lucid-node backup`."""
    parser.describe(
        # An entry for each routine backup would outdate its snapshot at once.
        logged(backup, action=lambda args: "backup" if args.init else None),
        "Without a subcommand, writes an encrypted snapshot of the data directory to a directory or an S3 bucket. "
        "Without --to, it goes to backup.to and every added destination, except the disks that are away. "
        "Only data that the destination does not have is sent. Exits with 1 if the snapshot is incomplete.",
        examples=["lucid-node backup --to /media/disk/lucid"],
    )
    _add_destination(parser, "--to")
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
    parser.add_command("list", "list the snapshots", _define_list)
    parser.add_command("restore", "restore a snapshot to a new data directory", _define_restore)
    parser.add_command("add-sessions", "add a backup's sessions to this data directory", _define_add_sessions)
    parser.add_command(
        "replace-original", "let a restored data directory erase in backups", after_restore.define_replace_original
    )
    parser.add_command(
        "check", "test-restore the newest snapshot and compare it with this node", _define_check, aliases=["drill"]
    )
    parser.add_command("forget", "remove snapshots by date or by ID", _define_forget)
    parser.add_command("unlock", "remove stale locks from the destination", _define_unlock)


def _define_add(parser: CommandParser) -> None:
    parser.describe(
        logged(add_and_back_up),
        "Makes the first backup there, and sets backup.to if it is empty. Several disks may share a path. "
        "Exits with 1 if the snapshot is incomplete.",
        examples=["lucid-node backup add /media/disk/lucid --name Blue"],
    )
    parser.add_argument("to", metavar="DEST", help="a directory, or an S3 bucket such as https://HOST/BUCKET")
    parser.add_argument("--name", metavar="NAME", default="", help="what to call it (default: Disk 1, Disk 2, ...)")
    _add_access(parser)


def _define_list(parser: CommandParser) -> None:
    parser.describe(
        not_logged(list_snapshots),
        "Without --from, lists those of every connected automatic destination.",
        examples=["lucid-node backup list --from /media/disk/lucid"],
    )
    _add_source(parser)
    _add_node(parser)


def _define_restore(parser: CommandParser) -> None:
    parser.describe(
        logged(restore_snapshot, directory=lambda args: args.folder),
        "Exits with 1 if sessions or recordings that the snapshot should contain are missing.",
        examples=["lucid-node backup restore restored --from /media/disk/lucid"],
    )
    parser.add_argument(
        "folder", metavar="DIR", help="the data directory to create, or one that has only the same keys"
    )
    parser.add_argument(
        "--vault-passphrase-file",
        metavar="FILE",
        help="a file with the passphrase of the keys in DIR, if it differs from that of the backup",
    )
    _add_source(parser)
    _add_node(parser)
    snapshot = parser.add_mutually_exclusive_group()
    snapshot.add_argument(
        "--at",
        metavar="DATE",
        type=date_options.since,
        help="restore the newest snapshot from before this date (default: the newest that has every session)",
    )
    snapshot.add_argument("--snapshot", metavar="ID", help="restore this snapshot, as `backup list` shows it")
    recordings = parser.add_mutually_exclusive_group()
    recordings.add_argument(
        "--no-chunks", action="store_true", help="skip the recordings, for example to fetch them from the network later"
    )
    parser.keep_abbreviations("--no-chunks")
    recordings.add_argument(
        "--all-here",
        action="store_true",
        help="also restore the recordings that were at store.chunks_to, if that location is lost too",
    )
    date_options.add_time_zone(parser)
    after_restore.add_trial_options(parser)


def _define_add_sessions(parser: CommandParser) -> None:
    parser.describe(
        logged(add_missing_sessions),
        "Adds the sessions that this data directory lacks, for example from a newer disk than the one you restored, "
        "and merges labels, notes and legal holds. A session that was deleted on either side is deleted here. "
        "Exits with 1 if something could not be added.",
        examples=["lucid-node backup add-sessions --from /media/disk/lucid"],
    )
    _add_destination(parser, "--from")
    parser.set_defaults(destination_option="--from")


def _define_check(parser: CommandParser) -> None:
    parser.describe(
        not_logged(check_backup),
        "Without --from, checks every connected automatic destination. "
        "Exits with 1 if a backup would not restore everything.",
        examples=["lucid-node backup check --from /media/disk/lucid"],
    )
    _add_source(parser)
    parser.add_argument(
        "--all",
        action="store_true",
        help="check every recording (default: a sample of those unchecked longest, and all if there is damage)",
    )
    parser.keep_abbreviations("--all")


def _define_forget(parser: CommandParser) -> None:
    parser.describe(
        logged(forget_snapshots),
        "Exits with 1 if something was kept because it may hold the only record of a session.",
        examples=['lucid-node backup forget --before "90 days"'],
    )
    _add_destination(parser, "--to")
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


def _define_unlock(parser: CommandParser) -> None:
    parser.describe(
        logged(remove_locks),
        "Without --to, unlocks every connected automatic destination. Exits with 1 if a lock remains.",
        examples=["lucid-node backup unlock"],
    )
    _add_destination(parser, "--to")
    parser.add_argument(
        "--all", action="store_true", help="remove all locks; a backup that is still running then stops"
    )

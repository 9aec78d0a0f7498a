"""The options that select a destination, and running a `backup` command at one destination or at all of them."""

import argparse
import os
import shlex
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import cache, partial, wraps

from node.backup.restores.overview import check_readable, describe_backups, format_backup
from node.backup.storage.vaults import OpenedSeries, SeveralBackupsError, open_series, vault_names
from node.backup_destinations.connection import open_destination
from node.backup_destinations.destination import location_of
from node.backup_destinations.manage import withdraw_wiped
from node.backup_destinations.outcomes import load_backup_status
from node.backup_destinations.paths import BackupPaths
from node.backup_destinations.presence import AbsentDisk
from node.backup_destinations.registry import all_destinations, key_at
from node.backup_destinations.repository import SnapshotSeries
from node.backup_destinations.settings import connected_destinations, select_destination, suggest_name
from node.commands.options import CommandHandler, CommandParser
from node.exits import UNAVAILABLE, CommandError, UsageError, explain_os_errors
from node.home.data_directory import Home
from node.home.settings import Config
from node.net.endpoints import Endpoint
from node.objectstore.backends import ObjectStore
from node.text.console import Console
from node.wallet.passphrases import unlock
from node.wallet.vault import Secrets, WrongPassphraseError, seal_vault

# tor is imported on demand: loading it would take most of the time of a small backup.
Command = Callable[[argparse.Namespace, Home, Console, ObjectStore], int]
Report = tuple[int, dict[str, object]]
"""The exit code and the JSON fields for one destination."""
RepeatedCommand = Callable[[argparse.Namespace, Home, Console, ObjectStore, Callable[[], Secrets]], Report]
"""Its last argument unlocks the vault, once for all destinations."""


def with_destination(command: Command) -> CommandHandler:
    """Wrap a command so that it receives the destination that the options name, or else the settings."""

    @wraps(command)
    def run(args: argparse.Namespace, home: Home, console: Console) -> int:
        with _open_selected(args, home, console) as store:
            return command(args, home, console, store)

    return run


@contextmanager
def _open_selected(args: argparse.Namespace, home: Home, console: Console) -> Iterator[ObjectStore]:
    config = selected_settings(args, home)
    option = getattr(args, "destination_option", "--to")
    if not config.backup_to and (used := load_backup_status(home.backups).place):
        raise UsageError(
            f"no backup destination is set: add {option} {shlex.quote(used)} for that of the last backup, "
            "or set backup.to in config.toml"
        )
    try:
        with open_destination(config, partial(exit_socks, home, config, console), option) as store:
            yield store
    except CommandError:
        wanted = config.backup_to
        may_be_name = "/" not in wanted and not os.path.lexists(wanted)
        if may_be_name and (question := suggest_name(wanted, all_destinations(home.backups))):
            console.warn(f"there is no destination named {wanted}: {question}")
        raise


def with_each_destination(command: RepeatedCommand) -> CommandHandler:
    """Wrap a command so that it runs at the destination that the options name, or else at all connected ones."""

    @wraps(command)
    def run(args: argparse.Namespace, home: Home, console: Console) -> int:
        keys = cache(partial(unlock, home, args.passphrase_file))
        targets = default_targets(args, home)
        absent = mention_absent(args, home, console)
        if not targets or len(targets) + len(absent) < 2:
            with _open_selected(args, home, console) as store:
                code, fields = command(args, home, console, store, keys)
            console.result(fields)
            return code
        reports, failures = list[Report](), dict[str, CommandError]()
        for location in (config.backup_to for config in targets):
            name = name_at(home, location)
            console.say(f"{name} ({location}):")
            selected = argparse.Namespace(**vars(args), to=location)
            try:
                with explain_os_errors(f"{location} cannot be used"), _open_selected(selected, home, console) as store:
                    code, fields = command(selected, home, console, store, keys)
                reports.append((code, {**fields, "name": name}))
            except CommandError as error:
                console.warn(f"{name}: {error}")
                failures[location] = error
        return report_all(console, reports, failures, absent)

    return run


def default_targets(args: argparse.Namespace, home: Home) -> list[Config]:
    """Return the connected automatic destinations, backup.to first, or none if the options select a destination."""
    if _is_for_one_destination(args) or not home.settings.exists():
        return []
    configured = location_of(home.config().backup_to)
    return sorted(connected_destinations(home), key=lambda config: location_of(config.backup_to) != configured)


def name_at(home: Home, location: str) -> str:
    """Return the name of the destination at a location, or else the location."""
    key = key_at(home.backups, location)
    return next((each.name for each in all_destinations(home.backups) if each.key == key), location)


def mention_absent(args: argparse.Namespace, home: Home, console: Console) -> list[AbsentDisk]:
    """Name and return the automatic destinations that a command for all of them skips."""
    if _is_for_one_destination(args) or not home.settings.exists():
        return []
    configured = home.config().backup_to
    absent = [disk for disk in withdraw_wiped(BackupPaths.of(home)) if disk.destination.is_automatic(configured)]
    for disk in absent:
        (console.warn if disk.is_wiped else console.say)(f"Skipped: {disk.message}.")
    return absent


def report_all(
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


def selected_settings(args: argparse.Namespace, home: Home) -> Config:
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
def exit_socks(home: Home, config: Config, console: Console) -> Iterator[Endpoint]:
    """Yield the SOCKS port through which a bucket is reached, and show tor's progress while it starts."""
    from node.transport.setup import open_exit_socks

    line = console.progress("tor")
    with ExitStack() as stack:
        try:
            endpoint = stack.enter_context(open_exit_socks(home, config, line.show))
        finally:
            line.end()
        yield endpoint


def open_backup(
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


def open_or_list_backups(args: argparse.Namespace, store: ObjectStore, console: Console) -> OpenedSeries:
    """Open the backup. If the location has several and none is selected, list them before the error is raised."""
    try:
        return open_backup(args, store)
    except SeveralBackupsError as several:
        for overview in describe_backups(store, several.keys):
            console.say(f"  {format_backup(overview)}")
        raise


def add_destination_options(parser: CommandParser, *names: str) -> None:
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
    add_access_options(parser)


def add_access_options(parser: CommandParser) -> None:
    """Add the options that say how to access a bucket."""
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


def add_source_options(parser: CommandParser) -> None:
    """Add the options that select a destination to read from, and the keys that decrypt it."""
    add_destination_options(parser, "--from", "--to")
    parser.set_defaults(destination_option="--from")
    parser.add_argument(
        "--keys", metavar="FILE", help="decrypt the backup with these exported keys instead of the vault passphrase"
    )


def add_node_option(parser: CommandParser) -> None:
    """Add the option that selects one of several nodes' backups at a location."""
    parser.add_argument(
        "--node",
        "--of",
        metavar="ID",
        dest="of",
        default="",
        help="if the location holds backups of several nodes: a prefix of the ID that `backup list` shows",
    )

"""The `backup` commands that list, rename and retire destinations."""

import argparse
from collections.abc import Iterator

from node.backup.checks.results import CheckSummary, check_summary, describe_check
from node.backup_destinations.destination import Destination
from node.backup_destinations.manage import (
    DestinationStatus,
    find_destination,
    list_destinations,
    rename_destination,
    retire_destination,
)
from node.commands.confirming import add_yes
from node.commands.options import CommandParser, logged, not_logged
from node.exits import DONE, NO, UsageError
from node.home.data_directory import Home
from node.sessions.deletions.queries import read_deleted
from node.text.console import Console, format_count, format_time
from pipeline.clock import wall_ms


def show_destinations(args: argparse.Namespace, home: Home, console: Console) -> int:
    """List the destinations."""
    del args
    home.check()
    rows = []
    for status in list_destinations(home, read_deleted(home.records)):
        check = check_summary(home.backups, status.destination.key, wall_ms())
        for line in _describe(status, check):
            console.say(line)
        rows.append(
            {
                "name": status.destination.name,
                "place": status.destination.location,
                "connected": status.is_connected,
                "hanging": status.is_hanging,
                "automatic": status.is_automatic,
                "retired": status.destination.is_retired,
                "made": status.account.made,
                "trouble": status.account.trouble,
                "sessions": status.sessions,
                "pending_deletions": status.pending_deletions,
                "check": check,
                "old_passphrase": status.has_old_passphrase,
            }
        )
    if not rows:
        console.say("There is no backup destination: `lucid-node backup add DEST` adds one.")
    console.result({"destinations": rows})
    return DONE


def _describe(status: DestinationStatus, check: CheckSummary) -> Iterator[str]:
    destination, account = status.destination, status.account
    use = "automatic" if status.is_automatic else "manual"
    connection = {True: ", connected", False: ", not connected", None: ""}[status.is_connected]
    connection = ", does not respond: reconnect or unmount it" if status.is_hanging else connection
    yield f"{destination.name}: {destination.location} ({'retired' if destination.is_retired else use}{connection})"
    contents = f"{format_time(account.made)}, {format_count(status.sessions, 'session')}"
    yield f"  last backup  {contents if account.made else 'none known'}"
    yield f"  check        {describe_check(check)}"
    if status.pending_deletions:
        yield f"  to erase     {format_count(status.pending_deletions, 'deleted session')}"
    if status.has_old_passphrase:
        yield "  passphrase   only an earlier one opens it, until its next backup"
    for problem in filter(None, (account.trouble, status.failed_check)):
        yield f"  problem      {problem}"


def rename(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Rename a destination."""
    home.check()
    renamed = rename_destination(home, _named(home, args.name).key, args.new_name)
    console.say(f"The destination at {renamed.location} is now named {renamed.name}.")
    console.result({"name": renamed.name, "place": renamed.location})
    return DONE


def retire(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Retire a destination. Exit with 1 if the owner declines."""
    home.check()
    destination = _named(home, args.name)
    if args.destroyed:
        console.say(f"This forgets {destination.label}: `delete` will no longer name the copies there.")
        if not console.confirm("Forget it?", "nothing was changed", yes=args.yes):
            return NO
    was_automatic = bool(home.config().backup_to)
    retire_destination(home, destination.key, destroyed=args.destroyed)
    if args.destroyed:
        console.say(f"{destination.label} is no longer listed.")
    else:
        console.say(f"{destination.label} is retired. Its backup stays there, but no longer counts as protection.")
    if was_automatic and not home.config().backup_to:
        console.warn("no destination is left for automatic backups: `lucid-node backup add DEST` adds one")
    console.result({"name": destination.name, "place": destination.location, "destroyed": args.destroyed})
    return DONE


def _named(home: Home, name: str) -> Destination:
    destination = find_destination(home, name)
    if destination.key == name and destination.shares_location:
        raise UsageError(f"several disks have been at {name}: give a name from `lucid-node backup destinations`")
    return destination


def _add_name(parser: CommandParser) -> None:
    parser.add_argument("name", metavar="NAME", help="the destination's name, as `backup destinations` shows it")


def define_destinations(parser: CommandParser) -> None:
    """Define `lucid-node backup destinations`."""
    parser.describe(
        not_logged(show_destinations),
        "Needs no passphrase, and contacts no bucket.",
        examples=["lucid-node backup destinations"],
    )


def define_rename(parser: CommandParser) -> None:
    """Define `lucid-node backup rename`."""
    parser.describe(logged(rename), examples=['lucid-node backup rename "Disk 1" Blue'])
    _add_name(parser)
    parser.add_argument("new_name", metavar="NEW", help="the new name")


def define_retire(parser: CommandParser) -> None:
    """Define `lucid-node backup retire`."""
    parser.describe(
        logged(retire),
        "Its backup stays there. Deleted sessions are still erased from it when it is connected, and `backup add` "
        "takes it back into use.",
        examples=["lucid-node backup retire Blue"],
    )
    _add_name(parser)
    parser.add_argument(
        "--destroyed", action="store_true", help="remove it from the list, because its backup no longer exists"
    )
    add_yes(parser)

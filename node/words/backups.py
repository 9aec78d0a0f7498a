"""Copies of a home elsewhere."""

import argparse

from node.value_parsers import since
from node.words import Add


def _place(made: argparse.ArgumentParser) -> None:
    """Where the copies are, on whichever side of the command's second word."""
    unsaid = argparse.SUPPRESS
    does = "a folder, or a bucket of S3 as http://ADDRESS.onion/BUCKET (backup.to in config.toml)"
    made.add_argument("--to", metavar="PLACE", default=unsaid, help=does)
    made.add_argument("--keys-file", metavar="FILE", default=unsaid, help="access key and secret key of that bucket")
    does = "the bucket's region (default: backup.region, else from the URL or the server)"
    made.add_argument("--region", metavar="REGION", default=unsaid, help=does)
    does = "virtual sends requests to BUCKET.HOST, path to HOST/BUCKET (default: backup.addressing, else auto)"
    made.add_argument("--addressing", choices=("auto", "path", "virtual"), default=unsaid, help=does)
    does = "never delete at the destination, for credentials that may not (default: backup.append_only)"
    made.add_argument("--append-only", action=argparse.BooleanOptionalAction, default=unsaid, help=does)


def backup(add: Add) -> argparse.ArgumentParser:
    """`backup`."""
    made = add(
        "backup", "copy this home to a folder or a bucket, sealed; only what is lacking there is sent", "backup:backup"
    )
    _place(made)
    made.add_argument("--chunks", action="store_true", help="the recordings as well, not their records alone")
    made.add_argument(
        "--chain", action="store_true", help="the network's chain, too, which its other nodes have as well"
    )
    does = "start over at a destination that has lost this home's earlier backups, such as a new disk"
    made.add_argument("--init", action="store_true", help=does)
    return made


def copies(add: Add) -> None:
    """`backup …`."""
    opens = "exported keys that open the copies, instead of the passphrase of the home"
    which = "where several homes are: the first digits of one, as `backup list` shows them"
    made = add("list", "the copies that there are", "backup:copies")
    _place(made)
    made.add_argument("--keys", metavar="FILE", help=opens)
    made.add_argument("--of", metavar="DIGITS", default="", help=which)
    made = add("restore", "make a home of a copy, in a new folder", "backup:restoring")
    made.add_argument("folder", metavar="DIR", help="the new home")
    _place(made)
    made.add_argument("--keys", metavar="FILE", help=opens)
    made.add_argument("--of", metavar="DIGITS", default="", help=which)
    snapshot = made.add_mutually_exclusive_group()
    does = "restore the newest snapshot from before this date (default: the newest that has every session)"
    snapshot.add_argument("--at", type=since, metavar="DATE", help=does)
    snapshot.add_argument("--snapshot", metavar="ID", help="restore this snapshot, as `backup list` shows it")
    recordings = made.add_mutually_exclusive_group()
    recordings.add_argument(
        "--no-chunks", action="store_true", help="without the recordings: the network may have them"
    )
    recordings.add_argument(
        "--all-here", action="store_true", help="also the recordings that were at store.chunks_to, if that is lost, too"
    )
    made = add("drill", "restore the newest copy on trial, and compare; exit 1 if it would not do", "backup:drill")
    _place(made)
    made.add_argument("--keys", metavar="FILE", help=opens)
    made.add_argument("--all", action="store_true", help="every recording as well, not one of each master key")
    made = add("forget", "remove snapshots by date or by ID", "backup:forgetting")
    _place(made)
    does = "remove the snapshots from before this date, except the newest: 2026-12-31, 2026-12, 90 days"
    made.add_argument("--before", type=since, metavar="DATE", help=does)
    does = "remove these snapshots, as `backup list` shows them, whatever they hold"
    made.add_argument("--snapshot", metavar="ID", nargs="+", action="extend", default=[], help=does)
    does = "also remove snapshots and leftover records with sessions that the newest snapshot lacks"
    made.add_argument("--force", action="store_true", help=does)
    made = add("unlock", "remove stale locks from the destination; exit 1 if a lock stays", "backup:unlocking")
    _place(made)
    made.add_argument("--all", action="store_true", help="remove all locks; a backup that is still running then stops")

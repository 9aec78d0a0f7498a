"""The `backup` commands that restore a snapshot, add a backup's sessions, and let a restore replace its original."""

import argparse
import os
import sys
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path

from node.backup.deletions.erasure import erase_from_backups, erasing_afterwards
from node.backup.restores.overview import check_readable
from node.backup.restores.trial import replace_original, withheld_deletions
from node.backup.storage.snapshots import snapshot_id
from node.backup_destinations.registry import read_access, remember_destination
from node.commands import date_options
from node.commands.backups.output import count_sessions, progress_reporter
from node.commands.backups.reminders import offer_login_start
from node.commands.backups.selection import (
    add_destination_options,
    add_node_option,
    add_source_options,
    open_backup,
    open_or_list_backups,
    selected_settings,
    with_destination,
)
from node.commands.confirming import add_yes
from node.commands.options import CommandParser, logged
from node.control.client import answers
from node.exits import DONE, NO
from node.home.data_directory import Home
from node.home.trial_restore import is_trial, is_unconfirmed, kind_of_restore
from node.objectstore.backends import ObjectStore
from node.sessions.local import LocalSessions
from node.text.console import Console, format_count, format_time, shell_word
from node.wallet.passphrases import passphrase_of, unlock, vault_bytes

# The restore code is imported on demand: loading it would take most of the time of a small backup.


@with_destination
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
        append_only=selected_settings(args, home).backup_append_only,
        beside=home.path,
    )
    config = selected_settings(args, home)
    check_readable(store)
    if os.path.exists(target.vault):
        check_target(target)
        option = args.vault_passphrase_file or args.passphrase_file
        phrase = passphrase_of(
            vault_bytes(target), option, str(target.vault), target.tpm, flag="--vault-passphrase-file"
        )
        opened = open_with_own_keys(target, phrase, store, partial(open_backup, args, store, None), console.warn)
    else:
        opened = open_or_list_backups(args, store, console)
        check_target(target)
    request = replace(request, replaces_original=_ask_replaces_original(args, console))
    choice, came = restore_home(target, opened, store, request, console.warn, progress_reporter(console, "fetched"))
    console.logged_outcome = "failed"
    if "append_only" not in args and read_access(target.backups, store.title).get("backup_append_only"):
        config = replace(config, backup_append_only=True)
    remember_destination(target.backups, store.title, config)
    name, at = choice.snapshot.name, choice.snapshot.copy.at
    console.say(
        f"Restored the snapshot of {format_time(at)} to {target.path}: {count_sessions(came.sessions, came.deleted)}, "
        f"{format_count(came.chunks, 'chunk')}."
    )
    console.say("A backup cannot know of later changes. Before you start the node, check whether you made any to:")
    console.say(*(f"  {line}" for line in came.revived))
    if came.absent:
        advice = "start the node and run `lucid-node restore --all` to fetch them from the network"
        if not target.network.exists():
            advice = "this node is in no network, so only another backup can have them"
        console.say(f"{format_count(came.absent, 'chunk is', 'chunks are')} not in the backup: {advice}.")
    if target.network.exists():
        console.say("If this node is a voter, it waits before it votes again: start it, and see `lucid-node status`.")
    if target.access.exists():
        command = f"lucid-node access --home {shell_word(target.path)}"
        console.say(f"Unattended access is off, and its devices are suspended. For the next steps, run: {command}")
    _mention_trial(target, console)
    remedy = (
        "choose an earlier snapshot from `lucid-node backup list` with --snapshot, copy the file from there, "
        "and repeat any later change to it"
    )
    damaged = (f"{file} was damaged when it was backed up: {remedy}" for file in find_restorable_damage(target.path))
    came = replace(came, faults=(*came.faults, *damaged))
    for fault in came.faults:
        console.warn(f"incomplete: {fault}")
    came = replace(came, faults=(*choice.faults, *came.faults))
    if request.replaces_original is not False:
        offer_login_start(target, console, args.vault_passphrase_file or args.passphrase_file)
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


def _ask_replaces_original(args: argparse.Namespace, console: Console) -> bool | None:
    """Return the answer from the options or the terminal, or None if there is none."""
    if args.replace_original or args.trial:
        return bool(args.replace_original)
    if not console.is_interactive:
        return None
    console.say("Does this restore replace the original data directory, which is lost or no longer in use?")
    console.say("If so, what you delete here is erased from your backups too. [y: yes, n: it is a trial, Enter: later]")
    return {"y": True, "yes": True, "n": False, "no": False}.get(sys.stdin.readline().strip().lower())


def _mention_trial(target: Home, console: Console) -> None:
    """Say how to end the trial, if a restore is one."""
    if is_trial(target.backups):
        console.say(
            f"This is {kind_of_restore(target.backups)}, which erases nothing from backups. "
            f"If it replaces the original, run: lucid-node backup replace-original --home {shell_word(target.path)}"
        )


@with_destination
def add_missing_sessions(args: argparse.Namespace, home: Home, console: Console, store: ObjectStore) -> int:
    """Add a backup's sessions to this data directory. Exit with 1 if something could not be added."""
    from node.backup.restores.add_sessions import add_sessions

    home.check()
    check_readable(store)
    secrets = unlock(home, args.passphrase_file)
    config = selected_settings(args, home)
    if "append_only" not in args and read_access(home.backups, store.title).get("backup_append_only"):
        config = replace(config, backup_append_only=True)
    with erasing_afterwards(home, secrets, console.warn):
        result = add_sessions(
            home, secrets, store, progress_reporter(console, "fetched"), append_only=config.backup_append_only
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


def end_trial(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Let a restored data directory replace its original. Exit with 1 if the user declines."""
    home.check()
    was_trial = is_unconfirmed(home.backups)
    deleted = sorted(session.hex() for session in withheld_deletions(LocalSessions.of(home)))
    if deleted:
        console.say(f"{format_count(len(deleted), 'session')} deleted here will be erased from your backups too:")
        console.say("  " + " ".join(session[:12] for session in deleted))
        if not console.confirm("Continue?", "nothing was changed", yes=args.yes):
            return NO
    secrets = unlock(home, args.passphrase_file) if deleted and not answers(home.path) else None
    replace_original(home.backups)
    console.say(
        "This data directory now replaces the original: its deletions and retention apply to your backups."
        if was_trial
        else "This data directory is not a trial restore, so nothing was changed."
    )
    for erasure in erase_from_backups(home, secrets) if secrets else ():
        (console.warn if erasure.remaining else console.say)(erasure.message)
    if was_trial and home.config().store_chunks_to:
        console.say("To let it delete offloaded recordings as well, run `lucid-node store claim-chunks`.")
    if was_trial and not args.yes:
        offer_login_start(home, console, args.passphrase_file)
    console.result({"was_trial": was_trial, "deleted": deleted})
    return DONE


def define_restore(parser: CommandParser) -> None:
    """Define `lucid-node backup restore`."""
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
    add_source_options(parser)
    add_node_option(parser)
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
    _add_trial_options(parser)


def _add_trial_options(parser: CommandParser) -> None:
    """Add the options that answer the question of `backup restore`."""
    parser.keep_abbreviations("--region", "--to")
    answer = parser.add_mutually_exclusive_group()
    answer.add_argument(
        "--replace-original",
        action="store_true",
        help="the original is lost or no longer in use, so DIR may erase data in its backups (default: ask in a "
        "terminal; without an answer, backups keep the original's sessions until `backup replace-original`)",
    )
    answer.add_argument(
        "--trial", action="store_true", help="the original stays in use, so DIR only reads the original's backups"
    )


def define_add_sessions(parser: CommandParser) -> None:
    """Define `lucid-node backup add-sessions`."""
    parser.describe(
        logged(add_missing_sessions),
        "Adds the sessions that this data directory lacks, for example from a newer disk than the one you restored, "
        "and merges labels, notes and legal holds. A session that was deleted on either side is deleted here. "
        "Exits with 1 if something could not be added.",
        examples=["lucid-node backup add-sessions --from /media/disk/lucid"],
    )
    add_destination_options(parser, "--from")
    parser.set_defaults(destination_option="--from")


def define_replace_original(parser: CommandParser) -> None:
    """Define `lucid-node backup replace-original`."""
    parser.describe(
        logged(end_trial),
        "Confirms that the original is no longer in use. Sessions that were deleted in the restored data directory are "
        "then erased in backups and on storage nodes too. Exits with 1 if you do not confirm that.",
        examples=["lucid-node backup replace-original"],
    )
    add_yes(parser)

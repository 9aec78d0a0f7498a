"""Whether a restored data directory replaces its original: the question of `backup restore`, and the later answer."""

import argparse
import sys

from node.backup.deletions.erasure import erase_from_backups
from node.backup.restores.trial import replace_original, withheld_deletions
from node.commands.confirming import add_yes
from node.commands.options import CommandParser, logged
from node.control.client import answers
from node.exits import DONE, NO
from node.home.data_directory import Home
from node.sessions.local import LocalSessions
from node.sessions.trial_restore import is_trial
from node.text.console import Console, format_count, shell_word
from node.wallet.passphrases import unlock


def ask_replaces_original(args: argparse.Namespace, console: Console) -> bool | None:
    """Return the answer from the options or the terminal, or None if there is none."""
    if args.replace_original or args.trial:
        return bool(args.replace_original)
    if not console.is_interactive:
        return None
    console.say("Does this restore replace the original data directory, which is lost or no longer in use?")
    console.say("If so, what you delete here is erased from your backups too. [y: yes, n: it is a trial, Enter: later]")
    return {"y": True, "yes": True, "n": False, "no": False}.get(sys.stdin.readline().strip().lower())


def mention_trial(target: Home, console: Console) -> None:
    """Say how to end the trial, if a restore is one."""
    if is_trial(target.backups):
        console.say(
            "This is a trial restore, which erases nothing from backups. If it replaces the original, run: "
            f"lucid-node backup replace-original --home {shell_word(target.path)}"
        )


def end_trial(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Let a restored data directory replace its original. Exit with 1 if the user declines."""
    home.check()
    was_trial = is_trial(home.backups)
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
    console.result({"was_trial": was_trial, "deleted": deleted})
    return DONE


def add_trial_options(parser: CommandParser) -> None:
    """Add the options that answer the question of `backup restore`."""
    parser.keep_abbreviations("--region", "--to")
    answer = parser.add_mutually_exclusive_group()
    answer.add_argument(
        "--replace-original",
        action="store_true",
        help="the original is lost or no longer in use, so DIR may erase data in its backups (default: ask in a "
        "terminal; without an answer, DIR backs up but erases nothing)",
    )
    answer.add_argument(
        "--trial", action="store_true", help="the original stays in use, so DIR only reads the original's backups"
    )


def define_replace_original(parser: CommandParser) -> None:
    """Define `lucid-node backup replace-original`."""
    parser.describe(
        logged(end_trial),
        "A restored data directory erases nothing in backups or on storage nodes until you run this. Sessions that "
        "were deleted in it are then erased there too. Exits with 1 if you do not confirm that.",
        examples=["lucid-node backup replace-original"],
    )
    add_yes(parser)

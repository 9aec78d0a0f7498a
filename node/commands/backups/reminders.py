"""What commands say so that backups are not forgotten: that one is overdue, and how to start Lucid at login."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from node.exits import CommandError
from node.home.data_directory import Home
from node.text.console import Console, shell_word
from pipeline.clock import wall_ms

if TYPE_CHECKING:
    from node.jobs.start_at_login import LoginStart


def mention_overdue_backup(home: Home, console: Console) -> None:
    """Warn if automatic backups are on, but the last one is missing, overdue or incomplete."""
    if home.config().backup_to:
        from node.backup.last_run import load_overdue_warning  # a recording must start quickly

        if warning := load_overdue_warning(home.backups, wall_ms()):
            console.warn(warning)


def offer_login_start(home: Home, console: Console, passphrase_file: str | None) -> None:
    """Offer to start Lucid at login, after a set-up or restore of backups on a desktop. A script gets the command.

    If no backups are automatic, starting Lucid would make none, so this says how to turn them on instead.
    """
    from node.jobs.start_at_login import enable_login_start, login_start  # only the set-up needs it

    later = f"to start Lucid whenever you log in, run `lucid-node open --at-login --home {shell_word(home.path)}`"
    try:
        if not home.config().backup_to:
            add = f"lucid-node backup add DEST --home {shell_word(home.path)}"
            console.say(f"Automatic backups are off. To turn them on, run: {add}")
            return
        if not login_start(home).is_offered:
            return
        if console.as_json or not console.is_interactive:
            console.say(f"A reboot stops Lucid: {later}.")
        elif console.confirm("Start Lucid at login, so that backups continue after a reboot?", later, yes=False):
            console.say(*describe_login_start(enable_login_start(home, passphrase_file)))
    except CommandError as error:  # the backups are set up all the same
        console.warn(f"Lucid will not start at login: {error}")


def describe_login_start(state: "LoginStart") -> Iterator[str]:
    """Yield the lines that say whether and how the node starts at login."""
    if state.command is None:
        yield "Lucid does not start at login."
        return
    yield f"Lucid starts at your future logins, if your desktop runs the autostart entry {state.entry}."
    yield "If it does not, as with Sway, labwc and i3, add this command to its start-up file:"
    yield f"  {state.command}"
    if state.needs_unlock:
        yield "A notification will ask you to unlock the keys. `lucid-node keys seal-tpm --keyring` avoids that."

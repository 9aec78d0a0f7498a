"""One parsed command line, and the steps that precede every command."""

import argparse
import os
from collections.abc import Callable, Sequence
from pathlib import Path

from node.commands import logged
from node.commands.options import CommandParser
from node.home import data_directory
from node.runtime import portability
from node.text import value_parsers
from node.text.console import Console


class Invocation:
    """A command with its arguments. The constructor raises UsageError."""

    def __init__(self, program: CommandParser, words: Sequence[str]) -> None:
        self._args = program.parse_args(words, argparse.Namespace(home=None, json=False, passphrase_file=None))
        self.home: str | None = self._args.home
        self.as_json: bool = self._args.json

    def find_home(self) -> data_directory.Home:
        """Return the command's data directory. Raises UsageError.

        sudo changes HOME, but users who install a service with it mean their own data directory.
        """
        if not self.home and self._args.installs_service and (home := data_directory.sudo_user_home()):
            return home
        return data_directory.home(self.home)

    def run(self, home: data_directory.Home, console: Console, on_directory: Callable[[Path], None]) -> int:
        """Run the command and return its exit code. `on_directory` gets the data directory once it may be written."""
        args = self._args
        if getattr(args, "from_network", False):
            portability.require_linux("--from-network")
        is_logged = portability.IS_LINUX and args.declared.action(args) is not None
        args.actor = logged.local_actor() if is_logged else ""  # before root becomes the owner
        if portability.IS_LINUX and os.geteuid() == 0 and not args.keeps_root:
            _work_as_owner(home, console)
        if home.path.is_dir():
            on_directory(home.path)
        _resolve_last(args, home)
        code: int = (logged.run_logged if is_logged else args.handler)(args, home, console)
        return code


def _resolve_last(args: argparse.Namespace, home: data_directory.Home) -> None:
    """Replace the session name `last` with the ID of the newest session."""
    for argument in ("session", "what"):
        value = getattr(args, argument, None)
        names = value if isinstance(value, list) else [value]
        if value_parsers.LAST in names:
            from node.sessions.read_home import newest_session

            names = [newest_session(home.records).hex() if name == value_parsers.LAST else name for name in names]
            setattr(args, argument, names if isinstance(value, list) else names[0])


def _work_as_owner(home: data_directory.Home, console: Console) -> None:
    """Switch from root to the data directory's owner, so that the owner can use every file that is created."""
    from node.runtime.ownership import become_owner

    if (owner := become_owner(home.path)) is not None:
        given = f"; changed the owner of {owner.given} files in it that belonged to root" if owner.given else ""
        console.warn(f"running as {owner.name}, the owner of {home.path}{given}")
        if owner.folder is not None:
            data_directory.set_user_home(owner.folder)

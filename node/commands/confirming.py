"""The last question before a command does something that cannot be undone."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from node.commands.options import CommandParser
from node.console import Console
from node.exits import UnavailableError


def confirm_irreversible(console: Console, lines: Iterable[str], question: str, undone: str, *, yes: bool) -> bool:
    """Print what was understood and what it costs, and ask a person at a terminal whether to go on.

    A script is not asked. Use this for commands that scripts already run without `--yes`, and `Console.confirm`, which
    requires that option, for all others.
    """
    for line in lines:
        console.say(line)
    return console.confirm(question, undone, yes=yes or not console.is_interactive)


@contextmanager
def explain_interruption(advice: str) -> Iterator[None]:
    """Say what to do if the command is interrupted in this block, in which transactions are broadcast."""
    try:
        yield
    except KeyboardInterrupt:
        raise UnavailableError(f"interrupted, but transactions may have been sent: {advice}") from None


def add_yes(parser: CommandParser) -> None:
    """Add the option that skips the question."""
    parser.add_argument("--yes", action="store_true", help="do not ask for confirmation")

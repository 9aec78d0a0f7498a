"""The last question before a command does something that cannot be undone."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from node.commands.options import CommandParser
from node.exits import UnavailableError
from node.text.amounts import format_amount
from node.text.console import Console


def confirm_irreversible(console: Console, lines: Iterable[str], question: str, undone: str, *, yes: bool) -> bool:
    """Print what was understood and what it costs, and ask a person at a terminal whether to go on.

    A script is not asked. Use this for commands that scripts already run without `--yes`, and `Console.confirm`, which
    requires that option, for all others.
    """
    for line in lines:
        console.say(line)
    return console.confirm(question, undone, yes=yes or not console.is_interactive)


def describe_cost(most: int, balance: int, account: str) -> Iterator[str]:
    """Yield the lines that state the highest cost and the paying account's balance, both given in sun."""
    yield f"It costs up to {format_amount(most)} TRX; this node has {format_amount(balance)}."
    if balance < most:
        yield f"Warning: this node has too little TRX. Send {format_amount(most - balance)} TRX to {account} first."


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

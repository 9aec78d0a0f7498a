"""Runs commands in threads, each with its own output, so that several nodes can run one at the same time."""

from io import StringIO

import trio

from node.cli import Invocation, _lazy_parser
from node.exits import CommandError
from node.home.data_directory import Home
from node.text.console import Console


async def typed(home: Home, *words: str, as_json: bool = False) -> tuple[int, str]:
    """Run a command, and return its exit code and all that it printed."""
    output = StringIO()

    def run() -> int:
        console = Console(as_json=as_json, out=output, err=output)
        return Invocation(_lazy_parser(), words).run(home, console, lambda _directory: None)

    try:
        return await trio.to_thread.run_sync(run), output.getvalue()
    except CommandError as error:
        return error.code, f"{output.getvalue()}{error}"


class Keyboard(StringIO):
    def isatty(self) -> bool:
        return True

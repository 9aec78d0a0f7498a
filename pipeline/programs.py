"""How each of Lucid's Python processes is started and entered.

A running parent starts the children of an upgraded package, so a child must accept what released parents pass to it.
"""

import sys
from collections.abc import Callable
from typing import NoReturn


def python_command(module: str, *arguments: object) -> list[str]:
    """Return the command that runs a module. Without -P, a file in the working directory could replace any import."""
    return [sys.executable, "-P", "-m", module, *map(str, arguments)]


def enter(main: Callable[..., int | None], *arguments: object) -> NoReturn:
    """Run a process's main function under the guard against connections outside Tor, and exit with its result."""
    from node.net.leaks import forbid_leaks  # as a library, the pipeline needs nothing of `node`

    forbid_leaks()
    sys.exit(main(*arguments))


def exit_reason(status: int, output: bytes, program: str) -> str:
    """Return why a child has exited: its last line of text, as after `sys.exit(REASON)`, or else its status."""
    last_line = output.decode(errors="replace").strip().rpartition("\n")[2]
    return last_line or f"{program} ended with status {status}"

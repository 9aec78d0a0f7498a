"""Runs `lucid-node` commands in a subprocess, as a user would, for the demonstrations."""

import json
import shlex
import signal
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, TypeVar

import trio

from node.control.client import ask
from node.control.declaration import DaemonCall
from node.exits import DONE, UnavailableError
from node.runtime.shutdown import terminal_signals
from pipeline.programs import python_command


def sealing_signal() -> signal.Signals:
    """Return the signal that makes a child's `record` or `share` seal its session.

    Ctrl-C reaches the child too, which would take a SIGTERM for a second request and abandon the session.
    """
    return next(iter(terminal_signals()), signal.SIGTERM)


def command(home: Path, words: Sequence[str], options: Sequence[str] = ()) -> list[str]:
    """Return the command line that runs a command on a data directory, with JSON output."""
    return python_command("node", *words, "--home", home, *options, "--json")


_Arguments = TypeVar("_Arguments", bound=Mapping[str, object])
_Result = TypeVar("_Result", bound=Mapping[str, object])


async def ask_in_thread(home: Path, call: DaemonCall[_Arguments, _Result], args: _Arguments | None = None) -> _Result:
    """Send a call to a node's daemon without blocking the event loop."""
    return await trio.to_thread.run_sync(lambda: ask(home, call, args))


def run_command(home: Path, words: Sequence[str], options: Sequence[str] = (), expected: int = DONE) -> dict[str, Any]:
    """Run a command and return its JSON result. Raises UnavailableError for an unexpected exit code."""
    done = subprocess.run(command(home, words, options), capture_output=True, text=True, check=False)
    if done.returncode != expected:
        raise UnavailableError(
            f"`lucid-node {shlex.join(words)}` exited with code {done.returncode}: {done.stderr.strip()[-500:]}"
        )
    answer: dict[str, Any] = json.loads(done.stdout.splitlines()[-1])
    return answer

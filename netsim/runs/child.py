"""The child process that makes one call, such as a simulation, and the function that starts and watches it.

    pickled call ──stdin──→ child ──stdout──→ a line with its code's version, and the pickled value
                              └────stderr──→ progress, and the reason for a failure

A call that crashes or runs out of memory takes only its own process with it. The parent keeps stdin open, so the child
also notices when the parent is killed.
"""

import os
import pickle
import re
import signal
import subprocess
import sys
import threading
from collections.abc import Callable
from concurrent.futures import CancelledError
from contextlib import suppress
from importlib.metadata import version
from tempfile import TemporaryFile
from typing import Final, NamedTuple

from netsim.engine.replay import code_digest
from node.exits import UNAVAILABLE
from node.runtime import entrypoint
from node.runtime.startup import permanent_imports
from node.text.console import Console
from pipeline.programs import enter, exit_reason, python_command

POLL_S: Final = 0.5
_TAIL_BYTES: Final = 4_096
_PROGRESS: Final = re.compile(rb"^(\d+\.\d) %\n", re.MULTILINE)
"""Matches a line of `run --progress`."""


class ChildOutput(NamedTuple):
    """What a child left behind."""

    code: str = ""
    """The child's `code_version`."""
    pickled: bytes = b""
    failure: str = ""
    """Why there is no value, if there is none."""
    worker: str = ""
    """The name of the cluster's worker that started the child."""


def code_version() -> str:
    """Return Lucid's version with the digest of the simulator's source, which tells apart edited copies."""
    return f"{version('lucid-node')} ({code_digest()[:16]})"


def call_in_child(call: bytes, on_share: Callable[[float], None], is_wanted: Callable[[], bool]) -> ChildOutput:
    """Make a pickled call in a new process, and report its progress from 0 to 1.

    Kill it and raise CancelledError once it is no longer wanted.
    """
    command = python_command("netsim.runs.child")
    with TemporaryFile() as output, TemporaryFile() as errors:

        def last_errors() -> bytes:
            return os.pread(errors.fileno(), _TAIL_BYTES, max(0, os.fstat(errors.fileno()).st_size - _TAIL_BYTES))

        with subprocess.Popen(command, bufsize=0, stdin=subprocess.PIPE, stdout=output, stderr=errors) as process:
            assert process.stdin is not None
            with suppress(BrokenPipeError):  # the exit status tells what happened
                process.stdin.write(call)
            while process.returncode is None:
                with suppress(subprocess.TimeoutExpired):
                    process.wait(POLL_S)
                if not is_wanted():
                    process.kill()
                    raise CancelledError
                if percentages := _PROGRESS.findall(last_errors()):
                    on_share(float(percentages[-1]) / 100)
        output.seek(0)
        code, _, pickled = output.read().partition(b"\n")
        if process.returncode == 0 and pickled:
            return ChildOutput(code.decode(), pickled)
        return ChildOutput(failure=_describe_exit(process.returncode, _PROGRESS.sub(b"", last_errors())))


def _describe_exit(status: int, errors: bytes) -> str:
    if status == -signal.SIGKILL:
        return "its process was killed, perhaps for lack of memory"
    if status < 0:
        return f"its process was ended by signal {-status}"
    return exit_reason(status, errors, "its process")


def _exit_with_parent() -> None:
    os.read(0, 1)
    os._exit(UNAVAILABLE)


def main() -> int:
    """Make the call that arrives on stdin, and write its value to stdout."""

    def work() -> int:
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # a terminal sends Ctrl-C to the parent too, which decides
        with os.fdopen(os.dup(1), "wb") as output:
            os.dup2(2, 1)  # a designer's behaviour may print
            sys.stdout = sys.stderr  # its own buffer would be written last, and pass for the reason of a failure
            output.write(f"{code_version()}\n".encode())
            with permanent_imports():
                call = pickle.load(sys.stdin.buffer)  # noqa: S301 (from the parent)
            threading.Thread(target=_exit_with_parent, daemon=True).start()
            pickle.dump(call(), output)
        return 0

    return entrypoint.run(work, lambda error: Console().warn(str(error)))


if __name__ == "__main__":
    enter(main)

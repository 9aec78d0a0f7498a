"""Runs commands in forks of one process, which costs neither imports nor state left over from the last command."""

import json
import os
import pickle
import select
import signal
import sys
import tempfile
import traceback
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import wraps

from node import cli
from node.control.client import ask
from node.exits import CRASHED, CommandError
from node.health.calls import STATUS
from pipeline.linux_calls import pidfd_open
from tests.system.waiting import PATIENCE_S

touched = set()
"""The paths that finished forks have opened, listed or examined since `trace_files`."""
imported = {}
"""The modules that finished forks have imported, in order."""


@dataclass(frozen=True)
class Outcome:
    code: int
    answer: object = None
    text: str = ""


def trace_files():
    """Add to `touched` in this process and its forks."""

    def note(path):
        if isinstance(path, str | bytes | os.PathLike):
            touched.add(os.fsdecode(path))

    def traced(function):
        @wraps(function)
        def call(path, *arguments, **options):
            note(path)
            return function(path, *arguments, **options)

        return call

    def on_event(event, arguments):
        if event == "open" or event.startswith(("os.", "shutil.")):
            for argument in arguments:
                note(argument)
        if event in {"os.listdir", "os.scandir"}:
            note(f"{arguments[0]}/*")

    sys.addaudithook(on_event)
    os.stat, os.lstat, os.access = map(traced, (os.stat, os.lstat, os.access))  # these have no audit event


def attempt(work):
    """Return a function's Outcome, or that of a command that ends with the function's exception."""
    try:
        return work()
    except CommandError as error:
        return Outcome(error.code, text=str(error))
    except SystemExit as error:
        return Outcome(error.code)
    except BaseException:
        return Outcome(CRASHED, text=traceback.format_exc())


class Fork:
    """A function that runs in a child process."""

    def __init__(self, work, patience_s=PATIENCE_S):
        self._output, self._result = tempfile.TemporaryFile("a+b"), tempfile.TemporaryFile()  # noqa: SIM115
        sys.stdout.flush()
        self.pid = os.fork()
        if not self.pid:
            try:
                signal.alarm(int(patience_s))
                self._run(work)
            finally:
                os._exit(0)
        self._pidfd = pidfd_open(self.pid)

    def _run(self, work):
        for stream in (1, 2):
            os.dup2(self._output.fileno(), stream)
        modules_before = len(sys.modules)
        touched.clear()
        imported.clear()
        outcome = attempt(work)
        pickle.dump((outcome, touched, [*imported, *list(sys.modules)[modules_before:]]), self._result)
        for file in (self._result, sys.stdout, sys.stderr):
            file.flush()

    def has_ended(self, wait_s):
        return bool(select.select([self._pidfd], [], [], wait_s)[0])

    def wait(self):
        _, status = os.waitpid(self.pid, 0)
        os.close(self._pidfd)
        with self._output, self._result:
            self._output.seek(0)
            self._result.seek(0)
            text = self._output.read().decode(errors="replace")
            if status:
                return Outcome(CRASHED, text=f"{text}ended with status {os.waitstatus_to_exitcode(status)}")
            outcome, paths, modules = pickle.load(self._result)
        touched.update(paths)
        imported.update(dict.fromkeys(modules))
        return Outcome(outcome.code, outcome.answer, text + outcome.text)


def start_command(home, *words):
    return Fork(lambda: Outcome(cli.main(["--home", str(home.path), "--json", *map(str, words)])))


def run_command(home, *words):
    """Run a command, and return its JSON result as the answer."""
    outcome = start_command(home, *words).wait()
    results = [line for line in outcome.text.splitlines() if line.startswith("{")]
    return Outcome(outcome.code, json.loads(results[-1]) if results else None, outcome.text)


@dataclass
class Daemon:
    status: object = None
    """None if it exited instead of starting."""
    outcome: Outcome | None = None


@contextmanager
def running_daemon(home):
    fork, daemon = start_command(home, "run", "--standalone"), Daemon()
    try:
        while daemon.status is None and not fork.has_ended(0.03):  # the fork's alarm is the deadline
            with suppress(CommandError, OSError):
                daemon.status = ask(home.path, STATUS)
        yield daemon
    finally:
        os.kill(fork.pid, signal.SIGTERM)
        daemon.outcome = fork.wait()

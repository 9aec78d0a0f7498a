"""The process of a job (node/jobs): `python -P -m node.commands.job HOME ID`.

It reads the arguments of `start_job` and the keys' descriptor from standard input, which other users cannot see.
"""

import json
import signal
import sys
import threading
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import trio

from node.commands.logged import local_actor, log_job_session
from node.control.client import ask
from node.control.server import ControlServer, Request
from node.exits import CommandError, ErrorId, IdentifiedError
from node.home.data_directory import Home
from node.jobs.directory import update_record
from node.jobs.requests import ConnectJob, ShareJob, job_request
from node.runtime import entrypoint
from node.runtime.shutdown import quit_as_terminate
from node.runtime.startup import permanent_imports
from node.sessions.calls import LABEL, SessionTextArguments
from node.sessions.recording.request import RecordRequest
from node.text.console import Console
from node.wallet.child_keys import receive_keys
from node.wallet.vault import Secrets
from pipeline.programs import enter

MESSAGES_KEPT: Final = 100
"""The number of events, and of warnings, that a job keeps for the web UI."""
_SERVED: Final = frozenset({"progress", "invitation", "expires", "reachable", "url", "code"})
"""The facts of a command's results that the web UI gets."""


class JobConsole(Console):
    """A console that keeps a command's reports and results, and serves them on the job's socket."""

    def __init__(self, folder: Path, on_session: Callable[[bytes], None] = lambda _session: None) -> None:
        super().__init__()
        self._on_session = on_session
        self._folder = folder
        self._main_thread = threading.get_ident()
        self._lock = threading.Lock()
        self._status = dict[str, object]()
        self._warnings = deque[str](maxlen=MESSAGES_KEPT)
        self._messages = deque[str](maxlen=MESSAGES_KEPT)
        self._message_count = 0
        self.was_stopped = False
        self.error = IdentifiedError()

    def report(self, sentence: str, **data: object) -> None:
        """Keep the facts, or the sentence if there are none."""
        self.result(data)
        if not data:
            with self._lock:
                self._messages.append(sentence)
                self._message_count += 1
        elif isinstance(session := data.get("session"), bytes):
            update_record(self._folder, session=session.hex())
            self._on_session(session)

    def result(self, data: Mapping[str, object]) -> None:
        """Keep the facts that the web UI shows."""
        with self._lock:
            self._status |= {name: value for name, value in data.items() if name in _SERVED}
            if "complete" in data:  # the session is closed
                self._status["is_ending"] = True
                self.error = IdentifiedError("" if data["complete"] else f"the recording ended early: {data['reason']}")

    def warn(self, *lines: str) -> None:
        """Keep each line as a warning."""
        with self._lock:
            self._warnings.extend([line for line in lines if line not in self._warnings])

    def fail(self, error: CommandError) -> None:
        """Keep the error that ended the command. A start that was cancelled is no failure."""
        if not (self.was_stopped and error.error_id == ErrorId.INTERRUPTED):
            self.error = error

    def start_serving(self) -> None:
        """Serve the job's socket from a thread, since the command runs its own event loop in the main thread."""
        control = ControlServer(self._folder)
        control.add("state", self._state)
        control.add("stop", self._stop)
        listening = threading.Event()

        async def serve() -> None:
            async with trio.open_nursery() as nursery:
                try:
                    await nursery.start(control.serve)
                finally:
                    listening.set()

        threading.Thread(target=trio.run, args=(serve,), daemon=True).start()
        listening.wait()  # binding changes the umask of the whole process for a moment

    async def _state(self, _request: Request[Any]) -> Mapping[str, object]:
        with self._lock:
            dropped = self._message_count - len(self._messages)
            lists = {"warnings": [*self._warnings], "messages": [*self._messages], "messages_dropped": dropped}
            return {"is_ending": self.was_stopped, **self._status, **lists}

    async def _stop(self, _request: Request[Any]) -> Mapping[str, object]:
        if not self.was_stopped:  # a second signal would abandon the sealing of the session
            self.was_stopped = True
            signal.pthread_kill(self._main_thread, signal.SIGTERM)
        return {}


def _run(job: RecordRequest | ShareJob | ConnectJob, home: Home, console: Console, secrets: Secrets) -> int:
    """Run a job's action. Only the code of that action is loaded."""
    if isinstance(job, RecordRequest):
        with permanent_imports():
            from node.commands.desktop.record import run_record_request
        return run_record_request(job, home, console, secrets, has_indicator=True)
    if isinstance(job, ConnectJob):
        with permanent_imports():
            from node.commands.desktop.connect import run_connect_request
        return run_connect_request(job.target, job.request, home, console, secrets)
    with permanent_imports():
        from node.commands.desktop.policy import load_policy
        from node.commands.desktop.share import run_share_request
    request = replace(job.request, policy=load_policy(job.policy_file, console) if job.policy_file else None)
    return run_share_request(request.resolve(home), home, console, secrets, actor=local_actor())


def _label(home: Home, session: bytes, label: str, console: Console) -> None:
    """Label the job's session. The recording does not depend on it."""
    try:
        ask(home.path, LABEL, SessionTextArguments(session=session.hex(), text=label))
    except CommandError as error:
        console.warn(f"the session could not be labelled: {error}")


def main(directory: str, job: str) -> int:
    """Run the command, record how it ended, and return its exit code."""
    entrypoint.open_streams()
    home = Home(Path(directory))
    order = json.load(sys.stdin)

    def on_session(session: bytes) -> None:
        log_job_session(home, job, session)
        if label := order["arguments"].get("label", "").strip():
            threading.Thread(target=_label, args=(home, session, label, console)).start()

    console = JobConsole(home.jobs / job, on_session)

    def work() -> int:
        secrets = receive_keys(home, order["keys"])
        console.start_serving()
        return _run(job_request(order["arguments"]), home, console, secrets)

    code = entrypoint.run(quit_as_terminate()(work), console.fail, [home.path])
    update_record(home.jobs / job, has_ended=True, **console.error.fields())
    return code


if __name__ == "__main__":
    enter(main, *sys.argv[1:])

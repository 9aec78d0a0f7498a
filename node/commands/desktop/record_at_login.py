"""`record --at-login`: turn the recording of logins on or off, show its state, and record one login."""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

import trio

from node.commands.desktop.record_terminal import RecordTerminal
from node.exits import DONE, NO, CommandError, ErrorId, UnavailableError, UsageError
from node.health.upkeep_catalog import UPKEEP
from node.home.data_directory import Home, display
from node.jobs import at_login
from node.jobs.locked_keys import reporting_locked_keys
from node.jobs.login_upkeep import LoginUpkeep
from node.runtime import entrypoint
from node.sessions.recording.record import record
from node.sessions.recording.recorder import Recorder, RecordingInput
from node.sessions.recording.request import RecordRequest
from node.text.console import Console


def run_at_login(choice: str, request: RecordRequest, passphrase_file: str | None, home: Home, console: Console) -> int:
    """Carry out one value of --at-login. `status` exits with 1 if logins are not recorded."""
    if choice == "start":
        return _record_or_report(request, passphrase_file, home, console)
    if choice == "on":
        state = at_login.enable_login_recording(home, request, passphrase_file)
    elif request != RecordRequest():
        raise UsageError(f"--at-login {choice} takes no options for a recording: remove them")
    else:
        state = at_login.disable_login_recording() if choice == "off" else at_login.login_recording()
    if state.command is None:
        console.say("Future logins are not recorded.")
    else:
        console.say(
            f"Future logins are recorded, if your desktop runs the autostart entry {state.entry}.",
            "If it does not, as with Sway, labwc and i3, add this command to its start-up file:",
            f"  {state.command}",
        )
    console.result({"at_login": state.command is not None, "entry": str(state.entry), "command": state.command})
    return NO if choice == "status" and state.command is None else DONE


def _record_or_report(request: RecordRequest, passphrase_file: str | None, home: Home, console: Console) -> int:
    """Record this login. Nobody reads the output, so any failure, even a crash, also goes to `report_failure`."""
    failures = list[CommandError]()

    def fail(error: CommandError) -> None:
        failures.append(error)
        console.warn(f"lucid-node: {error}")
        console.result(error.to_json())

    upkeep = LoginUpkeep(home, UPKEEP, passphrase_file)
    code = entrypoint.run(partial(_record, request, upkeep, home, console), fail, [home.path])
    if failures and failures[0].error_id != ErrorId.INTERRUPTED:
        trio.run(upkeep.beside, partial(at_login.report_failure, home, str(failures[0])))
    return code


def _record(request: RecordRequest, upkeep: LoginUpkeep, home: Home, console: Console) -> int:
    at_login.check_login_request(home, request)
    try:
        # The recorder stops when its output closes, and whatever the desktop attached to it may close at any time.
        with at_login.claim_login() as login, open(os.devnull, "w", encoding="utf-8") as nowhere:
            with reporting_locked_keys(home, may_prompt=False):
                secrets = upkeep.unlock()
            quiet = Console(out=nowhere, err=console.err)
            with _LoginTerminal(home, quiet, login) as terminal:
                result = trio.run(upkeep.beside, partial(record, home, secrets, request, observer=terminal))
                if not result.complete:
                    raise UnavailableError(f"session {result.session.hex()[:12]} ended early: {result.reason}")
                terminal.finish(result, secrets)
    except at_login.AlreadyRecordedError as error:
        console.warn(str(error))
        console.result({"session": None})
        return DONE
    console.result(quiet.last_result)
    return DONE


class _LoginTerminal(RecordTerminal):
    """An observer that also shows the indicator, and ends the recording at the logout."""

    def __init__(self, home: Home, console: Console, login: at_login.Login) -> None:
        super().__init__(home, console, indicator=display() or "")
        self._login = login

    @asynccontextmanager
    async def while_recording(self, recorder: Recorder, source: RecordingInput) -> AsyncIterator[None]:
        async with super().while_recording(recorder, source), trio.open_nursery() as nursery:
            nursery.start_soon(self._login.stop_at_logout, recorder.stop)
            nursery.start_soon(self._login.release_at, recorder.stop)
            yield
            nursery.cancel_scope.cancel()

"""Recording every desktop login. An autostart entry runs `record --at-login start`, without a terminal."""

import os
import socket
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

import trio

from node.alerts import Alert, Severity, queue_alert
from node.alerts.desktop import LOGIN_NOT_RECORDED
from node.appliance.desktop_entry import RECORD_NAMES, autostart_command, install_autostart, remove_autostart
from node.appliance.installed_versions import Versions
from node.exits import UnavailableError, UsageError, explain_os_errors
from node.files.file_lock import file_lock
from node.home import data_directory
from node.home.data_directory import Home
from node.sessions.recording.request import NEEDS_AUDIT, RecordRequest
from node.sharing.indicator import Decision, Question
from node.sharing.indicator.notification import RECORDING_TITLE, notify
from node.sharing.indicator.view import Choices
from node.wallet.passphrases import keys_without_prompt, stored_passphrase, use_unlocked, vault_bytes
from node.wallet.vault import Secrets, open_vault
from pipeline.programs import python_command
from pipeline.sources.wayland import find_socket
from pipeline.sources.x11.display import NoDisplayError, open_display

SERVER_WAIT_S: Final = 30
"""How long a failure waits for the desktop's notification server, which may start later than the recorder."""
_NOT_AT_LOGIN: Final = ("display", "input", "window", "duration", "choose_again")


@dataclass(frozen=True, slots=True)
class LoginRecording:
    """Whether this user's logins are recorded."""

    entry: Path
    command: str | None
    """The command line of the autostart entry. None if logins are not recorded."""


def login_recording() -> LoginRecording:
    """Return whether this user's logins are recorded. Raises UnavailableError."""
    entry = data_directory.autostart_entries() / "lucid-node-record.desktop"
    return LoginRecording(entry, autostart_command(entry))


def enable_login_recording(home: Home, request: RecordRequest, passphrase_file: str | None) -> LoginRecording:
    """Record this user's future logins with these options, if the keys unlock unattended. Raises CommandError."""
    check_login_request(home, request)
    words = [*login_program(home, passphrase_file), "record", "--at-login", "start", *_options(request)]
    unlock_unattended(home, passphrase_file)
    install_autostart(login_recording().entry, RECORD_NAMES, words)
    return login_recording()


def login_program(home: Home, passphrase_file: str | None) -> list[str]:
    """Return the program and the global options for an autostart entry. Raises UsageError."""
    words = [*_program(), "--home", str(home.path.absolute())]
    if name := data_directory.passphrase_file(passphrase_file):  # a login may lack this process's environment
        file = Path(name).absolute()
        if file.is_relative_to("/dev") or file.is_relative_to("/proc") or file.is_fifo():
            raise UsageError(f"{name} cannot be read again at each login: put the passphrase in a regular file")
        words += ["--passphrase-file", str(file)]
    return words


def disable_login_recording() -> LoginRecording:
    """Stop recording this user's future logins. A running recording continues. Raises UnavailableError."""
    remove_autostart(login_recording().entry)
    return login_recording()


def check_login_request(home: Home, request: RecordRequest) -> None:
    """Raise CommandError unless a whole login can be recorded with these options and settings."""
    if given := [_flag(name) for name in _NOT_AT_LOGIN if getattr(request, name)]:
        raise UsageError(f"--at-login records each login's own screen until the logout: remove {', '.join(given)}")
    request.check()
    home.check()
    config = home.config()
    if request.audit_programs and not (config.audit if request.audit is None else request.audit):
        raise UsageError(NEEDS_AUDIT)


def unlock_unattended(home: Home, passphrase_file: str | None) -> Secrets:
    """Unlock the keys without a prompt, which would hang unseen on the console below a desktop. Raises CommandError."""
    secrets = keys_without_prompt(home, passphrase_file)
    if secrets is None:
        if (phrase := stored_passphrase(home)) is None:
            raise UsageError(
                "nothing can unlock the keys at login, where there is no terminal: run `lucid-node keys seal-tpm`, "
                "`lucid-node keys seal-tpm --keyring` with an unlocked keyring, "
                "or `lucid-node record --at-login --passphrase-file FILE`"
            )
        secrets = open_vault(vault_bytes(home), phrase)
    use_unlocked(home, secrets)
    return secrets


def _program() -> list[str]:
    versions = Versions.ours()
    if Path(sys.prefix).resolve().is_relative_to(versions.path):  # later updates delete this version
        return [str(versions.current / "bin" / "lucid-node")]
    return python_command("node")


def _flag(name: str) -> str:
    return f"--{name.replace('_', '-')}"


def _options(request: RecordRequest) -> Iterator[str]:
    """Yield the options of `record` that give this request."""
    defaults = asdict(RecordRequest())
    for name, value in asdict(request).items():
        if value == defaults[name]:
            continue
        if isinstance(value, bool):
            yield _flag(name if value else f"no_{name}")
        else:
            yield f"{_flag(name)}={':'.join(map(str, value)) if isinstance(value, tuple) else value}"


class AlreadyRecordedError(UnavailableError):
    """Another process records this login."""


@dataclass(frozen=True, slots=True)
class Login:
    """A desktop login that this process alone records."""

    _connection: socket.socket
    _lock: ExitStack

    async def stop_at_logout(self, stop: trio.Event) -> None:
        """Set `stop` when the display closes. A recorder would wait for it to return, and so record the next login."""
        await _wait_closed(self._connection)
        stop.set()

    async def release_at(self, stop: trio.Event) -> None:
        """Let the next login on this display be recorded while this one is still being sealed and timestamped."""
        await stop.wait()
        self._lock.close()


@contextmanager
def claim_login() -> Iterator[Login]:
    """Claim the login that this process runs in. Raises UnavailableError, or its subclass AlreadyRecordedError."""
    display = data_directory.display() or ""
    if ":" not in display:
        raise UnavailableError(
            "DISPLAY is not set, so the indicator cannot be shown: run this from the desktop's autostart, "
            "and on Wayland enable Xwayland"
        )
    file = data_directory.login_lock(display.rpartition(":")[2].partition(".")[0])
    with ExitStack() as lock, _connect(display) as connection:
        with explain_os_errors(f"{file} cannot be locked"):
            file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            busy = AlreadyRecordedError("this login is already being recorded")
            lock.enter_context(file_lock(file, create=True, busy=busy))
        yield Login(connection, lock)


async def wait_for_logout() -> None:
    """Return when the login that this process runs in has ended. Raises UnavailableError."""
    with _connect(data_directory.display() or "") as connection:
        await _wait_closed(connection)


async def _wait_closed(connection: socket.socket) -> None:
    with suppress(ConnectionError):
        while True:
            await trio.lowlevel.wait_readable(connection)
            if not connection.recv(4096):
                break


def _connect(display: str) -> socket.socket:
    """Return an idle connection that ends with the login: to the compositor, which outlives Xwayland, or else to X."""
    if data_directory.is_wayland() and (path := find_socket(display)) is not None:
        with socket.socket(socket.AF_UNIX) as compositor, explain_os_errors(f"cannot connect to {path}"):
            compositor.connect(path)
            return compositor.dup()
    try:
        with closing(open_display(display)) as server:
            return socket.socket(fileno=os.dup(server.fileno()))
    except NoDisplayError as error:
        raise UnavailableError(str(error)) from error


async def report_failure(home: Home, cause: str) -> None:
    """Queue an alert that this login is not being recorded, and show a notification until the user closes it."""
    text = f"login is not being recorded: {cause}"
    if os.path.exists(home.version):  # queueing would create a missing directory, perhaps on an empty mount point
        queue_alert(home, Alert(LOGIN_NOT_RECORDED, f"a desktop {text}", Severity.CRITICAL))
    await ask_at_login(RECORDING_TITLE, f"This {text}")


async def ask_at_login(title: str, text: str, choices: Choices = (("deny", "Close"),)) -> Decision | None:
    """Show a notification until the user answers or closes it. Return None if no notification server appears."""
    question = Question(0, text, choices, blocks_input=True)
    answers = list[Decision]()
    deadline = trio.current_time() + SERVER_WAIT_S
    while True:
        await notify(question, answers.append, title)
        if answers or trio.current_time() >= deadline:
            return answers[0] if answers else None
        await trio.sleep(1)

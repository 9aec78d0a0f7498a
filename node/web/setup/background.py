"""Starting the daemon in the background, and finding the link that signs the local user in to it."""

import os
import subprocess
from collections.abc import Mapping
from typing import Final, TypeVar
from urllib.parse import urlencode

from node.control.client import DaemonStartingError, NoDaemonError, ask
from node.control.declaration import DaemonCall
from node.exits import UnavailableError, UsageError, reason
from node.health.calls import STATUS
from node.home.data_directory import Home
from node.web.accounts import Accounts
from pipeline.programs import python_command

_Arguments = TypeVar("_Arguments", bound=Mapping[str, object])
_Result = TypeVar("_Result", bound=Mapping[str, object])

FOLLOW: Final = "#follow"
"""The fragment that makes the page of a one-time link continue without a click."""


class BackgroundDaemon:
    """The daemon of a data directory, which outlives the launcher that starts it. Its links lead to `page`."""

    def __init__(self, home: Home, page: str = "/") -> None:
        self._home = home
        self._query = "" if page == "/" else "?" + urlencode({"next": "/" + page.lstrip("/")})
        self._process: subprocess.Popen[bytes] | None = None

    def start(self, phrase: bytes | None) -> None:
        """Start the daemon with this environment, and so with its desktop. Raises UnavailableError.

        The passphrase travels in a pipe, which is empty once the daemon has read it.
        """
        home = self._home
        readable, writable = os.pipe()
        command = python_command("node", "run", "--standalone", "--home", home.path)
        try:
            with open(writable, "wb") as pipe:
                pipe.write(phrase or b"")  # at most 64 KiB, which fits in the pipe buffer
            with open(os.open(home.log, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_APPEND, 0o600), "wb") as log:
                self._process = subprocess.Popen(
                    command if phrase is None else [*command, "--passphrase-file", f"/dev/fd/{readable}"],
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                    pass_fds=(readable,),
                    start_new_session=True,
                )
        except OSError as error:
            raise UnavailableError(f"the node cannot be started in {home.path}: {reason(error)}") from error
        finally:
            os.close(readable)

    def ask(self, call: DaemonCall[_Arguments, _Result], args: _Arguments | None = None) -> _Result | None:
        """Return the result of a call, or None while the daemon is starting. Raises CommandError."""
        try:
            return ask(self._home.path, call, args)
        except DaemonStartingError:
            return None
        except NoDaemonError:
            if self._process is None:
                raise
            if self._process.poll() is None:
                return None
            last_line = self._home.log.read_text(errors="replace", encoding="utf-8").strip().rpartition("\n")[2]
            raise UnavailableError(f"the node did not start: {last_line.removeprefix('lucid-node: ')}") from None

    def sign_in_link(self) -> str | None:
        """Return a one-time link to the web UI, or None while the daemon is starting. Raises CommandError."""
        if (status := self.ask(STATUS)) is None:
            return None
        web = status.get("web")
        address = "" if web is None else web["address"] or ""
        if not address.startswith("http://"):
            raise no_web_ui_error(self._home)
        return f"{address}link/{Accounts(self._home.web).create_local_link()}{self._query}{FOLLOW}"


def no_web_ui_error(home: Home) -> UsageError:
    """Return the error for a node whose web UI is disabled or on a Unix socket."""
    return UsageError(
        f'the web UI has no address that a browser can open: set listen = "127.0.0.1:8080" under [web] in '
        f"{home.settings}, run `lucid-node quit` if the node is running, and open Lucid again"
    )

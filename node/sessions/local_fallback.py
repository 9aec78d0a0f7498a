"""Runs annotation and deletion calls in the daemon or, if no daemon is running, in this process."""

import os
import time
from collections.abc import Callable, Mapping
from contextlib import nullcontext
from typing import TYPE_CHECKING, Final, TypeVar, cast

from node.control.client import DaemonStartingError, NoDaemonError, ask, memory_file
from node.control.declaration import DaemonCall
from node.exits import UnavailableError
from node.home.data_directory import Home
from pipeline.clock import wall_ms

if TYPE_CHECKING:
    from node.control.server import ControlServer
    from node.sessions.index.annotations import Annotations
    from node.sessions.open_home import OpenHome
    from node.wallet.vault import Secrets

_Arguments = TypeVar("_Arguments", bound=Mapping[str, object])
_Result = TypeVar("_Result", bound=Mapping[str, object])
_Register = Callable[["OpenHome", "Annotations", "ControlServer"], None]

PATIENCE_S: Final = 30
RETRY_S: Final = 0.2


def ask_or_run_locally(
    home: Home,
    call: DaemonCall[_Arguments, _Result],
    asked: _Arguments,
    passphrase_file: str | None,
    register: _Register = lambda *_: None,
) -> _Result:
    """Return the result of a call, unlocking the vault if no daemon is running. Raises CommandError.

    A daemon that is starting holds the store but does not serve the call yet, so the call is retried. `register`
    adds the handlers of a feature that this package cannot import.
    """
    return NodeCaller(home, passphrase_file).ask(call, asked, register)


class NodeCaller:
    """Makes several calls like `ask_or_run_locally`, and asks for the passphrase at most once."""

    def __init__(self, home: Home, passphrase_file: str | None) -> None:
        self.home = home
        self._passphrase_file = passphrase_file
        self.secrets: Secrets | None = None
        """The keys, once they were needed because no daemon is running."""

    def unlock(self) -> "Secrets":
        """Return the keys. Raises CommandError."""
        from node.wallet.passphrases import unlock

        self.secrets = self.secrets or unlock(self.home, self._passphrase_file)
        return self.secrets

    def ask(
        self,
        call: DaemonCall[_Arguments, _Result],
        asked: _Arguments,
        register: _Register = lambda *_: None,
        *,
        file: bytes | None = None,
    ) -> _Result:
        """Return the result of a call, which receives `file` as a file descriptor. Raises CommandError."""
        with nullcontext() if file is None else memory_file(file) as fd:
            return self._ask(call, asked, register, fd)

    def _ask(
        self, call: DaemonCall[_Arguments, _Result], asked: _Arguments, register: _Register, fd: int | None
    ) -> _Result:
        from node.store import StoreBusyError

        home = self.home
        home.check()
        until = time.monotonic() + PATIENCE_S
        while True:
            try:
                return ask(home.path, call, asked, fd=fd)
            except DaemonStartingError:
                if time.monotonic() > until:
                    raise
                time.sleep(RETRY_S)
                continue
            except NoDaemonError:
                secrets = self.unlock()
            try:
                return cast("_Result", _run_without_daemon(home, secrets, call.name, asked, register, fd))
            except StoreBusyError as error:
                if time.monotonic() > until:
                    raise UnavailableError(str(error)) from error
                time.sleep(RETRY_S)


def _run_without_daemon(
    home: Home, secrets: "Secrets", call: str, asked: Mapping[str, object], register: _Register, fd: int | None
) -> dict[str, object]:
    import trio

    from node.control.server import ControlServer
    from node.sessions.calls import ANNOTATE, DELETE_SESSIONS, RELEASE
    from node.sessions.deletions.api import DeletionApi
    from node.sessions.deletions.deletion import SessionDeleter
    from node.sessions.deletions.queries import needs_cleanup
    from node.sessions.devices.api import DeviceApi
    from node.sessions.index.annotation_api import AnnotationApi, run_locally
    from node.sessions.index.annotations import Annotations
    from node.sessions.open_home import open_for_writing
    from pipeline.stores import NoSpaceError

    async def run_call() -> dict[str, object]:
        async with open_for_writing(home, home.config(), secrets) as opened:
            annotations = Annotations(opened.store, opened.chunks, secrets)
            control = ControlServer(home.path)  # only its table of handlers is used
            AnnotationApi(opened.store, annotations, wall_ms).register(control)
            DeviceApi(opened.library, annotations).register(control)
            deletions = SessionDeleter(opened.library, annotations, wall_ms)
            DeletionApi(deletions).register(control)
            register(opened, annotations, control)
            result = await run_locally(control.calls[call], asked, None if fd is None else os.dup(fd))
            if call == DELETE_SESSIONS.name:
                await opened.remove_offloaded()
            elif call in (RELEASE.name, ANNOTATE.name) and needs_cleanup(opened.store):
                await deletions.finish()  # a hold may have kept the annotations of a deleted session
            return result

    try:
        return trio.run(run_call)
    except NoSpaceError as error:
        raise UnavailableError(str(error)) from error

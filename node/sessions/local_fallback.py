"""Runs annotation and deletion calls in the daemon or, if no daemon is running, in this process."""

import time
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final, TypeVar, cast

from node.control.client import DaemonStartingError, NoDaemonError, ask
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
    from node.store import StoreBusyError

    home.check()
    secrets = None
    until = time.monotonic() + PATIENCE_S
    while True:
        try:
            return ask(home.path, call, asked)
        except DaemonStartingError:
            if time.monotonic() > until:
                raise
            time.sleep(RETRY_S)
            continue
        except NoDaemonError:
            secrets = secrets or _unlock(home, passphrase_file)
        try:
            return cast("_Result", _run_without_daemon(home, secrets, call.name, asked, register))
        except StoreBusyError as error:
            if time.monotonic() > until:
                raise UnavailableError(str(error)) from error
            time.sleep(RETRY_S)


def _unlock(home: Home, passphrase_file: str | None) -> "Secrets":
    from node.wallet.passphrases import unlock

    return unlock(home, passphrase_file)


def _run_without_daemon(
    home: Home, secrets: "Secrets", call: str, asked: Mapping[str, object], register: _Register
) -> dict[str, object]:
    import trio

    from node.control.server import ControlServer
    from node.sessions.deletions.api import DeletionApi
    from node.sessions.deletions.deletion import SessionDeleter
    from node.sessions.index.annotation_api import AnnotationApi, run_locally
    from node.sessions.index.annotations import Annotations
    from node.sessions.open_home import open_for_writing
    from pipeline.stores import NoSpaceError

    async def run_call() -> dict[str, object]:
        async with open_for_writing(home, home.config(), secrets) as opened:
            annotations = Annotations(opened.store, opened.chunks, secrets)
            control = ControlServer(home.path)  # only its table of handlers is used
            AnnotationApi(opened.store, annotations, wall_ms).register(control)
            DeletionApi(SessionDeleter(opened.library, annotations, wall_ms)).register(control)
            register(opened, annotations, control)
            return await run_locally(control.calls[call], asked)

    try:
        return trio.run(run_call)
    except NoSpaceError as error:
        raise UnavailableError(str(error)) from error

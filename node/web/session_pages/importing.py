"""The page that adds someone's playable bundle to the library."""

import tempfile
from typing import Annotated, Final
from urllib.parse import unquote

import trio
from fastapi import APIRouter, Query, Request
from fastapi.responses import Response

from node.exits import CheckFailedError, ErrorId, UnavailableError, explain_os_errors
from node.home.data_directory import Home
from node.proofs.importing import ImportRequest, ImportResult, import_bundle
from node.sessions.local import LocalSessions
from node.sessions.local_fallback import NodeCaller
from node.store.chunks.files import RESERVE_BYTES
from node.text.console import size
from node.text.value_parsers import line
from node.web.accounts import Scope
from node.web.auth import needs
from node.web.daemon_client import DaemonClientDep
from node.web.middleware import UPLOAD_PATH
from node.web.rendering import page, see_other
from node.web.request_log import NOT_LOGGED, add_log_details, logs
from pipeline.stores import free_bytes

router: Final = APIRouter(dependencies=[needs(Scope.OPERATE)])


@router.get(UPLOAD_PATH, dependencies=[NOT_LOGGED])
async def show_import(request: Request, ask: DaemonClientDep, length: Annotated[int, Query(ge=0)] = 0) -> Response:
    """Show the form, or fail if a file of this length cannot fit.

    The page asks before it sends a file, because a browser shows no response that comes in the middle of an upload.
    """
    if length:
        await ask.run_in_thread(_check_space, length)
    return page(request, "import.html")


def _check_space(home: Home, length: int) -> None:
    """Raise UnavailableError unless there is room for a file and for the recording in it."""
    if 2 * length + RESERVE_BYTES > free_bytes(home.path):
        raise UnavailableError(
            f"importing this file needs {size(2 * length)} of free space in {home.path}", ErrorId.DISK_FULL
        )
    left, limit = LocalSessions.of(home).open_chunks_with_quota().available_space()
    if length // 2 > left:  # half of an exhibit is its unencrypted video, which is not kept
        raise UnavailableError(
            f"a file of {size(length)} cannot fit into the {size(max(0, left))} that the {limit} leaves for recordings",
            ErrorId.DISK_FULL,
        )


@router.post(UPLOAD_PATH, dependencies=[logs("import")])
async def import_upload(request: Request, ask: DaemonClientDep) -> Response:
    """Import the file in the request's body, which may be far larger than the memory, and lead to its session."""
    await ask.run_in_thread(_check_space, int(request.headers.get("content-length", "0")))
    phrase = unquote(request.headers.get("x-passphrase", ""))
    folder = ask.home.path

    def passphrase() -> bytes:
        if not phrase:
            raise CheckFailedError("it has a passphrase: enter it", ErrorId.PASSPHRASE_WRONG)
        return line(phrase).encode()

    def run(home: Home, file: str) -> ImportResult:
        return import_bundle(NodeCaller(home, None), ImportRequest(file, passphrase, title="the file"))

    with explain_os_errors(f"{folder} cannot be written"), tempfile.TemporaryFile(dir=folder) as file:
        async for piece in request.stream():
            await trio.to_thread.run_sync(file.write, piece)
        await trio.to_thread.run_sync(file.flush)
        result = await ask.run_in_thread(run, f"/proc/self/fd/{file.fileno()}")
    session = result.intake.session.hex()
    add_log_details(request, session=session)
    warning = f"&warning={result.warning}" if result.warning else ""
    return see_other(f"/sessions/{session}?imported={result.intake.outcome}{warning}")

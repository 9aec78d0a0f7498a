"""A trial recording, with its own keys, data directory and display, so that nothing of the owner's is involved."""

import os
from contextlib import AsyncExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import trio

from node.exits import CheckFailedError
from node.home.data_directory import Home
from node.jobs.requests import is_headless_service
from node.sessions.export.verification import verify_session_or_bundle
from node.sessions.local import LocalSessions
from node.sessions.recording.record import record
from node.sessions.recording.request import RecordRequest
from node.virtual_desktops.x_server import virtual_display
from node.wallet.new_home import create_home
from pipeline.child import child
from pipeline.programs import python_command
from pipeline.sources.x11.display import NoDisplayError

SCREEN: Final = (1280, 720)


async def record_and_verify(encoder: str) -> str:
    """Record a second of the test card, verify it and remove it. Raises LucidError, OSError.

    Without a virtual display, random bytes are recorded instead, and the reason is returned.
    """
    no_display = ""
    async with AsyncExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory(prefix="lucid-")))
        secrets = create_home(home := Home(folder / "home"), None)
        try:
            if is_headless_service():
                raise NoDisplayError("the service's sandbox allows no virtual display")  # noqa: TRY301
            display = await stack.enter_async_context(virtual_display(*SCREEN))
        except NoDisplayError as error:
            no_display = str(error)
            (file := folder / "input").write_bytes(os.urandom(100_000))
            request = RecordRequest(input=str(file))
        else:
            await stack.enter_async_context(child(python_command("pipeline.sources.testcard", "--display", display)))
            request = RecordRequest(display=display, duration=1.0, encoder=encoder, audit=False)
        result = await record(home, secrets, request)
        checks = await trio.to_thread.run_sync(verify_session_or_bundle, result.session, LocalSessions.of(home))
    if not checks.verdict.valid:
        raise CheckFailedError(f"the recording is not valid: {checks.verdict.faults[0].reason}")
    if not result.complete:
        raise CheckFailedError("the recording ended early")
    return no_display

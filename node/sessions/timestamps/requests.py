"""Requesting timestamps with the settings of a data directory: during a recording, or as the `timestamps` action."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Final

import trio

from consensus.ids import SessionId
from node.exits import CommandError, UsageError, explain_os_errors
from node.home.data_directory import Home
from node.runtime.nursery import bare_nursery
from node.sessions.archive.links import ArchiveLinks
from node.sessions.deletions.queries import DELETIONS
from node.sessions.read_home import closed_session, open_for_reading, resolve_session
from node.sessions.timestamps.files import TimestampFiles
from node.sessions.timestamps.stamper import AuthorityClient, Stamper, StampingResult, pending_jobs
from node.transport.command_tor import CommandTor, open_command_tor

RETRIED_SESSIONS_MAX: Final = 20
"""The number of earlier sessions whose missing timestamps a recording requests."""
PROGRESS_S: Final = 0.5


@asynccontextmanager
async def open_stamper(home: Home, tor: CommandTor) -> AsyncIterator[Stamper]:
    """Run a Stamper for a recording, with the earlier sessions' missing timestamps queued."""
    stamper = _new_stamper(home, tor, is_for_recording=True)
    files = TimestampFiles(home.timestamps)
    is_remote = bool(home.config().store_at)
    # The records are read now, because this process cannot read a local store while its recorder writes to it.
    with suppress(CommandError, OSError), trio.move_on_after(1):
        read = partial(pending_jobs, home.records, files, RETRIED_SESSIONS_MAX)
        for job in await trio.to_thread.run_sync(read, abandon_on_cancel=is_remote):
            stamper.add(job)
    async with bare_nursery() as nursery:
        nursery.start_soon(stamper.run)
        yield stamper
        nursery.cancel_scope.cancel()


def stampable_session(home: Home, wanted: str) -> SessionId:
    """Return the ID of a session that is closed and not deleted. Raises CommandError."""
    with open_for_reading(home.records) as reader:
        session = closed_session(reader, resolve_session(reader, wanted)).opening.session
        if reader.get(DELETIONS, (session,)) is not None:
            raise UsageError(f"session {session.hex()[:12]} was deleted: name another one")
    return session


async def request_timestamps(
    home: Home, session: SessionId | None = None, on_progress: Callable[[int], None] = lambda _received: None
) -> StampingResult:
    """Request the timestamps that are missing, and those of `session`. Raises CommandError."""
    from node.sessions.timestamps.roots import load_roots  # slow to load

    config = home.config()
    if config.timestamp_roots:
        load_roots([config.timestamp_roots])  # report a bad file once, and before tor is started
    files = TimestampFiles(home.timestamps)
    with explain_os_errors(f"{files.path} cannot be written"):
        if session is not None:
            files.mark_pending(session)
            ArchiveLinks(home.archive).note_change(session)
        jobs = await trio.to_thread.run_sync(pending_jobs, home.records, files)
    async with open_command_tor(home, config) as tor, bare_nursery() as nursery:
        stamper = _new_stamper(home, tor)
        for job in jobs:
            stamper.add(job)
        stamper.close()
        nursery.start_soon(stamper.run)
        while not stamper.finished.is_set():
            on_progress(stamper.received)
            with trio.move_on_after(PROGRESS_S):
                await stamper.finished.wait()
    return stamper.result()


def _new_stamper(home: Home, tor: CommandTor, *, is_for_recording: bool = False) -> Stamper:
    config = home.config()
    client = AuthorityClient(tor.exit_socks, config.timestamp_roots)
    files = TimestampFiles(home.timestamps, lambda: config)
    return Stamper(files, config.timestamp_authorities.split(), client, is_for_recording=is_for_recording)

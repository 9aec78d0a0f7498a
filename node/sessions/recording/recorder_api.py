"""The recorder's record sink. The process that holds the store writes each record durably before the call returns.

    recorder ──→ HomeLedger ─┬═ keep_opening, keep_chunk, keep_head, keep_manifest ══→ daemon ─┬→ keep
                             └─ without a daemon: the store is opened for this one commit ─────┘

This lets recorders and commands run side by side, and the daemon start and stop meanwhile. A failed write is retried
briefly. After that the record is queued next to the journals (see `spool`) and recording continues. Queued
records are retried, in order, before the next record. A record that was stored but not acknowledged is sent again;
writing the same bytes to the same key succeeds.
"""

import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, Final

import trio

from consensus.ids import SessionId
from consensus.records import pack
from node.control.client import DaemonUnresponsiveError, NoDaemonError, ask
from node.control.server import ControlServer, Request
from node.exits import CommandError, UnavailableError, UsageError
from node.home.data_directory import Home
from node.sessions.calls import KEEP_CHUNK, KEEP_HEAD, KEEP_MANIFEST, KEEP_OPENING, KeepArguments, KeepResult
from node.sessions.open_home import open_store
from node.sessions.recording.spool import SpooledRecord, append_to_spool, read_spool, remove_spool, store_record
from node.sessions.records import Row
from node.store import Store, StoreBusyError
from pipeline.proofs.manifest import Chunk, GapNote, Signed
from pipeline.stores import NoSpaceError

PATIENCE_S: Final = 10
HURRIED_S: Final = 1.0
"""The daemon's response timeout while records are already queued, short so as not to delay the recorder."""
RETRY_S: Final = 0.5


@dataclass(frozen=True, slots=True)
class HomeLedger:
    """The record sink of one session in a data directory."""

    home: Home
    session: SessionId
    _turn: trio.Lock = field(default_factory=trio.Lock)
    notify: Callable[[str], None] = lambda _sentence: None
    """Called with a message when records start to queue, and when the queue is empty again."""
    _waiting: deque[SpooledRecord] = field(default_factory=deque)

    def __post_init__(self) -> None:
        self._waiting.extend(read_spool(self.home.journals.of(self.session)))

    async def opened(self, opening: Signed) -> None:
        """Store the opening record."""
        await self._keep(KEEP_OPENING.name, pack(opening))

    async def sealed(self, chunk: Chunk, gaps: Sequence[GapNote]) -> None:
        """Store a chunk record."""
        await self._keep(KEEP_CHUNK.name, pack(Row(chunk, tuple(gaps))))

    async def headed(self, head: Signed) -> None:
        """Store a signed head."""
        await self._keep(KEEP_HEAD.name, pack(head))

    async def closed(self, manifest: Signed) -> None:
        """Store the manifest."""
        await self._keep(KEEP_MANIFEST.name, pack(manifest))

    async def _keep(self, call: str, record: bytes) -> None:
        spooled = SpooledRecord(call, record)
        folder = self.home.journals.ensure(self.session)
        async with self._turn:  # LMDB allows a process to open a store only once at a time
            have_waited = bool(self._waiting)
            why = None
            while self._waiting and why is None:
                if (why := await self._deliver(self._waiting[0], hurried=True)) is None:
                    self._waiting.popleft()
            if why is None:
                why = await self._deliver(spooled, hurried=have_waited)
            if why is not None:
                append_to_spool(folder, spooled)
                self._waiting.append(spooled)
                if not have_waited:
                    self.notify(f"recording continues without the node ({why}); the records are queued in {folder}")
            elif have_waited:
                remove_spool(folder)
                self.notify("the node has received the queued records of this session")

    async def _deliver(self, spooled: SpooledRecord, *, hurried: bool) -> str | None:
        """Deliver a record to the store. Return None, or the reason it is unavailable. Raises OSError on rejection."""
        until = time.monotonic() + (0 if hurried else PATIENCE_S)
        while True:
            try:
                await self._write(spooled, HURRIED_S if hurried else None)
            except (StoreBusyError, UnavailableError, TimeoutError) as error:
                if isinstance(error, DaemonUnresponsiveError) or time.monotonic() >= until:
                    return str(error)
                await trio.sleep(RETRY_S)
            except CommandError as error:
                raise OSError(f"a record of this session was rejected: {error}") from error
            else:
                return None

    async def _write(self, spooled: SpooledRecord, patience_s: float | None) -> None:
        args = {"session": self.session.hex(), "record": spooled.record.hex()}
        try:
            await trio.to_thread.run_sync(_send, self.home.path, spooled.call, args, patience_s)
        except NoDaemonError:
            async with open_store(self.home) as store:
                await store_record(store, self.session, *spooled)


def _send(home: Path, call: str, args: Mapping[str, Any], patience_s: float | None) -> None:
    ask(home, call, args, patience_s=patience_s)


class RecorderApi:
    """The daemon's handlers for a recorder's records. `kept` is called after each new record."""

    def __init__(self, store: Store, kept: Callable[[SessionId], None]) -> None:
        self._store = store
        self._kept = kept

    def register(self, control: ControlServer) -> None:
        for call in (KEEP_OPENING, KEEP_CHUNK, KEEP_HEAD, KEEP_MANIFEST):
            control.register(call, partial(self._keep, call.name))

    async def _keep(self, call: str, request: Request[KeepArguments]) -> KeepResult:
        session, record = _record(request)
        try:
            is_new = await store_record(self._store, session, call, record)
        except (NoSpaceError, OSError) as error:
            raise UnavailableError(str(error)) from error
        if is_new:
            self._kept(session)
        return {"kept": "now" if is_new else "before"}


def _record(request: Request[KeepArguments]) -> tuple[SessionId, bytes]:
    try:
        return SessionId(bytes.fromhex(request.args["session"])), bytes.fromhex(request.args["record"])
    except ValueError:
        raise UsageError("the arguments session and record must be in hex") from None

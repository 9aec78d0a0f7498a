"""The daemon's watch over sessions that are being recorded: it closes those whose recorder has died."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

import trio

from consensus.encoding import MalformedError
from consensus.ids import Millis, SessionId
from node.exits import UnavailableError
from node.files.failures import clear_failure, report_failure
from node.runtime.log import EventLog
from node.sessions.library import SessionLibrary, close_one, import_spools
from node.sessions.recording.journal_lock import is_recording
from node.sessions.records import load_one

_UNCLOSED: Final = "open-session"


class OpenSessions:
    """The sessions without a manifest. `on_records` is called when this class has stored records of a session."""

    def __init__(
        self,
        library: SessionLibrary,
        now: Callable[[], Millis],
        on_records: Callable[[SessionId], None],
        log: EventLog,
    ) -> None:
        self._library = library
        self._now = now
        self._on_records = on_records
        self._log = log
        self._resumed = trio.Event()
        self._checking = trio.Lock()
        self._open: dict[SessionId, None] = {}
        """The sessions that were open at the last check."""
        self._root = library.journals.path.parent
        clear_failure(self._root, _UNCLOSED)  # each daemon tries again
        self.unclosable = set[SessionId]()
        """The sessions that were reported as damaged or impossible to close; they wait for the next start."""

    def watch(self, session: SessionId) -> None:
        """Include a session in the checks until it is closed."""
        if self._library.store.peek("manifests", (session,)) is None:
            self._open[session] = None
        else:
            self._open.pop(session, None)

    def resume(self, session: SessionId) -> None:
        """Check a session of an earlier run now, if it is open."""
        if self._library.store.peek("manifests", (session,)) is None and session not in self._open:
            self.watch(session)
            self._resumed.set()

    async def run(self) -> None:
        """Check the sessions of an earlier run as they are resumed, until cancelled."""
        while True:
            self._resumed = trio.Event()
            await self.check()
            await self._resumed.wait()

    async def check(self) -> None:
        """Import spooled records, and close abandoned sessions."""
        async with self._checking:
            for session in await import_spools(self._library.journals, self._library.store, self._library.admin_log):
                self.watch(session)
                self._on_records(session)
            for session in [*self._open]:
                if await self._library.store.get("manifests", (session,)) is not None:
                    self._open.pop(session, None)
                elif not is_recording(self._library.journals.of(session)):
                    with self.logging_damage(session):
                        await self._close(session)

    @contextmanager
    def logging_damage(self, session: SessionId) -> Iterator[None]:
        """Log damaged records of one session, so that they do not stop work on the others."""
        try:
            yield
        except MalformedError as problem:
            self._give_up(session)
            self._log.warning(
                "session.damaged", session=session, reason=problem, mend="`lucid-node verify SESSION` shows details"
            )

    def _give_up(self, session: SessionId) -> None:
        self._open.pop(session, None)
        self.unclosable.add(session)

    async def _close(self, session: SessionId) -> None:
        kept = await load_one(self._library.store, session)
        assert kept is not None
        try:
            manifest = await close_one(self._library, kept, self._now)
        except UnavailableError as problem:
            self._log.warning("session.unclosed", session=session, reason=problem)
            remedy = "restart the node to try again"
            report_failure(self._root, _UNCLOSED, f"session {session.hex()[:8]} cannot be closed ({problem}): {remedy}")
            self._give_up(session)
            return
        self._log.warning("session.interrupted", session=session, chunks=manifest.chunk_count)
        self._on_records(session)

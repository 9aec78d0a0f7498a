"""The `store.retention` setting: closed sessions older than the limit are deleted after one day's notice.

    table   key       value
    due     session   the time when it was first seen to be due, and the setting at that time: 8 bytes each

A new or shorter setting, or a clock that jumps ahead, therefore deletes nothing immediately. `status`, `sessions` and
the log show the notice, and the owner has a day to set a legal hold or correct the setting. A legal hold retains a
session regardless of its age, and so does an archive that is still waiting for it. The notice asks each archive to
check its copy once more. A paired device first tries to hear the holds of the others.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple, cast

import trio

from consensus.encoding import MalformedError
from consensus.ids import Millis, SessionId
from consensus.records import unpack
from node.exits import CheckFailedError
from node.home.data_directory import Home
from node.sessions import summaries
from node.sessions.clock_floor import clock_behind
from node.sessions.deletions.age import NOTICE_MS, notice_row, notice_start, session_end
from node.sessions.deletions.deletion import SessionDeleter
from node.sessions.deletions.queries import DELETIONS, DUE
from node.sessions.records import HOLDS, UNKNOWN_TIME, WRITTEN, Row, written_row
from node.store import Delete, Put
from pipeline.proofs.deletion import Cause
from pipeline.proofs.wording import EXPIRED

_UNDATED: Final = UNKNOWN_TIME.to_bytes(8, "big")


class RetentionResult(NamedTuple):
    """The result of applying the retention policy."""

    deleted: list[SessionId]
    coming: list[SessionId]
    """The sessions in their notice period."""


class Retention:
    """The retention policy of an open data directory. `setting` returns the maximum age in seconds (0: none).

    With `home`, the clock is checked against it before it dates a session.
    """

    def __init__(
        self,
        deletions: SessionDeleter,
        setting: Callable[[], float],
        now: Callable[[], Millis],
        home: Home | None = None,
    ) -> None:
        self._home = home
        self._deletions = deletions
        self._setting = setting
        self._now = now
        self._applying = trio.Lock()

    async def apply(self) -> RetentionResult:
        """Delete the sessions whose notice has expired, and start the notice for newly due ones.

        This reads a row for each old session.
        """
        async with self._applying:
            return await self._apply()

    async def _apply(self) -> RetentionResult:
        store = self._deletions.library.store
        undelivered = await trio.to_thread.run_sync(self._deletions.library.links.undelivered)
        age = round(self._setting() * 1000)
        await self._date([cast(bytes, key[0]) async for key, row in store.scan(WRITTEN) if row == _UNDATED])
        result = RetentionResult([], [])
        due = set[SessionId]()
        if age:
            async for key, _ in store.scan(summaries.TABLE):
                if int(key[0]) + age > self._now():
                    break
                session = SessionId(bytes(key[1]))  # type: ignore[arg-type]
                is_exempt = session in undelivered or await self._is_exempt(session)
                ended = None if is_exempt else await self._end_time(session)
                if ended is not None and ended + age <= self._now():
                    due.add(session)
                    await self._process_due(session, age, result)
        if result.deleted:
            await self._deletions.finish()
        over = [Delete(DUE, key) async for key, _ in store.scan(DUE) if key[0] not in due or key[0] in result.deleted]
        if over:
            await store.commit(over)
        return result

    async def _date(self, sessions: Sequence[bytes]) -> None:
        """Count the age of sessions from now, unless the clock is still behind."""
        now = self._now()
        if not sessions:
            return
        if self._home is None or await trio.to_thread.run_sync(clock_behind, self._home, now) is None:
            await self._deletions.library.store.commit([written_row(SessionId(session), now) for session in sessions])

    async def _process_due(self, session: SessionId, age: int, result: RetentionResult) -> None:
        store = self._deletions.library.store
        now = self._now()
        noticed = notice_start(await store.get(DUE, (session,)), age)
        if noticed is None or noticed > now:
            await trio.to_thread.run_sync(self._deletions.library.links.ask_archives, session)
            await store.commit([Put(DUE, (session,), notice_row(now, age))])
            result.coming.append(session)
        elif noticed + NOTICE_MS > now or not await self._deletions.may_delete_automatically():
            result.coming.append(session)
        else:
            with suppress(CheckFailedError):  # a legal hold was set concurrently
                await self._deletions.commit(session, Cause.RETENTION, str(EXPIRED(age)))
                result.deleted.append(session)

    async def _end_time(self, session: SessionId) -> int | None:
        """Return the time from which a session's age counts, or None if it is not closed or has no true date yet.

        If its records cannot rule out a wrong clock, the time of its files is the only evidence left. That is stored
        once, and can only postpone the deletion.
        """
        store = self._deletions.library.store
        manifest = await store.get("manifests", (session,))
        end = session_end(manifest, await store.get(WRITTEN, (session,)))
        if end is not None and not end.is_certain:
            row = written_row(session, await self._last_write_time(session))
            await store.commit([row])
            end = session_end(manifest, row.value)
        if end is not None and end.awaits_clock:
            await self._date([session])
            return None
        return None if end is None else end.at

    async def _last_write_time(self, session: SessionId) -> int:
        library = self._deletions.library
        written = 0
        async for _, value in library.store.scan("chunks", (session,)):
            with suppress(FileNotFoundError, MalformedError):
                written = max(written, int(library.chunks.write_time(unpack(Row, value).chunk.file) * 1000))
        return written

    async def _is_exempt(self, session: SessionId) -> bool:
        store = self._deletions.library.store
        return await store.get(DELETIONS, (session,)) is not None or await store.get(HOLDS, (session,)) is not None

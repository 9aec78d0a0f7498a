"""Requesting timestamps in the background, so that no authority can delay or end a recording.

recorder ──→ StampingLedger ──→ the real ledger
└─ Stamper.add ──→ one task for each authority ──→ TimestampFiles
"""

import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NamedTuple
from urllib.parse import urlsplit

import trio

from consensus.encoding import MalformedError
from consensus.ids import SessionId
from consensus.records import pack, unpack
from node.exits import reason
from node.home.layout import RecordPaths
from node.net.endpoints import Endpoint
from node.sessions.deletions.authority import own_deletion
from node.sessions.read_home import open_for_reading
from node.sessions.timestamps.files import TimestampFiles
from pipeline.proofs.manifest import Chunk, GapNote, Head, Signed, open_opening
from pipeline.proofs.timestamps import MANIFEST, OPENING, RecordKind, Subject
from pipeline.session import HEAD_SECONDS
from pipeline.stores import Ledger

HEAD_INTERVAL_S: Final = 600
RETRY_S: Final = 60
REQUEST_TIMEOUT_S: Final = 60
PAUSES_S: Final = {"timestamp.sectigo.com": 15}
"""The time that an authority asks scripts to leave between requests, by its host."""


class StampJob(NamedTuple):
    """A signed record that needs a timestamp from each authority."""

    session: SessionId
    subject: Subject
    record: bytes
    is_backlog: bool = False
    """Whether the record was read from the store, and not passed on by a recorder."""


Request = Callable[[str, bytes], Awaitable[bytes]]
"""Returns the verified response of the authority at a URL for a record."""


@dataclass(frozen=True, slots=True)
class AuthorityClient:
    """A `Request` over HTTP. `socks` is awaited only for an authority that is not on this machine."""

    socks: Callable[[], Awaitable[Endpoint]]
    roots_file: str

    async def __call__(self, url: str, record: bytes) -> bytes:
        """Return the authority's verified response. Raises CommandError, TimeoutError."""
        from node.tor.http import is_loopback

        with trio.move_on_after(REQUEST_TIMEOUT_S):
            socks = None if is_loopback(urlsplit(url).hostname or "") else await self.socks()
            return await trio.to_thread.run_sync(self._request, url, record, socks, abandon_on_cancel=True)
        raise TimeoutError(f"no response within {REQUEST_TIMEOUT_S} s")

    def _request(self, url: str, record: bytes, socks: Endpoint | None) -> bytes:
        from node.sessions.timestamps.authority import request_token  # slow, so it is imported in this thread

        return request_token(url, record, socks, self.roots_file, REQUEST_TIMEOUT_S)


@dataclass(frozen=True, slots=True)
class StampingResult:
    """The outcome of a Stamper's requests."""

    received: int
    waiting: Sequence[str]
    """The authorities from which a timestamp is still missing."""
    failures: Mapping[str, str]
    """The reason for which an authority's latest request failed, by its URL."""


class Stamper:
    """A queue of records for each authority, and the tasks that work through them."""

    def __init__(
        self, files: TimestampFiles, urls: Sequence[str], request: Request, *, is_for_recording: bool = False
    ) -> None:
        self._files = files
        self._request = request
        self._queues = {url: list[StampJob]() for url in urls}
        self._wake = {url: trio.Event() for url in urls}
        self._is_closing = False
        self._is_for_recording = is_for_recording
        self._has_begun = False
        self._closed_sessions = set[SessionId]()
        self._not_before = dict.fromkeys(urls, -math.inf)
        self.finished = trio.Event()
        """Set when `run` has returned."""
        self.received = 0
        self.failures = dict[str, str]()
        """The reason for which an authority's latest request failed, by its URL."""

    async def begin(self, session: SessionId) -> None:
        """Note that a new session needs timestamps, so that they are requested even after a crash."""
        with suppress(OSError):  # storing its tokens then fails too, which is reported
            await trio.to_thread.run_sync(self._files.mark_pending, session)

    def add(self, job: StampJob) -> None:
        """Queue a record ahead of the older ones. It replaces a waiting head of its session, which it covers."""
        self._has_begun |= not job.is_backlog
        if job.subject == MANIFEST:
            self._closed_sessions.add(job.session)
        for url, queue in self._queues.items():
            queue[:] = [job, *(old for old in queue if not _is_replaced(old, job))]
            self._wake[url].set()

    def close(self) -> None:
        """Make `run` return once each authority has stamped everything, or has failed once more."""
        self._is_closing = True
        for event in self._wake.values():
            event.set()

    @property
    def waiting(self) -> list[str]:
        """The authorities from which a timestamp is still missing."""
        return [url for url, queue in self._queues.items() if queue]

    def result(self) -> StampingResult:
        """Return the outcome so far."""
        return StampingResult(self.received, self.waiting, dict(self.failures))

    def wrap(self, ledger: Ledger, session: SessionId) -> Ledger:
        """Return a record sink that writes to `ledger`, and requests timestamps for the records."""
        return StampingLedger(ledger, session, self)

    async def run(self) -> None:
        """Request timestamps until `close` is called. Failures are kept in `failures`, and never raised."""
        async with trio.open_nursery() as nursery:
            for url in self._queues:
                nursery.start_soon(self._serve, url)
        self.finished.set()

    async def _serve(self, url: str) -> None:
        while True:
            self._wake[url] = trio.Event()
            is_last = self._is_closing
            try:
                await self._drain(url)
            except Exception as error:
                self.failures[url] = reason(error) if isinstance(error, OSError) and error.errno else str(error)
            if is_last:
                return
            if not self._is_closing:
                with trio.move_on_after(RETRY_S):
                    await self._wake[url].wait()

    async def _drain(self, url: str) -> None:
        queue = self._queues[url]
        pause_s = PAUSES_S.get(urlsplit(url).hostname or "", 0)
        while queue:
            job = queue[0]
            if await trio.to_thread.run_sync(self._is_needed, url, job):
                if pause_s and job.is_backlog and self._is_for_recording and (self._is_closing or not self._has_begun):
                    # Earlier sessions must hold up neither the opening's timestamp nor the end of the command.
                    self.failures[url] = f"it takes one request every {pause_s} s, and earlier sessions are waiting"
                    return
                if trio.current_time() < self._not_before[url]:
                    with trio.move_on_at(self._not_before[url]):
                        await self._wake[url].wait()
                    self._wake[url] = trio.Event()
                    continue  # a newer record may be first by now
                await self._stamp(url, job, pause_s)
            with suppress(ValueError):  # a newer record may have replaced it
                queue.remove(job)
            self.failures.pop(url, None)
            self._clear_if_complete(job.session)

    def _is_needed(self, url: str, job: StampJob) -> bool:
        if job.is_backlog:
            if not self._files.is_pending(job.session):
                return False  # it has been deleted, or another process has completed it
            if job.subject.kind is RecordKind.HEAD and not self._files.file(job.session, job.subject, url).exists():
                return False
        return not self._files.has(job.session, job.subject, url, job.record)

    async def _stamp(self, url: str, job: StampJob, pause_s: int) -> None:
        try:
            response = await self._request(url, job.record)
        finally:
            self._not_before[url] = trio.current_time() + pause_s
        await trio.to_thread.run_sync(self._files.add, job.session, job.subject, url, job.record, response)
        self.received += 1

    def _clear_if_complete(self, session: SessionId) -> None:
        is_waiting = any(job.session == session for queue in self._queues.values() for job in queue)
        if session in self._closed_sessions and not is_waiting:
            self._files.clear_pending(session)


def _is_replaced(old: StampJob, new: StampJob) -> bool:
    return old.session == new.session and old.subject.kind is RecordKind.HEAD and not old.is_backlog


def pending_jobs(records: RecordPaths, files: TimestampFiles, most: int | None = None) -> list[StampJob]:
    """Return the records of the newest pending sessions, to be added in this order. Raises CommandError, OSError.

    A head is requested only to replace a damaged token: its late timestamp proves no more than the manifest's. Blocks.
    """
    jobs = list[StampJob]()
    if not (sessions := files.pending()):
        return jobs
    with open_for_reading(records) as reader:
        starts = dict[SessionId, int]()
        for session in sessions:
            if own_deletion(reader.get, session) is not None:
                files.remove(session)
            elif (opening := reader.get("sessions", (session,))) is not None:
                with suppress(MalformedError):  # a damaged session stays pending, and must not stop a recording
                    starts[session] = open_opening(unpack(Signed, opening)).started
        newest = sorted(starts, key=starts.__getitem__, reverse=True)[:most]
        for session in reversed(newest):
            rows = {head: reader.get("heads", (session, head.number)) for head in files.stamped_heads(session)}
            rows[OPENING] = reader.get("sessions", (session,))
            rows[MANIFEST] = reader.get("manifests", (session,))
            jobs += [StampJob(session, subject, row, is_backlog=True) for subject, row in rows.items() if row]
    return jobs


class StampingLedger:
    """A record sink that queues a session's records for timestamps once `inner` has stored them."""

    def __init__(self, inner: Ledger, session: SessionId, stamper: Stamper) -> None:
        self.inner = inner
        self.session = session
        self.stamper = stamper
        self._queued_at = 0.0

    async def opened(self, opening: Signed) -> None:
        """Store and queue the opening."""
        await self.inner.opened(opening)
        await self.stamper.begin(self.session)
        self._queue(OPENING, opening)

    async def sealed(self, chunk: Chunk, gaps: Sequence[GapNote]) -> None:
        """Store a chunk record."""
        await self.inner.sealed(chunk, gaps)

    async def headed(self, head: Signed) -> None:
        """Store a head, and queue it if it is the one nearest to the end of the interval."""
        await self.inner.headed(head)
        if trio.current_time() - self._queued_at >= HEAD_INTERVAL_S - HEAD_SECONDS / 2:
            self._queue(Subject(RecordKind.HEAD, unpack(Head, head.body).number), head)

    async def closed(self, manifest: Signed) -> None:
        """Store and queue the manifest."""
        await self.inner.closed(manifest)
        self._queue(MANIFEST, manifest)

    def _queue(self, subject: Subject, record: Signed) -> None:
        self._queued_at = trio.current_time()
        self.stamper.add(StampJob(self.session, subject, pack(record)))

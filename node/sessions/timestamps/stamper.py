"""Requesting timestamps in the background, so that no authority can delay or end a recording.

recorder ──→ StampingLedger ──→ the real ledger
└─ Stamper.add ──→ one task for each authority ──→ TimestampFiles
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NamedTuple
from urllib.parse import urlsplit

import trio

from consensus.ids import SessionId
from consensus.records import pack, unpack
from node.exits import reason
from node.home.layout import RecordPaths
from node.net.endpoints import Endpoint
from node.sessions.deletions.queries import DELETIONS
from node.sessions.read_home import open_for_reading
from node.sessions.timestamps.files import TimestampFiles
from pipeline.proofs.manifest import Chunk, GapNote, Head, Signed
from pipeline.proofs.timestamps import MANIFEST, OPENING, RecordKind, Subject
from pipeline.session import HEAD_SECONDS
from pipeline.stores import Ledger

HEAD_INTERVAL_S: Final = 600
RETRY_S: Final = 60
REQUEST_TIMEOUT_S: Final = 60


class StampJob(NamedTuple):
    """A signed record that needs a timestamp from each authority."""

    session: SessionId
    subject: Subject
    record: bytes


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

    def __init__(self, files: TimestampFiles, urls: Sequence[str], request: Request) -> None:
        self._files = files
        self._request = request
        self._queues = {url: list[StampJob]() for url in urls}
        self._wake = {url: trio.Event() for url in urls}
        self._is_closing = False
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
        queue = self._queues[url]
        while True:
            self._wake[url] = trio.Event()
            is_last = self._is_closing
            try:
                while queue:
                    job = queue[0]
                    await self._stamp(url, job)
                    with suppress(ValueError):  # a newer record may have replaced it
                        queue.remove(job)
                    self.failures.pop(url, None)
            except Exception as error:
                self.failures[url] = reason(error) if isinstance(error, OSError) and error.errno else str(error)
            if is_last:
                return
            with trio.move_on_after(RETRY_S):
                await self._wake[url].wait()

    async def _stamp(self, url: str, job: StampJob) -> None:
        if not self._files.has(job.session, job.subject, url):
            response = await self._request(url, job.record)
            await trio.to_thread.run_sync(self._files.add, job.session, job.subject, url, response)
            self.received += 1
        if all(self._files.has(job.session, end, other) for end in (OPENING, MANIFEST) for other in self._queues):
            self._files.clear_pending(job.session)


def _is_replaced(old: StampJob, new: StampJob) -> bool:
    return old.session == new.session and old.subject.kind is RecordKind.HEAD


def pending_jobs(records: RecordPaths, files: TimestampFiles, sessions: Sequence[SessionId]) -> list[StampJob]:
    """Return the openings and manifests of sessions, to be added in this order. Blocks; raises CommandError, OSError.

    A missed head is not among them: a late timestamp of it would prove nothing that the manifest's does not.
    """
    jobs = list[StampJob]()
    if not sessions:
        return jobs
    with open_for_reading(records) as reader:
        for session in reversed(sessions):
            if reader.get(DELETIONS, (session,)) is not None:
                files.remove(session)
                continue
            for subject, table in ((OPENING, "sessions"), (MANIFEST, "manifests")):
                if (record := reader.get(table, (session,))) is not None:
                    jobs.append(StampJob(session, subject, record))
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

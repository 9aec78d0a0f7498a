"""Adds closed sessions to the search index, newest first. An interrupted run is resumed by the next."""

import json
import os
import signal
import sys
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, NamedTuple

import trio

from consensus.encoding import MalformedError
from consensus.errors import LucidError
from consensus.ids import SessionId
from node.exits import DONE, UNAVAILABLE, CommandError, explain_os_errors
from node.files.failures import clear_failure, report_failure, reporting_failure
from node.files.file_lock import open_lock, try_lock
from node.home.data_directory import Home
from node.runtime.log import EventLog
from node.runtime.nursery import bare_nursery
from node.search.index_files import INDEXING, IndexedSession, SearchEntry, SearchIndexFiles, encode_part
from node.search.languages import ocr_state, reading_order
from node.search.matching import FOLDING
from node.sessions.deletions.queries import DELETIONS
from node.sessions.export.playback import Recording
from node.sessions.read_home import closed_session, open_for_reading
from node.sessions.received.secret import secret_of
from node.sessions.recording.journal_lock import is_recording
from node.sessions.records import sessions
from node.sessions.storage.tiers import chunks_of
from node.store.reading import has_store
from node.text.console import clock
from node.wallet.child_keys import receive_keys
from node.wallet.vault import Secrets
from pipeline.child import Child
from pipeline.child_channel import connected_child
from pipeline.child_messages import ScreenText
from pipeline.linux_calls import memfd_create
from pipeline.programs import enter, exit_reason, python_command
from pipeline.proofs.manifest import first_frame_time
from pipeline.sealing.restore import DamagedChunkError
from pipeline.stream import Stream
from pipeline.video.fmp4 import MalformedVideoError

PART_CHARACTERS: Final = 64_000
PART_MS: Final = 300_000
"""A part is stored when it has this much text or covers this much video, so an interruption loses no more."""
SHARE_WHILE_RECORDING: Final = 0.1
"""The share of one core during a recording. It is not zero, because some machines record around the clock."""
SHARE_WITHOUT_PRIORITY: Final = 0.5
"""The share of one core in a sandbox that forbids lowering the priority, as the systemd service does."""
_NICENESS: Final = 10
REPEAT_MS: Final = 60_000
"""The same text is indexed at most once in this time, because focus changes and opened files repeat constantly."""
_FIELDS: Final[Mapping[str, tuple[tuple[str, str], ...]]] = {
    # By kind of event: the kind of each entry, and the field that holds its text.
    "focus": (("application", "class"), ("window", "title")),
    "program": (("application", "name"),),
    "file": (("file", "path"),),
    **dict.fromkeys(("upload", "download", "refused", "paste", "copy"), (("file", "name"),)),
    "chat": (("chat", "text"),),
}
_RUN_S: Final = 0.05
"""How long the process runs at a time while its share is limited. It is shorter than the interval between frames."""
_CHECK_S: Final = 0.5


class ScreenReadingError(LucidError):
    """The process that reads a video has failed."""


async def read_screen(
    mp4: Iterable[bytes],
    start_ms: int,
    languages: str,
    cpu_share: Callable[[], float],
    on_text: Callable[[int, str], None],
) -> None:
    """Call `on_text` with the time and the new text of each frame that is examined. Raises ScreenReadingError."""
    video, feed = map(trio.lowlevel.FdStream, os.pipe())
    with closing(video), closing(feed), os.fdopen(memfd_create("messages"), "w+b") as messages:
        program = python_command("pipeline.video.screen_text", video.fileno(), start_ms, "+".join(languages.split()))
        command = ["env", "OMP_THREAD_LIMIT=1", "OPENBLAS_NUM_THREADS=1", *program]
        os.set_blocking(video.fileno(), True)
        async with connected_child(command, stderr=messages.fileno(), pass_fds=(video.fileno(),)) as (running, channel):
            video.close()
            async with bare_nursery() as nursery:
                nursery.start_soon(_feed, mp4, feed)
                nursery.start_soon(_throttle, running, cpu_share)
                while reading := await channel.receive(ScreenText):
                    on_text(*reading)
                status = await running.wait()
                nursery.cancel_scope.cancel()
        if status:
            messages.seek(0)
            raise ScreenReadingError(exit_reason(status, messages.read(), "the decoder"))


async def _feed(mp4: Iterable[bytes], feed: trio.lowlevel.FdStream) -> None:
    with suppress(trio.BrokenResourceError):  # the exit status explains a broken pipe
        for part in mp4:
            await feed.send_all(part)
    feed.close()


async def _throttle(running: Child, cpu_share: Callable[[], float]) -> None:
    """Stop the process for most of the time while its share is below 1.

    A low priority is not enough: it counts only within one control group, and a recorder is often in another.
    """
    while True:
        share = cpu_share()
        await trio.sleep(_CHECK_S if share == 1 else _RUN_S)
        if share < 1:
            running.signal(signal.SIGSTOP)
            await trio.sleep(_RUN_S / share - _RUN_S)
            running.signal(signal.SIGCONT)


def audit_entries(chunks: Iterable[bytes], zero: int) -> Iterator[SearchEntry]:
    """Yield the entries of a trail in order. Their positions count from the time `zero`."""
    names = dict[str, str]()
    indexed_at = dict[tuple[str, ...], int]()
    for event in _events(chunks):
        ms = max(0, event["t"] - zero)
        guest = "" if event.get("node") in {None, "owner"} else event["node"]
        if event["k"] == "name":
            names[guest] = event["name"]
        texts = [(kind, event[field]) for kind, field in _FIELDS.get(event["k"], ()) if event.get(field)]
        for kind, text in [("guest", "")] if event["k"] in {"guest", "name"} else texts:
            entry = SearchEntry(ms, kind, text, guest, names.get(guest, ""))
            if ms - indexed_at.get(entry[1:], -REPEAT_MS) >= REPEAT_MS:
                indexed_at[entry[1:]] = ms
                yield entry


def _events(chunks: Iterable[bytes]) -> Iterator[dict[str, Any]]:
    rest = b""
    for chunk in chunks:
        *lines, rest = (rest + chunk).split(b"\n")
        for line in lines:
            try:
                yield json.loads(line)
            except ValueError:
                continue  # a crash can cut a line short, and the manifest lists that gap


class IndexingOutcome(NamedTuple):
    """The result of one run."""

    indexed: int
    problems: list[str]
    """Why sessions are still incomplete."""


class SearchIndexer:
    """The indexer of one data directory. `report` receives a line of progress."""

    def __init__(
        self, home: Home, secrets: Secrets, report: Callable[[str], None] = lambda _line: None, cpu_share: float = 1
    ) -> None:
        self._home = home
        self._secrets = secrets
        self._report = report
        self._usual_share = cpu_share
        self._files = SearchIndexFiles(home.search, secrets.masters)

    async def run(self, *, rebuild: bool = False) -> IndexingOutcome:
        """Index the sessions that need it, after any other indexer has finished. Raises CommandError."""
        with explain_os_errors("the search index cannot be written"):
            async with self._lock():
                if rebuild:
                    self._home.search.remove_all()
                outcome = await self._index_all()
        clear_failure(self._home.path, INDEXING)
        return outcome

    @asynccontextmanager
    async def _lock(self) -> AsyncIterator[None]:
        with open(open_lock(self._home.search_lock, create=True), "wb") as lock:
            while not try_lock(lock.fileno()):
                self._report(f"Waiting for another indexer; sessions so far: {len(self._home.search.sessions()):,}")
                await trio.sleep(1)
            yield

    async def _index_all(self) -> IndexingOutcome:
        setting = self._home.config().search_languages
        ocr = ocr_state(setting)
        languages = [] if ocr.problem else reading_order(setting, ocr.languages)
        pending = self._pending(languages)
        indexed = 0
        problems = []
        for number, session in enumerate(pending, 1):
            if not self._home.config().search_index:
                break
            title = f"Indexing session {session.hex()[:12]} ({number:,} of {len(pending):,})"
            self._report(title)
            try:
                summary = await self._index(session, languages, title)
            except FileNotFoundError:
                if self._home.search.of(session).exists():
                    raise
                continue  # its index was removed meanwhile, with the session or the setting
            if summary.problem:
                problems.append(f"session {session.hex()[:12]} is not fully indexed: {summary.problem}")
            elif summary.is_finished:
                indexed += 1
        if ocr.problem:
            problems.append(f"on-screen text is not indexed, because {ocr.problem}")
        return IndexingOutcome(indexed, problems)

    def _pending(self, languages: list[str]) -> list[SessionId]:
        """Return the closed sessions whose index is incomplete, and remove the index of all that no longer exist."""
        closed = list[SessionId]()
        if has_store(self._home.store):
            with open_for_reading(self._home.records) as reader:
                closed = [
                    session
                    for session in reversed(sessions(reader))
                    if reader.get("manifests", (session,)) is not None and reader.get(DELETIONS, (session,)) is None
                ]
        for session in self._home.search.sessions().difference(closed):
            self._home.search.remove(session)
        summaries = ((session, self._current_summary(session)) for session in closed)
        return [session for session, summary in summaries if not summary.is_finished or summary.lacks(languages)]

    def _current_summary(self, session: SessionId) -> IndexedSession:
        """Return a session's summary, after applying the current folding if its index has another."""
        summary = self._files.summary(session) or IndexedSession()
        if summary.folding != FOLDING:
            try:
                self._files.fold_again(session, summary)
            except (MalformedError, FileNotFoundError):
                self._home.search.remove(session)
                return IndexedSession()
        return summary

    async def _index(self, session: SessionId, languages: list[str], title: str) -> IndexedSession:
        """Index what is missing of a session; without `languages`, only its audit trail."""
        self._create_directory(session)
        writer = _SessionWriter(self._files, session)
        try:
            recording = self._open(session)
            if writer.summary.lacks(languages):
                next(recording.plain(recording.opening.streams[0]), None)  # keep the index if the video is out of reach
                self._home.search.remove(session)
                self._create_directory(session)
                writer = _SessionWriter(self._files, session)
            zero = first_frame_time(recording.opening, recording.chunks)
            writer.summary = replace(writer.summary, zero=zero)
            if not writer.summary.has_events:
                has_trail = any(chunk.stream is Stream.AUDIT for chunk in recording.chunks)
                writer.add_events(audit_entries(recording.plain(Stream.AUDIT), zero) if has_trail else ())
            if languages:
                await self._index_screen(recording, writer, languages, title)
        except DamagedChunkError:
            writer.fail("a chunk is missing or damaged: run `lucid-node scrub`, or `lucid-node restore SESSION`")
        except MalformedVideoError as error:
            writer.summary = replace(writer.summary, screen_ms=None)  # another attempt would fail too
            writer.fail(f"its video cannot be played ({error})")
        except (ScreenReadingError, MalformedError, CommandError) as error:
            writer.fail(str(error))
        return writer.summary

    def _create_directory(self, session: SessionId) -> None:
        """Create a session's directory, unless the session was deleted or the index turned off.

        Both are checked afterwards, and the directory is never created again. So a concurrent removal either is noticed
        here, or makes the following writes raise FileNotFoundError.
        """
        directory = self._home.search
        directory.ensure(session)
        with open_for_reading(self._home.records) as reader:
            if reader.get(DELETIONS, (session,)) is not None:
                directory.remove(session)
        if not self._home.config().search_index:
            directory.remove_all()

    def _open(self, session: SessionId) -> Recording:
        with open_for_reading(self._home.records) as reader:
            kept = closed_session(reader, session)
            opening, manifest, chunks = kept.opening, kept.manifest, kept.chunks
        assert manifest is not None
        files = chunks_of(self._home)
        secret = secret_of(self._secrets, kept)
        return Recording(
            opening, manifest.gaps, manifest.ended, chunks, kept.heads, lambda chunk: files.read(chunk.file), secret
        )

    async def _index_screen(
        self, recording: Recording, writer: "_SessionWriter", languages: list[str], title: str
    ) -> None:
        video = recording.opening.streams[0]
        first = next((chunk.first for chunk in recording.chunks if chunk.stream is video), None)
        start_ms = writer.summary.screen_ms
        if start_ms is not None and first is not None and next(recording.plain(video))[4:8] == b"ftyp":
            movie = recording.movie([video])
            writer.summary = replace(writer.summary, languages=" ".join(languages))

            def on_text(ms: int, text: str) -> None:
                writer.add_screen(ms, SearchEntry(first - writer.summary.zero + ms, "screen", text))
                self._report(f"{title}: {clock(ms / 1000)} of {clock(movie.duration_ms / 1000)}")

            await read_screen(movie.parts, start_ms, writer.summary.languages, self._cpu_share, on_text)
        writer.store_screen(None)

    def _cpu_share(self) -> float:
        is_busy = any(map(is_recording, self._home.journals.directories()))
        return SHARE_WHILE_RECORDING if is_busy else self._usual_share


class _SessionWriter:
    """Collects a session's entries into parts, and stores them with the progress. Its methods raise OSError."""

    def __init__(self, files: SearchIndexFiles, session: SessionId) -> None:
        self._files = files
        self._session = session
        self.summary = replace(files.summary(session) or IndexedSession(), problem="")
        self._filters = [*self.summary.filters]
        self._entries = list[SearchEntry]()
        self._characters = 0

    def add_events(self, entries: Iterable[SearchEntry]) -> None:
        """Store all entries of the audit trail."""
        for entry in entries:
            self._add(entry)
            if self._characters >= PART_CHARACTERS:
                self._store_part()
        self._store_part()
        self._commit(replace(self.summary, has_events=True))

    def add_screen(self, video_ms: int, entry: SearchEntry) -> None:
        """Add the text of the frame at a position in the video."""
        if entry.text:
            self._add(entry)
        if self._characters >= PART_CHARACTERS or video_ms - (self.summary.screen_ms or 0) >= PART_MS:
            self.store_screen(video_ms)

    def store_screen(self, video_ms: int | None) -> None:
        """Store the text so far, and the position from which to resume."""
        self._store_part()
        self._commit(replace(self.summary, screen_ms=video_ms))

    def fail(self, problem: str) -> None:
        """Store the reason for a failure. The next attempt repeats what was added since the progress was stored."""
        self._filters = [*self.summary.filters]
        self._commit(replace(self.summary, problem=problem))

    def _add(self, entry: SearchEntry) -> None:
        self._entries.append(entry)
        self._characters += len(entry.text) + len(entry.guest)

    def _store_part(self) -> None:
        if self._entries:
            bits, content = encode_part(self._entries)
            self._files.write_part(self._session, len(self._filters), content)
            self._filters.append(bits)
            self._entries, self._characters = [], 0

    def _commit(self, summary: IndexedSession) -> None:
        self.summary = replace(summary, filters=tuple(self._filters))
        self._files.write_summary(self._session, self.summary)


def lower_priority() -> float:
    """Lower the priority of this process, and return the share of a core that it may use."""
    with suppress(PermissionError):
        os.nice(_NICENESS)
        return 1
    return SHARE_WITHOUT_PRIORITY


def update_index(home: Home, secrets: Secrets, cpu_share: float, report: Callable[[str], None]) -> list[str]:
    """Index in the background, or remove an index that is turned off. Return the reasons to try again."""
    try:
        if not home.config().search_index:
            with reporting_failure(home.path, INDEXING, "the search index is off, but cannot be removed"):
                home.search.remove_all()
            return ["the index is not removed"] if home.search.path.exists() else []
        problems = trio.run(SearchIndexer(home, secrets, report, cpu_share).run).problems
    except CommandError as error:
        problems = [str(error)]
        report_failure(home.path, INDEXING, f"new sessions are not indexed: {error}")
    if problems:
        EventLog().warning("search.incomplete", problems=len(problems), reason=problems[-1], next="retrying in an hour")
    return problems


def main(folder: str, fd: str) -> int:
    """Index for a daemon of 0.4.0 that has not been restarted since the upgrade, and return the exit code."""
    home = Home(Path(folder))
    problems = update_index(home, receive_keys(home, fd), lower_priority(), lambda _line: None)
    return UNAVAILABLE if problems else DONE


if __name__ == "__main__":
    enter(main, *sys.argv[1:])

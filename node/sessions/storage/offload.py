"""The daemon's task that moves the oldest recordings to `store.chunks_to`, and removes deleted ones there.

A round with nothing to do reads a few hundred directory timestamps, however many chunks there are. The search for
chunks to move resumes where it stopped (HOME/moved/position), and starts over only when older sessions may have local
chunks again, as after a restore.
"""

import json
import os
import time
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from functools import cached_property, partial
from pathlib import Path
from typing import Final

import trio

from consensus.ids import Digest
from consensus.time_units import DAY_S
from node.files.failures import clear_failure, report_failure
from node.files.state_file import DamagedFileError, OnDamage, StateFile
from node.objectstore.versions import may_keep_versions
from node.runtime.log import EventLog
from node.sessions import summaries
from node.sessions.storage.offload_destination import OffloadSettings, destination_warnings
from node.sessions.storage.tier_marker import TierMarker, TierRegistration
from node.store import Key, Store
from node.store.chunks.files import ChunkFiles
from node.store.chunks.tiers import ChunksUnavailableError, RemovalRefusedError, TieredChunks
from pipeline import durable
from pipeline.clock import uptime_ms

POLL_S: Final = 60.0
GB: Final = 1_000_000_000
PAGE_SESSIONS: Final = 256
"""The number of sessions that are examined in one thread call. With fewer sessions, no position is saved."""
RESCAN_S: Final = DAY_S
"""How often the search restarts while local storage exceeds the limit, and deferred removals are retried."""
RESCAN_BYTES_PER_SESSION: Final = 10_000
"""The search also restarts when the unmovable data has grown by this much per session, which bounds its cost."""
_OFFLOADING: Final = "offload"
_REMOVAL: Final = "offload-removal"


@dataclass
class _Position:
    """The position of the search. Session keys are written as "STARTED:SESSION"."""

    home_id: str = ""
    started_at: float = 0.0
    last: str = ""
    sessions: int = 0
    open_sessions: list[str] = field(default_factory=list)
    """The sessions that were skipped because they were still being recorded."""
    unmovable_bytes: int = -1
    """The smallest number of local bytes at the end of the search, such as metadata archives; -1 before its end."""

    def explains(self, here: int) -> bool:
        """Return whether the bytes left at the end of the search are roughly those that could not be moved before."""
        return self.unmovable_bytes >= 0 and here <= self.unmovable_bytes + self.sessions * RESCAN_BYTES_PER_SESSION


class _Round:
    """The state of one round. The destination is contacted only when there is work for it."""

    def __init__(self, registration: TierRegistration, chunks: TieredChunks) -> None:
        self._registration = registration
        self._chunks = chunks
        self.moved = 0
        self.deferred_because = "their local location notes are damaged, or name other objects"

    @cached_property
    def marker(self) -> TierMarker:
        return self._registration.register()

    @cached_property
    def _copies(self) -> list[TierMarker]:
        return self._registration.copies(self.marker)

    def move(self, digest: Digest) -> int:
        name = self._registration.name_for(self.marker, digest)
        freed = self._chunks.move(digest, name, partial(self._registration.confirm, self.marker))
        self.moved += bool(freed)
        return freed

    def remove(self, digest: Digest, name: str) -> bool:
        if not self._registration.may_remove(self.marker, self._copies, digest, name):
            if self._copies:
                self.deferred_because = (
                    "another copy of this data directory may need them: if there is none, "
                    "run `lucid-node store claim-chunks`"
                )
            return False
        try:
            self._chunks.elsewhere().remove(name)
        except RemovalRefusedError as error:
            self.deferred_because = str(error)
            return False
        self._registration.confirm(self.marker)  # on an empty mount point every removal succeeds
        if may_keep_versions(self._chunks.elsewhere()):
            self._chunks.mark_expiring(digest)
        return True

    def with_old_versions(self, names: set[str]) -> set[str]:
        """Return those of some removed objects of which the destination may have noncurrent versions."""
        self._registration.confirm(self.marker)  # another bucket would know nothing of them
        store = self._chunks.elsewhere()
        listed = store.old_versions(os.path.commonpath([*names])) if may_keep_versions(store) else set()
        return names if listed is None else names & listed


class ChunkOffloader:
    """The task that offloads the oldest closed sessions while local chunks exceed `store.chunks_here_gb`."""

    def __init__(self, settings: OffloadSettings, identity_seed: bytes, store: Store, chunks: ChunkFiles) -> None:
        assert isinstance(chunks, TieredChunks)
        self._settings = settings
        self._store = store
        self._chunks = chunks
        self._limit = settings.local_limit_gb * GB
        self._registration = TierRegistration(settings, identity_seed, chunks)
        self._round = _Round(self._registration, chunks)
        self._is_registered = False
        self._removals_tried_for: object = None

    async def run(self, log: EventLog) -> None:
        """Run a round every minute until cancelled. A destination that is unavailable is waited for."""
        root = self._settings.root
        trouble = False
        deferred = 0
        has_warned = False
        while True:
            try:
                if count := await self.run_once():
                    log.info("chunks.moved", chunks=count)
                if count and not has_warned:
                    has_warned = True
                    for warning in await trio.to_thread.run_sync(destination_warnings, self._chunks):
                        log.warning("chunks.destination", reason=warning)
                trouble = False
                clear_failure(root, _OFFLOADING)
            except (ChunksUnavailableError, DamagedFileError, OSError) as error:
                report_failure(
                    root, _OFFLOADING, f"recordings cannot be moved to or removed at store.chunks_to: {error}"
                )
                if not trouble:
                    log.warning(
                        "chunks.wait",
                        reason=str(error),
                        next="the chunks stay on this disk until the destination is available",
                    )
                trouble = True
            if (now_deferred := self._chunks.deferred_removals()) > deferred:
                cause = self._chunks.removal_problem or self._round.deferred_because
                log.warning("chunks.not_removed", chunks=now_deferred, reason=cause)
                report_failure(root, _REMOVAL, f"deleted recordings remain at store.chunks_to: {cause}")
            elif not now_deferred and not trouble:
                clear_failure(root, _REMOVAL)
            deferred = now_deferred
            await trio.sleep(POLL_S)

    async def run_once(self) -> int:
        """Remove deleted chunks at the destination, offload the excess, and return how many chunks were moved.

        Raises ChunksUnavailableError, DamagedFileError, OSError.
        """
        self._round = _Round(self._registration, self._chunks)
        try:
            await trio.to_thread.run_sync(self._tidy)
        except ChunksUnavailableError:
            await self._move_excess()  # credentials that cannot list or delete must not let the disk fill up
            raise
        await self._move_excess()
        return self._round.moved

    def remove_deleted(self) -> None:
        """Remove deleted chunks at the destination, if there are any. Blocks; raises the errors of `run_once`."""
        if any(self._chunks.awaiting_removal()) or any(self._chunks.awaiting_expiry()):
            self._tidy()

    def _tidy(self) -> None:
        # A copy of a data directory announces itself even with nothing to move, so that the original keeps the objects
        # they share.
        if not self._is_registered and any(self._chunks.offloaded_digests()):
            _ = self._round.marker
        self._is_registered = True
        if not self._settings.may_erase():
            return
        marker = self._settings.marker_file
        occasion = uptime_ms() // 1000 // RESCAN_S, marker.exists() and marker.stat().st_mtime_ns
        if is_due := occasion != self._removals_tried_for:
            self._removals_tried_for = occasion
            self._chunks.retry_removals()
        if (self._chunks.tidy(self._round.remove) or is_due) and self._settings.may_erase():
            self._chunks.forget_expired(self._round.with_old_versions)

    async def _move_excess(self) -> None:
        # Recorders are separate processes, so this process has not counted the chunks that they wrote.
        here = await trio.to_thread.run_sync(ChunkFiles(self._settings.local_chunks).usage)
        if here <= self._limit:
            return
        position = await trio.to_thread.run_sync(self._load_position)
        before = asdict(position)
        try:
            here = await self._search(position, here)
            if here > self._limit and before["last"] and not position.explains(here):
                position = _Position(position.home_id, time.time())
                here = await self._search(position, here)
            if here > self._limit and not 0 <= position.unmovable_bytes <= here:
                position.unmovable_bytes = here
        finally:
            if position.sessions >= PAGE_SESSIONS and asdict(position) != before:
                with trio.CancelScope(shield=True):
                    saved = json.dumps(asdict(position)).encode()
                    await trio.to_thread.run_sync(durable.replace, self._settings.position_file, saved)

    async def _search(self, position: _Position, here: int) -> int:
        """Move chunks, oldest first, until the limit is met or the sessions end; return the bytes left here."""
        for text in [*position.open_sessions]:
            value = await self._store.get(summaries.TABLE, _key(text))
            summary = None if value is None else summaries.read_row(_key(text), value)
            if summary is not None:
                here = await self._move_files(summary.files, here)
            if value is None or (summary is not None and here > self._limit):
                position.open_sessions.remove(text)
        while here > self._limit:
            start = _key(position.last) if position.last else None
            scan = self._store.scan(summaries.TABLE, start=start, limit=PAGE_SESSIONS + 1)
            if not (rows := [(key, value) async for key, value in scan if key != start]):
                break
            for key, files in await trio.to_thread.run_sync(self._local_files, rows):
                if files is None:
                    position.open_sessions.append(_text(key))
                elif files and (here := await self._move_files(files, here)) <= self._limit:
                    break  # the next search begins with this session, which may have more
                position.last, position.sessions = _text(key), position.sessions + 1
        return here

    def _local_files(self, rows: Sequence[tuple[Key, bytes]]) -> list[tuple[Key, list[Digest] | None]]:
        """Return each session's chunks that are on this disk, or None for a session that is not closed."""
        read = ((key, summaries.read_row(key, value)) for key, value in rows)
        return [(key, summary and [*filter(self._chunks.is_local, summary.files)]) for key, summary in read]

    async def _move_files(self, files: Sequence[Digest], here: int) -> int:
        for file in files:
            if here > self._limit and self._chunks.is_local(file):
                here -= await trio.to_thread.run_sync(self._round.move, file)
        return here

    def _load_position(self) -> _Position:
        """Return the saved position, or the start if it is missing, old, or from another copy of the data directory."""
        start = _Position(self._registration.home_id(), time.time())
        saved = OFFLOAD_POSITION.read(self._settings.position_file) or start
        is_current = saved.home_id == start.home_id and 0 <= start.started_at - saved.started_at < RESCAN_S
        return saved if is_current else start


def _parse_position(data: bytes) -> _Position:
    position = _Position(**json.loads(data))
    for text in (position.last, *position.open_sessions):
        _key(text)
    if not isinstance(position.started_at, int | float):
        raise TypeError("the start is not a time")
    return position


OFFLOAD_POSITION: Final = StateFile(
    "moved/position", _parse_position, OnDamage.REBUILD, "the search for chunks to offload starts over"
)


def clear_offload_failures(root: Path) -> None:
    """Stop reporting the failures of offloading in a data directory that no longer uses it."""
    for activity in (_OFFLOADING, _REMOVAL):
        clear_failure(root, activity)


def _key(text: str) -> Key:
    started, session = text.split(":")
    return int(started), bytes.fromhex(session)


def _text(key: Key) -> str:
    started, session = key
    assert isinstance(started, int)
    assert isinstance(session, bytes)
    return f"{started}:{session.hex()}"

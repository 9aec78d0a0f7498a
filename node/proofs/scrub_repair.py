"""The repairs of `scrub`. A file is replaced only by a copy that has passed the check which the file failed."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import cache

import trio
from blake3 import blake3

from node.backup.deletions.erasure import has_destinations
from node.backup.restores.restore import ChunkLocator
from node.backup.storage.contents import file_key, rows_in
from node.backup.storage.snapshots import read_catalog
from node.backup_destinations.cache import DAMAGED
from node.backup_destinations.local_lock import backup_lock
from node.backup_destinations.marker import recognize
from node.backup_destinations.paths import BackupPaths
from node.backup_destinations.registry import withdraw_sessions
from node.backup_destinations.repository import ObjectChangedError, fetch_piece
from node.backup_destinations.settings import open_known_destinations
from node.exits import CommandError
from node.home.data_directory import Home
from node.objectstore.backends import ObjectStore
from node.objectstore.errors import ObjectNotFoundError
from node.proofs.scrub_checks import DamagedPart
from node.sessions.deletions.queries import DELETIONS
from node.sessions.local import LocalSessions
from node.sessions.open_home import open_store
from node.sessions.parts import REDO_LOG, OnScrub
from node.sessions.read_home import open_for_reading, records_of
from node.sessions.replicas.repair_client import ask_source_again, repair_session
from node.sessions.storage.tier_marker import TierRegistration
from node.sessions.storage.tiers import offload_settings
from node.sessions.timestamps.requests import request_timestamps
from node.store import StoreBusyError
from node.store.chunks.tiers import MovedChunk
from node.wallet.vault import Secrets
from pipeline import durable
from pipeline.stores import NoSpaceError


class Repairer:
    """The repair of a data directory's damaged parts. `unlock` is called only if a destination may have a copy."""

    def __init__(self, home: Home, damaged: Sequence[DamagedPart], unlock: Callable[[], Secrets]) -> None:
        self._home = home
        self._local = LocalSessions.of(home)
        self._chunks = self._local.open_chunks()
        self._damaged = damaged
        self._unlock = cache(unlock)
        self.repaired = dict[DamagedPart, str]()
        """How each repaired part was repaired."""
        self.obstacles = list[str]()
        """The reasons why a source of copies could not be used."""

    def run(self) -> None:
        """Try every source of copies. Blocks."""
        for step in (
            self._rebuild,
            self._from_offloaded,
            self._from_backups,
            self._from_authorities,
            self._from_replicas,
            self._from_sources,
        ):
            self._attempt(step)

    def _attempt(self, step: Callable[..., None], *arguments: object) -> None:
        try:
            step(*arguments)
        except (CommandError, NoSpaceError, OSError) as error:
            self.obstacles.append(str(error))

    def _left(self, *remedies: OnScrub) -> list[DamagedPart]:
        return [item for item in self._damaged if item.part.scrub in remedies and item not in self.repaired]

    def _rebuild(self) -> None:
        for item in self._left(OnScrub.REBUILT):
            if item.part is REDO_LOG:
                self._attempt(trio.run, self._rewrite_redo_log, item)
                continue
            assert item.session is not None
            self._home.search.remove(item.session)
            self.repaired[item] = "removed, so that the session is indexed again"

    async def _rewrite_redo_log(self, item: DamagedPart) -> None:
        if any(other.part.tables for other in self._damaged):
            return  # the log may have the only intact copy of those rows
        with suppress(StoreBusyError):
            async with open_store(self._home) as store:
                if not store.restored:  # else the store has rows that were not checked
                    await store.drop_history()
                    self.repaired[item] = "written again from the store"

    def _from_offloaded(self) -> None:
        """Write the lost or damaged notes of offloaded chunks again. Object names can be derived from the keys."""
        items = {item.digest: item for item in self._left(OnScrub.FETCHED) if item.digest is not None}
        digests = [digest for digest in items if not self._chunks.is_local(digest)]
        if not digests or not self._home.config().store_chunks_to:
            return
        registration = TierRegistration(offload_settings(self._home), self._unlock().identity_seed, self._chunks)
        for digest in digests:
            if (stored := registration.find_object(digest)) is not None:
                name, data = stored
                if self._is_intact(items[digest], data):
                    self._chunks.restore_note(digest, MovedChunk(len(data), name))
                    self.repaired[items[digest]] = "found again at store.chunks_to"

    def _from_backups(self) -> None:
        if not self._left(OnScrub.FETCHED, OnScrub.REQUESTED) or not has_destinations(self._home):
            return
        secrets = self._unlock()
        for store in open_known_destinations(self._home, self.obstacles.append):
            self._attempt(self._from_backup, store, secrets)

    def _from_backup(self, store: ObjectStore, secrets: Secrets) -> None:
        locator = ChunkLocator(store, secrets)
        for item, data in self._copies(store, secrets, locator):
            if item not in self.repaired and self._is_intact(item, data):
                self._replace(item, data)
                self.repaired[item] = f"restored from the backup at {store.title}"
        if lost := [item for item in self._left(OnScrub.FETCHED) if item.chunk]:
            self._record_lost(store, secrets, locator, lost)

    def _record_lost(
        self, store: ObjectStore, secrets: Secrets, locator: ChunkLocator, lost: list[DamagedPart]
    ) -> None:
        """Record that a destination has no intact copy of some chunks, for `status` and the next backup."""
        damaged = set[str]()
        for item in lost:
            if item.digest is not None and item.digest in locator.damaged:
                damaged.update(series.chunk(item.digest) for series, _ in locator.locate(item.digest))
                self.obstacles.append(
                    f"the copy of {item.title} at {store.title} is damaged too: "
                    "run `lucid-node backup check` there to test the rest"
                )
            else:
                self.obstacles.append(f"the backup at {store.title} has no copy of {item.title}")
        paths = BackupPaths.of(self._home)
        with backup_lock(paths):
            known = recognize(paths, secrets, store)
            known.take_listing()
            known.save_note(DAMAGED, sorted(damaged.union(known.read_note(DAMAGED))))
            withdraw_sessions(paths.state, known.key, (item.session for item in lost if item.session is not None))

    def _copies(
        self, store: ObjectStore, secrets: Secrets, locator: ChunkLocator
    ) -> Iterator[tuple[DamagedPart, bytes]]:
        """Yield the copies at a destination: chunks are objects, and other files are rows of its snapshots."""
        for item in self._left(OnScrub.FETCHED):
            if item.digest is not None:
                for series, _ in locator.locate(item.digest):
                    try:
                        yield item, bytes(series.get(store, series.chunk(item.digest)))
                    except (ObjectNotFoundError, ObjectChangedError):
                        locator.damaged.add(item.digest)
        files = [item for item in self._left(OnScrub.FETCHED, OnScrub.REQUESTED) if not item.chunk]
        wanted = {file_key(self._home.path, item.file): item for item in files}
        snapshots = read_catalog(store, secrets, lambda _warning: None).readable.values() if wanted else ()
        for name, series in {name: each.series for each in snapshots for name in sorted(each.pieces())}.items():
            if self.repaired.keys() >= set(files):
                return
            with suppress(ObjectChangedError):
                rows = rows_in(fetch_piece(series, store, name))
                yield from ((wanted[key], data) for key, data in rows if key in wanted)

    def _is_intact(self, item: DamagedPart, data: bytes) -> bool:
        """Return whether data is the part's true content, and still wanted: a deletion may have come in between."""
        with open_for_reading(self._home.records) as reader:
            if item.digest is not None:
                return blake3(data).digest() == item.digest and reader.get("files", (item.digest,)) is not None
            if item.session is None or reader.get(DELETIONS, (item.session,)) is not None:
                return False
            return self._local.timestamps.is_valid_token(item.file.name, data, records_of(reader, item.session))

    def _replace(self, item: DamagedPart, data: bytes) -> None:
        if item.digest is None:
            durable.replace(item.file, data)
            return
        self._chunks.repair(item.digest, memoryview(data))

    def _from_authorities(self) -> None:
        items = self._left(OnScrub.REQUESTED)
        # A late timestamp proves less, so it does not replace one that an unreachable backup may hold.
        if not items or self.obstacles or self._home.config().timestamps != "on":
            return
        for item in items:
            assert item.session is not None
            self._local.timestamps.mark_pending(item.session)
        result = trio.run(request_timestamps, self._home)
        self.obstacles += [f"{url} gave no timestamp: {failure}" for url, failure in result.failures.items()]
        for item in items:
            if self._is_intact(item, item.file.read_bytes()):
                self.repaired[item] = "requested again; the new timestamp proves only today's date"

    def _from_replicas(self) -> None:
        advice = dict[bytes, str]()
        for item in self._left(OnScrub.FETCHED) if self._home.network.exists() else ():
            if item.session is None or item.digest is None:
                continue
            if item.session not in advice:
                advice[item.session] = repair_session(self._local, item.session)
            with suppress(KeyError):
                if self._is_intact(item, self._chunks.read(item.digest)):
                    self.repaired[item] = "restored from a replica"
                    continue
            self.obstacles.append(advice[item.session])

    def _from_sources(self) -> None:
        sessions = {item.session for item in self._left(OnScrub.FETCHED) if item.session is not None}
        self.obstacles += filter(None, (ask_source_again(self._local, session) for session in sorted(sessions)))

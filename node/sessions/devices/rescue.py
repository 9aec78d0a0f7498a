"""Keeps the replicas of a held session that another of the owner's devices withdraws, because it has deleted it.

The storage protocol runs as usual, so neither that device nor any storage node learns of the hold. Just before its file
is deleted, the replica is decoded into the sealed chunk that it was made from. Once the metadata archive is among the
files, the session enters the library as a received one, and stays until its holds are released.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

import trio
from blake3 import blake3

from consensus.encoding import MalformedError
from consensus.ids import Digest, NodeId, SessionId
from consensus.replicas.deposits import replica_key
from consensus.replicas.placement import REPLICAS
from node.overlay.replica_protocol.host_messages import Discard
from node.sessions.devices.roster import DeviceRoster
from node.sessions.index import metadata_archive
from node.sessions.index.catalog_rows import CATALOG
from node.sessions.index.metadata_archive import Dossier
from node.sessions.library import SessionLibrary
from node.sessions.received.keeping import Arrival, ReceivedSessions
from node.sessions.received.rows import RECEIVED
from node.sessions.records import HOLDS, has_recording, held_sessions, load_one
from node.store import Delete, Put
from node.store.chunks.replicas import ReplicaFiles
from node.store.index_entry import IndexEntry
from node.wallet.handover import to_identity
from pipeline.sealing.replica import encode, replica_secret

_START_BYTES: Final = 128
"""The part of a replica that shows whether a key may be the right one: a chunk names its session there."""
_ARCHIVE_KINDS: Final = (b"\x01", b"\x02", b"\x03")


class HeldReplicas:
    """The rescue on one device. `is_erased` says whether an owner has asked this node to delete a chunk."""

    def __init__(
        self,
        library: SessionLibrary,
        roster: DeviceRoster,
        received: ReceivedSessions,
        replicas: ReplicaFiles,
        is_erased: Callable[[Digest, NodeId], bool],
    ) -> None:
        self._library = library
        self._store = library.store
        self._roster = roster
        self._received = received
        self._replicas = replicas
        self._is_erased = is_erased
        self.on_kept: Callable[[SessionId], None] = lambda _session: None

    async def keep(self, order: Discard) -> None:
        """Keep a replica that is about to be deleted, if it is of a held session. Raises NoSpaceError, OSError."""
        if not any(self._is_erased(order.chunk, node) for node in self._roster.known()):
            return
        peek = self._store.peek
        held = [
            session
            for session in await held_sessions(self._store)
            if peek("sessions", (session,)) is None or peek(RECEIVED, (session,)) is not None
        ]
        if held and (decoded := await trio.to_thread.run_sync(self._decode, order, held)) is not None:
            session, generation, sealed = decoded
            await trio.to_thread.run_sync(self._library.chunks.put, order.chunk, memoryview(sealed))
            row = Put(CATALOG, ("rescued", session, order.chunk), generation.to_bytes(4, "big"))
            await self._store.commit([row, Put("files", (order.chunk,), b"")])
            self.on_kept(session)

    def _decode(self, order: Discard, held: list[SessionId]) -> tuple[SessionId, int, bytes] | None:
        """Return a replica's session, its master key and the sealed file. Devices may number their keys differently."""
        secrets, replicas = self._library.secrets, self._replicas
        if not replicas.has(order.root):
            return None
        start = replicas.read(order.root, 0, _START_BYTES)
        for session in held:
            for generation in range(len(secrets.masters)):
                secret = replica_secret(secrets.session_secret(generation, session), session)
                for key in (replica_key(secret, order.chunk, j) for j in range(REPLICAS)):
                    if bytes(session) in (plain := encode(start, key)) or plain.startswith(_ARCHIVE_KINDS):
                        sealed = encode(replicas.read(order.root, 0, replicas.size(order.root)), key)
                        if blake3(sealed).digest() == order.chunk:
                            return session, generation, sealed
        return None

    async def sessions(self) -> set[SessionId]:
        """Return the sessions of which files are kept."""
        return {SessionId(bytes(key[1])) async for key, _ in self._store.scan(CATALOG, ("rescued",))}  # type: ignore[arg-type]

    async def settle(self, entry: IndexEntry) -> None:
        """Add a deleted, held session to the library if its records were kept, or free the files of a released one."""
        store, session = self._store, entry.session
        rows = [row async for row in store.scan(CATALOG, ("rescued", session))]
        files = [Digest(bytes(key[2])) for key, _ in rows]  # type: ignore[arg-type]
        if not files:
            return
        if not entry.holds and store.peek(HOLDS, (session,)) is None:  # only a release removes that row
            kept = await load_one(store, session, with_heads=False) if has_recording(store.peek, session) else None
            if kept is not None:  # its chunks go when the deletion is applied here
                files = sorted(set(files) - {chunk.file for chunk in kept.chunks})
            for file in files:
                await trio.to_thread.run_sync(self._library.chunks.delete, file)
            await store.commit(
                [*(Delete(CATALOG, key) for key, _ in rows), *(Delete("files", (file,)) for file in files)]
            )
        elif entry.deletion is not None and store.peek("sessions", (session,)) is None:
            secret = self._library.secrets.session_secret(int.from_bytes(rows[0][1], "big"), session)
            if (records := await trio.to_thread.run_sync(self._find_records, session, secret, files)) is not None:
                arrival = Arrival(records, to_identity(secret, self._roster.me), source_deletion=entry.deletion)
                await self._received.keep(arrival, self._received.records_of(arrival))

    def _find_records(self, session: SessionId, secret: bytes, files: list[Digest]) -> Dossier | None:
        read = self._library.chunks.read
        for file in files:
            with suppress(MalformedError, KeyError):  # it is a chunk, or a part of the archive is missing
                parts = metadata_archive.open_index(data := read(file), session, secret)
                whole = metadata_archive.join([read(part.chunk) for part in parts]) if parts else data
                return metadata_archive.unseal(whole, session, secret)
        return None

"""What a workstation may remove from the drop. That no queue asks for an object is no reason: a restore empties queues.

A recording leaves the drop on the archive's receipt, or on this node's own deletion. A parcel alone also leaves once a
newer one names the same chunks. Chunks go before their parcel, which is the only evidence of whose they are.
"""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from consensus.ids import SessionId
from node.sessions.archive.drop import CHUNKS, PARCELS, DeliveryReceipt, DropAccess, Parcel
from node.sessions.archive.rounds import stored_row
from node.sessions.deletions.queries import DELETIONS
from node.sessions.local import LocalSessions
from node.sessions.records import SessionRecords
from pipeline.proofs.archive import DELETION, entries
from pipeline.proofs.bundle import verify_bundle


class _Contents(NamedTuple):
    """What a parcel in the drop is about."""

    session: SessionId
    manifest: bytes
    chunks: frozenset[str]
    """The names of its chunks, if it brings the recording."""
    deletion: bytes


class DropClearing:
    """The removals of one round. `receipts` are by parcel, and `damaged` names what the archive cannot read."""

    def __init__(
        self,
        local: LocalSessions,
        key: str,
        drop: DropAccess,
        receipts: Mapping[str, DeliveryReceipt],
        damaged: Collection[str],
    ) -> None:
        self._local = local
        self._key = key
        self._drop = drop
        self._receipts = receipts
        self._damaged = damaged
        self._kept = dict[str, _Contents | None]()
        """The parcels that no queue asks for and that stay. None stands for one that cannot be read."""

    def clear(self, wanted: Mapping[str, SessionRecords], with_recording: Collection[str]) -> None:
        """Remove what is settled, given the parcels that the queues ask for. Raises CommandError, OSError."""
        drop = self._drop
        unwanted = [name for name in drop.names(PARCELS, own=True) if name not in wanted]
        self._kept = {name: self._kept[name] if name in self._kept else self._read(name) for name in unwanted}
        needed = {chunk for name in with_recording for chunk in self._chunks_of(wanted[name])}
        written = {wanted[name].manifest_bytes for name in with_recording if name in drop.ours}
        going = [name for name in unwanted if self._is_settled(name, written)]
        freed = {chunk for name in going if (contents := self._kept.pop(name)) for chunk in contents.chunks}
        for records in wanted.values():  # an upload may have been interrupted before its parcel
            if self._row(DELETIONS, records.opening.session) is not None:
                freed |= self._chunks_of(records)
        needed |= {chunk for contents in self._kept.values() if contents for chunk in contents.chunks}
        for name in (*sorted(freed - needed), *going):
            drop.remove(name)

    def has_other_version(self, records: SessionRecords) -> bool:
        """Return whether the drop has the recording as it ended before a restore. The archive must take that first."""
        session = records.opening.session
        kept = filter(None, self._kept.values())
        return any(one.chunks and one.session == session and one.manifest != records.manifest_bytes for one in kept)

    def count_kept(self) -> int:
        """Return the number of parcels that stay although no queue asks for them."""
        return len(self._kept)

    def _is_settled(self, name: str, written: Collection[bytes | None]) -> bool:
        contents, receipt = self._kept[name], self._receipts.get(name)
        if contents is None:
            return receipt is not None or name in self._damaged
        is_deleted = self._row(DELETIONS, contents.session) is not None
        if contents.deletion and not is_deleted:
            self._local.links.mark("undone", self._key, contents.session, contents.deletion)
        if not contents.chunks:
            return receipt is not None or self._row("manifests", contents.session) is not None
        is_answered = receipt is not None and (receipt.has_recording or receipt.is_deleted)
        return is_answered or is_deleted or contents.manifest in written

    def _read(self, name: str) -> _Contents | None:
        parcel = self._drop.record(Parcel, name, own=True)
        verdict = None if parcel is None else verify_bundle(memoryview(parcel.bundle), lambda _check, _chunks: ())
        if parcel is None or verdict is None or verdict.opening is None:
            return None
        chunks = frozenset(self._drop.name(CHUNKS, chunk.file) for chunk in verdict.chunks if parcel.has_recording)
        deletion = b"".join(entry.data for entry in entries(memoryview(parcel.bundle)) if entry.name == DELETION)
        return _Contents(verdict.opening.session, verdict.signed[1], chunks, deletion)

    def _chunks_of(self, records: SessionRecords) -> set[str]:
        return {self._drop.name(CHUNKS, chunk.file) for chunk in records.chunks}

    def _row(self, table: str, session: SessionId) -> bytes | None:
        return stored_row(self._local, table, (session,))

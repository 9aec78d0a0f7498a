"""The calls in which an owner commits to its chunks, so that their storage can earn a reward.

A chunk's number is its position in the commit order, because chunks of several streams are sealed in any order. A chunk
must be committed before the seed that selects its storage nodes is known, so this happens during the session rather
than at its end: one commit call per slot covers the new chunks, after their numbers have been stored.

On a busy chain a session is thinned out: only some chunks are committed (node/chain/block_space). All are stored.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from consensus.ids import Digest, Millis, SessionId
from node.chain.contract_calls import (
    CHUNKS_MOST,
    Commitment,
    commit_chunks,
)
from node.chain.executor import SessionCall
from node.chain.outbox import Outbox
from node.chain.outbox_rows import COMMIT
from node.sessions.records import SessionRecords
from node.sessions.replicas.placement import Placement
from node.sessions.replicas.replication import Replication
from node.sessions.summaries import Summary
from node.store import ABSENT, Delete, Key, Put, Store

COMMITMENTS: Final = "commitments"
"""session, number ──→ chunk 32 ‖ the number of the first chunk of its call u64."""
THINNED: Final = "thinned"
"""THINNED, session ──→ empty, in the same table. A restart must not commit the chunks that were left out."""


class _Numbered(NamedTuple):
    chunk: Digest
    first: int
    """The number of the first chunk of its call."""

    @property
    def row(self) -> bytes:
        """The stored encoding."""
        return self.chunk + self.first.to_bytes(8, "big")


class ChunkCommitter:
    """The numbering and submission of one node's chunk commitments."""

    def __init__(self, store: Store, replication: Replication) -> None:
        self._store = store
        self._replication = replication
        self._numbered: dict[SessionId, list[_Numbered]] = {}
        self._slots: dict[SessionId, int] = {}
        """The slot in which chunks of each open session were last committed."""
        self._credit: dict[SessionId, tuple[int, float]] = {}
        """For each thinned session, a slot and the commitments that it had earned by then."""

    async def commit(self, kept: SessionRecords, outbox: Outbox, slot: int, now: Millis) -> bool:
        """Queue commitments for the chunks whose replica roots are known, and return whether that covers all chunks.

        For an open session this happens at most once per slot.
        """
        session = kept.opening.session
        has_room = outbox.has_room_for_claim()
        numbered = await self._load_numbering(session)
        for first in dict.fromkeys(entry.first for entry in numbered):
            await self._queue_call(session, first, outbox, now)  # no effect unless a crash prevented queueing it
        known = {entry.chunk for entry in numbered}
        placements = [self._replication.placement(chunk.file) for chunk in kept.chunks if chunk.file not in known]
        ready = [placement for placement in placements if placement is not None]
        is_open = kept.manifest is None
        ready = await self._thin_out(session, ready, outbox, slot)
        if ready and has_room and not (is_open and self._slots.get(session) == slot):
            self._slots[session] = slot
            for at in range(0, len(ready), CHUNKS_MOST):
                first = await self._number(session, ready[at : at + CHUNKS_MOST])
                await self._queue_call(session, first, outbox, now)
            ready = []
        return len(placements) == 0 or (not ready and None not in placements)

    async def _thin_out(self, session: SessionId, ready: list[Placement], outbox: Outbox, slot: int) -> list[Placement]:
        """Return the chunks to commit, and let the others be placed at once."""
        interval = outbox.commitment_interval(slot, self._replication.copies_wanted())
        if not ready or (interval == 0 and not self._is_thinned(session)):
            return ready
        if not self._is_thinned(session):
            await self._store.commit([Put(COMMITMENTS, (THINNED, session), b"")])
        ready = [placement for placement in ready if self._replication.awaits_commitment(placement.chunk)]
        if not ready or interval == 0:
            return ready
        # Sessions start with different credit, so that those of one moment do not all commit in the same block.
        since, credit = self._credit.get(session, (slot - 1, session[0] / 256))
        credit += min(1, max(0, slot - since) / interval) if interval else 0
        chosen = int(credit >= 1 and outbox.has_room_for_claim())
        self._credit[session] = slot, min(1, credit - chosen)
        ready.sort(key=lambda placement: -placement.size)
        for placement in ready[chosen:]:
            self._replication.place_uncommitted(placement.chunk)
        return ready[:chosen]

    def _is_thinned(self, session: SessionId) -> bool:
        return self._store.peek(COMMITMENTS, (THINNED, session)) is not None

    async def is_complete(self, of: Summary, outbox: Outbox) -> bool:
        """Return whether every chunk of a closed session is committed, queued in the outbox or left out."""
        numbered = await self._load_numbering(of.session)
        self.forget(of.session)
        return (len(numbered) == len(of.files) or self._is_thinned(of.session)) and all(
            outbox.wants((of.session, COMMIT, entry.first)) for entry in numbered
        )

    async def adopt(self, session: SessionId, calls: Sequence[SessionCall]) -> None:
        """Restore a session's chunk numbering from its on-chain calls, if the local numbering was lost."""
        theirs = [_Numbered(chunk, call.number) for call in calls for chunk in call.chunks]
        ours = await self._load_numbering(session)
        if ours[: len(theirs)] != theirs and theirs[0].first == 0:
            rows = [Put(COMMITMENTS, (session, at), entry.row) for at, entry in enumerate(theirs)]
            await self._store.commit(
                [*rows, *(Delete(COMMITMENTS, (session, at)) for at in range(len(theirs), len(ours)))]
            )
            self._numbered[session] = theirs

    async def _load_numbering(self, session: SessionId) -> list[_Numbered]:
        if session not in self._numbered:
            rows = [row async for _, row in self._store.scan(COMMITMENTS, (session,))]
            self._numbered[session] = [_Numbered(Digest(row[:32]), int.from_bytes(row[32:], "big")) for row in rows]
        return self._numbered[session]

    async def _number(self, session: SessionId, ready: Sequence[Placement]) -> int:
        """Permanently number the chunks of one call, and return the first number."""
        numbered = self._numbered[session]
        first = len(numbered)
        made = [_Numbered(placement.chunk, first) for placement in ready]
        await self._store.commit(
            [Put(COMMITMENTS, (session, first + at), entry.row, ABSENT) for at, entry in enumerate(made)]
        )
        numbered += made
        return first

    async def _queue_call(self, session: SessionId, first: int, outbox: Outbox, now: Millis) -> None:
        key: Key = (session, COMMIT, first)
        if outbox.wants(key):
            return
        call = [entry.chunk for entry in self._numbered[session] if entry.first == first]
        placements = [self._replication.placement(chunk) for chunk in call]
        chunks = [
            Commitment(placement.chunk, placement.size, (placement.roots[0], placement.roots[1], placement.roots[2]))
            for placement in placements
            if placement is not None
        ]
        assert len(chunks) == len(call), "a numbered chunk always has a placement, and placements are permanent"
        await outbox.want(key, commit_chunks(session, first, chunks), now)

    def forget(self, session: SessionId) -> None:
        """Drop the cached state of a session whose chunks are all committed."""
        self._numbered.pop(session, None)
        self._slots.pop(session, None)
        self._credit.pop(session, None)

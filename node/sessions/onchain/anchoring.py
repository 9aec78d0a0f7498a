"""Anchoring of sessions on the chain: an open call, a head every five slots, chunk commitments, and a close call.

    opening stored ──→ open                           replica roots known ──→ commit
    newer head, 5 slots after the last ──→ head       manifest stored ──→ close

Each call is queued in the outbox once, under the key (session, kind, number). The calls follow from the records alone,
so a restart derives them again. A restored node has the records but not the calls, so for an older session the chain is
queried first. Only sessions of this node's accounts can be anchored. See docs/internals/architecture.md.

A closed session from outside this network is anchored late, unless a former network has anchored it. It gets only the
open and close calls, and so earns no reward.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final

import trio

from consensus.calendar import Timeline
from consensus.encoding import MalformedError
from consensus.ids import Network, SessionId
from consensus.records import unpack
from node.chain.block_space import HEAD_SLOTS
from node.chain.contract_calls import (
    Order,
    anchor_head,
    close_session,
    open_session,
    pay,
)
from node.chain.executor import AnchoredSession, SessionCall
from node.chain.follower import Chain, OldBlocks
from node.chain.outbox import IN_BLOCK, CallState, CallStatus, Outbox
from node.chain.outbox_rows import CLOSE, HEAD, OPEN
from node.net.clock import SteadyClock
from node.sessions import summaries
from node.sessions.calls import AnchorTransaction, ChainSession, ChainStorage, SessionAnchors
from node.sessions.deletions.queries import DELETIONS
from node.sessions.onchain.chunk_commitments import ChunkCommitter
from node.sessions.onchain.former_rows import FORMER, evidence_key
from node.sessions.received.rows import RECEIVED
from node.sessions.records import SessionRecords, load_one
from node.sessions.replicas.replication import Replication
from node.store import Key, Store
from pipeline.proofs.manifest import Head, Manifest, identity

ABANDONED_EPOCHS: Final = 24
"""The number of epochs without a head after which an open session counts as abandoned."""
BEHIND_EPOCHS: Final = 2
"""A node whose newest block is more than this many epochs old has not caught up: votes alone fill a block per epoch."""

LATE_BATCH: Final = 16
"""The number of late anchors that wait for a block at once, so that they do not delay a new recording's calls."""


def call_key(session: bytes, what: str, number: int = 0) -> Key:
    """Return the key of a session's anchoring transaction in the outbox, the queue of outgoing transactions."""
    return session, what, number


class SessionAnchorer:
    """The task that anchors the sessions of one data directory on its network's chain."""

    def __init__(
        self,
        store: Store,
        chain: Chain,
        outboxes: Sequence[Outbox],
        replication: Replication,
        calendar: Timeline,
        network: Network,
        clock: SteadyClock,
        former: Sequence[Network] = (),
    ) -> None:
        self._store = store
        self.outbox = outboxes[-1]
        self._committing = ChunkCommitter(store, replication)
        replication.on_rooted = self.mark_changed
        self.outboxes = {outbox.address: outbox for outbox in outboxes}
        """The outbox of each account that has opened sessions; the current account is last."""
        for outbox in outboxes:
            outbox.on_refused = self._on_refused
        self._chain = chain
        self.old_blocks: OldBlocks | None = None
        self._began = clock.now()
        self._is_known: dict[SessionId, bool] = {}
        """Whether the outbox has all of a session's on-chain calls. That holds for sessions started during this run."""
        self._later: set[SessionId] = set()
        """The sessions to look up on the chain once this node has caught up."""
        self._awaiting: dict[SessionId, int] = {}
        """The sessions to look up once older blocks have arrived, with their start in seconds."""
        self._calendar = calendar
        self._network = network
        self._clock = clock
        self._stirred = trio.Event()
        self._new: set[SessionId] = set()
        self._headed: dict[SessionId, int] = {}
        """The slot in which each session's last head, or its opening, was queued."""
        self._open: dict[SessionId, None] = {}
        """The open sessions, whose next calls also depend on the time."""
        self._held_back: dict[SessionId, Outbox] = {}
        """The closed sessions whose commitments wait for room."""
        self._former = former
        self._late: dict[SessionId, None] = {}
        """The sessions from outside this network that wait for their turn."""
        self._late_queued: dict[SessionId, Outbox] = {}
        """Those whose calls are not in a block yet."""

    def mark_changed(self, session: SessionId) -> None:
        """Schedule a check of a session that has new records."""
        self._new.add(session)
        self._stirred.set()

    def _on_refused(self, key: Key) -> None:
        if isinstance(key[0], bytes):
            self._is_known[SessionId(key[0])] = False
            self.mark_changed(SessionId(key[0]))

    @property
    def _is_behind(self) -> bool:
        return (
            self._calendar.slot(self._clock.now()) - self._chain.head_slot > BEHIND_EPOCHS * self._calendar.hour_slots
        )

    async def run(self) -> None:
        """Queue the calls that are due, until cancelled.

        The end of a slot interrupts only the wait, never a check: a cancelled check would lose track of its writes.
        """
        await self._find_unfinished()
        while True:
            if self._later and not self._is_behind:
                self._new, self._later = self._new | self._later, set()
            for session, since_s in [*self._awaiting.items()]:
                if self.old_blocks is not None and not self.old_blocks.is_pending(since_s):
                    del self._awaiting[session]
                    self._new.add(session)
            await self._anchor_late()
            for session in [*self._open]:
                await self._check(session)
            await self._check_held_back()
            slot_ends = trio.current_time() + self._calendar.slot_ms / 1000
            while trio.current_time() < slot_ends:
                self._stirred = trio.Event()
                while self._new:
                    await self._check(self._new.pop())
                with trio.move_on_at(slot_ends):
                    await self._stirred.wait()

    async def _check_held_back(self) -> None:
        for session, outbox in [*self._held_back.items()]:
            if outbox.has_room_for_claim():
                del self._held_back[session]
                await self._check(session)

    async def _find_unfinished(self) -> None:
        """Find the sessions that have calls still to be queued."""
        async for key, value in self._store.scan(summaries.TABLE):
            if self._store.peek(RECEIVED, key[1:]) is not None:
                continue
            of = summaries.read_row(key, value)
            if of is None or (of.network == self._network and not await self._is_settled(of)):
                self._new.add(SessionId(bytes(key[1])))  # type: ignore[arg-type]
            elif of.network != self._network and self._needs_late_anchor(of.session):
                self._late[of.session] = None

    def _needs_late_anchor(self, session: SessionId) -> bool:
        if any(self._store.peek(FORMER, evidence_key(network, session)) is not None for network in self._former):
            return False
        status = self.status(session)
        return self._store.peek(DELETIONS, (session,)) is None and (status is None or status["state"] != "final")

    async def _anchor_late(self) -> None:
        """Queue the calls of the next sessions from outside this network, the newest first."""
        for session, outbox in [*self._late_queued.items()]:
            status = outbox.status(call_key(session, CLOSE))
            if status is None or status.state in IN_BLOCK:
                del self._late_queued[session]
            elif outbox is not self.outbox and status.state is CallState.WAITING:
                await self._fund(outbox)
        while self._late and len(self._late_queued) < LATE_BATCH and not self._is_behind:
            with suppress(MalformedError):  # `verify` reports damaged records
                await self._queue_late_calls(self._late.popitem()[0])

    async def _fund(self, former: Outbox) -> None:
        """Send 1 % of the coins to an earlier account, at most once per epoch. Only the current one is granted any."""
        now = self._clock.now()
        share = self.outbox.wei // 100
        if former.wei < share // 2:
            epoch = self._calendar.slot(now) // self._calendar.hour_slots
            await self.outbox.want(("late anchors", former.address, epoch), pay(former.address), now, share)

    async def _queue_late_calls(self, session: SessionId) -> None:
        kept = await load_one(self._store, session)
        if kept is None or kept.manifest is None or not self._needs_late_anchor(session):
            return
        opening = kept.opening
        outbox = self.outboxes.get(opening.owner)
        if outbox is None or not await self._import_calls(kept, outbox):
            return
        now = self._clock.now()
        await outbox.want(call_key(session, OPEN), open_session(opening.uuid, opening.ephemeral, opening.policy), now)
        await outbox.want(call_key(session, CLOSE), _close(kept.manifest, opening.network), now)
        self._late_queued[session] = outbox

    async def _is_settled(self, of: summaries.Summary) -> bool:
        for outbox in self.outboxes.values():
            if outbox.wants(call_key(of.session, CLOSE)):
                is_refused = any(
                    status.state is CallState.FAILED for status in outbox.statuses_with_prefix((of.session,))
                )
                return not is_refused and await self._committing.is_complete(of, outbox)
        return False

    async def _check(self, session: SessionId) -> None:
        try:
            await self._queue_calls(session)
        except MalformedError:  # `verify` reports damaged records; the other sessions are still anchored
            self._open.pop(session, None)

    async def _queue_calls(self, session: SessionId) -> None:
        kept = await load_one(self._store, session)
        if kept is None:
            self._is_known.pop(session, None)
            return
        opening = kept.opening
        outbox = self.outboxes.get(opening.owner)
        if opening.network != self._network:
            self._late[session] = None
            return
        if outbox is None:
            self._open.pop(session, None)
            return
        if not self._is_known.get(session, opening.started >= self._began) and not await self._import_calls(
            kept, outbox
        ):
            return
        now = self._clock.now()
        slot = self._calendar.slot(now)
        await outbox.want(call_key(session, OPEN), open_session(opening.uuid, opening.ephemeral, opening.policy), now)
        since = self._headed.setdefault(session, slot)
        if kept.heads and slot >= since + HEAD_SLOTS and not outbox.wants(call_key(session, CLOSE)):
            number = len(kept.heads) - 1
            await outbox.want(call_key(session, HEAD, number), self._head(kept, number), now)
            self._headed[session] = slot
        had_room = outbox.has_room_for_claim()
        is_whole = await self._committing.commit(kept, outbox, slot, now)
        manifest = kept.manifest
        if manifest is None:
            self._open[session] = None
            return
        self._open.pop(session, None)
        await outbox.want(call_key(session, CLOSE), _close(manifest, self._network), now)
        if is_whole:
            self._headed.pop(session, None)
            self._committing.forget(session)
        elif not had_room:
            self._held_back[session] = outbox

    async def _import_calls(self, kept: SessionRecords, outbox: Outbox) -> bool:
        """Import a session's on-chain calls into the outbox, and return whether further calls may be queued now."""
        session = kept.opening.session
        if self._is_behind:
            self._later.add(session)
            return outbox.wants(call_key(session, OPEN))
        self._is_known[session] = True
        calls, is_closed = await self._chain.executor.calls_for(session)
        if self._awaits_blocks(kept, calls, is_closed=is_closed):
            self._is_known[session] = False
            self._awaiting[session] = kept.opening.started // 1000
            if is_closed:
                return False
        if is_closed and not calls:  # closed in blocks that this node does not have: every call would be rejected
            self._is_known[session] = False
            return False
        await self._committing.adopt(session, calls)
        for call in calls:
            if self._fits(kept, call):
                outbox.adopt(call_key(session, call.kind, call.number), call.transaction, self._clock.now())
        if calls:
            await outbox.settle()
        return True

    def _awaits_blocks(self, records: SessionRecords, calls: Sequence[SessionCall], *, is_closed: bool) -> bool:
        """Request older blocks if a session was opened in one, and return whether they are still to come."""
        if self.old_blocks is None or not (is_closed or calls) or any(call.kind == OPEN for call in calls):
            return False
        return self.old_blocks.is_pending(records.opening.started // 1000)

    def _fits(self, kept: SessionRecords, call: SessionCall) -> bool:
        """Return whether a call matches the local records, which are partial in a copy taken mid-session."""
        if call.kind == HEAD:
            return call.number < len(kept.heads) and call.transaction.data == self._head(kept, call.number).data
        if call.kind == CLOSE:
            manifest = kept.manifest
            return manifest is not None and call.transaction.data == _close(manifest, kept.opening.network).data
        return True

    def _head(self, kept: SessionRecords, number: int) -> Order:
        return anchor_head(kept.opening.session, number, identity(unpack(Head, kept.heads[number].body), self._network))

    # Status

    def statuses(self, sessions: Iterable[bytes] | None = None) -> dict[str, SessionAnchors]:
        """Return the status of those of the given sessions (default: all) that are being anchored."""
        if sessions is None:
            subjects = [subject for outbox in self.outboxes.values() for subject in outbox.all_subjects()]
            sessions = [subject for subject in subjects if isinstance(subject, bytes)]
        statuses = {session.hex(): self.status(session) for session in sessions}
        return {session: status for session, status in statuses.items() if status is not None}

    def status(self, session: bytes) -> SessionAnchors | None:
        """Return a session's anchoring status, or None if it is not being anchored."""
        outbox = next(
            (candidate for candidate in self.outboxes.values() if candidate.wants(call_key(session, OPEN))), self.outbox
        )
        opened = outbox.status(call_key(session, OPEN))
        if opened is None:
            return None
        closed = outbox.status(call_key(session, CLOSE))
        heads = [status for status in outbox.statuses_with_prefix((session, HEAD)) if status.block is not None]
        return {
            "state": _state(opened, closed),
            "opened": _call_json(opened),
            "heads": len(heads),
            "last_head_block": max((head.block or 0 for head in heads), default=None),
            "closed": None if closed is None else _call_json(closed),
        }


def _close(manifest: Manifest, recorded_in: Network) -> Order:
    name = identity(manifest, recorded_in)
    return close_session(manifest.session, name, manifest.root, manifest.chunk_count, manifest.heads)


def anchored_session_json(
    anchored: AnchoredSession, now_s: int, patience_s: int, storage: ChainStorage | None = None
) -> ChainSession:
    """Return any session's on-chain state: open, closed, or abandoned after `patience_s` without a call."""
    is_over = now_s - anchored.seen.time_s > patience_s
    return {
        "session": anchored.session.hex(),
        "owner": anchored.owner.hex(),
        "state": "closed" if anchored.closed else "abandoned" if is_over else "open",
        "opened_block": anchored.opened.number,
        "opened": 1_000 * anchored.opened.time_s,
        "seen_block": anchored.seen.number,
        "seen": 1_000 * anchored.seen.time_s,
        "closed_block": None if anchored.closed is None else anchored.closed.number,
        "closed": None if anchored.closed is None else 1_000 * anchored.closed.time_s,
        "storage": storage,
    }


def _state(opened: CallStatus, closed: CallStatus | None) -> str:
    """Return "opening", "opened", "closing", "anchored", "final" or "failed"."""
    if CallState.FAILED in (opened.state, None if closed is None else closed.state):
        return "failed"
    if closed is None:
        return "opening" if opened.block is None else "opened"
    if closed.block is None:
        return "closing"
    return "final" if closed.state is CallState.FINAL and opened.state is CallState.FINAL else "anchored"


def _call_json(status: CallStatus) -> AnchorTransaction:
    return {"state": status.state.value, "block": status.block, "time": status.time}

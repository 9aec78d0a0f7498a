"""What of a home's sessions goes on the chain: each is opened, followed by a head every five slots, closed, and its chunks committed to.

    opening kept ──→ open     a newer head, 5 slots after the last ──→ head     replicas known ──→ commit     manifest ──→ close
                                            all of them wanted of the outbox, once each, by (session, what, number)

What is wanted follows from the records alone, so whatever dies in between finds it again. A home that was restored has the records
and not the calls, so the chain is asked first what it has of an older session. Only sessions of this account and this network can be
anchored. Source: docs/architecture.md.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

import trio

from consensus.calendar import Timeline
from consensus.encoding import MalformedError
from consensus.ids import Network, SessionId
from consensus.records import unpack
from node.chain.contract_calls import Order, anchor_head, close_session, open_session
from node.chain.executor import AnchoredSession, SessionCall
from node.chain.follower import Chain
from node.chain.outbox import CallState, CallStatus, Outbox
from node.chain.outbox_rows import CLOSE, HEAD, OPEN
from node.net.clock import SteadyClock
from node.sessions import summaries
from node.sessions.onchain.commitments import Committing
from node.sessions.records import Kept, load_one
from node.sessions.replicas.replication import Replication
from node.sessions.summaries import Summary, read_row
from node.store import Key, Store
from pipeline.proofs.manifest import Head, Manifest, identity

HEAD_SLOTS: Final = 5
ABANDONED_HOURS: Final = 24
"""Without a head a session that was opened and not closed is given up."""
BEHIND_HOURS: Final = 2
"""A node whose newest block is older has not caught up: votes alone fill one in each HOUR."""


def call_key(session: bytes, what: str, number: int = 0) -> Key:
    """What the outbox knows a call of a session by."""
    return session, what, number


class Anchoring:
    """The sessions of one home, on one network's chain."""

    def __init__(
        self,
        store: Store,
        chain: Chain,
        outboxes: Sequence[Outbox],
        replication: Replication,
        calendar: Timeline,
        network: Network,
        clock: SteadyClock,
    ) -> None:
        self._store, self.outbox, self._committing = store, outboxes[-1], Committing(store, replication)
        replication.on_rooted = self.stir
        self.outboxes = {one.address: one for one in outboxes}
        """Of the accounts that opened sessions, and last of the one that does now."""
        for one in outboxes:
            one.on_refused = self._doubt
        self._chain, self._began = chain, clock.now()
        self._is_known: dict[SessionId, bool] = {}
        """Whether the outbox has all that the chain has of a session; so it is of those that began in this life."""
        self._later: set[SessionId] = set()
        """Those of which the chain is asked when this node has caught up."""
        self._calendar, self._network, self._clock = calendar, network, clock
        self._stirred = trio.Event()
        self._new: set[SessionId] = set()
        self._headed: dict[SessionId, int] = {}
        """The slot in which a head was wanted last, or the opening."""
        self._open: dict[SessionId, None] = {}
        """Those that go on: what is wanted of them follows from the time as well."""

    def stir(self, session: SessionId) -> None:
        """Take note that there are new records of a session."""
        self._new.add(session)
        self._stirred.set()

    def _doubt(self, key: Key) -> None:
        if isinstance(key[0], bytes):
            self._is_known[SessionId(key[0])] = False
            self.stir(SessionId(key[0]))

    @property
    def _is_behind(self) -> bool:
        return self._calendar.slot(self._clock.now()) - self._chain.head_slot > BEHIND_HOURS * self._calendar.hour_slots

    async def run(self) -> None:
        """Want what is due until cancelled. A slot ends the waiting, and no look: one that is cut off has forgotten what it wrote."""
        await self._take_stock()
        while True:
            if self._later and not self._is_behind:
                self._new, self._later = self._new | self._later, set()
            for session in [*self._open]:
                await self._look(session)
            slot_ends = trio.current_time() + self._calendar.slot_ms / 1000
            while trio.current_time() < slot_ends:
                self._stirred = trio.Event()
                while self._new:
                    await self._look(self._new.pop())
                with trio.move_on_at(slot_ends):
                    await self._stirred.wait()

    async def _take_stock(self) -> None:
        """Find the sessions of which something is not wanted yet."""
        async for key, value in self._store.scan(summaries.TABLE):
            of = read_row(key, value)
            if of is None or (of.network == self._network and not await self._is_settled(of)):
                self._new.add(SessionId(bytes(key[1])))  # type: ignore[arg-type]

    async def _is_settled(self, of: Summary) -> bool:
        for outbox in self.outboxes.values():
            if outbox.wants(call_key(of.session, CLOSE)):
                is_refused = any(one.state is CallState.FAILED for one in outbox.beginning((of.session,)))
                return not is_refused and await self._committing.is_whole(of, outbox)
        return False

    async def _look(self, session: SessionId) -> None:
        try:
            await self._want(session)
        except MalformedError:  # `verify` tells of damaged records; the other sessions go on the chain all the same
            self._open.pop(session, None)

    async def _want(self, session: SessionId) -> None:
        kept = await load_one(self._store, session)
        if kept is None:
            self._is_known.pop(session, None)
            return
        opening = kept.opening
        outbox = self.outboxes.get(opening.owner)
        if opening.network != self._network or outbox is None:
            self._open.pop(session, None)
            return
        if not self._is_known.get(session, opening.started >= self._began) and not await self._recall(kept, outbox):
            return
        now = self._clock.now()
        slot = self._calendar.slot(now)
        await outbox.want(call_key(session, OPEN), open_session(opening.uuid, opening.ephemeral, opening.policy), now)
        since = self._headed.setdefault(session, slot)
        if kept.heads and slot >= since + HEAD_SLOTS and not outbox.wants(call_key(session, CLOSE)):
            number = len(kept.heads) - 1
            await outbox.want(call_key(session, HEAD, number), self._head(kept, number), now)
            self._headed[session] = slot
        is_whole = await self._committing.commit(kept, outbox, slot, now)
        manifest = kept.manifest
        if manifest is None:
            self._open[session] = None
            return
        self._open.pop(session, None)
        await outbox.want(call_key(session, CLOSE), self._close(manifest), now)
        if is_whole:
            self._headed.pop(session, None)
            self._committing.forget(session)

    async def _recall(self, kept: Kept, outbox: Outbox) -> bool:
        """Give the outbox the calls that the chain has of a session; whether others may be wanted now."""
        session = kept.opening.session
        if self._is_behind:
            self._later.add(session)
            return outbox.wants(call_key(session, OPEN))
        self._is_known[session] = True
        calls, is_closed = await self._chain.executor.calls_for(session)
        if is_closed and not calls:  # in blocks that this node does not have: each call would be refused
            self._is_known[session] = False
            return False
        await self._committing.adopt(session, calls)
        for one in calls:
            if self._fits(kept, one):
                outbox.adopt(call_key(session, one.kind, one.number), one.transaction, self._clock.now())
        if calls:
            await outbox.settle()
        return True

    def _fits(self, kept: Kept, call: SessionCall) -> bool:
        """Whether a call says what these records do: a copy of a session that went on has not all of it."""
        if call.kind == HEAD:
            return call.number < len(kept.heads) and call.transaction.data == self._head(kept, call.number).data
        if call.kind == CLOSE:
            return kept.manifest is not None and call.transaction.data == self._close(kept.manifest).data
        return True

    def _head(self, kept: Kept, number: int) -> Order:
        return anchor_head(kept.opening.session, number, identity(unpack(Head, kept.heads[number].body), self._network))

    def _close(self, manifest: Manifest) -> Order:
        name = identity(manifest, self._network)
        return close_session(manifest.session, name, manifest.root, manifest.chunk_count, manifest.heads)

    # ------------------------------------------------------------------ for people

    def told(self, sessions: Iterable[bytes] | None = None) -> Mapping[str, Any]:
        """Every session that is to be on the chain, or of some those that are."""
        if sessions is None:
            subjects = [subject for outbox in self.outboxes.values() for subject in outbox.all_subjects()]
            sessions = [subject for subject in subjects if isinstance(subject, bytes)]
        found = {session.hex(): self.status(session) for session in sessions}
        return {session: status for session, status in found.items() if status is not None}

    def status(self, session: bytes) -> Mapping[str, Any] | None:
        """How far a session is on the chain; None for one that is not to be there."""
        outbox = next((one for one in self.outboxes.values() if one.wants(call_key(session, OPEN))), self.outbox)
        opened = outbox.status(call_key(session, OPEN))
        if opened is None:
            return None
        closed = outbox.status(call_key(session, CLOSE))
        heads = [one for one in outbox.beginning((session, HEAD)) if one.block is not None]
        return {
            "state": _state(opened, closed),
            "opened": _told(opened),
            "heads": len(heads),
            "last_head_block": max((one.block or 0 for one in heads), default=None),
            "closed": None if closed is None else _told(closed),
        }


def told(one: AnchoredSession, now_s: int, patience_s: int) -> Mapping[str, Any]:
    """A session of anybody's as the chain has it: open, closed, or abandoned, when nothing was heard of it for so long."""
    is_over = now_s - one.seen.time_s > patience_s
    return {
        "session": one.session,
        "owner": one.owner,
        "state": "closed" if one.closed else "abandoned" if is_over else "open",
        "opened_block": one.opened.number,
        "opened": 1_000 * one.opened.time_s,
        "seen_block": one.seen.number,
        "seen": 1_000 * one.seen.time_s,
        "closed_block": None if one.closed is None else one.closed.number,
        "closed": None if one.closed is None else 1_000 * one.closed.time_s,
    }


def _state(opened: CallStatus, closed: CallStatus | None) -> str:
    """opening, opened, closing, anchored, final; or failed."""
    if CallState.FAILED in (opened.state, None if closed is None else closed.state):
        return "failed"
    if closed is None:
        return "opening" if opened.block is None else "opened"
    if closed.block is None:
        return "closing"
    return "final" if closed.state is CallState.FINAL and opened.state is CallState.FINAL else "anchored"


def _told(one: CallStatus) -> Mapping[str, Any]:
    return {"state": one.state.value, "block": one.block, "time": one.time}

"""The outbox for TRON: stores each transaction before it is broadcast, and resends it until its outcome is final.

    put ── durable ──→ WAITING ── broadcast if overdue ──→ SOLID or FAILED: in a solid block
                                                     └──→ EXPIRED: a solid block is later than its expiry

A transaction's key states its purpose. While one transaction can still take effect, no other is accepted under its key,
so nothing is paid twice after a crash or a fork.

Public TRON nodes allow only a few requests per second, so a transaction normally costs one broadcast and one query.
Transactions become final in the order in which they were sent: queries start with the oldest and stop at one that is
still pending. A transaction is broadcast again only when it is overdue.

A refusal is not an outcome: an earlier broadcast, by this node or another, may be its cause. It is reported only if the
nodes do not have the transaction a block later.

Source: docs/internals/formats.md, "Store".
"""

import math
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Annotated, ClassVar, Final, NamedTuple

import trio

from consensus.backoff import doubled
from consensus.encoding import MalformedError
from consensus.errors import LucidError
from consensus.ids import Digest
from consensus.records import Added, Most, Size, pack, unpack
from node.exits import UnavailableError
from node.runtime.log import EventLog
from node.store import ABSENT, Key, Put, Store
from node.tron.nodes.quorum import BroadcastRefusedError
from node.tron.responses import Outcome, OutcomeState
from node.tron.transactions import RAW_BYTES_MAX, SignedTransaction, read, signer_of, txid
from node.tron.worker_client import Tron

TRON: Final = "tron"
"""The name of the store's table."""
BOOKS: Final = "books"
"""The prefix of the stored keys of a network's later treasuries. Their number or name follows, then the key."""
EARLIER_MAX: Final = 64
REASON_MAX: Final = 500
POLL_S: Final = 3.0
"""The shortest polling interval, which is TRON's block time."""
SLOWEST_POLLS: Final = 8
"""The longest polling interval, as a multiple of the shortest. It doubles until a transaction is added."""
OVERDUE_POLLS: Final = 30
"""The time after which a transaction is overdue, in the same unit. TRON needs 19 blocks to make it final."""
AT_ONCE: Final = 8
"""The number of concurrent broadcasts. With a thousand at once, an urgent one would have to wait for all of them."""
QUERIED_TOGETHER: Final = 32
OPEN: Final = (OutcomeState.WAITING, OutcomeState.SOLID)
"""The states in which a transaction blocks any other under its key."""


@dataclass(frozen=True, slots=True)
class TronOutboxEntry:
    """A stored transaction and its state."""

    VERSION: ClassVar = 1
    raw: Annotated[bytes, Most(RAW_BYTES_MAX)]
    signatures: Annotated[tuple[Annotated[bytes, Size(65)], ...], Most(5)]
    state: OutcomeState
    block: int
    """The solid block that contains it; 0 until then."""
    energy: int
    fee: int
    """The sun that it cost."""
    reason: Annotated[str, Most(REASON_MAX)]
    """Why it failed."""
    earlier: Annotated[tuple[Annotated[bytes, Size(32)], ...], Most(EARLIER_MAX)]
    """The IDs of earlier transactions under the same key that failed or expired."""
    is_fee_unknown: Annotated[bool, Added()] = False
    """Whether the nodes had no whole receipt, so that `fee` is 0 whatever it cost."""

    @property
    def txid(self) -> Digest:
        """The TRON transaction ID."""
        return txid(self.raw)

    @property
    def signed(self) -> SignedTransaction:
        """The transaction as it is broadcast."""
        return SignedTransaction(self.raw, self.signatures)


class _Broadcast(NamedTuple):
    """The latest broadcast of a pending transaction."""

    is_stuck: bool
    """Whether it was refused, or was accepted before without effect."""
    at: float


class AlreadySentError(LucidError):
    """A transaction for the same purpose, that is, under the same outbox key, has taken effect or still can."""


async def _no_objection(_signed: SignedTransaction) -> None:
    """Allow every broadcast."""


class TronOutbox:
    """The durable queue of the TRON transactions that this node has sent or is about to send."""

    def __init__(self, store: Store, tron: Tron, log: EventLog, look_s: float = POLL_S, books: int | bytes = 0) -> None:
        self._store = store
        self._scope: Key = (BOOKS, books) if books else ()
        """Keeps test transactions from being resent on another chain, and from counting as real payments."""
        self._tron = tron
        self._log = log
        self.look_s = look_s
        self._rows: dict[Key, TronOutboxEntry] = {}
        self._changed = trio.Event()
        self._putting = trio.Lock()
        """Lets the second of two simultaneous commands see the first one's transactions."""
        self._wake = trio.Event()
        self._due = deque[Key]()
        """The keys that are to be broadcast."""
        self._broadcasts = dict[Key, _Broadcast]()
        self._doubted = dict[Key, str]()
        """The refusals of this round, until the nodes have been asked for those transactions."""
        self.objection: Callable[[SignedTransaction], Awaitable[str | None]] = _no_objection
        """Returns why a stored transaction must not be broadcast any longer. It may raise UnavailableError."""
        self.refusals: dict[Key, str] = {}
        """TRON's latest reason for rejecting each pending transaction."""
        self.delays: dict[Key, str] = {}
        """Why a pending transaction could not be broadcast or its outcome could not be learned. It may have effect."""

    async def load(self) -> None:
        """Load the stored transactions. Call this first."""
        async for key, row in self._store.scan(TRON, self._scope):
            if self._scope or key[0] != BOOKS:
                self._rows[key[len(self._scope) :]] = unpack(TronOutboxEntry, row)

    def status(self, key: Key) -> TronOutboxEntry | None:
        """Return the stored transaction for a key, which identifies its purpose, or None."""
        return self._rows.get(key)

    def with_prefix(self, prefix: Key) -> dict[Key, TronOutboxEntry]:
        """Return the transactions whose keys start with a prefix."""
        return {key: row for key, row in self._rows.items() if key[: len(prefix)] == prefix}

    async def put(self, wanted: Mapping[Key, SignedTransaction]) -> None:
        """Store transactions for sending, atomically and durably. Storing the same transaction again has no effect.

        Raises AlreadySentError if a different one under the same key can still take effect, and MalformedError for one
        without a valid signature.
        """
        async with self._putting:
            await self._put(wanted)

    async def _put(self, wanted: Mapping[Key, SignedTransaction]) -> None:
        rows = dict[Key, TronOutboxEntry]()
        ops = list[Put]()
        for key, signed in wanted.items():
            read(signed.raw)
            if not signed.signatures:
                raise MalformedError("the transaction has no signature")
            for signature in signed.signatures:
                signer_of(signed.raw, signature)
            before = self._rows.get(key)
            if before is not None and before.txid == txid(signed.raw):
                continue
            if before is not None and before.state in OPEN:
                raise AlreadySentError(
                    f"transaction {before.txid.hex()} was already sent for the same purpose, and is {before.state.name}"
                )
            earlier = () if before is None else (before.txid, *before.earlier)[:EARLIER_MAX]
            row = TronOutboxEntry(signed.raw, signed.signatures, OutcomeState.WAITING, 0, 0, 0, "", earlier)
            rows[key] = row
            ops.append(Put(TRON, (*self._scope, *key), pack(row), ABSENT if before is None else pack(before)))
        if ops:
            await self._store.commit(ops)
            self._rows |= rows
            # new ones first, so that an emergency pause does not queue behind payments
            self._due.extendleft(reversed(rows))
            self._wake.set()
            self._change()

    def retry(self, keys: Iterable[Key]) -> None:
        """Broadcast those of the transactions that TRON has rejected again now, because the cause may be gone."""
        for key in keys:
            if self.refusals.pop(key, None) is not None:
                self._broadcasts.pop(key, None)
                self._wake.set()

    def _change(self) -> None:
        changed, self._changed = self._changed, trio.Event()
        changed.set()

    async def wait_all(self, keys: Sequence[Key]) -> list[TronOutboxEntry]:
        """Wait until none of the given transactions is pending, and return them."""
        while any(self._rows[key].state is OutcomeState.WAITING for key in keys):
            await self.wait_changed()
        return [self._rows[key] for key in keys]

    async def wait_settled(self, key: Key) -> TronOutboxEntry:
        """Wait for one transaction's outcome. Raises BroadcastRefusedError as soon as TRON rejects it."""
        while (row := self._rows[key]).state is OutcomeState.WAITING:
            if (why := self.refusals.get(key)) is not None:
                raise BroadcastRefusedError(why)
            await self.wait_changed()
        return row

    async def wait_changed(self) -> None:
        """Wait until a transaction is added, rejected or finished."""
        await self._changed.wait()

    async def run(self) -> None:
        """Broadcast and poll pending transactions until cancelled."""
        polls = 1
        while True:
            self._wake = trio.Event()
            pending = await self.settle(OVERDUE_POLLS * self.look_s)
            with trio.move_on_after(polls * self.look_s if pending else math.inf):
                await self._wake.wait()
            polls = 1 if self._wake.is_set() else doubled(polls, SLOWEST_POLLS)

    async def settle(self, overdue_s: float = 0.0) -> int:
        """Broadcast new transactions, poll the others, and resend overdue ones; return how many are still pending."""
        now = trio.current_time()
        waiting = [key for key, row in self._rows.items() if row.state is OutcomeState.WAITING]
        sent = sorted((key for key in waiting if key in self._broadcasts), key=self._broadcasts.__getitem__)
        # Many stuck transactions are resent less often each, so that they do not use up a node's rate limit.
        limits = {False: overdue_s, True: overdue_s * (1 + len(waiting) // OVERDUE_POLLS)}
        overdue = [key for key in sent if now - self._broadcasts[key].at >= limits[self._broadcasts[key].is_stuck]]
        recent = sorted(set(sent) - set(overdue), key=self._broadcasts.__getitem__)
        self._due = deque(dict.fromkeys([*self._due, *(key for key in waiting if key not in self._broadcasts)]))
        await self._broadcast_due()
        for first in range(0, len(overdue), QUERIED_TOGETHER):
            pending = await self._query(overdue[first : first + QUERIED_TOGETHER])
            self._due.extend([key for key in pending if key not in self._due])
            await self._broadcast_due()
            if self._due:  # the nodes do not answer
                break
        while recent and not self._wake.is_set():
            count = min(max(1, len(recent) // 4), QUERIED_TOGETHER)
            *earlier, last = recent[:count]  # if the last of a group is finished, the earlier ones should be too
            if await self._query([last]) or await self._query(earlier):
                break
            recent = recent[count:]
        return sum(row.state is OutcomeState.WAITING for row in self._rows.values())

    async def _broadcast_due(self) -> None:
        """Broadcast the queued transactions. Each task stops at its first failure, so an outage ends the round."""

        async def in_turn(judges: trio.Nursery) -> None:
            while self._due and await self._broadcast(self._due.popleft(), judges):
                pass

        self._doubted = {}  # an interrupted round may have left some
        async with trio.open_nursery() as nursery:
            for _ in range(AT_ONCE):
                nursery.start_soon(in_turn, nursery)

    async def _judge_later(self) -> None:
        """Judge the refusals that arrive until a block has passed since the first of them."""
        await trio.sleep(self.look_s)  # a node that is applying a block does not show its pending transactions
        doubted, self._doubted = [*self._doubted.items()], {}
        for first in range(0, len(doubted), QUERIED_TOGETHER):
            await self._judge(dict(doubted[first : first + QUERIED_TOGETHER]))

    async def _judge(self, refused: Mapping[Key, str]) -> None:
        """Report the refusals of those transactions that the nodes do not have."""
        rows = {key: self._rows[key] for key in refused}
        try:
            outcomes = await self._tron.locate([(row.txid, read(row.raw).expires_ms) for row in rows.values()])
        except UnavailableError as error:
            for key, why in refused.items():
                self._note(self.delays, "tron.silent", key, f"{why}; whether it took effect before is unknown: {error}")
            return
        for (key, row), outcome in zip(rows.items(), outcomes, strict=True):
            if outcome.state is not OutcomeState.WAITING:
                await self._finish(key, row, outcome)
            elif outcome.is_accepted:
                self.refusals.pop(key, None)
            else:
                self._note(self.refusals, "tron.refused", key, refused[key])

    async def _broadcast(self, key: Key, judges: trio.Nursery) -> bool:
        """Broadcast a transaction unless it is finished; return whether a node answered."""
        row = self._rows[key]
        if row.state is not OutcomeState.WAITING:
            return True
        was_accepted = key in self._broadcasts and key not in self.refusals
        try:
            await self._send(row.signed)
        except BroadcastRefusedError as error:
            self._broadcasts[key] = _Broadcast(True, trio.current_time())
            self.delays.pop(key, None)
            if self.refusals.get(key) != str(error):
                if not self._doubted:
                    judges.start_soon(self._judge_later)
                self._doubted[key] = str(error)
        except UnavailableError as error:
            self._note(self.delays, "tron.silent", key, str(error))
            return False
        else:
            self._broadcasts[key] = _Broadcast(was_accepted, trio.current_time())
            self.refusals.pop(key, None)
            self.delays.pop(key, None)
        return True

    async def _send(self, signed: SignedTransaction) -> None:
        if (objection := await self.objection(signed)) is not None:
            raise BroadcastRefusedError(objection)
        await self._tron.send(signed)

    async def _query(self, keys: Sequence[Key]) -> list[Key]:
        """Store the outcomes of those transactions that are finished, and return the others."""
        keys = [key for key in keys if key in self._broadcasts]  # some may have finished or been replaced meanwhile
        rows = [self._rows[key] for key in keys]
        try:
            outcomes = await self._tron.outcomes([(row.txid, read(row.raw).expires_ms) for row in rows]) if rows else []
        except UnavailableError as error:
            outcomes = [Outcome(OutcomeState.WAITING, reason=str(error))] * len(rows)
        pending = []
        for key, row, outcome in zip(keys, rows, outcomes, strict=True):
            if outcome.state is not OutcomeState.WAITING:
                await self._finish(key, row, outcome)
                continue
            pending.append(key)
            if outcome.reason:
                self._note(self.delays, "tron.silent", key, outcome.reason)
            else:
                self.delays.pop(key, None)
        return pending

    def _note(self, reasons: dict[Key, str], event: str, key: Key, why: str) -> None:
        """Record why a transaction is still pending. A reason that many transactions share is logged once."""
        if reasons.get(key) != why:
            if why not in reasons.values():
                self._log.warning(event, txid=self._rows[key].txid, reason=why)
            reasons[key] = why
            self._change()

    async def _finish(self, key: Key, row: TronOutboxEntry, final: Outcome) -> None:
        why = final.reason or (self.refusals.get(key, "") if final.state is OutcomeState.EXPIRED else "")
        done = replace(
            row,
            state=final.state,
            block=final.block,
            energy=final.energy,
            fee=final.fee,
            reason=why[:REASON_MAX],
            is_fee_unknown=final.is_partial,
        )
        await self._store.commit([Put(TRON, (*self._scope, *key), pack(done), pack(row))])
        self._rows[key] = done
        for kept in (self._broadcasts, self.refusals, self.delays):
            kept.pop(key, None)
        fee = None if final.is_partial else final.fee
        self._log.info("tron.sent", txid=row.txid, state=final.state.name.lower(), fee=fee, reason=done.reason)
        self._change()

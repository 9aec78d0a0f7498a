"""The outbox for TRON: stores each transaction before it is broadcast, and resends it until its outcome is final.

    put ── durable ──→ WAITING ── broadcast repeatedly ──→ SOLID or FAILED: in a solid block
                                                     └──→ EXPIRED: a solid block is later than its expiry

A transaction's key states its purpose. While one transaction can still take effect, no other is accepted under its key,
so nothing is paid twice after a crash or a fork.

Source: docs/formats.md, "Store".
"""

from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Annotated, ClassVar, Final, Protocol

import trio

from consensus.encoding import MalformedError
from consensus.errors import LucidError
from consensus.ids import Digest
from consensus.records import Most, Size, pack, unpack
from node.exits import UnavailableError
from node.log import EventLog
from node.store import ABSENT, Key, Put, Store
from node.tron.quorum import BroadcastRefusedError
from node.tron.responses import Outcome, OutcomeState
from node.tron.transactions import RAW_BYTES_MAX, SignedTransaction, read, signer_of, txid

TRON: Final = "tron"
"""The name of the store's table."""
BOOKS: Final = "books"
"""The prefix of the stored keys of a network's later treasuries. Their number and the transaction's key follow."""
EARLIER_MAX: Final = 64
REASON_MAX: Final = 500
POLL_S: Final = 3.0
"""The polling interval, which is TRON's block time."""
AT_ONCE: Final = 8
"""The number of concurrent queries. With a thousand at once, each would time out."""
NOWHERE: Final = Outcome(OutcomeState.WAITING)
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

    @property
    def txid(self) -> Digest:
        """The TRON transaction ID."""
        return txid(self.raw)

    @property
    def signed(self) -> SignedTransaction:
        """The transaction as it is broadcast."""
        return SignedTransaction(self.raw, self.signatures)


class TronPort(Protocol):
    """The part of the TRON client (node.tron.worker_client) that the outbox uses."""

    async def send(self, signed: SignedTransaction) -> None:
        """Broadcast a transaction. Raises BroadcastRefusedError or UnavailableError."""

    async def outcome(self, name: Digest, expires_ms: int) -> Outcome:
        """Return whether the transaction with the ID `name` is pending, has succeeded, has failed or has expired.

        Raises UnavailableError.
        """


class AlreadySentError(LucidError):
    """A transaction for the same purpose, that is, under the same outbox key, has taken effect or still can."""


class TronOutbox:
    """The durable queue of the TRON transactions that this node has sent or is about to send."""

    def __init__(self, store: Store, tron: TronPort, log: EventLog, look_s: float = POLL_S, books: int = 0) -> None:
        self._store = store
        self._scope: Key = (BOOKS, books) if books else ()
        """Keeps test transactions from being resent on another chain, and from counting as real payments."""
        self._tron = tron
        self._log = log
        self._look_s = look_s
        self._rows: dict[Key, TronOutboxEntry] = {}
        self._changed = trio.Event()
        self._due = deque[Key]()
        """The keys that are still to be polled in this round."""
        self._sent = set[Digest]()
        """The transactions broadcast since this process started."""
        self.refusals: dict[Key, str] = {}
        """TRON's latest reason for rejecting each pending transaction."""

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
            self._change()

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
        """Poll and resend pending transactions until cancelled."""
        while True:
            changed = self._changed
            if not await self.settle():
                await changed.wait()
                continue
            with trio.move_on_after(self._look_s):
                await changed.wait()

    async def settle(self) -> int:
        """Poll each pending transaction and resend those that TRON does not have; return how many are still pending."""
        waiting = [key for key, row in self._rows.items() if row.state is OutcomeState.WAITING]
        self._due = deque(dict.fromkeys([*self._due, *waiting]))

        async def in_turn() -> None:
            while self._due:
                await self._poll(self._due.popleft())

        async with trio.open_nursery() as nursery:
            for _ in range(AT_ONCE):
                nursery.start_soon(in_turn)
        return sum(row.state is OutcomeState.WAITING for row in self._rows.values())

    async def _poll(self, key: Key) -> None:
        row = self._rows[key]
        try:
            is_new = row.txid not in self._sent  # broadcast a new one without querying first
            found = NOWHERE if is_new else await self._tron.outcome(row.txid, read(row.raw).expires_ms)
            self._sent.add(row.txid)
            if found.state is OutcomeState.WAITING:
                await self._tron.send(row.signed)
                self.refusals.pop(key, None)
                return
        except BroadcastRefusedError as error:
            if self.refusals.get(key) != str(error):
                self.refusals[key] = str(error)
                self._log.debug("tron.refused", txid=row.txid, reason=str(error))
                self._change()
            return
        except UnavailableError as error:
            self._log.warning("tron.silent", reason=str(error))
            return
        done = replace(
            row,
            state=found.state,
            block=found.block,
            energy=found.energy,
            fee=found.fee,
            reason=found.reason[:REASON_MAX],
        )
        await self._store.commit([Put(TRON, (*self._scope, *key), pack(done), pack(row))])
        self._rows[key] = done
        self.refusals.pop(key, None)
        self._log.info("tron.sent", txid=row.txid, state=found.state.name.lower(), fee=found.fee, reason=found.reason)
        self._change()

"""Transactions to TRON, each written down before anybody else has it, and sent until it counts or never can.

    put ── durable ──→ WAITING ── broadcast, again and again ──→ SOLID or FAILED: in a block that stays
                                                           └──→ EXPIRED: a block that stays is later than its expiry

What it is for is its key. While one transaction may still count, no other one is taken for that key: so nothing is paid twice,
whenever this program is killed, and whatever a fork takes back. Source: docs/formats.md, "Store".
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
"""The table."""
EARLIER_MAX: Final = 64
REASON_MAX: Final = 500
LOOK_S: Final = 3.0
"""TRON makes a block so often."""
AT_ONCE: Final = 8
"""Transactions that TRON's nodes are asked about at a time: of a thousand questions at once each would run out of its time."""
NOWHERE: Final = Outcome(OutcomeState.WAITING)
OPEN: Final = (OutcomeState.WAITING, OutcomeState.SOLID)
"""Of a transaction beside which there may be no other."""


@dataclass(frozen=True, slots=True)
class TronSending:
    """A transaction as it is kept."""

    VERSION: ClassVar = 1
    raw: Annotated[bytes, Most(RAW_BYTES_MAX)]
    signatures: Annotated[tuple[Annotated[bytes, Size(65)], ...], Most(5)]
    state: OutcomeState
    block: int
    """Where it is, once it is in one that stays; else 0."""
    energy: int
    fee: int
    """Sun that it has cost."""
    reason: Annotated[str, Most(REASON_MAX)]
    """Why it failed."""
    earlier: Annotated[tuple[Annotated[bytes, Size(32)], ...], Most(EARLIER_MAX)]
    """The txids that were sent for the same before, and came to nothing."""

    @property
    def txid(self) -> Digest:
        """What TRON calls it."""
        return txid(self.raw)

    @property
    def signed(self) -> SignedTransaction:
        """As it is sent."""
        return SignedTransaction(self.raw, self.signatures)


class TronPort(Protocol):
    """What sending needs of TRON (node.tron.worker_client)."""

    async def send(self, signed: SignedTransaction) -> None:
        """Broadcast; raises BroadcastRefused, Unavailable."""

    async def outcome(self, name: Digest, expires_ms: int) -> Outcome:
        """What has become of a transaction; raises Unavailable."""


class AlreadySentError(LucidError):
    """Something was sent for the same already, and has happened or still can."""


class TronOutbox:
    """All transactions that this node has sent, or is about to."""

    def __init__(self, store: Store, tron: TronPort, log: EventLog, look_s: float = LOOK_S) -> None:
        self._store, self._tron, self._log, self._look_s = store, tron, log, look_s
        self._rows: dict[Key, TronSending] = {}
        self._changed = trio.Event()
        self._due = deque[Key]()
        """Those that are still to be looked at in this round."""
        self._sent = set[Digest]()
        """In this life."""
        self.refusals: dict[Key, str] = {}
        """Why TRON does not take what waits, as it said last."""

    async def load(self) -> None:
        """Take up what earlier lives have written down; before all else."""
        async for key, row in self._store.scan(TRON):
            self._rows[key] = unpack(TronSending, row)

    def status(self, key: Key) -> TronSending | None:
        """How far it is; None where nothing was sent for that."""
        return self._rows.get(key)

    def beginning(self, prefix: Key) -> dict[Key, TronSending]:
        """What was sent under keys that begin so."""
        return {key: row for key, row in self._rows.items() if key[: len(prefix)] == prefix}

    async def put(self, wanted: Mapping[Key, SignedTransaction]) -> None:
        """Have transactions sent, all or none: when this returns they are on the disk. The same ones again are taken once.

        Raises StillCounts where another one was sent for the same and may still count, Malformed for what nobody has signed.
        """
        rows, ops = dict[Key, TronSending](), list[Put]()
        for key, signed in wanted.items():
            read(signed.raw)
            if not signed.signatures:
                raise MalformedError("a transaction without a signature")
            for signature in signed.signatures:
                signer_of(signed.raw, signature)
            before = self._rows.get(key)
            if before is not None and before.txid == txid(signed.raw):
                continue
            if before is not None and before.state in OPEN:
                raise AlreadySentError(
                    f"transaction {before.txid.hex()} was sent for the same, and is {before.state.name}"
                )
            earlier = () if before is None else (before.txid, *before.earlier)[:EARLIER_MAX]
            row = TronSending(signed.raw, signed.signatures, OutcomeState.WAITING, 0, 0, 0, "", earlier)
            rows[key] = row
            ops.append(Put(TRON, key, pack(row), ABSENT if before is None else pack(before)))
        if ops:
            await self._store.commit(ops)
            self._rows |= rows
            self._due.extendleft(reversed(rows))  # who stops all payouts does not wait behind them
            self._change()

    def _change(self) -> None:
        changed, self._changed = self._changed, trio.Event()
        changed.set()

    async def over(self, keys: Sequence[Key]) -> list[TronSending]:
        """What has become of some that were put, once none of them waits."""
        while any(self._rows[key].state is OutcomeState.WAITING for key in keys):
            await self.moved()
        return [self._rows[key] for key in keys]

    async def settled(self, key: Key) -> TronSending:
        """What has become of one that was put, once it is over; raises BroadcastRefused as soon as TRON does not take it."""
        while (row := self._rows[key]).state is OutcomeState.WAITING:
            if (why := self.refusals.get(key)) is not None:
                raise BroadcastRefusedError(why)
            await self.moved()
        return row

    async def moved(self) -> None:
        """Wait until something is put, refused or over."""
        await self._changed.wait()

    async def run(self) -> None:
        """Keep at it until cancelled."""
        while True:
            changed = self._changed
            if not await self.settle():
                await changed.wait()
                continue
            with trio.move_on_after(self._look_s):
                await changed.wait()

    async def settle(self) -> int:
        """Look what has become of each that waits, and send again what is nowhere; how many still wait."""
        waiting = [key for key, row in self._rows.items() if row.state is OutcomeState.WAITING]
        self._due = deque(dict.fromkeys([*self._due, *waiting]))

        async def in_turn() -> None:
            while self._due:
                await self._look(self._due.popleft())

        async with trio.open_nursery() as nursery:
            for _ in range(AT_ONCE):
                nursery.start_soon(in_turn)
        return sum(row.state is OutcomeState.WAITING for row in self._rows.values())

    async def _look(self, key: Key) -> None:
        row = self._rows[key]
        try:
            is_new = row.txid not in self._sent  # then nobody is asked before it is on its way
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
        await self._store.commit([Put(TRON, key, pack(done), pack(row))])
        self._rows[key] = done
        self.refusals.pop(key, None)
        self._log.info("tron.sent", txid=row.txid, state=found.state.name.lower(), fee=found.fee, reason=found.reason)
        self._change()

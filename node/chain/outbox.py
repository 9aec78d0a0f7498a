"""Calls of this node that have to reach the chain: written down before they are sent, signed by the one owner of the numbers.

    want(key, order) ── durable ──→ signed with the account's next number, durable ──→ mempool, gossip ──→ included ──→ final

Whatever happens meanwhile is looked at whenever the head moves: a call that another branch had, or whose number something
else used, is signed anew, and all that follow it, so that they stay in their order. A call that is wanted twice is one.

Contracts refuse a call that comes twice, but nothing refuses a transfer, and a branch may take all that was ever signed. So a
transfer keeps its number until final blocks show that something else has used it.

Source: docs/architecture.md.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from enum import Enum
from typing import Final, NamedTuple, Protocol

import trio

from consensus.encoding import MalformedError
from consensus.ids import Address, Digest, Millis
from consensus.records import pack
from node.chain.contract_calls import Order, pay
from node.chain.execution.genesis import PLACES
from node.chain.execution.transactions import FEE_WEI, TIP_WEI, Transaction, hash_of, read, sign
from node.chain.executor import TransactionAt
from node.chain.final_calls import FinalCall, FinalCalls, is_of_session
from node.chain.mempool import DuplicateTransactionError
from node.chain.outbox_rows import EARLIER_MAX, OUTBOX, WantedCall, read_wanted
from node.log import EventLog
from node.secp256k1 import address_of
from node.store import ABSENT, Delete, Key, Put, Store

TRIES: Final = 8
"""How often a call is made that its contract refuses: a block may have had it before what it builds upon."""


class CallState(Enum):
    """How far a call is."""

    WAITING = "waiting"
    """For coins."""
    SENT = "sent"
    INCLUDED = "included"
    FINAL = "final"
    FAILED = "failed"
    """Its contract refuses it."""


IN_BLOCK: Final = (CallState.INCLUDED, CallState.FINAL, CallState.FAILED)


class CallStatus(NamedTuple):
    """How far a call is, and the number of its payload, if it is in one."""

    state: CallState
    block: int | None = None
    time: int | None = None
    """Of that payload, in seconds."""


class ChainPort(Protocol):
    """What the outbox needs of the chain."""

    head: Digest

    @property
    def final_number(self) -> int:
        """The number of the last final payload that the head is known to descend from."""

    async def final_nonce(self, address: Address) -> int:
        """An account's number after that payload."""

    async def has_since(self, time: Millis) -> bool:
        """Whether all payloads since a time are here."""

    async def account_of(self, address: Address) -> tuple[int, int]:
        """An account's number and coins at the head."""

    async def places_of(self, transactions: Sequence[bytes]) -> list[TransactionAt | None]:
        """Where each transaction is on the head's branch, if it is."""

    def waits(self, transaction: bytes) -> bool:
        """Whether a transaction waits in the mempool."""

    async def submit(self, data: bytes) -> Transaction:
        """Take a transaction in and spread it; raises Malformed, Known."""

    async def moved(self) -> None:
        """Wait for another head."""


class Outbox:
    """The calls of one account."""

    def __init__(self, store: Store, chain: ChainPort, secret: bytes, chain_id: int, log: EventLog) -> None:
        self._store, self._chain, self._secret, self._chain_id, self._log = store, chain, secret, chain_id, log
        self.address = address_of(secret)
        self._calls: dict[Key, WantedCall] = {}
        """Those that are not final yet."""
        self._statuses: dict[object, dict[Key, CallStatus]] = {}
        """Of all that were ever wanted and are not in `_final`, by what their keys begin with."""
        self._final = FinalCalls()
        self._last = 0
        self._next: int | None = None
        """The account's number for what is wanted next; None until it was looked at, and while something cannot be sent."""
        self._looked: Digest | None = None
        """The head at which it was."""
        self._nonce = 0
        """The account's number at that head."""
        self._transfers: dict[Key, int] = {}
        """The numbers with which transfers are signed that are not final."""
        self._adopted: dict[Key, bytes] = {}
        """The hashes of transactions that were found to have made calls, until their rows have them."""
        self.on_refused: Callable[[Key], None] = lambda _key: None
        """Told when a contract has refused a call: it may have been made already."""
        self._lock = trio.Lock()
        self.wei = 0
        """What the account had when it was looked at last."""

    async def load(self) -> None:
        """Take up what was wanted in earlier lives; before all else."""
        async for key, row in self._store.scan(OUTBOX):
            call = read_wanted(row)
            if call.account != self.address:
                continue
            self._last = max(self._last, call.number)
            if call.name:
                self._set_final(key, call)
            else:
                self._set(key, CallStatus(CallState.WAITING))
                self._note(key, call)

    def wants(self, key: Key) -> bool:
        """Whether a call is wanted, or was."""
        return self.status(key) is not None

    def status(self, key: Key) -> CallStatus | None:
        """How far a call is; None for one that nobody wanted."""
        if (status := self._statuses.get(key[0], {}).get(key)) is not None:
            return status
        final = self._final.get(key)
        return None if final is None else _final_status(final)

    async def reach(self, key: Key, states: Collection[CallState]) -> CallStatus:
        """How far a wanted call is, once it is in one of these states."""
        while True:
            head, status = self._chain.head, self.status(key)
            if status is not None and status.state in states:
                return status
            if self._chain.head == head:
                await self._chain.moved()

    def subjects(self) -> tuple[object, ...]:
        """What the keys of calls begin with, each once, except sessions whose own calls are all final."""
        return tuple(self._statuses)

    def all_subjects(self) -> tuple[object, ...]:
        """Return `subjects` together with every session that was ever anchored."""
        return tuple(dict.fromkeys([*self._final.sessions(), *self._statuses]))

    def beginning(self, prefix: Key) -> list[CallStatus]:
        """How far those calls are whose keys begin so."""
        known, rest = self._statuses.get(prefix[0], {}), prefix[1:]
        final = [
            _final_status(call)
            for name, call in self._final.of(prefix[0])
            if name[: len(rest)] == rest and (prefix[0], *name) not in known
        ]
        return final + [one for key, one in known.items() if key[: len(prefix)] == prefix]

    async def let_go(self, prefix: Key) -> None:
        """Forget the calls whose keys begin so and that are final, or were refused for good: nobody will ask for them again.

        The calls that anchor a session stay: its evidence is gathered from them.
        """
        known = self._statuses.get(prefix[0], {})
        gone = [key for key in known if key[: len(prefix)] == prefix and key not in self._calls]
        if gone:
            await self._store.commit([Delete(OUTBOX, key) for key in gone])
        for key in gone:
            del known[key]
        if not known:
            self._statuses.pop(prefix[0], None)

    def _set(self, key: Key, status: CallStatus) -> None:
        self._statuses.setdefault(key[0], {})[key] = status

    def _set_final(self, key: Key, call: WantedCall, time: int | None = None) -> None:
        final = FinalCall(call.ok, call.block, time)
        if not is_of_session(key):
            self._set(key, _final_status(final))
            return
        self._final.add(key, final)
        known = self._statuses.get(key[0], {})
        known.pop(key, None)
        if not known:
            self._statuses.pop(key[0], None)

    async def want(self, key: Key, order: Order, now: Millis, value: int = 0) -> None:
        """Have a call made, with so much wei; when this returns it is on the disk, and it is sent as soon as it can be."""
        if self.wants(key):
            return
        self._last += 1
        call = WantedCall(self._last, self.address, *order, now, b"", (), b"", 0, False, value)
        self._calls[key] = call
        self._set(key, CallStatus(CallState.WAITING))
        await self._store.commit([Put(OUTBOX, key, pack(call), ABSENT)])
        async with self._lock:
            written = self._calls.get(key)
            if written is None or written.signed:
                return  # `settle` came by while it was written down, and has sent it
            if self._next is not None and self._looked == self._chain.head:
                await self._send_next(key)
                return
        await self.settle()

    def adopt(self, key: Key, made: Transaction, now: Millis) -> None:
        """Take a transaction that the chain has for a call of ours, whose row was lost; the next `settle` writes it down."""
        status, call = self.status(key), self._calls.get(key)
        if (status is not None and status.state is CallState.FINAL) or (call is not None and made.hash in call.hashes):
            return
        self._adopted[key] = made.hash
        if call is None:
            self._last += 1
            self._calls[key] = WantedCall(
                self._last, self.address, made.to, made.data, made.gas, now, b"", (), b"", 0, False
            )
            self._set(key, CallStatus(CallState.SENT))

    async def run(self) -> None:
        """Keep at it until cancelled."""
        while True:
            await self.settle()
            if self._chain.head == self._looked:
                await self._chain.moved()

    async def settle(self) -> None:
        """Look where each call is, and sign and send what is nowhere."""
        # What is final comes first: the branch in which calls are looked for afterwards has all of it.
        head, final = self._chain.head, self._chain.final_number
        passed = await self._passed()
        nonce, wei = await self._chain.account_of(self.address)
        asked = [one for call in self._calls.values() for one in call.hashes] + [*self._adopted.values()]
        found = dict(zip(asked, await self._chain.places_of(asked), strict=True))
        async with self._lock:  # from here on nobody is asked: who wants a call waits for the disk alone
            self.wei, self._nonce, self._next, self._looked = wei, nonce, nonce, head
            for key, call in sorted(self._calls.items(), key=lambda one: one[1].number):
                # One that is on its way keeps its number until a block has it, or those behind it would be sent twice.
                if key in self._adopted and not (call.signed and self._chain.waits(hash_of(call.signed))):
                    earlier = (self._adopted.pop(key), *call.hashes)[:EARLIER_MAX]
                    await self._keep(key, replace(call, signed=b"", earlier=earlier))
                if await self._is_in(key, self._calls[key], found, final):
                    continue
                if call.signed in passed:
                    if not passed[call.signed]:
                        reason = "it may have been made in blocks that this node does not have, so it is not sent again"
                        self._log.warning(
                            "transfer.unknown", reason=reason, mend="check the balance with `lucid-node status`"
                        )
                        await self._end(key, replace(call, name=head, block=final))
                        continue
                    await self._keep(key, _unsigned(call))
                await self._send_next(key)

    async def _passed(self) -> dict[bytes, bool]:
        """The transfers whose numbers are used in final blocks, and whether all blocks are here that could have them."""
        used = await self._chain.final_nonce(self.address) if self._transfers else 0
        calls = [self._calls[key] for key, nonce in self._transfers.items() if nonce < used]
        return {call.signed: await self._chain.has_since(call.wanted) for call in calls}

    async def _send_next(self, key: Key) -> None:
        """Send a call with the account's next number; after one that cannot be sent none is, so that they stay in their order."""
        if self._next is None:
            return
        nonce = self._number_for(key, self._next)
        if nonce < self._nonce:
            self._set(key, CallStatus(CallState.SENT))  # a transfer that another branch may have
            return
        for free in sorted({*range(self._next, nonce)} - {*self._transfers.values()}):
            await self._spread(key, sign(self._secret, self._chain_id, free, *pay(self.address)))
        self._next = max(self._next, nonce + 1) if await self._send(key, nonce) else None

    def _number_for(self, key: Key, least: int) -> int:
        """The number to send a call with; those that it leaves out are used by transactions that do nothing."""
        if key in self._transfers:
            return self._transfers[key]
        call = self._calls[key]
        if _is_transfer(call) and call.value + 2 * call.gas * FEE_WEI <= self.wei:
            least = max(least, self._nonce + 1)  # the next block may be ours, and mint with the next number
        while least in self._transfers.values():
            least += 1
        return least

    async def _is_in(self, key: Key, call: WantedCall, found: Mapping[bytes, TransactionAt | None], final: int) -> bool:
        """Whether a call is on the head's branch, and need not be sent."""
        if not call.signed and not all(one in found for one in call.earlier):
            return True  # it was adopted after the chain was asked: the next look tells
        places = [at for one in call.hashes if (at := found.get(one)) is not None]
        if not places:
            return False
        name, number, time, ok = max(places, key=lambda one: (one.ok, -one.number))  # the first that its contract took
        if not ok and len(places) < TRIES and not _is_transfer(call):
            if call.signed and found.get(hash_of(call.signed)) is not None:
                self._log.warning("call.refused", key="/".join(map(_word, key)), block=number)
                await self._keep(key, _unsigned(call))
                self.on_refused(key)
            return False
        if number <= final:
            await self._end(key, replace(call, name=name, block=number, ok=ok), time)
        else:
            state = CallState.INCLUDED if ok else CallState.FAILED
            self._set(key, CallStatus(state, number, time))
        return True

    async def _send(self, key: Key, nonce: int) -> bool:
        """Sign a call with a number, unless it is already, and have it spread if it is not on its way; whether it is."""
        call = self._calls[key]
        before = read(call.signed, self._chain_id) if call.signed else None
        if before is None or before.nonce != nonce:
            tip, fee = (TIP_WEI, FEE_WEI) if before is None else (_raised(before.tip), _raised(before.fee))
            if call.gas * fee + call.value > self.wei:
                self._set(key, CallStatus(CallState.WAITING))
                return False
            what = nonce, call.to, call.data, call.gas
            data = sign(self._secret, self._chain_id, *what, value=call.value, tip=tip, fee=fee)
            call = replace(_unsigned(call), signed=data)
            await self._keep(key, call)
        self._set(key, CallStatus(CallState.SENT))
        return await self._spread(key, call.signed)

    async def _spread(self, key: Key, signed: bytes) -> bool:
        if not self._chain.waits(hash_of(signed)):
            try:
                await self._chain.submit(signed)
            except DuplicateTransactionError:
                pass
            except MalformedError as error:
                self._log.debug("call.waits", key="/".join(map(_word, key)), reason=str(error))
                return False
        return True

    async def _keep(self, key: Key, call: WantedCall) -> None:
        await self._store.commit([Put(OUTBOX, key, pack(call))])
        self._note(key, call)

    def _note(self, key: Key, call: WantedCall) -> None:
        self._calls[key] = call
        self._transfers.pop(key, None)
        if _is_transfer(call) and call.signed and not call.name:
            self._transfers[key] = read(call.signed, self._chain_id).nonce

    async def _end(self, key: Key, call: WantedCall, time: int | None = None) -> None:
        await self._keep(key, call)
        del self._calls[key]
        self._set_final(key, call, time)


def _is_transfer(call: WantedCall) -> bool:
    return call.value > 0 or call.to == PLACES["LucidToken"]


def _unsigned(call: WantedCall) -> WantedCall:
    """The call as it is before it is signed again."""
    return replace(call, signed=b"", earlier=call.hashes[:EARLIER_MAX])


def _final_status(call: FinalCall) -> CallStatus:
    return CallStatus(CallState.FINAL if call.ok else CallState.FAILED, call.block, call.time)


def _raised(wei: int) -> int:
    """So much that it replaces what waits, in every mempool."""
    return wei + wei // 8 + 1


def _word(part: int | str | bytes) -> str:
    return part.hex()[:8] if isinstance(part, bytes) else str(part)

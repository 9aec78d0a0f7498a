"""The durable queue for this node's transactions. It alone assigns the account's nonces.

    call ── stored ──→ signed with the next nonce, stored ──→ mempool, gossip ──→ included ──→ final

The queue is rechecked whenever the head moves. If a call was orphaned, or its nonce was used by something else, it is
signed again together with all later calls, which preserves their order. Calls are deduplicated by key.

Contracts reject a repeated call, but nothing rejects a repeated transfer, and any branch may include any transaction
that was ever signed. A transfer therefore keeps its nonce until final blocks show that something else has used it.

Source: docs/internals/architecture.md.
"""

import struct
from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from enum import Enum
from typing import Final, NamedTuple

import trio

from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis
from consensus.records import pack
from node.chain.contract_calls import Order, approve, pay
from node.chain.execution.genesis import ADDRESSES
from node.chain.execution.transactions import FEE_WEI, TIP_WEI, Transaction, hash_of, read, sign
from node.chain.executor import TransactionAt
from node.chain.follower import Chain
from node.chain.mempool import DuplicateTransactionError
from node.chain.outbox_rows import CLOSE, COMMIT, EARLIER_MAX, HEAD, OPEN, OUTBOX, WantedCall, read_wanted
from node.ethereum.secp256k1 import address_of
from node.runtime.log import EventLog
from node.store import ABSENT, Delete, Key, Put, Store

TRIES: Final = 8
"""Attempts for a call that reverts. It may have been included before a call that it depends on."""
_UNKNOWN_PAYLOAD: Final = bytes(32)
"""Stored in place of the final payload's hash if the outcome of a transfer cannot be known."""
_KINDS: Final = (OPEN, HEAD, COMMIT, CLOSE)
_NAME: Final = struct.Struct(">BQ")
"""Kind and number. Big-endian, so that the order of the bytes is the order of the calls."""
_RECORD: Final = struct.Struct(">BQ?IQ")


class CallState(Enum):
    """The progress of a queued contract call towards a finalised block."""

    WAITING = "waiting"
    """Waiting for funds."""
    SENT = "sent"
    INCLUDED = "included"
    FINAL = "final"
    FAILED = "failed"
    """The call reverted."""


IN_BLOCK: Final = (CallState.INCLUDED, CallState.FINAL, CallState.FAILED)


class CallStatus(NamedTuple):
    """A call's state, and its block number if it has been included."""

    state: CallState
    block: int | None = None
    time: int | None = None
    """That block's timestamp, in seconds."""
    is_unknown: bool = False
    """Whether a FAILED transfer was only given up, and may be in a block that this node does not have."""


class FinalCall(NamedTuple):
    """The outcome of a contract call in a finalised block."""

    ok: bool
    block: int
    time: int | None
    """The block's timestamp in seconds; None for a call that became final before this program started."""


def is_of_session(key: Key) -> bool:
    """Check whether a key names a call that opens, continues, commits to or closes one of this node's sessions."""
    return len(key) == 3 and isinstance(key[0], bytes) and key[1] in _KINDS and isinstance(key[2], int)


class FinalCalls:
    """The outcomes of finalised contract calls by outbox key, packed into one byte string per session.

    A node never forgets these calls, and ten years of a help desk are a million of them. As objects they would take 400
    bytes each; here they take 22.
    """

    def __init__(self) -> None:
        self._packed = dict[object, bytes]()

    def sessions(self) -> Iterable[object]:
        """Return the sessions that have at least one contract call in a finalised block."""
        return self._packed.keys()

    def add(self, key: Key, call: FinalCall) -> None:
        """Store the outcome of a call, in place of an earlier one."""
        packed, (start, end) = self._packed.get(key[0], b""), self._span(key)
        record = _RECORD.pack(_KINDS.index(str(key[1])), key[2], call.ok, call.block, call.time or 0)
        self._packed[key[0]] = packed[:start] + record + packed[end:]

    def get(self, key: Key) -> FinalCall | None:
        """Return the outcome of a call, or None if it is not stored here."""
        if not is_of_session(key):
            return None
        start, end = self._span(key)
        if start == end:
            return None
        _, _, ok, block, time = _RECORD.unpack_from(self._packed[key[0]], start)
        return FinalCall(ok, block, time or None)

    def of(self, session: object) -> Iterator[tuple[tuple[str, int], FinalCall]]:
        """Yield the kind, number and outcome of each of a session's finalised contract calls."""
        for kind, number, ok, block, time in _RECORD.iter_unpack(self._packed.get(session, b"")):
            yield (_KINDS[kind], number), FinalCall(ok, block, time or None)

    def _span(self, key: Key) -> tuple[int, int]:
        """Find the bytes of a call's record; the span is empty, and at the place to insert it, if there is none."""
        packed = self._packed.get(key[0], b"")
        name = _NAME.pack(_KINDS.index(str(key[1])), key[2])
        starts = range(0, len(packed), _RECORD.size)
        start = _RECORD.size * bisect_left(starts, name, key=lambda at: packed[at : at + _NAME.size])
        return start, start + _RECORD.size * packed.startswith(name, start)


class Outbox:
    """The durable queue of one account's outgoing transactions (calls), each identified by a key."""

    def __init__(self, store: Store, chain: Chain, secret: bytes, chain_id: int, log: EventLog) -> None:
        self._store = store
        self._chain = chain
        self._secret = secret
        self._chain_id = chain_id
        self._log = log
        self.address = address_of(secret)
        self._calls: dict[Key, WantedCall] = {}
        """The calls that are not final yet."""
        self._statuses: dict[object, dict[Key, CallStatus]] = {}
        """The status of every call that is not in `_final`, grouped by the first element of its key."""
        self._final = FinalCalls()
        self._last = 0
        self._next: int | None = None
        """The nonce for the next call. None before the first check, and while an earlier call cannot be sent."""
        self._looked: Digest | None = None
        """The head at the last check."""
        self._nonce = 0
        """The account's nonce at that head."""
        self._transfers: dict[Key, int] = {}
        """The nonces of signed transfers that are not final."""
        self._adopted: dict[Key, bytes] = {}
        """The hashes of transactions recovered from the chain, until they are written to their calls' rows."""
        self._included: dict[bytes, TransactionAt] = {}
        """The transactions that the last check found, all on one branch."""
        self.on_refused: Callable[[Key], None] = lambda _key: None
        """Called when a call reverts, which may mean that it had already been made."""
        self._lock = trio.Lock()
        self.wei = 0
        """The account's balance at the last check."""

    async def load(self) -> None:
        """Load the calls stored by earlier runs. Call this first."""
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
        """Return whether a call with this key has been queued, even if it is already final."""
        return self.status(key) is not None

    def has_room_for_claim(self) -> bool:
        """Return whether a storage claim may be queued now. Once it is, no later anchor can pass it."""
        return self._chain.mempool.has_room_for_claim(self.address)

    def commitment_interval(self, slot: int, copies: int) -> int | None:
        """Return the slots between two committed chunks of a recording: 0 to commit all chunks, and None for none."""
        return self._chain.mempool.recent.commitment_interval(slot, copies)

    def status(self, key: Key) -> CallStatus | None:
        """Return a call's status, or None if it was never queued."""
        if (status := self._statuses.get(key[0], {}).get(key)) is not None:
            return status
        final = self._final.get(key)
        return None if final is None else _final_status(final)

    async def reach(self, key: Key, states: Collection[CallState]) -> CallStatus:
        """Wait until a call is in one of `states` and return its status."""
        while True:
            head = self._chain.head
            status = self.status(key)
            if status is not None and status.state in states:
                return status
            if self._chain.head == head:
                await self._chain.moved()

    def subjects(self) -> tuple[object, ...]:
        """Return subjects, such as sessions, with calls: the first key elements, except fully finalised sessions."""
        return tuple(self._statuses)

    def all_subjects(self) -> tuple[object, ...]:
        """Return the subjects of all calls (their first key elements), including every session ever anchored."""
        return tuple(dict.fromkeys([*self._final.sessions(), *self._statuses]))

    def statuses_with_prefix(self, prefix: Key) -> list[CallStatus]:
        """Return the status of every call whose key starts with `prefix`."""
        known = self._statuses.get(prefix[0], {})
        rest = prefix[1:]
        final = [
            _final_status(call)
            for name, call in self._final.of(prefix[0])
            if name[: len(rest)] == rest and (prefix[0], *name) not in known
        ]
        return final + [status for key, status in known.items() if key[: len(prefix)] == prefix]

    async def delete_finished(self, prefix: Key) -> None:
        """Delete the finished calls whose keys start with `prefix`, once they are no longer needed.

        The calls that anchor a session are kept, because its evidence is built from them.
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
            self._set(key, _final_status(final)._replace(is_unknown=call.name == _UNKNOWN_PAYLOAD))
            return
        self._final.add(key, final)
        known = self._statuses.get(key[0], {})
        known.pop(key, None)
        if not known:
            self._statuses.pop(key[0], None)

    async def want(self, key: Key, order: Order, now: Millis, value: int = 0) -> None:
        """Queue a call that carries `value` wei. It is durable on return and is sent as soon as possible."""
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
                return  # `settle` sent it while it was being stored
            if self._next is not None and self._looked == self._chain.head:
                await self._send_next(key)
                return
        await self.settle()

    def adopt(self, key: Key, made: Transaction, now: Millis) -> None:
        """Adopt an on-chain transaction for a call whose row was lost. The next `settle` stores it."""
        status = self.status(key)
        call = self._calls.get(key)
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
        """Process the queue after every head change, until cancelled."""
        while True:
            await self.settle()
            if self._chain.head == self._looked:
                await self._chain.moved()

    async def settle(self) -> None:
        """Update the status of every call, and sign and send those that are neither included nor pending."""
        # Read finality first, so that the branch searched afterwards contains all final blocks.
        head = self._chain.head
        final = self._chain.final_number
        passed = await self._find_superseded_transfers()
        nonce, wei = await self._chain.account_of(self.address)
        asked = [hashed for call in self._calls.values() for hashed in call.hashes] + [*self._adopted.values()]
        locations = await self._locate(asked)
        async with self._lock:  # no executor requests under the lock, so callers wait only for the disk
            self.wei = wei
            self._nonce = nonce
            self._next = nonce
            self._looked = head
            for key, call in sorted(self._calls.items(), key=lambda item: item[1].number):
                # A pending call keeps its nonce until it is included. Otherwise later calls would be sent twice.
                if key in self._adopted and not (call.signed and self._chain.waits(hash_of(call.signed))):
                    earlier = (self._adopted.pop(key), *call.hashes)[:EARLIER_MAX]
                    await self._save(key, replace(call, signed=b"", earlier=earlier))
                if await self._is_in(key, self._calls[key], locations, final):
                    continue
                if call.signed in passed:
                    if not passed[call.signed]:
                        reason = (
                            "the transfer may be in blocks that this node does not have, so it will not be sent again"
                        )
                        self._log.warning(
                            "transfer.unknown", reason=reason, mend="ask the recipient whether it arrived"
                        )
                        await self._end(key, replace(call, name=_UNKNOWN_PAYLOAD, block=final))
                        continue
                    await self._save(key, _unsigned(call))
                await self._send_next(key)

    async def _locate(self, hashes: Sequence[bytes]) -> dict[bytes, TransactionAt | None]:
        """Return each transaction's block. While finality waits, months of them can be included but not final.

        If the newest one found before is still in the same block, so are the others, and they are not looked up.
        """
        known = {hashed: self._included[hashed] for hashed in hashes if hashed in self._included}
        newest = max(known, key=lambda hashed: known[hashed].number, default=None)
        asked = [hashed for hashed in hashes if hashed not in known or hashed == newest]
        locations = known | dict(zip(asked, await self._chain.locations_of(asked), strict=True))
        if newest is not None and locations[newest] != known[newest]:
            locations = dict(zip(hashes, await self._chain.locations_of(hashes), strict=True))
        self._included = {hashed: at for hashed, at in locations.items() if at is not None}
        return locations

    async def _find_superseded_transfers(self) -> dict[bytes, bool]:
        """Map each coin transfer whose nonce a final block used to whether we store all blocks that could hold it."""
        used = await self._chain.final_nonce(self.address) if self._transfers else 0
        calls = [self._calls[key] for key, nonce in self._transfers.items() if nonce < used]
        return {call.signed: await self._chain.has_since(call.wanted) for call in calls}

    async def _send_next(self, key: Key) -> None:
        """Send a call with the next nonce. If it cannot be sent, later calls are held back to preserve the order."""
        if self._next is None:
            return
        nonce = self._number_for(key, self._next)
        if nonce < self._nonce:
            self._set(key, CallStatus(CallState.SENT))  # this transfer may be included on another branch
            return
        skipped = sorted({*range(self._next, nonce)} - {*self._transfers.values()})
        self._next = max(self._next, nonce + 1) if await self._send(key, nonce) else None
        if not (signed := self._calls[key].signed):
            return
        for free in skipped:
            sent = read(signed, self._chain_id)  # its fees outbid the later call that had this nonce
            no_op = sign(self._secret, self._chain_id, free, *pay(self.address), tip=sent.tip, fee=sent.fee)
            await self._spread(key, no_op)

    def _number_for(self, key: Key, least: int) -> int:
        """Choose a call's nonce. Any nonces that it skips are filled with no-op transactions."""
        if key in self._transfers:
            return self._transfers[key]
        call = self._calls[key]
        if self._needs_gap(call) and call.value + 2 * call.gas * FEE_WEI <= self.wei:
            least = max(least, self._nonce + 1)  # we may propose the next block and mint with the next nonce
        while least in self._transfers.values():
            least += 1
        return least

    def _needs_gap(self, call: WantedCall) -> bool:
        """Return whether a call leaves the next nonce free. A node that mints in every block would never include it."""
        if _is_transfer(call) or not (call.signed and call.earlier):
            return _is_transfer(call)
        nonce = read(call.signed, self._chain_id).nonce
        return nonce < self._nonce or nonce == self._nonce + 1  # it has lost a second nonce, or has its gap already

    async def _is_in(self, key: Key, call: WantedCall, known: Mapping[bytes, TransactionAt | None], final: int) -> bool:
        """Return whether a call is on the canonical branch and need not be sent."""
        if not call.signed and not all(earlier in known for earlier in call.earlier):
            return True  # adopted after the chain was queried; the next check decides
        locations = [at for hashed in call.hashes if (at := known.get(hashed)) is not None]
        if not locations:
            return False
        name, number, time, ok = max(locations, key=lambda at: (at.ok, -at.number))  # the first successful one
        if not ok and len(locations) < TRIES and not _is_transfer(call):
            if call.signed and known.get(hash_of(call.signed)) is not None:
                self._log.warning("call.refused", key="/".join(map(_word, key)), block=number)
                await self._save(key, _unsigned(call))
                self.on_refused(key)
            return False
        if number <= final:
            await self._end(key, replace(call, name=name, block=number, ok=ok), time)
        else:
            state = CallState.INCLUDED if ok else CallState.FAILED
            self._set(key, CallStatus(state, number, time))
        return True

    async def _send(self, key: Key, nonce: int) -> bool:
        """Sign a call with `nonce` and submit it, skipping steps already done. Return whether it is pending."""
        call = self._calls[key]
        before = read(call.signed, self._chain_id) if call.signed else None
        if before is None or before.nonce != nonce:
            tip, fee = (TIP_WEI, FEE_WEI) if before is None else (_bump_fee(before.tip), _bump_fee(before.fee))
            if call.gas * fee + call.value > self.wei:
                self._set(key, CallStatus(CallState.WAITING))
                return False
            data = sign(
                self._secret, self._chain_id, nonce, call.to, call.data, call.gas, value=call.value, tip=tip, fee=fee
            )
            call = replace(_unsigned(call), signed=data)
            await self._save(key, call)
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

    async def _save(self, key: Key, call: WantedCall) -> None:
        await self._store.commit([Put(OUTBOX, key, pack(call))])
        self._note(key, call)

    def _note(self, key: Key, call: WantedCall) -> None:
        self._calls[key] = call
        self._transfers.pop(key, None)
        if _is_transfer(call) and call.signed and not call.name:
            self._transfers[key] = read(call.signed, self._chain_id).nonce

    async def _end(self, key: Key, call: WantedCall, time: int | None = None) -> None:
        await self._save(key, call)
        del self._calls[key]
        self._set_final(key, call, time)


def _is_transfer(call: WantedCall) -> bool:
    """Return whether repeating a call would move funds again. Setting an allowance twice is harmless."""
    return call.value > 0 or (call.to == ADDRESSES["LucidToken"] and call.data[:4] != approve(call.to, 0).data[:4])


def _unsigned(call: WantedCall) -> WantedCall:
    """Return the call without its signature, remembering the earlier transaction's hash."""
    return replace(call, signed=b"", earlier=call.hashes[:EARLIER_MAX])


def _final_status(call: FinalCall) -> CallStatus:
    return CallStatus(CallState.FINAL if call.ok else CallState.FAILED, call.block, call.time)


def _bump_fee(wei: int) -> int:
    """Return a fee high enough to replace a pending transaction in any mempool."""
    return wei + wei // 8 + 1


def _word(part: int | str | bytes) -> str:
    return part.hex()[:8] if isinstance(part, bytes) else str(part)

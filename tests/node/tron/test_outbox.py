"""A queued transaction takes effect exactly once, despite crashes, lost messages and forks."""

import math
from collections import Counter
from collections.abc import Sequence
from io import StringIO
from random import Random
from typing import Any

import pytest
import trio

from consensus.encoding import MalformedError
from consensus.ids import Address, Digest
from node.ethereum.secp256k1 import address_of, sign_digest
from node.exits import UnavailableError
from node.runtime.log import EventLog
from node.store import Delete, Put
from node.testbed.doubles.memory_store import MemoryStore
from node.tron.nodes.quorum import BroadcastRefusedError
from node.tron.outbox import AlreadySentError, TronOutbox
from node.tron.responses import Outcome, OutcomeState
from node.tron.transactions import BlockRef, SignedTransaction, TrxTransfer, draft, read, txid
from tests.system.waiting import PATIENCE_S

SECRET = b"\1" * 32
ME, PAYEE = address_of(SECRET), Address(b"\7" * 20)
HOUR = 3_600_000
LAG = 3


def transfer(made_ms: int, lives_ms: int = 10 * HOUR) -> SignedTransaction:
    raw = draft(TrxTransfer(ME, PAYEE, 5), BlockRef(1, Digest(bytes(32))), made_ms, made_ms + lives_ms)
    return SignedTransaction(raw, (sign_digest(SECRET, txid(raw)),))


class SimulatedCrashError(Exception):
    """A simulated crash."""


class FlakyTron:
    """A fake TRON with hourly blocks that are solid after three more. It randomly drops, fails and reverts
    transactions.
    """

    def __init__(self, dice: Random, trouble: float) -> None:
        self.dice, self.trouble = dice, trouble
        self.pool: dict[Digest, int] = {}
        self.blocks: list[dict[Digest, bool]] = [{}]
        self.solid = 0
        """The last irreversible block, even across successive forks."""

    def bad(self) -> bool:
        return self.dice.random() < self.trouble

    def time(self, block: int) -> int:
        return HOUR * block

    def mine(self) -> None:
        number = len(self.blocks)
        done = {name for block in self.blocks for name in block}
        ready = [name for name, expires in self.pool.items() if expires > self.time(number) and name not in done]
        self.blocks.append({name: not self.bad() for name in ready if not self.bad()})
        self.solid = max(self.solid, number - LAG)

    def fork(self) -> None:
        """Revert some non-solid blocks and clear the mempools."""
        count = self.dice.randint(1, LAG)
        if len(self.blocks) > LAG + 1:
            del self.blocks[max(self.solid + 1, len(self.blocks) - count) :]
            self.pool.clear()

    async def send(self, signed: SignedTransaction) -> None:
        if self.bad():
            raise self.dice.choice(
                [
                    SimulatedCrashError("before it was sent"),
                    UnavailableError("nobody answers"),
                    BroadcastRefusedError("no"),
                ]
            )
        if not self.bad():  # otherwise it is lost in transit
            self.pool[txid(signed.raw)] = read(signed.raw).expires_ms
        if self.bad():
            raise self.dice.choice(
                [SimulatedCrashError("after it was sent"), UnavailableError("the answer did not come")]
            )

    async def outcomes(self, wanted: Sequence[tuple[Digest, int]]) -> list[Outcome]:
        if self.bad():
            raise UnavailableError("nobody answers")
        return [self.outcome(*one) for one in wanted]

    locate = outcomes

    def outcome(self, name: Digest, expires_ms: int) -> Outcome:
        for number, block in enumerate(self.blocks[: self.solid + 1]):
            if name in block:
                return Outcome(OutcomeState.SOLID if block[name] else OutcomeState.FAILED, number, 0, 100)
        return Outcome(OutcomeState.EXPIRED if self.time(self.solid) > expires_ms else OutcomeState.WAITING)


class CrashingStore(MemoryStore):
    """A store that randomly simulates a crash before or after a commit."""

    ledger: FlakyTron

    async def commit(self, ops: Sequence[Put | Delete]) -> int:
        if self.ledger.bad():
            raise SimulatedCrashError("before it was on the disk")
        made = await super().commit(ops)
        if self.ledger.bad():
            raise SimulatedCrashError("after it was on the disk")
        return made


async def start_outbox(store: MemoryStore, tron: Any) -> TronOutbox:
    box = TronOutbox(store, tron, EventLog(level="error", out=StringIO()))
    await box.load()
    return box


async def test_each_payment_is_made_once_despite_crashes_and_forks(autojump_clock: Any) -> None:
    # A single run may have no crash at all; thirty runs cover every crash point.
    assert sum([await pay_with_faults(seed) for seed in range(30)]) > 60


async def pay_with_faults(seed: int) -> int:
    """Make eight payments amid crashes, lost responses and forks. Return the number of crashes."""
    dice = Random(seed)
    ledger, store = FlakyTron(dice, 0.1), CrashingStore()
    store.ledger = ledger
    payments = [(b"payroll", number) for number in range(8)]
    of: dict[Digest, Any] = {}
    box = await start_outbox(store, ledger)
    made, deaths = 0, 0
    for step in range(200):
        if step == 150:
            ledger.trouble = 0
        try:
            for key in payments:
                status = box.status(key)
                if status is None or status.state in {OutcomeState.FAILED, OutcomeState.EXPIRED}:
                    made += 1
                    signed = transfer(ledger.time(len(ledger.blocks)) + made)
                    of[txid(signed.raw)] = key
                    await box.put({key: signed})
            await box.settle()
        except* SimulatedCrashError:
            deaths += 1
            box = await start_outbox(store, ledger)
        ledger.mine()
        if ledger.bad():
            ledger.fork()
        happened = [of[name] for block in ledger.blocks for name, is_done in block.items() if is_done]
        assert len(happened) == len(set(happened)), seed
    assert sorted(happened) == payments, seed
    assert all(box.status(key).state is OutcomeState.SOLID for key in payments)
    return deaths


async def test_pending_or_confirmed_transaction_cannot_be_replaced() -> None:
    ledger, store = FlakyTron(Random(1), 0), MemoryStore()
    box = await start_outbox(store, ledger)
    key, first, other = (b"x",), transfer(0), transfer(1)
    await box.put({key: first})
    await box.put({key: first})
    with pytest.raises(AlreadySentError, match=txid(first.raw).hex()):
        await box.put({(b"y",): transfer(2), key: other})
    assert box.status((b"y",)) is None
    assert await box.settle() == 1
    for _ in range(LAG + 1):
        ledger.mine()
    assert await box.settle() == 0
    (done,) = await box.wait_all([key])
    assert (done.state, done.fee, done.block) == (OutcomeState.SOLID, 100, 1)
    with pytest.raises(AlreadySentError, match="SOLID"):
        await (await start_outbox(store, ledger)).put({key: other})


async def test_two_commands_can_store_the_same_transaction_at_once() -> None:
    box = await start_outbox(MemoryStore(), FlakyTron(Random(1), 0))
    async with trio.open_nursery() as nursery:
        for _ in range(2):
            nursery.start_soon(box.put, {(b"x",): transfer(0)})
    assert await box.settle() == 1


async def test_expired_transaction_can_be_replaced_and_is_remembered() -> None:
    ledger, store = FlakyTron(Random(1), 0), MemoryStore()
    box = await start_outbox(store, ledger)
    key, first = (b"x",), transfer(0, lives_ms=HOUR // 2)
    await box.put({key: first})
    for _ in range(LAG + 2):
        ledger.mine()
    assert await box.settle() == 1  # it is broadcast before its status is queried
    assert await box.settle() == 0
    assert box.status(key).state is OutcomeState.EXPIRED
    await box.put({key: transfer(9)})
    assert box.status(key).earlier == (txid(first.raw),)
    assert list(box.with_prefix((b"x",))) == [key]


async def test_unsigned_transaction_is_rejected() -> None:
    box = await start_outbox(MemoryStore(), FlakyTron(Random(1), 0))
    for signed in (SignedTransaction(transfer(0).raw, ()), SignedTransaction(transfer(0).raw, (bytes(65),))):
        with pytest.raises(MalformedError):
            await box.put({(b"x",): signed})


async def test_background_task_sends_and_confirms_automatically(autojump_clock: Any) -> None:
    ledger = FlakyTron(Random(1), 0)
    box = await start_outbox(MemoryStore(), ledger)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(box.run)
        await trio.sleep(100)
        await box.put({(b"x",): transfer(0)})

        async def blocks() -> None:
            while True:
                await trio.sleep(3)
                ledger.mine()

        nursery.start_soon(blocks)
        with trio.fail_after(PATIENCE_S):
            assert [one.state for one in await box.wait_all([(b"x",)])] == [OutcomeState.SOLID]
        nursery.cancel_scope.cancel()


async def test_concurrent_sends_are_limited_and_new_entry_skips_the_backlog(autojump_clock: Any) -> None:
    sent_at = dict[SignedTransaction, float]()

    class SlowTron(FlakyTron):
        async def send(self, signed: SignedTransaction) -> None:
            sent_at[signed] = trio.current_time()
            await trio.sleep(1)

    box, urgent = await start_outbox(MemoryStore(), SlowTron(Random(1), 0)), transfer(1_000)
    await box.put({(number,): transfer(number) for number in range(31)})
    async with trio.open_nursery() as nursery:
        nursery.start_soon(box.settle)
        await trio.sleep(0.5)
        await box.put({(b"pause",): urgent})
    assert (Counter(sent_at.values()), sent_at[urgent]) == ({0: 8, 1: 8, 2: 8, 3: 8}, 1)


class CountingTron:
    """A fake TRON whose transactions are final 57 seconds after it has accepted them. It counts requests."""

    def __init__(self) -> None:
        self.accepted = dict[Digest, float]()
        self.requests = 0
        self.refusal = ""
        self.drops = 0

    async def send(self, signed: SignedTransaction) -> None:
        self.requests += 1
        await trio.sleep(2)
        if self.refusal:
            raise BroadcastRefusedError(self.refusal)
        self.drops -= 1
        if self.drops < 0:
            self.accepted.setdefault(txid(signed.raw), trio.current_time())

    async def outcomes(self, wanted: Sequence[tuple[Digest, int]]) -> list[Outcome]:
        ages = [trio.current_time() - self.accepted.get(name, math.inf) for name, _ in wanted]
        self.requests += len(wanted) + (min(ages) < 57)  # a missing receipt makes the client ask for the solid block
        return [Outcome(OutcomeState.SOLID if age >= 57 else OutcomeState.WAITING) for age in ages]

    locate = outcomes


@pytest.mark.parametrize(("count", "drops", "most"), [(41, 0, 2.6), (300, 0, 2.3), (41, 3, 3.2), (41, 41, 5)])
async def test_transaction_costs_about_two_requests(autojump_clock: Any, count: int, drops: int, most: float) -> None:
    tron = CountingTron()
    tron.drops = drops
    box = await start_outbox(MemoryStore(), tron)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(box.run)
        await box.put({(number,): transfer(number) for number in range(count)})
        with trio.fail_after(300):
            await box.wait_all([(number,) for number in range(count)])
        nursery.cancel_scope.cancel()
    assert tron.requests <= most * count


async def test_rejected_transactions_are_reported_at_once_and_resent_sparingly(autojump_clock: Any) -> None:
    tron, log, keys = CountingTron(), StringIO(), [(number,) for number in range(100)]
    tron.refusal = "BANDWITH_ERROR: Account resource insufficient error."
    box = TronOutbox(MemoryStore(), tron, EventLog(level="warning", out=log))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(box.run)
        await box.put({key: transfer(key[0]) for key in keys})
        with trio.fail_after(6), pytest.raises(BroadcastRefusedError, match="resource insufficient"):
            await box.wait_settled(keys[0])
        await trio.sleep(3_600)
        assert tron.requests < 3_600
        assert log.getvalue().count("resource insufficient") == 1
        tron.refusal = ""
        box.retry(keys)
        with trio.fail_after(120):
            await box.wait_all(keys)
        nursery.cancel_scope.cancel()

"""The outbox: despite reorgs, nonce conflicts and restarts, every queued call is included once and in order."""

import gc
import sys
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from consensus.encoding import encode
from consensus.ids import Address, Millis
from consensus.records import pack, to_value
from node.accounts.transfer_api import COINS, TransferApi
from node.chain.contract_calls import (
    HeadAnchoredLog,
    SessionClosedLog,
    SessionOpenedLog,
    anchor_head,
    close_session,
    open_session,
    pay,
    pay_lucid,
)
from node.chain.execution.evm import Grant
from node.chain.execution.transactions import FEE_WEI, Transaction, read, sign
from node.chain.mempool import DuplicateTransactionError, Mempool
from node.chain.outbox import TRIES, CallState, CallStatus, FinalCalls, Outbox
from node.chain.outbox_rows import WantedCall, read_wanted
from node.ethereum.secp256k1 import address_of
from node.exits import UnavailableError
from node.runtime.log import EventLog
from node.store import Delete, Put
from node.testbed.doubles.memory_store import MemoryStore
from tests.consensus.worlds import named
from tests.node.chain.branches import ME, OTHER, SECRET, SPEC, Branches, outbox
from tests.seeds import each_seed

pytestmark = pytest.mark.component

UUID, KEY = b"u" * 16, b"k" * 32


OPEN = open_session(UUID, KEY, bytes(32))


async def test_transfer_is_made_once_if_settle_runs_during_commit() -> None:
    chain, payee = Branches(), Address(b"\x77" * 20)

    class Slow(MemoryStore):
        commits = 0

        async def commit(self, ops: Sequence[Put | Delete]) -> int:
            made = await super().commit(ops)
            self.commits += 1
            if self.commits == 1:
                await box.settle()
            return made

    box = outbox(Slow(), chain)
    await box.want((b"gift",), pay(payee), Millis(0), 7)
    for _ in range(3):
        chain.block()
        await box.settle()
    assert chain.evm.at(chain.head).balance(payee) == 7


def session_of() -> bytes:
    from consensus.ids import session_id

    return session_id(ME, UUID, KEY)


async def settle(box: Outbox) -> None:
    """Process the current head as `run` does."""
    await box.settle()


def run_with_outbox(work: Callable[[Branches, MemoryStore, Outbox], Awaitable[None]], *, grant: bool = True) -> None:
    async def main() -> None:
        chain, store = Branches(grant), MemoryStore()
        box = outbox(store, chain)
        await box.load()
        await work(chain, store, box)

    trio.run(main)


def test_call_is_sent_immediately_then_included_and_finalised() -> None:
    async def work(chain: Branches, store: MemoryStore, box: Outbox) -> None:
        await box.want(("s", "open"), OPEN, Millis(5))
        await box.want(("s", "open"), OPEN, Millis(6))
        assert (len(chain.mempool), box.wants(("s", "open")), box.wants(("s", "close"))) == (1, True, False)
        chain.block()
        await settle(box)
        status = box.status(("s", "open"))
        assert status is not None
        assert (status.state, status.block, status.time) == (CallState.INCLUDED, 2, SPEC.began_s + 10)
        chain.finalise()
        await settle(box)
        assert [one.state for one in box.statuses_with_prefix(("s",))] == [CallState.FINAL]
        again = outbox(store, chain)
        await again.load()
        assert [(one.state, one.block) for one in again.statuses_with_prefix(("s",))] == [(CallState.FINAL, 2)]
        assert again.subjects() == ("s",)
        await settle(again)
        assert len(chain.events()) == 1
        await again.delete_finished(("s", "close"))
        await again.delete_finished(("t",))
        assert again.wants(("s", "open"))
        await again.delete_finished(("s", "open"))
        assert (again.subjects(), [row async for row in store.scan("outbox")]) == ((), [])

    run_with_outbox(work)


def test_call_waits_for_funds() -> None:
    async def work(chain: Branches, _store: MemoryStore, box: Outbox) -> None:
        await box.want(("s", "open"), OPEN, Millis(5))
        chain.block()
        await settle(box)
        assert [one.state for one in box.statuses_with_prefix(("s",))] == [CallState.WAITING]
        assert box.wei == 0
        chain.grant(Grant(ME, 10**8))
        await settle(box)
        chain.block()
        assert len(chain.events()) == 1

    run_with_outbox(work, grant=False)


def test_transfer_is_made_once_when_its_nonce_is_taken() -> None:
    async def work(chain: Branches, store: MemoryStore, box: Outbox) -> None:
        to = Address(b"\x77" * 20)
        await box.want(("coins", b"1"), pay(to), Millis(5), 1_000)
        chain.mint()
        again = outbox(store, chain)  # restart before the outbox sees the block
        await again.load()
        for _ in range(3):
            await settle(again)
            chain.block()
        assert chain.evm.at(chain.head).balance(to) == 1_000
        status = again.status(("coins", b"1"))
        assert status is not None
        assert status.state is CallState.INCLUDED

    run_with_outbox(work)


PAYEE = Address(b"\x77" * 20)


@pytest.mark.parametrize("seed", [*range(8), *each_seed(8, 12, pytest.mark.long)])
async def test_each_payee_is_paid_exactly_once_despite_reorgs(seed: int) -> None:
    dice, chain, store = Random(seed), Branches(), MemoryStore()
    box, forks, payees = outbox(store, chain), [chain.head], list[Address]()
    for step in range(30):
        match dice.randrange(9):
            case 0 | 1:
                payees.append(Address(bytes([100 + step]) * 20))
                await box.want(("coins", step), pay(payees[-1]), Millis(1), 1)
            case 2:
                await box.want(("s", step), open_session(bytes([step]) * 16, KEY, bytes(32)), Millis(1))
            case 3 | 4:
                chain.mint()
            case 5 | 6:
                chain.move(dice.choice(forks))
            case 7:
                chain.remember(dice)
            case _:
                box, chain.mempool = outbox(store, chain), Mempool()
                await box.load()
        await box.settle()
        forks.append(chain.head)
        assert all(chain.evm.at(chain.head).balance(one) <= 1 for one in payees)
    chain.remember(dice)
    for _ in range(5):
        await box.settle()
        chain.block()
        chain.finalise()
    assert [chain.evm.at(chain.head).balance(one) for one in payees] == [1] * len(payees)
    assert {one.state for what in box.subjects() for one in box.statuses_with_prefix((what,))} == {CallState.FINAL}


@pytest.mark.parametrize(("is_whole", "state"), [(True, CallState.INCLUDED), (False, CallState.FAILED)])
async def test_transfer_gets_new_nonce_only_when_finally_not_included(is_whole, state) -> None:
    chain = Branches()
    box, chain.is_whole = outbox(MemoryStore(), chain), is_whole
    await box.want(("coins",), pay(PAYEE), Millis(1), 7)
    chain.mint()
    chain.mint()
    await box.want(("s",), OPEN, Millis(1))
    chain.block()
    assert (len(chain.events()), chain.evm.at(chain.head).balance(PAYEE)) == (1, 0)
    chain.finalise()
    await box.settle()
    chain.block()
    await box.settle()
    assert (box.status(("coins",)).state, chain.evm.at(chain.head).balance(PAYEE)) == (state, 7 * is_whole)


async def test_transfer_in_a_skipped_block_is_never_reported_as_unsent() -> None:
    chain, store = Branches(), MemoryStore()
    box = outbox(store, chain)
    await box.want((COINS, b"name"), pay(PAYEE), Millis(1), 7)
    chain.block()
    chain.finalise()
    assert chain.evm.at(chain.head).balance(PAYEE) == 7
    chain.is_whole, chain._locate = False, lambda _transaction: None
    await box.settle()
    restarted = outbox(store, chain)
    await restarted.load()
    request = SimpleNamespace(args={"to": PAYEE.hex(), "amount": "7", "name": b"name".hex()})
    for sender in (box, restarted):
        with pytest.raises(UnavailableError, match="may have been made"):
            await TransferApi(chain, sender, lambda: Millis(2))._send(request)


async def test_entire_balance_can_be_sent() -> None:
    chain = Branches()
    most = chain.evm.at(chain.head).balance(ME) - 21_000 * FEE_WEI
    await outbox(MemoryStore(), chain).want(("coins",), pay(PAYEE), Millis(1), most)
    chain.block()
    assert chain.evm.at(chain.head).balance(PAYEE) == most


async def test_reverted_lucid_transfer_is_not_signed_again() -> None:
    chain = Branches()
    box, order = outbox(MemoryStore(), chain), pay_lucid(PAYEE, 1)
    await box.want(("coins",), order, Millis(1))
    for _ in range(3):
        chain.block()
        await box.settle()
    assert box.status(("coins",)).state is CallState.FAILED
    assert [read(one, SPEC.chain_id).data for one in chain.spread].count(order.data) == 1


async def test_call_is_not_final_if_other_branch_finalises_during_lookup() -> None:
    class Overtaken(Branches):
        async def locations_of(self, transactions):
            locations = await super().locations_of(transactions)
            if any(locations) and not self.final_number:
                self.move(fork)
                self.block(empty=True)
                self.finalise()
            return locations

    chain = Overtaken()
    box, fork = outbox(MemoryStore(), chain), chain.head
    await box.want(("s",), OPEN, Millis(1))
    for _ in range(3):
        chain.block()
        await box.settle()
    assert [type(one) for one in chain.events()] == [SessionOpenedLog]


def test_version_1_row_is_read_as_call_without_value() -> None:
    call = WantedCall(1, ME, *OPEN, Millis(5), b"", (), b"", 0, ok=False)
    kept: Any = to_value(call)
    older = {name: value for name, value in kept.items() if name != "value"} | {"v": 1}
    assert read_wanted(encode(older)) == read_wanted(pack(call)) == call


def test_taken_nonce_shifts_later_calls_in_order() -> None:
    async def work(chain: Branches, _store: MemoryStore, box: Outbox) -> None:
        session = session_of()
        await box.want(("s", "open"), OPEN, Millis(1))
        await box.want(("s", "head", 0), anchor_head(session, 0, named(7)), Millis(2))  # type: ignore[arg-type]
        chain.mint()
        await settle(box)
        chain.block()
        await settle(box)
        assert [type(one) for one in chain.events()] == [SessionOpenedLog, HeadAnchoredLog]
        assert {one.state for one in box.statuses_with_prefix(("s",))} == {CallState.INCLUDED}

    run_with_outbox(work)


async def test_node_that_mints_in_every_block_includes_its_own_calls_in_order() -> None:
    chain, payee = Branches(), Address(b"\x77" * 20)
    box = outbox(MemoryStore(), chain)
    await box.want(("s", "open"), OPEN, Millis(1))
    await box.want(("s", "head", 0), anchor_head(session_of(), 0, named(7)), Millis(2))
    for slot in range(8):
        if slot == 4:
            assert [type(one) for one in chain.events()] == [SessionOpenedLog, HeadAnchoredLog]
            await box.want((b"gift",), pay(payee), Millis(3), 7)
        nonce, _ = await chain.account_of(ME)
        minting = sign(SECRET, SPEC.chain_id, nonce, Address(b"\x66" * 20), b"", 21_000)
        chain.block(minting, *chain.mempool.best_after(7, ME, 1), empty=True)
        await box.settle()
        await box.settle()
    assert (len(chain.events()), chain.evm.at(chain.head).balance(payee), len(chain.mempool)) == (2, 7, 0)


def test_reorged_call_ends_up_on_chain_once() -> None:
    async def work(chain: Branches, _store: MemoryStore, box: Outbox) -> None:
        fork = chain.head
        await box.want(("s", "open"), OPEN, Millis(1))
        chain.block()
        await settle(box)
        chain.move(fork)
        await settle(box)
        assert [one.state for one in box.statuses_with_prefix(("s",))] == [CallState.SENT]
        chain.block()
        await settle(box)
        chain.block()
        await settle(box)
        assert [type(one) for one in chain.events()] == [SessionOpenedLog]
        assert [one.state for one in box.statuses_with_prefix(("s",))] == [CallState.INCLUDED]

    run_with_outbox(work)


def test_reverted_call_is_retried_then_marked_failed() -> None:
    async def work(chain: Branches, _store: MemoryStore, box: Outbox) -> None:
        await box.want(("s", "head", 0), anchor_head(session_of(), 0, named(7)), Millis(2))  # type: ignore[arg-type]
        for _ in range(TRIES + 3):
            chain.block()
            await settle(box)
        assert [one.state for one in box.statuses_with_prefix(("s",))] == [CallState.FAILED]
        chain.finalise()
        await settle(box)
        assert [one.state for one in box.statuses_with_prefix(("s",))] == [CallState.FAILED]
        assert (await chain.account_of(ME))[0] == TRIES

    run_with_outbox(work)


@pytest.mark.parametrize("seed", [*range(8), *each_seed(8, 12, pytest.mark.long)])
def test_calls_are_included_once_and_in_order_under_random_faults(seed: int) -> None:
    """Mixes reorgs, nonce conflicts, restarts, empty blocks and lost mempools in random order."""

    async def work(chain: Branches, store: MemoryStore, box: Outbox) -> None:
        dice, session = Random(seed), session_of()
        calls = [(("s", "open", 0), OPEN)]
        calls += [(("s", "head", at), anchor_head(session, at, named(at))) for at in range(5)]  # type: ignore[arg-type]
        calls.append((("s", "close", 0), close_session(session, named(8), named(9), 1, 5)))  # type: ignore[arg-type]
        forks = [chain.head]
        for _ in range(40):
            match dice.randrange(7):
                case 0 if calls:
                    await box.want(*calls.pop(0), Millis(1))
                case 1:
                    chain.move(dice.choice(forks))
                case 2:
                    chain.mint()
                case 3:
                    box = outbox(store, chain)
                    await box.load()
                case 4:
                    chain.mempool = Mempool()
                case 5:
                    chain.block(empty=dice.random() < 0.3)
                case _:
                    await settle(box)
            forks = [*forks[-3:], chain.head]
        while calls:
            await box.want(*calls.pop(0), Millis(1))
        for _ in range(12):
            await settle(box)
            chain.block()
        await settle(box)
        assert {one.state for one in box.statuses_with_prefix(("s",))} == {CallState.INCLUDED}
        told = chain.events()
        assert [type(one) for one in (told[0], told[-1])] == [SessionOpenedLog, SessionClosedLog]
        heads = [one.number for one in told[1:-1] if isinstance(one, HeadAnchoredLog)]
        assert len(heads) == len(told) - 2  # opened once, closed once
        assert [*dict.fromkeys(heads)] == [*range(5)]  # a head may be anchored twice; the first counts
        chain.finalise()
        await settle(box)
        assert {one.state for one in box.statuses_with_prefix(("s",))} == {CallState.FINAL}

    run_with_outbox(work)


def test_front_running_cannot_steal_session_id() -> None:
    async def work(chain: Branches, _store: MemoryStore, box: Outbox) -> None:
        chain.grant(Grant(address_of(OTHER), 10**8))
        await box.want(("s", "open"), OPEN, Millis(1))
        seen = sign(OTHER, SPEC.chain_id, 0, OPEN.to, OPEN.data, OPEN.gas, tip=1_000, fee=100_000)
        await chain.submit(seen)
        chain.block()
        opened = [one for one in chain.events() if isinstance(one, SessionOpenedLog)]
        assert [one.owner for one in opened] == [address_of(OTHER), ME]
        assert [one.session == session_of() for one in opened] == [False, True]
        with pytest.raises(DuplicateTransactionError):
            chain.mempool.add(*await _twice(chain))

    run_with_outbox(work)


async def _twice(chain: Branches) -> tuple[Transaction, bytes]:
    data = sign(OTHER, SPEC.chain_id, 1, OPEN.to, OPEN.data, OPEN.gas)
    await chain.submit(data)
    return read(data, SPEC.chain_id), data


async def test_finalised_calls_use_little_memory_and_keep_their_status() -> None:
    store, sessions = MemoryStore(), [named(number) for number in range(300)]
    calls = [("open", 0), ("close", 0), *[("head", 10 * at) for at in range(4)], *[("commit", at) for at in range(4)]]
    final = WantedCall(1, ME, *OPEN, Millis(0), b"", (), named(0), 0, True)
    for at, session in enumerate(sessions):
        rows = [(call, replace(final, block=at + call[1], ok=call != ("head", 30))) for call in calls]
        await store.commit([Put("outbox", (session, *call), pack(row)) for call, row in rows])
    await store.commit([Put("outbox", (sessions[1], "hold", 0), pack(final))])
    box = outbox(store, Branches())
    before = deep_size(box)
    await box.load()
    assert deep_size(box) - before < 500 * len(sessions)
    assert (box.subjects(), {*box.all_subjects()}) == ((sessions[1],), {*sessions})
    assert box.status((sessions[7], "commit", 2)) == CallStatus(CallState.FINAL, 9)
    assert not box.wants((sessions[7], "head", 11))
    heads = [(one.state, one.block) for one in box.statuses_with_prefix((sessions[7], "head"))]
    assert heads == [(CallState.FINAL, 7), (CallState.FINAL, 17), (CallState.FINAL, 27), (CallState.FAILED, 37)]
    await box.delete_finished((sessions[1], "hold"))
    assert (box.subjects(), len(box.statuses_with_prefix((sessions[1],)))) == ((), len(calls))


def deep_size(box: Outbox) -> int:
    """Add up the bytes of the containers, strings and numbers that an outbox holds."""
    seen, left = dict[int, object](), [*vars(box).values()]
    while left:
        if id(item := left.pop()) not in seen and isinstance(item, (dict, tuple, bytes, str, int, FinalCalls)):
            seen[id(item)] = item
            left += [*item, *item.values()] if isinstance(item, dict) else gc.get_referents(item)
    return sum(map(sys.getsizeof, seen.values()))


async def test_calls_that_wait_for_finality_are_looked_up_again_only_after_a_reorganisation() -> None:
    chain: Any = Branches()
    outbox = Outbox(MemoryStore(), chain, SECRET, SPEC.chain_id, EventLog("error"))
    heads = []
    for number in range(4):
        await outbox.want(("call", number), open_session(bytes([number + 1]) * 16, KEY, KEY), Millis(0))
        chain.block()
        heads.append(chain.head)
        await outbox.settle()
    asked, locate = [], chain._locate
    chain._locate = lambda hashed: asked.append(hashed) or locate(hashed)
    chain.block()
    await outbox.settle()
    assert len(asked) == 1
    chain.move(heads[1])
    await outbox.settle()
    states = [status.state for status in outbox.statuses_with_prefix(("call",))]
    assert states == [CallState.INCLUDED] * 2 + [CallState.SENT] * 2

"""Payout addresses and fee shares: recorded on a real EVM, followed by `prepare`, and enforced by each signer."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio
import trio.testing

from consensus.ids import Address, Digest, Millis
from consensus.records import pack, unpack
from consensus.rewards.revenue import USDT
from node.chain.contract_calls import Order, approve
from node.chain.execution.transactions import sign
from node.chain.outbox import Outbox
from node.ethereum.secp256k1 import address_of
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.network_spec.network_file import StagedTerms
from node.network_spec.payout_config import Payouts
from node.network_spec.stages import PayoutStage
from node.payouts.address_requests.request_api import RequestApi
from node.payouts.address_requests.request_rules import RequestRules
from node.payouts.address_requests.request_slots import address_orders, address_spender, fee_share_spender, sign_address
from node.payouts.address_requests.requests import RequestBook
from node.payouts.batches.batch import BatchFile, PayoutAddress, PayrollBatch, PayrollPayment, read_batch
from node.payouts.batches.prepare import BatchBuilder
from node.payouts.payrolls.payroll import PeriodSpan, Snapshot, calculate_payroll
from node.payouts.payrolls.period_close import ListVerdict, PayrollCalculator
from node.runtime.log import EventLog
from node.testbed.doubles.memory_store import MemoryStore
from node.tron.addresses import format_address
from tests.node.chain.branches import ME, SECRET, SPEC
from tests.node.chain.governance_hall import OTHER, Hall
from tests.node.control.declared import checked_call, control_of
from tests.node.payouts.payer import NETWORK, PEOPLE, SIGNERS, FixedPayroll, PayingNetwork, paying, sending, wall_clock
from tests.node.payouts.periods import CALENDAR, GENESIS, SLOTS, TERMS, TRON, node_from_checkpoint

pytestmark = pytest.mark.component
NOW = Millis(1_000 * SPEC.began_s)
YEAR = 365 * 86_400_000
EXCHANGE, WALLET, FRIEND = PEOPLE[:3]
STAGED = StagedTerms(GENESIS, 2, Millis(0), (), TERMS.payouts, (PayoutStage(2, Millis(0), TERMS.payouts, 6 * USDT),))
"""Payroll version 1 in period 1, and version 2 from period 2."""


def follow(chain: Any, hall: Hall, behind: int = 0) -> Any:
    """Give a chain the consensus state of `hall`, whose newest block is `behind` slots old."""
    chain.participant = SimpleNamespace(
        head=lambda: SimpleNamespace(slot=hall.slot, payload=hall.head),
        slot_at=lambda _now: hall.slot + behind,
        final=SimpleNamespace(hour=16),
    )
    return chain


def transact(hall: Hall, secret: bytes, *orders: Order) -> None:
    """Append a block with these calls, as any wallet could."""
    nonce = hall.evm.at(hall.head).nonce(address_of(secret))
    hall.block(*(sign(secret, SPEC.chain_id, nonce + at, *order) for at, order in enumerate(orders)), empty=True)


class Recipient:
    """A node that makes requests."""

    def __init__(self, hall: Any, folder: Path, payouts: Payouts = TERMS.payouts, secret: bytes = SECRET) -> None:
        self.hall = follow(hall, hall)
        self.now = NOW
        self.book = RequestBook(NETWORK, payouts, hall, folder / "requests", lambda: self.now)
        self.outbox = Outbox(MemoryStore(), hall, secret, SPEC.chain_id, EventLog(level="error"))
        payrolls = PayrollCalculator(hall, STAGED, CALENDAR, folder, TRON)
        outboxes = {address_of(secret): self.outbox}
        self.api = RequestApi(self.book, hall, outboxes, secret, payrolls, None, lambda: self.now)

    async def call(self, name: str, **arguments: Any) -> dict[str, Any]:
        return await checked_call(control_of(self.api), name, arguments)

    async def mine(self) -> None:
        self.hall.block()
        await self.outbox.settle()

    async def request(self, to: Address | None) -> PayoutAddress:
        result = await self.call("set_payout_address", to=to and format_address(to), wait=False)
        await self.mine()
        return unpack(PayoutAddress, bytes.fromhex(result["request"]))

    async def choose(self, percent: int | None) -> None:
        await self.call("set_fee_share", percent=percent, wait=False)
        await self.mine()


def book_of(chain: Any, folder: Path, payouts: Payouts = TERMS.payouts, now: int = NOW) -> RequestBook:
    return RequestBook(NETWORK, payouts, chain, folder, lambda: Millis(now))


async def test_request_reaches_a_node_that_starts_from_a_later_checkpoint(tmp_path: Path) -> None:
    hall = Hall()
    me = Recipient(hall, tmp_path)
    async with trio.open_nursery() as nursery:

        async def mine_when_sent() -> None:
            while len(hall.spread) < 3:
                await trio.sleep(0.01)
            await trio.testing.wait_all_tasks_blocked(0.01)
            hall.block()

        nursery.start_soon(mine_when_sent)
        result = await me.call("set_payout_address", to=format_address(EXCHANGE))
    assert (result["to"], result["pending"]) == (format_address(EXCHANGE), False)
    await me.choose(12)
    hall.block()
    young = follow(node_from_checkpoint(hall, hall.evm.header(hall.head).block_number), hall)
    book = book_of(young, tmp_path / "young")
    assert pack((await book.addresses([ME, FRIEND]))[ME]).hex() == result["request"]
    assert await book.fee_shares([ME, FRIEND]) == {ME: 12}
    assert await book_of(young, tmp_path / "young", replace(TERMS.payouts, books=1)).addresses([ME]) == {}
    with pytest.raises(UnavailableError, match="over an hour old"):
        await book_of(follow(young, hall, behind=1_000), tmp_path).addresses([ME])


async def test_replayed_future_dated_and_forged_records_change_nothing(tmp_path: Path) -> None:
    hall = Hall()
    me, book = Recipient(hall, tmp_path), book_of(hall, tmp_path / "signer")
    old = await me.request(EXCHANGE)
    me.now = Millis(NOW + YEAR)
    early = await me.request(FRIEND)
    me.now = NOW  # the clock is corrected
    new = await me.request(WALLET)
    transact(hall, OTHER, *address_orders(NETWORK, old))  # only fills the sender's own slots
    assert await book.addresses([ME, address_of(OTHER)], [old]) == {ME: new}
    with pytest.raises(CheckFailedError, match="dated in the future"):
        await book.addresses([ME], [sign_address(SECRET, NETWORK, 0, FRIEND, Millis(NOW + 2 * YEAR))])
    with pytest.raises(CheckFailedError, match="another treasury"):
        await book.addresses([ME], [sign_address(SECRET, NETWORK, 1, FRIEND, NOW)])
    assert await book_of(hall, tmp_path / "signer", now=NOW + 3 * YEAR).addresses([ME], [early]) == {ME: new}
    assert not (tmp_path / "signer").exists()
    transact(hall, OTHER, approve(address_spender(NETWORK, 0), 2**256 - 1), approve(fee_share_spender(NETWORK), 101))
    assert (await book.addresses([address_of(OTHER)]), await book.fee_shares([address_of(OTHER)])) == ({}, {})


async def test_half_recorded_request_leaves_the_previous_one_in_force(tmp_path: Path) -> None:
    hall = Hall()
    old = await Recipient(hall, tmp_path).request(EXCHANGE)
    new = sign_address(SECRET, NETWORK, 0, WALLET, Millis(NOW + 1))
    for order, expected in zip(address_orders(NETWORK, new), (old, old, new), strict=True):
        transact(hall, SECRET, order)
        assert await book_of(hall, tmp_path / "signer").addresses([ME]) == {ME: expected}


async def test_request_made_without_daemon_is_recorded_but_a_restored_older_one_is_not(tmp_path: Path) -> None:
    hall = Hall()
    for name, to, since in (("stopped", EXCHANGE, NOW), ("restored", WALLET, NOW - 1)):
        me = Recipient(hall, tmp_path / name)
        await me.book.store(sign_address(SECRET, NETWORK, 0, to, Millis(since)))
        await me.api.record()
        await me.mine()
        assert (await me.book.on_chain([ME]))[ME].to == EXCHANGE


async def test_bad_input_is_refused_and_missing_coins_are_reported(tmp_path: Path) -> None:
    me = Recipient(Hall(), tmp_path, secret=b"\x09" * 32)
    for to in (format_address(TERMS.payouts.usdt), format_address(TERMS.payouts.treasury), "0x" + WALLET.hex(), ""):
        with pytest.raises(UsageError):
            await me.call("set_payout_address", to=to)
    for percent in (0, 101):
        with pytest.raises(UsageError, match="from 1 to 100"):
            await me.call("set_fee_share", percent=percent)
    assert not (await me.call("payout_requests"))["pending"]
    result = await me.call("set_payout_address", to=format_address(WALLET))
    assert (result["pending"], result["lacks_coins"]) == (True, True)


async def test_nodes_agree_on_the_shares_recorded_before_the_end_of_a_period(tmp_path: Path) -> None:
    hall = Hall()
    hall.earn(1, ME, 1)
    me = Recipient(hall, tmp_path / "me")
    me.book.network = STAGED.network
    hall.slot = SLOTS
    await me.choose(20)  # under version 1
    hall.slot = 2 * SLOTS - 1
    hall.block()
    await me.api.record()
    await me.mine()
    start = hall.evm.header(hall.head).block_number
    sent = len(hall.spread)
    await me.api.record()
    assert (len(hall.spread), (await me.call("payout_requests"))["minimum"]) == (sent, 30 * USDT)
    hall.slot = 3 * SLOTS - 1
    await me.choose(1)  # in the first block of period 3
    whole = PayrollCalculator(me.hall, STAGED, CALENDAR, tmp_path / "whole", TRON)
    first, second = await whole.closed(1), await whole.closed(2)
    assert (first.version, second.fee_rule()) == (1, (6 * USDT, {ME: 20}))
    assert second.entitlements() == [(ME, 40 * USDT, False)]
    listed = await me.call("period_requests", month=2)
    assert listed["requests"] == [{"account": format_address(ME), "to": None, "fee_share": 1}]
    young = PayrollCalculator(
        follow(node_from_checkpoint(hall, start), hall), STAGED, CALENDAR, tmp_path / "young", TRON
    )
    await young.check(first)
    assert await young.check(second) == ListVerdict(None, ("who worked", "which fee shares were chosen"))


class Signer:
    """A node that prepares and reviews the batches of a payroll with 1,800 USDT for FRIEND and 18 for this test."""

    def __init__(self, stage: PayingNetwork, hall: Hall, folder: Path, reference_fee: int) -> None:
        lists = FixedPayroll()
        snapshot = Snapshot(9, Digest(bytes(32)), {ME: 1, FRIEND: 100}, (), {ME: 100})
        lists.made = calculate_payroll(
            NETWORK, PeriodSpan(0, Millis(0), Millis(1)), snapshot, 4_545 * USDT, None, reference_fee
        )
        rules = RequestRules(book_of(hall, folder, stage.payouts), stage.payouts, stage.tron, lambda: NOW)
        self.builder = BatchBuilder(NETWORK, stage.payouts, lists, stage.tron, wall_clock, rules)

    async def prepare(self, *files: PayoutAddress) -> PayrollBatch:
        return (await self.builder.prepare(0, 300_000, {file.account: file for file in files})).batch

    async def review(self, batch: PayrollBatch) -> None:
        await self.builder.review(read_batch(pack(BatchFile(NETWORK, batch, ()))))


@asynccontextmanager
async def network(folder: Path, reference_fee: int) -> AsyncIterator[tuple[PayingNetwork, Recipient, Signer, Signer]]:
    hall = Hall()
    async with paying(folder / "tron") as stage:
        one, two = (Signer(stage, hall, folder / name, reference_fee) for name in ("one", "two"))
        yield stage, Recipient(hall, folder, stage.payouts), one, two


def recipients(batch: PayrollBatch) -> set[Address]:
    return {payment.to for payment in batch.payments}


async def test_batches_follow_the_latest_request_and_signers_reject_all_others(tmp_path: Path) -> None:
    async with network(tmp_path, 0) as (stage, me, one, two):
        plain = await one.prepare()
        first = await me.request(EXCHANGE)
        with pytest.raises(CheckFailedError, match=r"ignores the request.*up-to-date node"):
            await two.review(plain)
        redirected = await one.prepare()
        assert recipients(redirected) == {EXCHANGE, FRIEND}
        await two.review(redirected)

        await me.request(None)
        with pytest.raises(CheckFailedError, match="uses a superseded request"):
            await two.review(redirected)
        assert recipients(await one.prepare(first)) == {ME, FRIEND}
        skipped = await one.builder.prepare(0, 300_000, {}, [ME])
        assert (recipients(skipped.batch), [held.account for held in skipped.held]) == ({FRIEND}, [ME])

        for later, lost in enumerate((stage.payouts.usdt, stage.payouts.router), 10):  # recorded by another program
            bad = sign_address(SECRET, NETWORK, 0, lost, Millis(NOW + later))
            transact(me.hall, SECRET, *address_orders(NETWORK, bad))
            assert recipients(await one.prepare()) == {FRIEND}
        payments = tuple(
            replace(payment, elsewhere=bad if payment.account == ME else None) for payment in plain.payments
        )
        with pytest.raises(CheckFailedError, match="not a wallet"):
            await two.review(replace(plain, payments=payments))

        await two.review(await one.prepare(sign_address(SECRET, NETWORK, 0, WALLET, Millis(NOW + 20))))
        with pytest.raises(CheckFailedError, match=r"ignores the request.*--address-file"):
            await two.review(plain)
        batch = await two.prepare()  # it has learnt the file's request from the review
        async with sending(stage.tron, stage.store, stage.payouts, tmp_path / "sent") as post:
            await post.send(stage.signed(batch, *SIGNERS[:2]))
        assert (await stage.has(WALLET), await stage.has(ME)) == (18 * USDT - batch.fee, 0)


async def test_payment_waits_while_the_real_fee_exceeds_the_share(tmp_path: Path) -> None:
    async with network(tmp_path, USDT) as (stage, me, one, two):
        made = await one.builder.prepare(0, 300_000, {})
        assert (recipients(made.batch), [held.account for held in made.held]) == ({FRIEND}, [ME])
        assert made.batch.to_router == 1_800 * USDT - made.batch.fee
        async with sending(stage.tron, stage.store, stage.payouts, tmp_path / "sent") as post:
            await post.send(stage.signed(made.batch, *SIGNERS[:2]))
        with pytest.raises(CheckFailedError, match=r"must wait.*of 18 USDT, over its share of 5 %"):
            await one.prepare()
        await me.choose(60)
        rest = await one.prepare()
        assert recipients(rest) == {ME}
        await two.review(rest)
        await me.choose(None)
        with pytest.raises(CheckFailedError, match="over its share of 5 %"):
            await two.review(rest)
        await two.builder.review(stage.signed(rest, *SIGNERS[:2]), is_approved=True)


async def test_later_request_wins_when_the_node_s_own_blocks_take_its_nonces(tmp_path: Path) -> None:
    me = Recipient(Hall(), tmp_path)
    for to in (EXCHANGE, WALLET):
        await me.call("set_payout_address", to=format_address(to), wait=False)
    for _ in range(4):
        me.hall.mint()
        await me.outbox.settle()
    await me.mine()
    assert (await me.book.on_chain([ME]))[ME].to == WALLET
    assert not (await me.call("payout_requests"))["pending"]


async def test_contract_that_breaks_the_check_holds_back_only_its_own_payment(tmp_path: Path) -> None:
    async def view(contract: Address | None, _data: bytes, _caller: Address) -> Any:
        if contract == EXCHANGE:
            raise UnavailableError("the TRON nodes disagree")
        return SimpleNamespace(refusal=None, output=b"\xf1" if contract is None else bytes(32))

    me = Recipient(Hall(), tmp_path)
    await me.request(EXCHANGE)
    rules = RequestRules(me.book, TERMS.payouts, SimpleNamespace(view=view), lambda: NOW)
    due = [PayrollPayment(account, 50 * USDT, False) for account in (ME, FRIEND)]
    payments, (held,) = await rules.address(due, (), ())
    assert (payments, held.account) == (due[1:], ME)
    assert "cannot be checked" in held.reason

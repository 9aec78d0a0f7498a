"""A change of stage pays nothing twice: from the released routers to new ones, and after a missed reference fee."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from consensus.ids import Address, Digest, Millis
from consensus.records import pack
from consensus.rewards.revenue import USDT
from node.ethereum.secp256k1 import address_of, sign_digest
from node.exits import CheckFailedError, UnavailableError
from node.network_spec.payout_config import Payouts
from node.payouts.batches.batch import BatchFile
from node.payouts.batches.prepare import BatchBuilder
from node.payouts.books.cashbook_page import CashbookPage, CashbookTransfer
from node.payouts.books.income import ignore_progress
from node.payouts.multisig.setup import PayoutSetup
from node.payouts.payrolls.payroll import Payroll, PeriodSpan, Snapshot, calculate_payroll, payment_id
from node.payouts.stages.double_payment import StageHandover
from node.payouts.stages.stage_change import APPLIED, OUTDATED, AppliedStages
from node.payouts.stages.stage_plans import check_elected
from node.runtime.log import EventLog
from node.testbed.doubles.memory_store import MemoryStore
from node.testbed.payout_demo import TRX
from node.tron import routers
from node.tron.outbox import TronOutbox
from node.tron.transactions import EXPIRES_MS_MAX, SignedTransaction, TrxTransfer, draft, txid
from tests.node.network_spec.networks import PAYOUTS
from tests.node.payouts.payer import AUTHOR, NETWORK, PEOPLE, SIGNERS, FixedPayroll, PayingNetwork, paying, sending

pytestmark = pytest.mark.component
NEW_KEY = b"\x21" * 32
"""The key that replaces the lost compliance and pause keys."""
HOLDERS, WORKERS = PEOPLE[:2], PEOPLE[2:4]
SINCE = Millis(1_000)


async def new_routers(net: PayingNetwork, known: Payouts) -> Payouts:
    """Deploy the successors of the routers in `known` without the old keys, and return them as a migration."""
    key = address_of(NEW_KEY)
    await net.faucet.execute(TrxTransfer(net.faucet.address, key, 2_000 * TRX))
    setup = PayoutSetup(net.tron, net.faucet.outbox, NETWORK, NEW_KEY, ignore_progress)
    router, kyc_router = await setup.replace_routers(known, key, key, routers.Caps(10_000 * USDT, 10_000 * USDT))
    old = net.payouts
    return replace(old, router=router, kyc_router=kyc_router, compliance=key, former_routers=old.all_routers)


def handover(net: PayingNetwork, lists: FixedPayroll, folder: Path, now: int) -> StageHandover:
    (folder / APPLIED).write_bytes(pack(AppliedStages(2, SINCE)))
    return StageHandover(lists, net.payouts, net.tron, folder, lambda: Millis(now))  # type: ignore[arg-type]


async def send(net: PayingNetwork, file: BatchFile, folder: Path) -> None:
    async with sending(net.tron, MemoryStore(), net.payouts, folder, checks=False) as sender:
        await sender.send(file)


async def balances(net: PayingNetwork, accounts: Sequence[Address]) -> list[int]:
    return [await net.has(account) for account in accounts]


async def test_new_routers_pay_what_lost_keys_held_up_and_nothing_twice(tmp_path: Path) -> None:
    lists = FixedPayroll(people=[*HOLDERS, *WORKERS], workers=WORKERS)
    async with paying(tmp_path / "tron", router_version=1) as net:
        whole = await net.prepare(lists)
        stale = net.signed(whole, *SIGNERS[:2])  # without the compliance key, only the holders are paid
        await send(net, stale, tmp_path)
        paid = await balances(net, HOLDERS)
        assert (all(paid), await balances(net, WORKERS)) == (True, [0, 0])

        net.payouts = await new_routers(net, net.payouts)
        with pytest.raises(UnavailableError, match="could still be sent"):
            await handover(net, lists, tmp_path, SINCE + EXPIRES_MS_MAX - 1).closed(0)
        early = handover(net, lists, tmp_path, SINCE)
        (tmp_path / APPLIED).write_bytes(b"")
        with pytest.raises(UnavailableError, match="is damaged"):
            await early.closed(0)
        (tmp_path / APPLIED).unlink()
        with pytest.raises(UnavailableError, match="could still be sent"):
            await early.closed(0)
        payable = handover(net, lists, tmp_path, SINCE + EXPIRES_MS_MAX)
        builder = BatchBuilder(NETWORK, net.payouts, payable, net.tron, lambda: whole.made)
        with pytest.raises(CheckFailedError, match="other routers"):
            await builder.review(stale)
        rest = (await builder.prepare(0, 300_000, {})).batch
        assert [payment.account for payment in rest.payments] == WORKERS

        # Even if the signers approve the whole period again, the new routers pay only the rest.
        again = replace(rest, payments=whole.payments, to_router=whole.to_router)
        await send(net, net.signed(net.attested(again, NEW_KEY), *SIGNERS[:2]), tmp_path)
        assert await balances(net, HOLDERS) == paid
        assert all(await balances(net, WORKERS))


async def test_paused_routers_need_no_wait_and_false_successors_are_refused(tmp_path: Path) -> None:
    lists = FixedPayroll(people=HOLDERS)
    async with paying(tmp_path / "tron", router_version=1) as net:
        old = net.payouts
        await net.pause(AUTHOR, pause=True)
        true = await new_routers(net, old)
        net.payouts = await new_routers(net, replace(old, kyc_router=old.router))
        with pytest.raises(CheckFailedError, match="could repeat their payments"):
            await handover(net, lists, tmp_path, SINCE).closed(0)
        net.payouts = true
        assert await handover(net, lists, tmp_path, SINCE).closed(0) == lists.made


async def test_author_alone_neither_names_false_routers_nor_replaces_version_2(tmp_path: Path) -> None:
    async with paying(tmp_path / "tron") as net:
        first = net.payouts
        net.payouts = replace(first, books=1)
        await handover(net, FixedPayroll(), tmp_path, SINCE).check_routers()
        net.payouts = replace(first, books=1, kyc_router=PEOPLE[0])
        with pytest.raises(CheckFailedError, match="not that of a router"):
            await handover(net, FixedPayroll(), tmp_path, SINCE).check_routers()
        net.payouts = first
        net.payouts = await new_routers(net, first)
        with pytest.raises(CheckFailedError, match="only the signers may change"):
            await handover(net, FixedPayroll(), tmp_path, SINCE + EXPIRES_MS_MAX).check_routers()


class TwoPayrolls:
    """Two periods in each of which one holder earns 70 USDT under a reference fee, and the payments made so far."""

    def __init__(self, fee: int) -> None:
        self._fee = fee * USDT
        self.made = list[Payroll]()
        self.paid = list[CashbookTransfer]()
        snapshot = Snapshot(9, Digest(b"\x09" * 32), {PEOPLE[0]: 10**18}, ())
        for period in range(2):
            span, before = PeriodSpan(period, Millis(0), Millis(1)), self.made[-1] if period else None
            self.made.append(calculate_payroll(NETWORK, span, snapshot, 175 * USDT, before, self._fee))

    async def closed(self, period: int) -> Payroll:
        return self.made[period]

    known = closed

    async def pages_since(self, period: int) -> list[CashbookPage]:
        return [CashbookPage(period, Millis(1), (), tuple(self.paid))]

    def payments(self) -> list[CashbookTransfer]:
        """Return the transfers that pay both payrolls."""
        return [
            CashbookTransfer(
                PAYOUTS.router, account, gross - USDT, PAYOUTS.tron, 1, payment_id(NETWORK, period, account)
            )
            for period, payroll in enumerate(self.made)
            for account, gross, _ in payroll.entitlements()
        ]


@pytest.mark.parametrize(("old", "new", "noticed"), [(0, 6, 0), (1, 6, 0), (6, 1, 1), (6, 0, 1)])
async def test_signer_that_paid_without_a_late_reference_fee_signs_no_more(
    old: int, new: int, noticed: int, tmp_path: Path
) -> None:
    (tmp_path / OUTDATED / "1").mkdir(parents=True)
    for period in range(2):
        (tmp_path / OUTDATED / "1" / f"{period}.payroll").touch()
    lists = TwoPayrolls(new)
    payable = StageHandover(lists, replace(PAYOUTS, first_month=0), None, tmp_path, lambda: SINCE)  # type: ignore[arg-type]
    lists.paid = lists.payments()  # the other two signers were in time
    assert await payable.closed(0) == lists.made[0]
    lists.paid = TwoPayrolls(old).payments()
    with pytest.raises(CheckFailedError, match=f"period {noticed} was paid before"):
        await payable.closed(0)


async def test_outbox_of_new_books_knows_no_test_transaction(tmp_path: Path) -> None:
    store = MemoryStore()
    async with paying(tmp_path / "tron") as net:
        newest = await net.tron.newest()

        async def opened(books: int) -> TronOutbox:
            outbox = TronOutbox(store, net.tron, EventLog("error"), books=books)
            await outbox.load()
            return outbox

        raws = []
        for books in range(3):
            raw = draft(TrxTransfer(address_of(AUTHOR), PEOPLE[0], 1 + books), newest.ref, newest.time, newest.time + 9)
            await (await opened(books)).put({("payout", 7): SignedTransaction(raw, (sign_digest(AUTHOR, txid(raw)),))})
            raws.append(raw)
        for books, raw in enumerate(raws):
            assert {key: row.raw for key, row in (await opened(books)).with_prefix(()).items()} == {("payout", 7): raw}


def test_new_treasury_must_have_the_elected_signers() -> None:
    first, second, third, other = (bytes([number]) * 20 for number in range(1, 5))
    check_elected([first, second, other], [])
    check_elected([third, second, first], [first, second, third])
    with pytest.raises(CheckFailedError, match="vote on new signers first"):
        check_elected([first, second, other], [first, second, third])

"""Income and payments are read from an independent TRON sandbox, queried as a node would query it."""

from dataclasses import replace
from pathlib import Path

import pytest

from consensus.ids import Address, Digest, Millis
from consensus.rewards.revenue import USDT
from node.ethereum.secp256k1 import sign_digest
from node.exits import UnavailableError
from node.network_spec.payout_config import Payouts
from node.payouts.batches.batch import SIGNING
from node.payouts.books.cashbook import Cashbook
from node.payouts.books.cashbook_page import DESTROYED
from node.payouts.books.income import NEVER, TransferReader, ignore_progress
from node.payouts.books.received import SeenPayment, find_payments
from node.payouts.books.statement import Bookkeeper, Fund, funds_after
from node.payouts.payrolls.payroll import PeriodSpan, payment_id
from node.testbed.sandbox.blocks import FAUCET_ADDRESS
from node.testbed.sandbox.process import RunningSandbox, sandbox
from node.tron import routers
from node.tron.routers import Caps, Disbursement
from node.tron.transactions import ContractCall, Deploy, SignedTransaction, deployed_at, draft, txid
from node.tron.worker_client import Tron, tron
from tests.node.network_spec.networks import PAYOUTS
from tests.node.payouts.payer import INCOME, SIGNERS, FixedPayroll, paying, sending
from tests.node.sandbox.faucet import _send
from tests.node.sandbox.stage import PEOPLE, TRX

pytestmark = pytest.mark.component
LIMIT = 1_000 * TRX
TREASURY, SHOP, WORKER = PEOPLE[:3]


async def income(tron: Tron, payouts: Payouts, span: PeriodSpan) -> int:
    """Return the treasury's reconciled income in a payout period, in µUSDT, without using a cashbook.

    Transfers from the treasury itself or from its routers do not count. Raises UnavailableError.
    """

    def span_of(period: int) -> PeriodSpan:
        return span if period == span.period else PeriodSpan(period, span.ends, NEVER)

    reader = TransferReader(tron, replace(payouts, first_month=span.period), span_of)
    return (await reader.since_creation(await reader.solid_until(span)))[0].income


async def _call(box: RunningSandbox, contract: Address, data: bytes) -> SignedTransaction:
    return await _send(box, ContractCall(FAUCET_ADDRESS, contract, data), LIMIT)


async def test_only_solid_blocks_count_for_income_and_payments(tmp_path: Path) -> None:
    async with sandbox(tmp_path / "tron", lag=2) as box, tron([box.url], None, may_be_plain=True) as asked:

        async def deployed(code: bytes) -> Address:
            return deployed_at((await _send(box, Deploy(FAUCET_ADDRESS, code), LIMIT)).raw, FAUCET_ADDRESS)

        async def pay(to: Address, usdt: int) -> None:
            await _call(box, token, routers.call("transfer(address,uint256)", to, usdt * USDT))

        async def later() -> Millis:
            """Return the time of a solid block that follows all sent transactions."""
            await box.warp(60_000)
            await box.mine(4)
            return (await asked.newest()).time

        token = await deployed(routers.worthless_usdt(10**12))
        router = await deployed(routers.router(token, FAUCET_ADDRESS, FAUCET_ADDRESS, Caps(10**12, 10**12)))
        payouts = replace(PAYOUTS, tron=box.genesis, usdt=token, treasury=TREASURY, router=router)
        await pay(TREASURY, 7)
        begins = await later()
        await pay(TREASURY, 100)
        await pay(SHOP, 50)
        await pay(router, 500)
        back = Disbursement(Digest(bytes(32)), TREASURY, 30 * USDT)
        await _call(box, router, routers.disburse(back))
        await pay(TREASURY, 23)
        ends = await later()
        await pay(TREASURY, 9)
        name = payment_id(PAYOUTS.tron, 0, WORKER)  # type: ignore[arg-type]
        paid = await _call(box, router, routers.disburse(Disbursement(name, WORKER, 58 * USDT)))
        span = PeriodSpan(0, begins, ends)
        assert await income(asked, payouts, span) == 123 * USDT
        with pytest.raises(UnavailableError, match="TRON's blocks are final only up to"):
            await income(asked, payouts, span._replace(ends=Millis(ends + 60_000)))

        file = tmp_path / "received"
        assert (await find_payments(asked, payouts, file, {name}, begins, ends)).payments == (), "it is not solid yet"
        (seen,) = (await find_payments(asked, payouts, file, {name}, begins, await later())).payments
        assert seen == SeenPayment(name, 58 * USDT, txid(paid.raw), seen.at, to=WORKER)
        assert ends < seen.at < (await asked.newest()).time


async def test_balances_reveal_a_missing_index_and_destroyed_funds(tmp_path: Path) -> None:
    async with paying(tmp_path / "tron") as stage:
        box, payouts, faucet = stage.box, stage.payouts, stage.faucet
        span = PeriodSpan(0, Millis(0), Millis((await stage.tron.newest()).time + 1))
        await box.skip(10)
        fronts = [await box.front("full", logs_from=(await stage.tron.newest()).ref.number) for _ in range(2)]
        async with tron([front.url for front in fronts], None, may_be_plain=True) as unindexed:
            with pytest.raises(UnavailableError, match="index"):
                await income(unindexed, payouts, span)
        await faucet.pay(payouts.usdt, payouts.router, 3)
        for function in ("addBlackList(address)", "destroyBlackFunds(address)"):
            await _call(box, payouts.usdt, routers.call(function, payouts.treasury))
        reader = TransferReader(stage.tron, payouts, lambda period: PeriodSpan(period, Millis(0), Millis(1 << 60)))
        (page,) = await reader.since_creation(await reader.solid_until())
        assert (page.income, [*page.closing().values()]) == (INCOME, [0, 3, 0])
        assert [(transfer.to, transfer.amount) for transfer in page.transfers] == [(DESTROYED, INCOME)]


async def test_gap_in_which_all_income_left_again_is_refused(tmp_path: Path) -> None:
    async with paying(tmp_path / "tron") as stage:
        box, payouts, newest = stage.box, stage.payouts, await stage.tron.newest()
        sweep = ContractCall(payouts.treasury, payouts.usdt, routers.call("transfer(address,uint256)", SHOP, INCOME))
        await box.skip(10)
        raw = draft(sweep, newest.ref, newest.time, newest.time + 600_000, LIMIT, SIGNING)
        await stage.tron.send(SignedTransaction(raw, tuple(sign_digest(key, txid(raw)) for key in SIGNERS[:2])))
        await box.skip(20)
        newest = await stage.tron.newest()
        span = PeriodSpan(0, Millis(0), newest.time)
        assert (await income(stage.tron, payouts, span), await stage.has(payouts.treasury)) == (INCOME, 0)
        front = await box.front("full", logs_from=newest.ref.number)
        async with tron([front.url], None, may_be_plain=True) as unindexed:
            with pytest.raises(UnavailableError, match="no log index"):
                await income(unindexed, payouts, span)


async def test_books_of_a_payday_continue_on_nodes_that_have_pruned_it(tmp_path: Path) -> None:
    async with paying(tmp_path / "tron", router_version=1) as stage:
        box, payouts, lists = stage.box, stage.payouts, FixedPayroll(people=PEOPLE[3:5])
        ends = (await stage.tron.newest()).time + 1

        def span_of(period: int) -> PeriodSpan:
            return PeriodSpan(period, Millis(period * ends), Millis((period + 1) * ends))

        batch = await stage.prepare(lists)
        async with sending(stage.tron, stage.store, payouts, tmp_path / "sent") as post:
            await post.send(stage.signed(batch, *SIGNERS[:2]))
        await box.skip(100)
        await Cashbook(tmp_path / "books", stage.tron, payouts, span_of, ignore_progress, {}).complete(0)
        first = (await stage.tron.newest()).ref.number - 10
        await box.skip(30_000)
        await stage.faucet.pay(payouts.usdt, payouts.treasury, 7)
        lite, provider = await box.front("lite", first_block=first), await box.front("provider", rate=0)
        urls = [f"{lite.url},solidity={lite.solidity_url},jsonrpc={lite.jsonrpc_url}", provider.url]
        async with tron(urls, None, may_be_plain=True) as pruned:
            with pytest.raises(UnavailableError):
                await Cashbook(tmp_path / "new", pruned, payouts, span_of, ignore_progress, {}).complete(0)
            closed, current = await Cashbook(tmp_path / "books", pruned, payouts, span_of, ignore_progress, {}).since(0)
        keeper = Bookkeeper()
        keeper.add(closed, lists.made)
        keeper.add(current, None)
        funds = funds_after(keeper.entries)
        assert [funds[fund] for fund in (Fund.UNPAID, Fund.UNEXPLAINED, Fund.UNDIVIDED)] == [0, 0, 7]
        assert funds[Fund.FEES] == 2 * batch.fee
        assert sum(funds.values()) == await stage.has(payouts.treasury)

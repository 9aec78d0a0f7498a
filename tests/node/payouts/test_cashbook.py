"""No income is stored unless it reconciles with the treasury's balance, and the work starts at the last anchor."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio.testing

from consensus.ids import Address, Millis
from consensus.records import pack, unpack
from consensus.rewards.revenue import USDT
from node.exits import UnavailableError
from node.network_spec.payout_config import Payouts
from node.payouts.books.cashbook import Cashbook
from node.payouts.books.cashbook_page import CashbookPage
from node.payouts.books.income import READINGS, UnreconciledError, ignore_progress
from node.payouts.payrolls.payroll import PeriodSpan
from node.payouts.payrolls.period_close import PayrollCalculator
from node.tron.responses import SolidView, TronLog
from tests.node.network_spec.networks import PAYOUTS
from tests.node.payouts.periods import CALENDAR, OTHER, TERMS, TRON, Paid, calculator_of, history, period_end
from tests.vectors.payroll import cashbook_page
from tests.vectors.stored import vector

pytestmark = pytest.mark.component
TREASURY = PAYOUTS.treasury


def cashbook_of(tron: Any, folder: Path, payouts: Payouts = TERMS.payouts) -> Cashbook:
    def span(period: int) -> PeriodSpan:
        return PeriodSpan(period, Millis(period_end(period - 1)), Millis(period_end(period)))

    return Cashbook(folder, tron, payouts, span, ignore_progress, {})


@pytest.mark.parametrize(
    ("unindexed", "said"),
    [
        (range(period_end(9)), "holds 1616 USDT more"),
        (range(period_end(0), period_end(0) + 1), "holds 1000 USDT more"),
        (range(period_end(1), period_end(2)), "holds 100 USDT more"),
    ],
)
async def test_incomplete_index_stores_nothing(tmp_path: Path, unindexed: range, said: str) -> None:
    hall, tron = history(), Paid(*TRON.paid)
    calculator_of(hall, tmp_path)
    closing = PayrollCalculator(hall, TERMS, CALENDAR, tmp_path, tron)  # type: ignore[arg-type]
    tron.unindexed = unindexed
    with pytest.raises(UnavailableError, match=f"{said}.* nothing was stored: set tron.nodes"):
        await closing.closed(1)
    assert not [*tmp_path.iterdir()]
    tron.unindexed = range(0)
    assert (await closing.closed(1)).income == 1_500 * USDT


async def test_missing_income_is_noticed_although_all_of_it_was_paid_out(tmp_path: Path) -> None:
    tron = Paid((period_end(0), OTHER, 900), now=period_end(2))
    tron.others = [(period_end(1), TREASURY, OTHER, 900)]
    tron.unindexed = range(period_end(1))
    with pytest.raises(UnreconciledError):
        await cashbook_of(tron, tmp_path).complete(1)
    tron.unindexed = range(0)
    assert (await cashbook_of(tron, tmp_path).complete(1)).income == 900
    tron.unindexed = range(period_end(2))
    with pytest.raises(UnavailableError, match=r"omit 0\.0009 USDT of the income that was seen earlier"):
        await cashbook_of(tron, tmp_path).reread(1)


async def test_only_the_time_since_the_anchor_is_searched(tmp_path: Path) -> None:
    tron = Paid(*TRON.paid, (period_end(40) - 1, OTHER, 5), now=period_end(39) + 7)
    await cashbook_of(tron, tmp_path).complete(39)
    tron.asked.clear()
    tron.unindexed, tron.now = range(period_end(39)), period_end(40)
    assert (await cashbook_of(tron, tmp_path).complete(40)).income == 5
    assert (await cashbook_of(tron, tmp_path).complete(1)).income == 1_500 * USDT
    assert min(tron.asked) == (period_end(39) + 8, period_end(40))
    (page,) = tmp_path.glob("cashbook/*/40.page")
    page.write_bytes(b"damaged")
    assert (await cashbook_of(tron, tmp_path).complete(40)).income == 5


async def test_tron_clock_far_ahead_adds_no_work(tmp_path: Path) -> None:
    hall, tron = history(), Paid(*TRON.paid, (period_end(900), OTHER, 5), now=period_end(1_000))
    calculator_of(hall, tmp_path)
    closing = PayrollCalculator(hall, TERMS, CALENDAR, tmp_path, tron)  # type: ignore[arg-type]
    assert (await closing.closed(2)).income == 100 * USDT
    assert sorted(page.stem for page in tmp_path.glob("cashbook/*/*")) == ["1", "2", "3", "4"]
    assert [page.income for page in await closing.cashbook(ignore_progress).since(3)] == [0, 0, 5]


class Racing(Paid):
    """Receives 50 µUSDT in the next block right after each of the first readings of the treasury's balance."""

    races = 1

    async def solid_views(self, contract: Address, data: bytes, caller: Address) -> list[SolidView]:
        (view,) = await super().solid_views(contract, data, caller)
        if self.races and data.endswith(TREASURY):
            self.races -= 1
            self.now += 1
            self.others.append((self.now, OTHER, TREASURY, 50))
        return [view._replace(last=await self.newest())]


async def test_transfer_during_a_reading_neither_fails_nor_hides_one(
    tmp_path: Path, autojump_clock: trio.testing.MockClock
) -> None:
    del autojump_clock
    paid = (period_end(0), OTHER, 50)
    assert (await cashbook_of(Racing(paid), tmp_path / "whole").complete(1)).income == 50
    lacking = Racing(paid)
    lacking.unindexed = range(period_end(1))
    with pytest.raises(UnreconciledError):
        await cashbook_of(lacking, tmp_path / "lacking").complete(1)
    busy = Racing(paid)
    busy.races = READINGS
    with pytest.raises(UnavailableError, match="keeps changing"):
        await cashbook_of(busy, tmp_path / "busy").complete(1)


async def test_interrupted_reading_keeps_the_finished_periods(tmp_path: Path) -> None:
    class Failing(Paid):
        fails_from = period_end(2)

        async def logs(self, contract: Address, topics: Any, since_ms: int, until_ms: int) -> list[TronLog]:
            if since_ms >= self.fails_from:
                raise UnavailableError("banned")
            return await super().logs(contract, topics, since_ms, until_ms)

    tron = Failing((period_end(0), OTHER, 50))
    cashbook = cashbook_of(tron, tmp_path)
    with pytest.raises(UnavailableError, match="banned"):
        await cashbook.complete(1)
    tron.asked.clear()
    tron.fails_from = period_end(9)
    assert (await cashbook.complete(1)).income == 50
    assert min(tron.asked)[0] == period_end(2)


async def test_router_that_was_funded_before_its_adoption_is_traced_back(tmp_path: Path) -> None:
    tron, new = Paid((period_end(0), OTHER, 50)), Address(b"\x41" * 20)
    tron.others = [(period_end(1), TREASURY, new, 20)]
    await cashbook_of(tron, tmp_path).complete(2)
    migrated = replace(TERMS.payouts, router=new, former_routers=(PAYOUTS.router,))
    closing = (await cashbook_of(tron, tmp_path, migrated).since(1))[-1].closing()
    assert (closing[TREASURY], closing[new]) == (30, 20)


def test_golden_page_round_trips() -> None:
    stored = bytes.fromhex(vector("cashbook_v1")["page"])
    assert (unpack(CashbookPage, stored), pack(cashbook_page())) == (cashbook_page(), stored)
    assert [*cashbook_page().closing().values()] == [1_013 * USDT + 1, 0]

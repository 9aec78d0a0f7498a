"""`status` and an alert say when a closed period has unpaid amounts, until any node has paid what can be paid."""

from collections.abc import Collection, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio

from consensus.ids import Address, Millis
from consensus.records import pack
from consensus.rewards.revenue import USDT
from node.alerts.rules import evaluate_rules
from node.health import monitor
from node.health.status import status_of
from node.payouts.address_requests.request_rules import RequestRules
from node.payouts.batches.batch import PayoutAddress
from node.payouts.batches.inbox import incomplete_periods
from node.payouts.batches.send_problems import note_problem, read_problems
from node.payouts.payrolls.due_file import FILE, SHOWN_MS, read_due
from node.payouts.payrolls.due_watch import DueWatcher
from node.payouts.payrolls.payroll import Payroll
from node.payouts.payrolls.period_close import PayrollCalculator
from node.runtime.log import EventLog
from node.tron import routers
from node.tron.transactions import ContractCall
from tests.node.payouts.commands import typed
from tests.node.payouts.payer import PEOPLE, SIGNERS, FixedPayroll, PayingNetwork, paying, sending, wall_clock
from tests.node.payouts.treasury_signers import owner

pytestmark = pytest.mark.component
FIRST, SECOND, FROZEN, OPERATOR = PEOPLE[:4]


class ClosedPeriods(PayrollCalculator):
    """A node's payrolls without a chain."""

    def __init__(self, stage: PayingNetwork, folder: Path) -> None:
        super().__init__(None, None, None, folder, stage.tron)  # type: ignore[arg-type]
        folder.mkdir(exist_ok=True)
        self._stage = stage
        self.payrolls = list[FixedPayroll]()

    payouts = property(lambda self: self._stage.payouts)
    last = property(lambda self: len(self.payrolls) - 1)

    async def catch_up(self) -> None:
        """Do nothing: the test closes the periods."""

    async def stored(self, period: int) -> Payroll:
        return self.payrolls[period].made


class NoRequests:
    """A request book in which nobody has chosen another address."""

    async def addresses(self, _accounts: Collection[Address], _files: Sequence[Any]) -> dict[Address, PayoutAddress]:
        return {}


async def test_period_is_due_until_another_node_has_paid_all_that_it_can(tmp_path: Path) -> None:
    home, _ = owner(tmp_path / "node")
    async with paying(tmp_path / "tron") as stage:
        periods = ClosedPeriods(stage, home.payrolls)
        rules = RequestRules(NoRequests(), stage.payouts, stage.tron, wall_clock)  # type: ignore[arg-type]
        watcher = DueWatcher(periods, home.inbox, rules, wall_clock, EventLog("error"), [FIRST, OPERATOR])

        async def shown() -> tuple[list[tuple[int, int]], list[str]]:
            """Check TRON, and return the periods and amounts in the status, and the alerts."""
            await watcher.check()
            status = await trio.to_thread.run_sync(status_of, home)
            findings = {one.code: one.message for one in monitor._daemon(status, {}, wall_clock(), home)}
            _, alerts = evaluate_rules({}, findings, Millis(0), Millis(1))
            return [(due["period"], due["usdt"] // USDT) for due in status["payouts_due"]], [a.alert for a in alerts]

        async def pay(payroll: FixedPayroll, account: Address) -> None:
            batch = await stage.prepare(payroll)
            batch = replace(batch, payments=tuple(one for one in batch.payments if one.account == account))
            async with sending(stage.tron, stage.store, stage.payouts, tmp_path, look_s=0.02) as other_node:
                await other_node.send(stage.signed(stage.attested(batch), *SIGNERS[:2]))

        assert await shown() == ([], [])
        payroll = FixedPayroll(1_000 * USDT, PEOPLE[:4], [OPERATOR])
        periods.payrolls.append(payroll)
        assert await shown() == ([(0, 400)], ["PayoutsDue"])
        assert watcher.own_due == {FIRST: 100 * USDT, OPERATOR: 100 * USDT}
        assert "period 0 has 400 USDT due in 4 payments" in (await typed(home, "status"))[1]
        assert read_due(home.payrolls, wall_clock() + SHOWN_MS) == [], "another node may have paid since"

        freeze = routers.call("addBlackList(address)", FROZEN)
        await stage.faucet.execute(ContractCall(stage.faucet.address, stage.payouts.usdt, freeze))
        await pay(payroll, FIRST)
        assert await shown() == ([(0, 200)], ["PayoutsDue"])
        await pay(payroll, SECOND)
        assert await shown() == ([(0, 100)], []), "the operator may never pass the KYC check"

        periods.payrolls.append(FixedPayroll(20 * USDT, [FIRST], period=1))  # too little to pay
        assert await shown() == ([(0, 100)], []), "it stays due after the next period has closed"
        assert watcher.own_due == {FIRST: 8 * USDT, OPERATOR: 100 * USDT}, "a carried-over amount is due too"
        assert watcher.own_carried == {FIRST: 8 * USDT}
        await pay(payroll, OPERATOR)
        periods.payrolls.append(FixedPayroll(100 * USDT, [FIRST], period=2))
        assert await shown() == ([(2, 40)], ["PayoutsDue"])
        home.inbox.mkdir()
        (home.inbox / "2.batch").write_bytes(pack(stage.signed(await stage.prepare(periods.payrolls[2]), SIGNERS[0])))
        note_problem(home.payrolls, 2, "this batch has 1 of the 2 signatures that it needs")
        await watcher.check()
        assert (incomplete_periods(home.inbox, wall_clock()).unsigned, [*read_problems(home.payrolls)]) == ([2], [2])
        await pay(periods.payrolls[2], FIRST)
        assert await shown() == ([], [])
        assert (incomplete_periods(home.inbox, wall_clock()).unsigned, read_problems(home.payrolls)) == ([], {})


@pytest.mark.parametrize("content", ["", "7", "[7]", '[{"checked": 0}]'])
def test_damaged_file_shows_nothing(tmp_path: Path, content: str) -> None:
    (tmp_path / FILE).write_text(content)
    assert read_due(tmp_path, 0) == []

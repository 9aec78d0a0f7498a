"""The treasury's statement explains the balances on TRON to the last unit, or says what it cannot explain."""

import csv
import json
from decimal import Decimal
from io import StringIO
from pathlib import Path

import pytest

from consensus.ids import Address, Digest, Millis
from consensus.rewards.revenue import GOAL_FIRST, USDT, Books
from node.exits import UsageError
from node.payouts.books.cashbook_page import CashbookAccount, CashbookPage, CashbookTransfer
from node.payouts.books.statement import Bookkeeper, EntryKind, Fund, available_amounts, funds_after
from node.payouts.multisig.purposes import Purpose
from node.payouts.payrolls.payroll import payment_id
from node.tron.routers import PayoutReason
from tests.node.chain.branches import ME
from tests.node.network_spec.networks import PAYOUTS
from tests.node.payouts.payroll_shell import Shell
from tests.node.payouts.periods import OTHER, TERMS, period_end
from tests.vectors.payroll import NETWORK, RICH, payrolls

pytestmark = pytest.mark.component
TREASURY, ROUTER = PAYOUTS.treasury, PAYOUTS.router


def test_statement_reconciles_in_every_format(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    shell, sheet = Shell(tmp_path, monkeypatch), tmp_path / "statement.csv"
    shell.tron.payments = [(period_end(1) + 5, ROUTER, payment_id(TERMS.network, 1, ME), 58 * USDT)]
    shell.tron.others = [(period_end(2), TREASURY, OTHER, 0), (period_end(2), OTHER, TREASURY, 1)]
    code, said = shell.run("treasury", "statement", "--csv", str(sheet))
    lines = [" ".join(line.split()) for line in said.splitlines()]
    assert code == 0
    assert lines[1:6] == [
        "opening balance 7.000000",
        "income 1600.000001",
        "sent directly to routers 9.000000",
        "payouts, after fees -58.000000",
        "closing balance 1558.000001",
    ]
    statement = json.loads(shell.run("treasury", "statement", as_json=True)[1])
    assert statement["closing"] == {
        "taxes": 288 * USDT,
        "management": 32 * USDT,
        "vault": 640 * USDT,
        "fees": 2 * USDT,
        "other": 16 * USDT,
        "unpaid": 576_666_666,
        "rolled_over": 3_333_332,
        "remainder": 2,
        "undivided": 1,
        "unexplained": 0,
    }
    assert sum(statement["closing"].values()) == shell.tron.balance(TREASURY, shell.tron.now)
    rows = list(csv.DictReader(StringIO(sheet.read_text())))
    end = [row["kind"] for row in rows].index("closing")
    for column in ("usdt", *Fund):
        assert sum(Decimal(row[column]) for row in rows[:end]) == Decimal(rows[end][column])
    assert sum(Decimal(row["usdt"]) for row in rows[end + 1 :]) == Decimal(rows[end]["usdt"])
    one, two = (json.loads(shell.run("treasury", "statement", period, as_json=True)[1]) for period in "12")
    assert one["closing"] == two["opening"]
    with pytest.raises(UsageError, match="choose one from 1 to 4"):
        shell.run("treasury", "statement", "5")


def test_unexplained_transfer_fails_and_never_costs_the_holders(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shell = Shell(tmp_path, monkeypatch)
    shell.tron.others = [(period_end(2), TREASURY, OTHER, 900 * USDT)]
    code, said = shell.run("treasury", "statement", as_json=True)
    statement = json.loads(said)
    assert (code, statement["closing"]["unexplained"], len(statement["problems"])) == (1, -900 * USDT, 1)
    assert (statement["available"]["taxes"], statement["available"]["management"]) == (76 * USDT, 0)
    assert shell.run("treasury", "statement", "1")[0] == 0


def test_moves_manual_payments_and_double_payments() -> None:
    payroll, keeper, name = payrolls()[0], Bookkeeper(), payment_id(NETWORK, 3, RICH)
    first = CashbookPage(3, Millis(4_000), (CashbookAccount(TREASURY, 0, payroll.income), CashbookAccount(ROUTER, 0)))
    keeper.add(first, payroll)

    def paid(usdt: int, reason: int, payment: bytes = bytes(32)) -> CashbookTransfer:
        return CashbookTransfer(ROUTER, Address(RICH), usdt * USDT, Digest(bytes(32)), 1, Digest(payment), reason)

    transfers = (
        CashbookTransfer(TREASURY, ROUTER, 900 * USDT, Digest(bytes(32)), 1),
        paid(100, PayoutReason.TAXES),
        paid(300, PayoutReason.MANUAL, name),
        paid(88, PayoutReason.MANUAL),
        paid(1, PayoutReason.MANUAL),
        paid(385, PayoutReason.PAYROLL, name),
    )
    page = CashbookPage(4, Millis(4_500), first.carried_to(4).accounts, transfers)
    keeper.add(page, None)
    funds = funds_after(keeper.entries)
    assert [entry.amount // USDT for entry in keeper.entries if entry.kind is EntryKind.UNEXPLAINED] == [-1, -385]
    assert (funds[Fund.TAXES], funds[Fund.UNPAID], funds[Fund.FEES]) == (80 * USDT, 0, 0)
    assert sum(funds.values()) == sum(page.closing().values())


@pytest.mark.parametrize(("percent", "movable"), [(50, 50), (95, 90), (130, 120)])
def test_vault_keeps_its_next_release(percent: int, movable: int) -> None:
    vault = GOAL_FIRST * percent // 100
    funds = dict.fromkeys(Fund, 0) | {Fund.VAULT: vault}
    assert available_amounts(funds, Books(vault))[Purpose.VAULT] == GOAL_FIRST * movable // 100


def test_all_purposes_together_cannot_reach_the_holders_money_after_a_loss() -> None:
    funds = dict.fromkeys(Fund, 0) | {Fund.TAXES: 60, Fund.MANAGEMENT: 60, Fund.UNPAID: 500, Fund.UNEXPLAINED: -50}
    assert sum(available_amounts(funds, Books()).values()) == 70

"""Showing, exporting and checking a payroll: the table and the files contain the same amounts."""

import csv
import json
import os
from dataclasses import replace
from io import StringIO
from pathlib import Path
from typing import Any

import pytest
import trio

from consensus.ids import Millis
from consensus.records import pack
from consensus.rewards.revenue import USDT
from node.accounts.rewards_api import RewardsApi
from node.cli import parser
from node.commands.money import earnings, payroll, statement
from node.console import Console
from node.control.server import ControlServer
from node.exits import CommandError, UnavailableError, UsageError
from node.home.data_directory import Home
from node.payouts.books.statement_api import TreasuryBooks
from node.payouts.payrolls.payroll import payment_id, read_payroll
from node.payouts.payrolls.payroll_api import PayrollApi
from node.payouts.payrolls.period_close import PayrollCalculator
from node.testbed.doubles.memory_store import MemoryStore
from node.tron.addresses import format_address
from tests.node.control.declared import checked_call
from tests.node.payouts.test_month_close import (
    BOUGHT,
    CALENDAR,
    LATE,
    ME,
    OTHER,
    PAYOUTS,
    TRON,
    Paid,
    calculator_of,
    history,
    period_end,
)
from tests.node.payouts.test_month_close import TERMS as PAYING
from tests.vectors.payroll import payrolls

pytestmark = pytest.mark.component


class Shell:
    """Runs commands for one data directory, calling the daemon's handlers without a socket."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        control = ControlServer(folder)
        hall, self.tron = history(), Paid(*TRON.paid)
        calculator_of(hall, folder)
        closing = PayrollCalculator(hall, PAYING, CALENDAR, folder / "payrolls", self.tron)  # type: ignore[arg-type]
        PayrollApi(closing, [ME, BOUGHT]).register(control)
        TreasuryBooks(closing).register(control)
        self.closing = closing
        RewardsApi(hall, [ME, BOUGHT], lambda: Millis(period_end(3)), MemoryStore()).register(control)  # type: ignore[arg-type]
        monkeypatch.setattr(Home, "check", lambda _: None)
        self.home, self.told = Home(folder), list[str]()

        async def on_progress(update: Any) -> None:
            self.told.append(update["doing"])

        def ask(_home: Path, call: Any, args: Any = None, *, progress: Any = None, fd: int | None = None) -> Any:
            del progress
            return trio.run(checked_call, control, call, args, None if fd is None else os.dup(fd), on_progress)

        monkeypatch.setattr(payroll, "ask", ask)
        monkeypatch.setattr(earnings, "ask", ask)
        monkeypatch.setattr(statement, "ask", ask)
        monkeypatch.setattr("node.accounts.monthly_earnings.ask", ask)

    def run(self, *words: str, as_json: bool = False) -> tuple[int, str]:
        args, out = parser().parse_args(words), StringIO()
        return args.handler(args, self.home, Console(out=out, as_json=as_json)), out.getvalue()


def test_show_export_and_check_agree(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    shell = Shell(tmp_path, monkeypatch)
    sheet, file = tmp_path / "month.csv", tmp_path / "one.payroll"
    code, said = shell.run("payroll", "show", "1", "--csv", str(sheet))
    assert code == 0
    lines = [line.split() for line in said.splitlines()]
    assert ["income", "1500.000000", "paid", "into", "the", "treasury,", "in", "USDT"] in lines
    assert [line for line in lines if line[0].startswith("T")] == [
        [format_address(LATE), "20.00", "300.000000", "due,", "node", "operator"],
        [format_address(OTHER), "15.00", "225.000000", "due,", "node", "operator"],
        [format_address(ME), "4.00", "60.000000", "due"],
        [format_address(BOUGHT), "1.00", "15.000000", "due"],
    ]
    rows = list(csv.DictReader(StringIO(sheet.read_text())))
    assert [row["usdt_due"] for row in rows if row["account"] == f"0x{ME.hex()}"] == ["60.000000"]
    assert rows[0].keys() == {*payroll.COLUMNS}
    code, said = shell.run("payroll", "show", as_json=True)
    result = json.loads(said)
    assert (result["month"], result["last"], result["rolled"], result["income"]) == (2, 2, 2, 100 * USDT)
    assert shell.run("payroll", "export", "1", "--out", str(file))[0] == 0
    code, said = shell.run("payroll", "check", str(file))
    assert (code, said.partition(":")[0]) == (0, "Yes")
    listed = read_payroll(file.read_bytes())
    (tmp_path / "wrong").write_bytes(pack(replace(listed, income=listed.income + 1)))
    assert shell.run("payroll", "check", str(tmp_path / "wrong")) == (
        1,
        "No: the income is 1500.000000 USDT on this node, but 1500.000001 USDT in the file.\n",
    )
    with pytest.raises(UsageError, match="already exists"):
        shell.run("payroll", "export", "1", "--out", str(file))


def test_invalid_payroll_files_and_periods_are_rejected_with_the_cause(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shell, file = Shell(tmp_path, monkeypatch), tmp_path / "other.payroll"
    for data, sentence in (
        (b"", "is empty"),
        (b"month,account\r\n", "is not a payroll"),
        (pack(payrolls()[0]), "the payroll of another network"),
    ):
        file.write_bytes(data)
        with pytest.raises(CommandError, match=sentence):
            shell.run("payroll", "check", str(file))
    for wrong, kind in (("0", UsageError), ("3", UnavailableError)):
        with pytest.raises(kind, match=f"payout period {wrong}"):
            shell.run("payroll", "show", wrong)
    for wrong in ("one", "-1", "1.5"):
        with pytest.raises(UsageError):
            shell.run("payroll", "show", wrong)


def test_earnings_show_due_paid_and_carried_over_amounts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    shell, sheet = Shell(tmp_path, monkeypatch), tmp_path / "earnings.csv"
    name = payment_id(PAYING.network, 1, ME)
    shell.tron.payments = [(period_end(1) + 5, PAYOUTS.router, name, 58 * USDT)]
    code, said = shell.run("earnings", "--csv", str(sheet))
    assert code == 0
    table = said[said.index("period ended") :].splitlines()[1:5]
    assert [line.split(maxsplit=4) for line in table] == [
        ["1", "2027-01-15", "60.000000", "2.000000", f"58.000000  2027-01-15 in {name.hex()}"],
        ["1", "2027-01-15", "15.000000", "TRON", "shows no payment yet"],
        ["2", "2027-01-15", "2.666666", "carried", "over: less than 10 USDT is due"],
        ["2", "2027-01-15", "0.666666", "carried", "over: less than 10 USDT is due"],
    ]
    rows = list(csv.DictReader(StringIO(sheet.read_text())))
    assert [row["lucid"] for row in rows if not row["payroll"]] == ["5"]
    assert [(row["payroll"], row["usdt_due"], row["usdt_paid"], row["rolls_on"]) for row in rows if row["payroll"]] == [
        ("1", "60.000000", "58.000000", "no"),
        ("1", "15.000000", "", "no"),
        ("2", "2.666666", "", "yes"),
        ("2", "0.666666", "", "yes"),
    ]
    assert [row["time"] for row in rows if row["usdt_paid"]] == ["2027-01-15T08:02:00Z"]

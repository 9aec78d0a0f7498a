"""Showing, exporting and checking a payroll: the table and the files contain the same amounts."""

import csv
import json
from dataclasses import replace
from io import StringIO
from pathlib import Path

import pytest

from consensus.records import pack
from consensus.rewards.revenue import USDT
from node.commands.money import payroll
from node.exits import CommandError, UnavailableError, UsageError
from node.payouts.payrolls.payroll import payment_id, read_payroll
from node.tron.addresses import format_address
from tests.node.chain.branches import ME
from tests.node.network_spec.networks import PAYOUTS
from tests.node.payouts.payroll_shell import Shell
from tests.node.payouts.periods import BOUGHT, LATE, OTHER, period_end
from tests.node.payouts.periods import TERMS as PAYING
from tests.vectors.payroll import payrolls

pytestmark = pytest.mark.component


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
    columns = ("kind", "payroll", "usdt_earned", "usdt_due", "usdt_paid", "usdt_balance", "rolls_on")
    assert [tuple(row[column] for column in columns) for row in rows if row["payroll"]] == [
        ("share", "1", "60.000000", "0.000000", "", "60.000000", "no"),
        ("share", "1", "15.000000", "15.000000", "", "75.000000", "no"),
        ("payment", "1", "0.000000", "60.000000", "58.000000", "15.000000", "no"),
        ("share", "2", "2.666666", "2.666666", "", "17.666666", "yes"),
        ("share", "2", "0.666666", "0.666666", "", "18.333332", "yes"),
    ]
    assert [row["time"] for row in rows if row["usdt_paid"]] == ["2027-01-15T08:02:00Z"]

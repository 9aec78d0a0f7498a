"""A payroll that was stored wrongly is refused for payments, and is replaced only while no money depends on it."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio

from consensus.ids import Digest, Millis
from consensus.records import pack
from consensus.rewards.revenue import USDT
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.payouts.batches.batch import Approval, BatchFile, PayrollBatch
from node.payouts.books.income import ignore_progress
from node.payouts.payrolls.payroll import payment_id, payroll_hash, read_payroll
from node.payouts.payrolls.period_close import PayrollCalculator, WrongPayrollError
from node.payouts.payrolls.recompute import PayrollRecomputer
from tests.node.chain.branches import ME
from tests.node.network_spec.networks import PAYOUTS
from tests.node.payouts.payroll_shell import Shell
from tests.node.payouts.periods import (
    CALENDAR,
    LATE,
    OTHER,
    TERMS,
    Paid,
    calculator_of,
    history,
    node_from_checkpoint,
    period_end,
)

pytestmark = pytest.mark.component


def stored(folder: Path) -> dict[str, bytes]:
    return {file.name: file.read_bytes() for file in sorted(folder.glob("*.payroll"))}


@pytest.fixture(scope="module")
def versions(tmp_path_factory: pytest.TempPathFactory) -> tuple[dict[str, bytes], dict[str, bytes]]:
    """Return periods 1 and 2 as stored by a node that missed two thirds of the first income, and as they are."""
    hall, wrong, right = history(), tmp_path_factory.mktemp("wrong"), tmp_path_factory.mktemp("right")
    trio.run(calculator_of(hall, right).closed, 2)
    tron = Paid((period_end(0), OTHER, 500 * USDT), (period_end(1), OTHER, 100 * USDT))
    trio.run(PayrollCalculator(hall, TERMS, CALENDAR, wrong, tron).closed, 2)  # type: ignore[arg-type]
    return stored(wrong), stored(right)


@pytest.fixture
def shell(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, versions: Any) -> Shell:
    """Return a node with the wrong payrolls and no cashbook, as an earlier release leaves it."""
    made = Shell(tmp_path, monkeypatch)
    made.closing.folder.mkdir()
    for name, data in versions[0].items():
        (made.closing.folder / name).write_bytes(data)
    return made


def test_wrong_period_is_not_paid_until_it_is_recomputed(shell: Shell, versions: Any) -> None:
    folder, (wrong, right) = shell.closing.folder, versions
    with pytest.raises(WrongPayrollError, match=r"received 1500: run `lucid-node payroll recompute 1`"):
        trio.run(shell.closing.closed, 2)
    with pytest.raises(WrongPayrollError, match="recompute 1"):
        shell.run("payroll", "recompute", "2", "--yes")
    code, said = shell.run("treasury", "statement")
    assert (code, "Not explained: 1000 USDT in payout period 1" in said) == (1, True)
    code, said = shell.run("payroll", "recompute", "1", "--dry-run")
    assert code == 1
    assert ["income", "500.000000", "1500.000000"] in [line.split() for line in said.splitlines()]
    with pytest.raises(UsageError, match="confirm with `--yes`"):
        shell.run("payroll", "recompute", "1", as_json=True)
    with pytest.raises(CheckFailedError, match="have changed since"):
        trio.run(PayrollRecomputer(shell.closing, ignore_progress).apply, 1, "00")
    assert stored(folder) == wrong
    code, said = shell.run("payroll", "recompute", "1", "--yes", as_json=True)
    assert (code, stored(folder), stored(Path(json.loads(said)["kept"]))) == (0, right, wrong)
    assert pack(trio.run(shell.closing.closed, 2)) == right["2.payroll"]
    assert "are right" in shell.run("payroll", "recompute", "1")[1]
    assert shell.run("treasury", "statement")[0] == 0


@pytest.mark.parametrize(
    ("at", "period", "account", "amount", "said"),
    [
        (period_end(2), 1, ME, 19 * USDT, "period 1 has already been paid, for example"),
        (period_end(2), 2, LATE, 20 * USDT, "period 2 has already been paid, for example"),
        (period_end(3) + 1, 1, ME, 19 * USDT, "according to the routers"),
    ],
)
def test_paid_period_is_not_recomputed(
    shell: Shell, versions: Any, at: int, period: int, account: Any, amount: int, said: str
) -> None:
    shell.tron.payments = [(at, PAYOUTS.router, payment_id(TERMS.network, period, account), amount)]
    with pytest.raises(CheckFailedError, match=said):
        shell.run("payroll", "recompute", "1", "--yes")
    assert stored(shell.closing.folder) == versions[0]
    if at < period_end(3):
        assert pack(trio.run(shell.closing.closed, 2)) == versions[0]["2.payroll"], "payouts go on"


def test_node_follows_signers_who_paid_the_right_payroll(shell: Shell, versions: Any) -> None:
    shell.tron.payments = [(period_end(2), PAYOUTS.router, payment_id(TERMS.network, 1, ME), 58 * USDT)]
    code, said = shell.run("payroll", "recompute", "1", "--yes")
    assert (code, stored(shell.closing.folder)) == (0, versions[1])
    assert "They follow the recomputed payrolls" in said


def test_signed_batch_must_expire_first(shell: Shell, versions: Any) -> None:
    inbox = shell.closing.folder / "inbox"
    inbox.mkdir()
    name, now = payroll_hash(read_payroll(versions[0]["1.payroll"])), Millis(shell.tron.now)
    file = BatchFile(TERMS.network, PayrollBatch(1, name, now, now, 0, Digest(bytes(32)), 0, 0, 0, 0, ()), ())
    (inbox / "1-unsigned.batch").write_bytes(pack(file))
    (inbox / "1-signed.batch").touch()
    with pytest.raises(UnavailableError, match="batch is damaged"):
        shell.run("payroll", "recompute", "1", "--yes")
    (inbox / "1-signed.batch").write_bytes(pack(replace(file, approvals=(Approval(ME, ()),))))
    with pytest.raises(UnavailableError, match="a signed batch for payout period 1 can be sent until"):
        shell.run("payroll", "recompute", "1", "--yes")
    shell.tron.now += 1
    assert "discarded: 2" in shell.run("payroll", "recompute", "1", "--yes")[1]
    assert ([*inbox.iterdir()], len([*inbox.parent.glob("replaced/1/*.batch")])) == ([], 2)


@pytest.mark.parametrize(("calls", "outcome"), [(0, 0), (1, 1), (2, 1)])
def test_crash_leaves_all_old_or_all_new_payrolls(
    shell: Shell, versions: Any, monkeypatch: pytest.MonkeyPatch, calls: int, outcome: int
) -> None:
    real, left = Path.replace, iter(range(calls))

    def crashing(path: Path, target: Path) -> Any:
        if next(left, None) is None:
            raise OSError("power cut")
        return real(path, target)

    with monkeypatch.context() as patch:
        patch.setattr(Path, "replace", crashing)
        with pytest.raises(UnavailableError, match="power cut"):
            shell.run("payroll", "recompute", "1", "--yes")
    assert shell.run("payroll", "show", "2")[0] == 0
    assert stored(shell.closing.folder) == versions[outcome]
    assert (shell.run("payroll", "recompute", "1", "--yes")[0], stored(shell.closing.folder)) == (0, versions[1])


def test_node_without_the_periods_blocks_recomputes_it(shell: Shell, versions: Any) -> None:
    recomputer = PayrollRecomputer(
        calculator_of(node_from_checkpoint(history(), 9), shell.closing.folder), ignore_progress
    )
    trio.run(recomputer.apply, 1, trio.run(recomputer.preview, 1).id)
    assert stored(shell.closing.folder) == versions[1]


def test_only_stored_periods_are_recomputed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    shell = Shell(tmp_path, monkeypatch)
    for period, said in (("0", "has no payouts"), ("1", "no payroll is stored"), ("3", "not closed yet")):
        with pytest.raises((UsageError, UnavailableError), match=said):
            shell.run("payroll", "recompute", period, "--yes")

"""Runs the payroll commands against a chain with paid work."""

import os
from io import StringIO
from pathlib import Path
from typing import Any

import pytest
import trio

from consensus.ids import Address, Millis
from node.accounts.account_names import store_owners
from node.accounts.rewards_api import RewardsApi
from node.cli import parser
from node.commands.money import payroll, statement
from node.control.server import ControlServer
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.payouts.books.statement_api import TreasuryBooks
from node.payouts.payrolls.payroll_api import PayrollApi
from node.payouts.payrolls.period_close import PayrollCalculator
from node.testbed.doubles.memory_store import MemoryStore
from node.text.console import Console
from tests.node.chain.branches import ME
from tests.node.control.declared import checked_call
from tests.node.payouts.periods import BOUGHT, CALENDAR, TRON, Paid, calculator_of, history, period_end
from tests.node.payouts.periods import TERMS as PAYING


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
        monkeypatch.setattr("node.payouts.books.earnings.ask", ask)
        monkeypatch.setattr(statement, "ask", ask)
        monkeypatch.setattr("node.accounts.monthly_earnings.ask", ask)

    def run(self, *words: str, as_json: bool = False) -> tuple[int, str]:
        args, out = parser().parse_args(words), StringIO()
        return args.handler(args, self.home, Console(out=out, as_json=as_json)), out.getvalue()


def name_members(home: Home, names: dict[Address, str]) -> None:
    """Store a node for each account, as the daemon does, and give it a name."""
    nodes = {account.hex(): [account.hex().ljust(64, "0")] for account in names}
    store_owners(home.payrolls, {"own": [], "nodes": nodes, "pools": {}})
    for account, name in names.items():
        PeerNames(home.names).set(nodes[account.hex()][0], name)

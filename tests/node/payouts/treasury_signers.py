"""The treasury's signers and their data directories on a TRON sandbox."""

import json
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio

from consensus.ids import Address, Digest, Millis
from node.cli import main
from node.control.server import ControlServer
from node.ethereum.secp256k1 import address_of
from node.home.data_directory import Home
from node.network_spec.payout_config import Payouts
from node.payouts.batches.signing_api import SigningApi
from node.payouts.books.statement_api import TreasuryBooks
from node.payouts.multisig.order_api import TreasuryOrderApi
from node.payouts.multisig.order_plans import OrderPlanner
from node.payouts.multisig.router_keys import RouterKeyTracker
from node.payouts.multisig.treasury_api import TreasuryApi
from node.payouts.payrolls.payroll import Payroll, PeriodSpan, Snapshot, calculate_payroll
from node.payouts.payrolls.period_close import PayrollCalculator
from node.runtime.log import EventLog
from node.testbed.doubles.memory_store import MemoryStore
from node.tron.addresses import format_address
from node.tron.outbox import TronOutbox
from node.tron.worker_client import Tron
from node.wallet.vault import Secrets, seal_vault
from tests.node.payouts.payer import COMPLIANCE, INCOME, NETWORK, PEOPLE, SIGNERS, PayingNetwork
from tests.node.payouts.payout_homes import home_with_payouts


def owner(folder: Path) -> tuple[Home, Secrets]:
    home, secrets = Home(folder), Secrets.generate()
    home.create()
    home.vault.write_bytes(seal_vault(secrets, None))
    return home, secrets


HOLDER, WORKER, EXCHANGE, OFFICE = PEOPLE[:4]
TO = ("--to", format_address(OFFICE))


class OnePeriod(PayrollCalculator):
    """A node's payrolls without a chain: period 0 has the whole income and two equal holders, and period 1 is open."""

    def __init__(self, payouts: Payouts, tron: Tron, folder: Path, first: PeriodSpan) -> None:
        super().__init__(None, None, None, folder, tron)  # type: ignore[arg-type]
        self._given = payouts
        self._first = first
        holders = Snapshot(9, Digest(bytes(32)), dict.fromkeys((HOLDER, WORKER), 1), [WORKER])
        self._payroll = calculate_payroll(NETWORK, first, holders, INCOME, None)

    @property
    def payouts(self) -> Payouts:
        return self._given

    @property
    def last(self) -> int:
        return 0

    def span(self, period: int) -> PeriodSpan:
        return PeriodSpan(period, self._first.ends, Millis(1 << 50)) if period else self._first

    async def stored(self, period: int) -> Payroll | None:
        return None if period else self._payroll

    async def closed(self, period: int, progress: Any = None) -> Payroll:
        return self._payroll

    known = closed


class Signers:
    """Runs commands on the three signers' nodes, the last of which also has the compliance key."""

    def __init__(self, homes: list[Home], capfd: pytest.CaptureFixture[str]) -> None:
        self.homes = homes
        self._capfd = capfd

    async def text(self, node: int, *words: str) -> tuple[int, str]:
        code = await trio.to_thread.run_sync(main, ["treasury", *words, "--home", str(self.homes[node].path)])
        out, err = self._capfd.readouterr()
        assert "internal error" not in err, err
        return code, out

    async def run(self, node: int, *words: str) -> dict[str, Any]:
        code, out = await self.text(node, *words, "--json")
        assert code == 0, out
        return json.loads(out)

    async def refusal(self, node: int, *words: str) -> str:
        code, out = await self.text(node, *words, "--json")
        assert code != 0, out
        return json.loads(out)["error"]

    async def signed(self, *words: str, node: int = 0) -> str:
        """Create an order, have two signers sign it, and return its file."""
        file = f"{len([*Path().glob('*.order')])}.order"
        await self.run(node, *words, "--out", file)
        for signer in (0, 1):
            await self.run(signer, "sign", file, "--yes")
        return file

    async def execute(self, *words: str, node: int = 0) -> None:
        await self.run(2, "send", await self.signed(*words, node=node))


@asynccontextmanager
async def signers_of(
    stage: PayingNetwork, payouts: Payouts, first: PeriodSpan, capfd: pytest.CaptureFixture[str]
) -> AsyncIterator[Signers]:
    async def signers() -> Collection[Address]:
        return payouts.signers

    async def address_of_holder(account: Address) -> Address:
        return EXCHANGE if account == HOLDER else account

    async def ready() -> None:
        """Do nothing: no order for the former routers is open."""

    homes = [
        home_with_payouts(Path(f"{payouts.router.hex()[:4]}-{number}").absolute(), stage.payouts) for number in range(3)
    ]
    async with trio.open_nursery() as nursery:
        for home, key in zip(homes, SIGNERS, strict=True):
            home.vault.write_bytes(seal_vault(replace(Secrets.generate(), account_key=key), None))
            payrolls = OnePeriod(payouts, stage.tron, home.payrolls, first)
            books = TreasuryBooks(payrolls)
            planner = OrderPlanner(
                NETWORK,
                payouts,
                stage.tron,
                books=books.final,
                payroll=payrolls.closed,
                address_of=address_of_holder,
                check_routers=ready,
                keys={address_of(COMPLIANCE): COMPLIANCE} if key == SIGNERS[2] else {},
            )
            outbox = TronOutbox(MemoryStore(), stage.tron, EventLog("error"), 0.05)
            control = ControlServer(home.path, EventLog("error"))
            books.register(control)
            tracker = RouterKeyTracker(payouts, stage.tron)
            SigningApi(payouts, None, None, signers, {address_of(key): key}, NETWORK, bytes(32), tracker).register(
                control
            )  # type: ignore[arg-type]
            TreasuryOrderApi(payouts, planner, stage.tron, outbox, signers).register(control)
            TreasuryApi(payouts, stage.tron, outbox, signers).register(control)
            nursery.start_soon(outbox.run)
            await nursery.start(control.serve)
        yield Signers(homes, capfd)
        nursery.cancel_scope.cancel()


async def close_period(stage: PayingNetwork) -> PeriodSpan:
    await stage.box.mine()
    span = PeriodSpan(0, (await stage.tron.block(1)).time, (await stage.tron.newest()).time)
    await stage.box.mine()
    return span


@pytest.fixture
def in_tmp(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)

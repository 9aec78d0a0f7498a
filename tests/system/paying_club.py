"""A club of daemons with a treasury on a TRON sandbox, driven through the command line."""

import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import NamedTuple

import trio

from consensus.ids import Address
from node.exits import NO
from node.network_spec.membership import load
from node.network_spec.network_file import Carrier, period_at, period_start, stages_of
from node.network_spec.payout_config import Payouts
from node.testbed.devnet import create_nodes, run_daemon
from node.testbed.faucet import Faucet, open_faucet
from node.testbed.payout_demo import BLOCK_MS, LAG, LEAD_S, PRICE, TIMING, TRX
from node.testbed.sandbox.process import sandbox
from node.tron.addresses import format_address
from node.tron.reader import read_balance
from node.tron.transactions import TrxTransfer
from node.tron.worker_client import Tron, tron
from node.wallet.vault import open_vault
from tests.node.payouts.payer import wall_clock
from tests.system.homes import Reply, poll_until, typed
from tests.system.waiting import awaited


class TronChain(NamedTuple):
    """A TRON sandbox with a test token."""

    url: str
    client: Tron
    faucet: Faucet
    usdt: Address

    async def give_trx(self, account: Address) -> None:
        await self.faucet.execute(TrxTransfer(self.faucet.address, account, 2_000 * TRX))


@asynccontextmanager
async def tron_chain(folder: Path) -> AsyncIterator[TronChain]:
    async with (
        sandbox(folder, BLOCK_MS, LAG) as box,
        open_faucet(box.url, box.faucet) as faucet,
        tron([box.url], None, may_be_plain=True) as client,
    ):
        yield TronChain(box.url, client, faucet, await faucet.usdt())


class Club:
    """Nodes of which the first three are signers. Node 0 is the network's author, and node 2 has the compliance key."""

    def __init__(self, folder: Path, nursery: trio.Nursery, size: int) -> None:
        self.folder, self._nursery = folder, nursery
        created = create_nodes(folder, size, Carrier.LOOPBACK, TIMING, founders=size, lead_s=LEAD_S)
        self.homes = [home for home, _ in created]
        self.accounts = [open_vault(home.vault.read_bytes(), None).address for home in self.homes]
        self._daemons = dict[int, tuple[trio.Event, trio.Event]]()

    @property
    def payouts(self) -> Payouts:
        """The newest payout configuration that the author has signed."""
        return stages_of(load(self.homes[0].network)[1])[-1].payouts

    @property
    def period(self) -> int:
        return period_at(load(self.homes[0].network)[1], wall_clock())

    async def run(self, at: int, *words: object, expected: int = 0) -> Reply:
        return await typed(self.homes[at].path, *map(str, words), expected=expected)

    async def start(self, at: int, chain: TronChain) -> None:
        """Start or restart a daemon, with this chain as `tron.nodes`."""
        if at in self._daemons:
            stop, stopped = self._daemons[at]
            stop.set()
            await stopped.wait()
        self.homes[at].write_settings({"tron_nodes": chain.url})
        self._daemons[at] = trio.Event(), trio.Event()
        self._nursery.start_soon(self._serve, at, *self._daemons[at])
        await poll_until(self.homes[at].path, bool)

    async def _serve(self, at: int, stop: trio.Event, stopped: trio.Event) -> None:
        async with run_daemon(self.homes[at]):
            await stop.wait()
        stopped.set()

    async def set_up(self, chain: TronChain, *options: str) -> None:
        """Create the treasury, and wait until every node has earned LUCID."""
        await chain.give_trx(self.accounts[0])
        await self.start(0, chain)
        signers, file = [*map(format_address, self.accounts[:3])], self.folder / "2.network"
        keys = ("--signer", *signers, "--compliance", signers[2])
        await self.run(0, "payout", "setup", "--usdt", format_address(chain.usdt), *keys, *options, "--out", file)
        for at in range(len(self.homes)):
            await self.run(at, "network", "update", file)
            await self.start(at, chain)
        await chain.give_trx(self.payouts.treasury)
        for home in self.homes:
            await poll_until(home.path, lambda reply: bool(reply["rewards"]), "rewards")

    async def change(self, *words: object, periods_ahead: int = 2) -> int:
        """Sign a change of the payouts, and return its first period."""
        options = "--period", self.period + periods_ahead, "--yes", "--out", self.folder / "3.network"
        return int((await self.run(0, "payout", *words, *options))["period"])

    async def install(self, at: int) -> None:
        await self.run(at, "network", "update", self.folder / "3.network")

    async def wait_for(self, period: int) -> None:
        begins = period_start(load(self.homes[0].network)[1], period)
        await awaited(f"period {period}", lambda: wall_clock() > begins)

    async def payroll(self, period: int) -> Reply:
        """Wait until a period is closed, and return the payroll on which all nodes agree."""
        for home in self.homes:
            await poll_until(home.path, lambda reply: reply["month"] >= period, "payroll")
        shown = [await self.run(at, "payroll", "show", period) for at in range(len(self.homes))]
        assert len({one["hash"] for one in shown}) == 1
        return shown[0]

    async def earn(self, chain: TronChain, amount: int) -> Reply:
        """Pay an income into the treasury, and return the payroll of the period in which it arrived."""
        period = self.period
        await chain.faucet.pay(chain.usdt, self.payouts.treasury, amount)
        for candidate in range(period, self.period + 1):
            if (payroll := await self.payroll(candidate))["income"]:
                break
        assert payroll["income"] == amount
        return payroll

    async def approve(self, period: int, name: str, *options: str) -> tuple[Path, int]:
        """Prepare, distribute, attest and sign a batch. Return a signed copy, and the fee per payment."""
        batch, people = self.folder / f"{name}.batch", self.folder / f"{name}.csv"
        people.write_text("".join(f"{format_address(account)},passport 4711\n" for account in self.accounts))
        fee = (await self.run(1, "payout", "prepare", period, "--trx-price", PRICE, "--out", batch, *options))["fee"]
        await self.run(1, "payout", "distribute", batch)
        await self.run(2, "payout", "attest", "--approved", people)
        await self.run(2, "payout", "sign", "--yes")
        batch.write_bytes(Path((await self.run(1, "payout", "sign", "--yes"))["file"]).read_bytes())
        return batch, fee

    async def balances(self, chain: TronChain, payouts: Payouts) -> list[int]:
        return [await read_balance(chain.client, payouts.usdt, account) for account in self.accounts]

    def due(self, payroll: Reply) -> list[int]:
        """Return what a payroll owes each node, including an amount that it carries over."""
        rows = {row["account"]: row["due"] for row in payroll["accounts"]}
        return [rows[account.hex()] for account in self.accounts]

    async def check_paid_once(self, chain: TronChain, period: int, batch: Path) -> None:
        """Check that neither a new batch nor the old one, sent by another node, pays a period again."""
        before = await self.balances(chain, self.payouts)
        again = ("payout", "prepare", period, "--trx-price", PRICE, "--out", self.folder / "again.batch")
        assert "payments have been made" in (await self.run(2, *again, expected=NO))["error"]
        await self.run(2, "payout", "send", batch)
        assert await self.balances(chain, self.payouts) == before

    async def reported(self, at: int, period: int) -> dict[int, int]:
        """Wait until a node has seen its payment for a period, and return all that `earnings` lists, by period."""
        await poll_until(
            self.homes[at].path,
            lambda reply: any(row["txid"] and row["month"] == period for row in reply["payouts"]),
            "payouts",
        )
        return {row["month"]: row["paid"] for row in (await self.run(at, "earnings"))["payouts"] if row["txid"]}


@asynccontextmanager
async def running_club(chain: TronChain, size: int = 3, *options: str) -> AsyncIterator[Club]:
    with tempfile.TemporaryDirectory(prefix="sp") as name:  # short enough for the control sockets
        async with trio.open_nursery() as nursery:
            club = Club(Path(name), nursery, size)
            await club.set_up(chain, *options)
            yield club
            nursery.cancel_scope.cancel()

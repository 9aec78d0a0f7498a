"""Whole paydays after a change of the payouts, with three daemons, the command line and TRON sandboxes."""

import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import NamedTuple

import pytest
import trio

from consensus.ids import Address
from consensus.rewards.revenue import USDT
from node.exits import NO, USAGE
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
from tests.node.payouts.payer import PEOPLE, wall_clock
from tests.system.homes import Reply, poll_until, typed
from tests.system.waiting import awaited

pytestmark = [pytest.mark.system, pytest.mark.wall_clock, pytest.mark.long, pytest.mark.timeout(1200)]
NODES = range(3)
EXCHANGE = PEOPLE[0]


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
    """Three nodes, each of them a signer. Node 0 is the network's author, and node 2 has the compliance key."""

    def __init__(self, folder: Path, nursery: trio.Nursery) -> None:
        self.folder, self._nursery = folder, nursery
        created = create_nodes(folder, len(NODES), Carrier.LOOPBACK, TIMING, founders=len(NODES), lead_s=LEAD_S)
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

    async def set_up(self, chain: TronChain) -> None:
        """Create the treasury, and wait until every node has earned LUCID."""
        await chain.give_trx(self.accounts[0])
        await self.start(0, chain)
        signers, file = [*map(format_address, self.accounts)], self.folder / "2.network"
        keys = ("--signer", *signers, "--compliance", signers[2])
        await self.run(0, "payout", "setup", "--usdt", format_address(chain.usdt), *keys, "--out", file)
        for at in NODES:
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
        shown = [await self.run(at, "payroll", "show", period) for at in NODES]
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
async def running_club(chain: TronChain) -> AsyncIterator[Club]:
    with tempfile.TemporaryDirectory(prefix="sp") as name:  # short enough for the control sockets
        async with trio.open_nursery() as nursery:
            club = Club(Path(name), nursery)
            await club.set_up(chain)
            yield club
            nursery.cancel_scope.cancel()


async def test_payday_after_going_live_owes_nothing_from_the_rehearsal(tmp_path: Path) -> None:
    async with tron_chain(tmp_path / "old") as old, tron_chain(tmp_path / "new") as new, running_club(old) as club:
        # The rehearsal leaves a paid account, an unsent batch, carried-over amounts, a vault and a payout address.
        rehearsal = club.payouts
        await club.run(1, "payout", "set-address", format_address(EXCHANGE), "--out", club.folder / "address")
        test = await club.earn(old, 5_000 * USDT)
        _, fee = await club.approve(test["month"], "sent", "--skip", format_address(club.accounts[2]))
        await club.run(0, "payout", "send")
        paid = [club.due(test)[0] - fee, 0, 0]
        assert await club.balances(old, rehearsal) == paid
        assert await read_balance(old.client, rehearsal.usdt, EXCHANGE) == club.due(test)[1] - fee
        unsent, _ = await club.approve(test["month"], "unsent")
        assert (await club.earn(old, 20 * USDT))["rolled"] == len(NODES)

        await new.give_trx(club.accounts[0])
        await club.start(0, new)
        # Deploying the contracts can outlast one of these short periods, and a period that has begun is refused.
        first = await club.change("go-live", "--usdt", format_address(new.usdt), periods_ahead=5)
        live = club.payouts
        await new.give_trx(live.treasury)
        await club.install(1)
        await club.wait_for(first)
        await club.start(1, new)  # the author's node has to switch without a restart

        # Node 2 learns of the switch late, after it has closed a period of the new books with the old ones.
        await poll_until(club.homes[2].path, lambda reply: reply["month"] >= first, "payroll")
        await club.install(2)
        await club.start(2, new)

        payroll = await club.earn(new, 1_000 * USDT)
        assert (payroll["shared"], payroll["vault_after"], payroll["rolled"]) == (400 * USDT, 400 * USDT, 0)
        assert sum(club.due(payroll)) + payroll["dust"] == 400 * USDT
        for at in NODES:
            status = await club.run(at, "status")
            assert (status["payouts_unsigned"], status["payouts_unattested"], status["payout_problems"]) == ([], [], [])
        lapsed = ("payout", "prepare", test["month"], "--trx-price", PRICE, "--out", club.folder / "lapsed.batch")
        for words in (lapsed, ("payout", "sign", unsent, "--yes"), ("payout", "send", unsent)):
            assert "has lapsed" in (await club.run(0, *words, expected=USAGE))["error"]

        batch, fee = await club.approve(payroll["month"], "live")
        await club.run(0, "payout", "send")
        received = [due - fee for due in club.due(payroll)]
        assert await club.balances(new, live) == received
        await club.check_paid_once(new, payroll["month"], batch)
        assert await club.balances(old, rehearsal) == paid
        for at in NODES:
            assert await club.reported(at, payroll["month"]) == {payroll["month"]: received[at]}
            books = await club.run(at, "treasury", "statement")
            assert sum(books["closing"].values()) == 1_000 * USDT - sum(received)


async def test_version_2_carries_a_small_amount_over_and_pays_it_later(tmp_path: Path) -> None:
    async with tron_chain(tmp_path / "tron") as chain, running_club(chain) as club:
        first = await club.change("upgrade", "--reference-fee", "10")
        for at in NODES[1:]:
            await club.install(at)
        await club.wait_for(first)

        # Version 1 would pay from 10 USDT. At the default fee share, this fee requires 200.
        small = await club.earn(chain, 400 * USDT)
        assert (small["reference_fee"], small["paid"], small["rolled"]) == (10 * USDT, 0, len(NODES))
        early = ("payout", "prepare", small["month"], "--trx-price", PRICE, "--out", club.folder / "early.batch")
        assert "every amount is carried over" in (await club.run(1, *early, expected=NO))["error"]

        # One holder raises its fee share, and collects its amount in a period without income.
        eager = max(NODES, key=club.due(small).__getitem__)
        period = club.period
        await club.run(eager, "payout", "set-fee-share", 100)
        await poll_until(club.homes[eager].path, lambda own: not own["pending"], "payout_requests")
        for candidate in range(period, club.period + 1):
            if (raised := await club.payroll(candidate))["paid"]:
                break
        assert (raised["income"], raised["paid"], raised["rolled"]) == (0, 1, len(NODES) - 1)
        assert sum(club.due(raised)) + raised["dust"] == small["shared"]
        batch, fee = await club.approve(raised["month"], "raised")
        await club.run(0, "payout", "send")
        collected = [due - fee if at == eager else 0 for at, due in enumerate(club.due(raised))]
        assert await club.balances(chain, club.payouts) == collected
        await club.check_paid_once(chain, raised["month"], batch)

        # The others are paid once a new income lifts them above the minimum.
        large = await club.earn(chain, 20_000 * USDT)
        assert (large["paid"], large["rolled"]) == (len(NODES), 0)
        carried = club.due(await club.payroll(large["month"] - 1))
        if large["month"] - 1 == raised["month"]:
            carried[eager] = 0
        lucid = {row["account"]: int(row["lucid"]) for row in large["accounts"]}
        shares = [large["shared"] * lucid[account.hex()] // sum(lucid.values()) for account in club.accounts]
        assert club.due(large) == [old + new for old, new in zip(carried, shares, strict=True)]
        assert raised["due"] + large["due"] + large["dust"] == (400 + 20_000) * USDT * 40 // 100

        batch, fee = await club.approve(large["month"], "later")
        await club.run(0, "payout", "send")
        received = [before + due - fee for before, due in zip(collected, club.due(large), strict=True)]
        assert await club.balances(chain, club.payouts) == received
        await club.check_paid_once(chain, large["month"], batch)
        assert "every amount is carried over" in (await club.run(1, *early, expected=NO))["error"]
        for at in NODES:
            assert sum((await club.reported(at, large["month"])).values()) == received[at]
            books = await club.run(at, "treasury", "statement")
            assert sum(books["closing"].values()) == 20_400 * USDT - sum(received)

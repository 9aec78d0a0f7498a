"""A network with payouts set up on a TRON sandbox and a fixed payroll, and a batch sender that tests can kill.

`python -P -m tests.node.payouts.payer FOLDER URL PAYOUTS BATCH` sends the batch, resuming from the state in FOLDER, and
prints the number of confirmed transactions.
"""

import sys
import time
from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

import trio

from consensus.ids import Address, Digest, Millis, Network
from consensus.records import unpack
from consensus.rewards.revenue import USDT
from node.control.server import ControlServer, Request
from node.ethereum.secp256k1 import address_of, sign_digest
from node.network_spec.payout_config import Payouts
from node.payouts.batches.batch import Approval, BatchFile, PayrollBatch, read_batch, transactions
from node.payouts.batches.batch_api import PayoutPauseApi
from node.payouts.batches.disburse import PayoutSender
from node.payouts.batches.kyc import attest_payments
from node.payouts.batches.preflight import BatchChecker
from node.payouts.batches.prepare import BatchBuilder
from node.payouts.books.income import ignore_progress
from node.payouts.multisig.setup import PayoutSetup, PayoutsWanted
from node.payouts.payrolls.payroll import Payroll, PeriodSpan, Snapshot, calculate_payroll
from node.runtime.log import EventLog
from node.store import Store
from node.store.lmdb import LmdbStore
from node.testbed.doubles.memory_store import MemoryStore
from node.testbed.sandbox.process import RunningSandbox, sandbox
from node.text.amounts import TRX
from node.tron import routers
from node.tron.outbox import TronOutbox
from node.tron.reader import read_balance
from node.tron.responses import OutcomeState
from node.tron.transactions import TrxTransfer, txid
from node.tron.worker_client import Tron, tron

if TYPE_CHECKING:
    from node.testbed.payout_demo import Faucet

NETWORK = Network(b"\x07" * 32)
AUTHOR, COMPLIANCE, *SIGNERS = (bytes([at]) * 32 for at in range(1, 6))
PEOPLE = [Address(bytes([0x80, at]) * 10) for at in range(20)]
INCOME = 5_000 * USDT


def wall_clock() -> Millis:
    return Millis(time.time_ns() // 1_000_000)


class FixedPayroll:
    """The payroll of one payout period, in which all accounts have the same balance."""

    def __init__(
        self,
        income: int = INCOME,
        people: Collection[Address] = PEOPLE,
        workers: Collection[Address] = (),
        period: int = 0,
    ) -> None:
        snapshot = Snapshot(9, Digest(b"\x09" * 32), dict.fromkeys(people, 10**18), workers)
        self.period = period
        self.made = calculate_payroll(NETWORK, PeriodSpan(period, Millis(0), Millis(1)), snapshot, income, None)

    async def closed(self, period: int) -> Payroll:
        assert period == self.period
        return self.made


class PayingNetwork:
    """The actions of the signers and of a sending node."""

    def __init__(self, box: RunningSandbox, asked: Tron, store: Store, payouts: Payouts, faucet: "Faucet") -> None:
        self.box, self.tron, self.store, self.payouts, self.faucet = box, asked, store, payouts, faucet

    def preparing(self, lists: FixedPayroll | None = None) -> BatchBuilder:
        return BatchBuilder(NETWORK, self.payouts, lists or FixedPayroll(), self.tron, wall_clock)

    async def prepare(self, lists: FixedPayroll | None = None) -> PayrollBatch:
        return (await self.preparing(lists).prepare(lists.period if lists else 0, 300_000, {})).batch

    def attested(self, batch: PayrollBatch, key: bytes = COMPLIANCE, lasts_s: int = 86_400) -> PayrollBatch:
        seen = {payment.account: Digest(b"k" * 32) for payment in batch.payments}
        file = BatchFile(NETWORK, batch, ())
        return attest_payments(file, self.payouts, seen, key, batch.made // 1000 + lasts_s).batch

    async def pause(self, secret: bytes, *, pause: bool, outbox: TronOutbox | None = None) -> list[Address]:
        """Pause or resume payouts with this key, and return the routers that changed."""

        async def ignore_event(_update: Mapping[str, Any]) -> None:
            """Ignore progress events."""

        control = ControlServer(Path())
        PayoutPauseApi(self.payouts, self.tron, outbox or self.faucet.outbox, {address_of(secret): secret}).register(
            control
        )
        return list((await control.calls["pause_payouts"](Request({"pause": pause}, None, ignore_event)))["changed"])

    def signed(self, batch: PayrollBatch, *keys: bytes) -> BatchFile:
        orders = transactions(NETWORK, self.payouts, batch)
        approvals = [
            Approval(address_of(key), tuple(sign_digest(key, txid(one.raw)) for one in orders)) for key in keys
        ]
        return BatchFile(NETWORK, batch, tuple(approvals))

    async def has(self, account: Address) -> int:
        return await read_balance(self.tron, self.payouts.usdt, account)


@asynccontextmanager
async def sending(
    asked: Tron, store: Store, payouts: Payouts, folder: Path, *, checks: bool = True, look_s: float = 0.1
) -> AsyncIterator[PayoutSender]:
    """Yield a sender. Without `checks`, it lets a test reach the guards of TRON and of the routers."""

    async def signers() -> Collection[Address]:
        return payouts.signers

    async with trio.open_nursery() as nursery:
        outbox = TronOutbox(store, asked, EventLog("error"), look_s)
        await outbox.load()
        nursery.start_soon(outbox.run)
        checker = BatchChecker(payouts, asked, lambda: Millis(1)) if checks else None
        yield PayoutSender(payouts, outbox, folder, signers, EventLog("error"), checker)
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def paying(
    folder: Path,
    router_version: int = 2,
    sun: int = 2_000 * TRX,
    block_ms: int = 0,
    lag: int = 0,
    day_cap: int = 10_000 * USDT,
    payment_cap: int = 10_000 * USDT,
) -> AsyncIterator[PayingNetwork]:
    """Yield a network whose treasury holds the income and `sun`, by default enough."""
    from node.testbed.payout_demo import Faucet  # it loads the EVM, which would double the start of a sender

    async with (
        sandbox(folder, block_ms, lag) as box,
        tron([box.url], None, may_be_plain=True) as asked,
        trio.open_nursery() as nursery,
    ):
        outbox = TronOutbox(MemoryStore(), asked, EventLog("error"), 0.1)
        nursery.start_soon(outbox.run)
        faucet = Faucet(asked, outbox, box.faucet)
        usdt = await faucet.usdt()
        await faucet.execute(TrxTransfer(faucet.address, address_of(AUTHOR), 2_000 * TRX))

        first, second, third = map(address_of, SIGNERS)
        caps = routers.Caps(payment_cap, day_cap)
        wanted = PayoutsWanted(
            usdt, (first, second, third), address_of(COMPLIANCE), caps, 0, router_version=router_version
        )
        payouts = await PayoutSetup(asked, outbox, NETWORK, AUTHOR, ignore_progress).run(box.genesis, wanted)
        await faucet.execute(TrxTransfer(faucet.address, payouts.treasury, sun))
        await faucet.pay(usdt, payouts.treasury, INCOME)
        yield PayingNetwork(box, asked, MemoryStore(), payouts, faucet)
        nursery.cancel_scope.cancel()


async def _main(folder: str, url: str, payouts: str, batch: str) -> None:
    async with tron([url], None, may_be_plain=True) as asked, LmdbStore.open(Path(folder) / "store") as store:
        async with sending(asked, store, unpack(Payouts, Path(payouts).read_bytes()), Path(folder)) as post:
            results = await post.send(read_batch(Path(batch).read_bytes()))
    sys.stdout.write(f"{sum(one.sent.state is OutcomeState.SOLID for one in results)}\n")


if __name__ == "__main__":
    words: Any = sys.argv[1:]
    trio.run(_main, *words)

"""Twenty recipients on a TRON sandbox are each paid once and in full, despite kills, rejections, delays and repeats."""

import signal
import subprocess
import sys
from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from consensus.ids import Address, Millis
from consensus.records import pack
from consensus.rewards.revenue import USDT
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.payouts.batches.batch import BatchFile, net
from node.payouts.batches.disburse import PayoutSender
from node.payouts.batches.preflight import BatchChecker
from node.payouts.multisig.setup import PayoutSetup, PayoutsWanted
from node.testbed.doubles.memory_store import MemoryStore
from node.text.amounts import TRX
from node.tron.responses import OutcomeState
from node.tron.routers import Caps
from node.tron.transactions import Delegate, FreezeTrx, Staked
from tests.node.payouts.payer import (
    AUTHOR,
    COMPLIANCE,
    INCOME,
    PEOPLE,
    SIGNERS,
    FixedPayroll,
    PayingNetwork,
    paying,
    sending,
)
from tests.system.waiting import PATIENCE_S

pytestmark = pytest.mark.component
SHARE = 100 * USDT  # 40 % of 5,000 USDT among twenty


async def paid(stage: PayingNetwork) -> Counter[int]:
    """Count the recipients by balance."""
    return Counter([await stage.has(one) for one in PEOPLE])


async def test_payments_are_made_exactly_once_despite_sender_failures(tmp_path: Path) -> None:
    async with paying(tmp_path / "tron") as stage:
        batch = await stage.prepare()
        assert len(batch.payments) == 20
        assert {one.gross for one in batch.payments} == {SHARE}
        each = SHARE - batch.fee
        assert 0 < batch.fee < 10 * USDT

        await check_two_signatures_required(stage, tmp_path)
        await check_killed_sender_resumes(stage, stage.signed(batch, *SIGNERS[:2]), tmp_path)
        assert await paid(stage) == {each: 20}
        await stage.box.mine()
        with pytest.raises(CheckFailedError, match="all 20 payments have been made"):
            await stage.prepare()

        # Another node, unaware of the first batch, sends a second one. The routers never pay the same ID twice.
        again = stage.signed(replace(batch, made=batch.made + 1, to_router=0), *SIGNERS[1:])
        async with sending(stage.tron, MemoryStore(), stage.payouts, tmp_path / "same") as same:
            assert [one.paid_by for one in await same.send(again)] == ["another batch"] * 20
            results = await same.send(stage.signed(batch, *SIGNERS[:2]))
            assert {one.sent.state for one in results} == {OutcomeState.SOLID}
        async with sending(stage.tron, stage.store, stage.payouts, tmp_path / "other", checks=False) as other:
            results = await other.send(again)
        assert {one.sent.state for one in results} == {OutcomeState.FAILED}
        assert await paid(stage) == {each: 20}


async def check_two_signatures_required(stage: PayingNetwork, folder: Path) -> None:
    batch = await stage.prepare()
    other = replace(batch, month=1)
    mixed = BatchFile(stage.signed(batch).network, batch, stage.signed(other, *SIGNERS[:2]).approvals)
    async with sending(stage.tron, stage.store, stage.payouts, folder / "refused") as post:
        for file, complaint in (
            (stage.signed(batch, SIGNERS[0]), "1 of the 2 signatures"),
            (stage.signed(batch, SIGNERS[0], COMPLIANCE, AUTHOR), "1 of the 2 signatures"),
            (mixed, "do not match this batch"),
        ):
            with pytest.raises(CheckFailedError, match=complaint):
                await post.send(file)
    assert await paid(stage) == {0: 20}


async def check_killed_sender_resumes(stage: PayingNetwork, file: BatchFile, folder: Path) -> None:
    """Kill the sender before the first payment, after one and after ten. A final run finishes the batch."""
    (folder / "payouts").write_bytes(pack(stage.payouts))
    (folder / "batch").write_bytes(pack(file))
    words = [str(folder), stage.box.url, str(folder / "payouts"), str(folder / "batch")]
    command = [sys.executable, "-P", "-m", "tests.node.payouts.payer", *words]
    for count in (0, 1, 10):
        process = await trio.lowlevel.open_process(command)
        with trio.fail_after(PATIENCE_S):
            while not (folder / "store").exists():
                await trio.sleep(0.01)
            for payment in file.batch.payments[:count]:
                while not await stage.has(payment.account):
                    await trio.sleep(0.02)
        process.send_signal(signal.SIGKILL)
        await process.wait()
    done = await trio.run_process(command, capture_stdout=True, stderr=subprocess.STDOUT)
    assert done.stdout.split()[-1] == b"21", "the router's money, and twenty payments"


async def test_blocked_payments_succeed_later(tmp_path: Path) -> None:
    async with paying(tmp_path / "tron") as stage:
        with pytest.raises(UnavailableError, match="but these payments need 79"):
            await stage.prepare(FixedPayroll(4 * INCOME))
        await check_router_caps(stage)
        batch = await stage.prepare()
        with pytest.raises(UnavailableError, match="only the router's pauser"):
            await stage.pause(SIGNERS[0], pause=True)
        async with sending(stage.tron, stage.store, stage.payouts, tmp_path, checks=False) as post:
            # The first batch allows too little energy: every payment fails and costs only its fee.
            poor = stage.signed(replace(batch, fee_limit=batch.fee_limit // 20, to_router=0), *SIGNERS[:2])
            results = await post.send(poor)
            assert {one.sent.state for one in results} == {OutcomeState.FAILED}
            assert await paid(stage) == {0: 20}
            assert len(await stage.pause(AUTHOR, pause=True)) == 2
            results = await post.send(stage.signed(await stage.prepare(), *SIGNERS[1:]))
            assert {one.sent.state for one in results[1:]} == {OutcomeState.FAILED}
            why = await BatchChecker(stage.payouts, stage.tron, lambda: Millis(1)).simulate(batch, [results[1].order])
            assert "is paused" in why[results[1].sent.txid]
            assert len(await stage.pause(AUTHOR, pause=False)) == 2
            assert await stage.pause(AUTHOR, pause=False) == []
            results = await post.send(stage.signed(await stage.prepare(), *SIGNERS[1:]))
            assert {one.sent.state for one in results} == {OutcomeState.SOLID}
            assert await paid(stage) == {net(batch, batch.payments[0]): 20}


async def check_router_caps(stage: PayingNetwork) -> None:
    """Check the caps of 10,000 USDT per payment and per day: only five payments of 2,000, less fees, fit."""
    await stage.faucet.pay(stage.payouts.usdt, stage.payouts.treasury, 2 * INCOME)
    batch, later, too_large, *_ = await stage.preparing(FixedPayroll(20 * INCOME)).prepare(0, 300_000, {})
    assert ([one.account for one in batch.payments], later, too_large) == (PEOPLE[:5], 15, ())
    with pytest.raises(UnavailableError, match=r"cap of 10000 USDT per payment"):
        await stage.prepare(FixedPayroll(20 * INCOME, PEOPLE[:1]))


async def cancel_waiting_caller(post: PayoutSender, file: BatchFile) -> None:
    """Cancel the caller, as Ctrl-C does, before the router is funded. The node continues sending."""
    with trio.CancelScope() as waits:

        async def on_progress(_done: int, _of: int, _problem: str) -> None:
            waits.cancel()

        await post.send(file, on_progress)
    assert waits.cancelled_caught


async def test_expired_payments_are_made_by_the_next_batch(tmp_path: Path) -> None:
    async with paying(tmp_path / "tron") as stage:
        batch = await stage.prepare()
        await stage.box.warp(60_000)
        late = replace(batch, expires=batch.made + 1)
        async with sending(stage.tron, stage.store, stage.payouts, tmp_path, checks=False) as post:
            with pytest.raises(UnavailableError, match="no payment was made: prepare another batch"):
                await post.send(stage.signed(late, *SIGNERS[:2]))
        async with sending(stage.tron, stage.store, stage.payouts, tmp_path) as post, trio.open_nursery() as nursery:
            nursery.start_soon(post.run)
            await cancel_waiting_caller(post, stage.signed(await stage.prepare(), *SIGNERS[:2]))
            with trio.fail_after(PATIENCE_S):
                for account in PEOPLE:
                    while not await stage.has(account):
                        await trio.sleep(0.1)
            nursery.cancel_scope.cancel()


async def test_delegated_energy_substitutes_for_missing_trx(tmp_path: Path) -> None:
    many = FixedPayroll(2 * INCOME, [Address(number.to_bytes(20, "big")) for number in range(1_000, 1_300)])
    async with paying(tmp_path / "tron") as stage:
        with pytest.raises(UnavailableError, match="or lend it energy"):
            await stage.prepare(many)
        lender, stake = stage.faucet.address, 10_000_000 * TRX
        await stage.faucet.execute(FreezeTrx(lender, stake, Staked.ENERGY))
        await stage.faucet.execute(Delegate(lender, Staked.ENERGY, stake, stage.payouts.treasury))
        assert len((await stage.prepare(many)).payments) == 300


async def test_duplicate_signer_is_rejected_before_any_tron_request() -> None:
    wanted = PayoutsWanted(PEOPLE[0], (PEOPLE[1], PEOPLE[2], PEOPLE[1]), PEOPLE[3], Caps(1, 1), 0)
    with pytest.raises(UsageError, match="three different signers"):
        await PayoutSetup(None, None, bytes(32), AUTHOR, None).run(bytes(32), wanted)

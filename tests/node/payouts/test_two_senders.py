"""Two nodes act on one treasury at once, and each reports what the chain says."""

from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial

import pytest

from consensus.rewards.revenue import USDT
from node.exits import CheckFailedError
from node.payouts.batches import paid_elsewhere
from node.payouts.batches.batch import net
from node.payouts.batches.paid_elsewhere import PaidBy
from node.payouts.batches.send_problems import read_problems
from node.runtime.nursery import run_concurrently
from node.testbed.doubles.memory_store import MemoryStore
from node.tron.responses import OutcomeState
from tests.node.payouts.payer import AUTHOR, INCOME, PEOPLE, SIGNERS, FixedPayroll, paying, sending

pytestmark = pytest.mark.component
PAYROLL = FixedPayroll(1_000 * USDT, PEOPLE[:3], PEOPLE[:1])


@asynccontextmanager
async def two_senders(folder, **options):
    async with (
        paying(folder / "tron", **options) as stage,
        sending(stage.tron, MemoryStore(), stage.payouts, folder / "a") as first,
        sending(stage.tron, MemoryStore(), stage.payouts, folder / "b") as second,
    ):
        yield stage, first, second


async def signed(stage, later_ms=0):
    batch = await stage.prepare(PAYROLL)
    return stage.signed(stage.attested(replace(batch, made=batch.made + later_ms)), *SIGNERS[:2])


def paid_by(results):
    payments = [one for one in results if one.order.payment]
    assert [(one.sent.state, one.sent.reason) for one in payments] == [(OutcomeState.SOLID, "")] * 3
    return {one.paid_by for one in payments}


async def assert_paid_once(stage, file, folder):
    batch = file.batch
    assert [await stage.has(one.account) for one in batch.payments] == [net(batch, one) for one in batch.payments]
    assert read_problems(folder / "a") == read_problems(folder / "b") == {}
    return INCOME - await stage.has(stage.payouts.treasury) - sum(net(batch, one) for one in batch.payments)


@pytest.mark.parametrize("is_same", [True, False], ids=["one batch", "two batches"])
@pytest.mark.parametrize("overtaken_at", ["before the checks", "after the checks", "after the simulation"])
async def test_slower_node_reports_the_payments_of_the_faster(tmp_path, monkeypatch, is_same, overtaken_at):
    async with two_senders(tmp_path) as (stage, slow, fast):
        ours = await signed(stage)
        theirs = ours if is_same else await signed(stage, 1)
        step = {"before the checks": "_signers", "after the checks": "_clear"}.get(overtaken_at, "_simulate")
        original, overtaken = getattr(slow, step), []

        async def overtake(*arguments):
            result = await original(*arguments)
            if not overtaken:
                overtaken.append(paid_by(await fast.send(theirs)))
            return result

        monkeypatch.setattr(slow, step, overtake)
        by = paid_by(await slow.send(ours))
        assert by <= ({None, PaidBy.NODE} if is_same else {PaidBy.BATCH})
        assert (None in by) == (is_same and overtaken_at == "after the simulation")
        surplus = await assert_paid_once(stage, ours, tmp_path)
        assert sum((await slow.left_in_routers()).values()) == surplus
        assert bool(surplus) == (not is_same and overtaken_at == "after the checks")
        paid_by(await slow.send(ours))
        assert await assert_paid_once(stage, ours, tmp_path) == surplus


@pytest.mark.parametrize("is_same", [True, False], ids=["one batch", "two batches"])
async def test_both_nodes_succeed_if_they_send_at_once_and_finality_lags(tmp_path, monkeypatch, is_same):
    monkeypatch.setattr(paid_elsewhere, "POLL_S", 0.1)
    async with two_senders(tmp_path, block_ms=40, lag=3) as (stage, first, second):
        ours = await signed(stage)
        theirs = ours if is_same else await signed(stage, 1)
        for results in await run_concurrently(partial(first.send, ours), partial(second.send, theirs)):
            paid_by(results)
        assert await assert_paid_once(stage, ours, tmp_path) == sum((await first.left_in_routers()).values())


async def test_batch_that_another_has_paid_in_part_is_refused(tmp_path):
    async with two_senders(tmp_path) as (stage, first, second):
        whole = await signed(stage)
        holders = [payment for payment in whole.batch.payments if not payment.is_worker]
        part = replace(whole.batch, payments=(holders[0],), to_router=net(whole.batch, holders[0]), to_kyc_router=0)
        await second.send(stage.signed(replace(part, made=part.made + 1), *SIGNERS[:2]))
        with pytest.raises(CheckFailedError, match="1 of these payments were already made by another batch"):
            await first.send(whole)
        assert await first.left_in_routers() == {}


async def test_attesting_twice_gives_the_signers_one_batch(tmp_path):
    async with paying(tmp_path / "tron") as stage:
        once = stage.attested(await stage.prepare(PAYROLL))
        assert stage.attested(once, lasts_s=200_000) == once
        assert stage.attested(once, SIGNERS[0]) != once
        assert stage.attested(short := stage.attested(await stage.prepare(PAYROLL), lasts_s=60)) != short


async def test_pausing_and_resuming_twice_at_once_succeeds(tmp_path):
    async with two_senders(tmp_path) as (stage, *nodes):
        routers = {stage.payouts.router.hex(), stage.payouts.kyc_router.hex()}
        for pause in (True, False, True):
            calls = [partial(stage.pause, AUTHOR, pause=pause, outbox=node._outbox) for node in nodes]
            changed = await run_concurrently(*calls)
            assert {*changed[0], *changed[1]} == routers
            assert await stage.pause(AUTHOR, pause=pause) == []

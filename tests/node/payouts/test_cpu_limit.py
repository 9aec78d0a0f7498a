"""TRON's CPU limit: slow nodes get smaller reads, and a call that runs out of time is explained and foreseen."""

from pathlib import Path

import pytest

from consensus.ids import Digest
from consensus.rewards.revenue import USDT
from node.payouts.batches.chain_state import read_holders, read_routers
from node.payouts.batches.estimate import measure_costs
from node.tron.reader import BALANCE_OF, ContractRead, read_numbers
from node.tron.responses import OutcomeState, OutOfTimeError, outcome_in, view_in
from node.tron.router_state import version_of
from node.tron.worker_client import tron
from tests.node.payouts.payer import INCOME, PEOPLE, SIGNERS, FixedPayroll, paying, sending

pytestmark = pytest.mark.component


async def test_reads_shrink_until_the_slower_node_completes_them(tmp_path: Path) -> None:
    async with paying(tmp_path / "tron") as stage:
        payouts, slow = stage.payouts, await stage.box.front("full", steps_per_ms=50)
        reads = [ContractRead(payouts.usdt, BALANCE_OF, one) for one in (PEOPLE[0], payouts.treasury, PEOPLE[1])] * 20
        async with tron([stage.box.url, slow.url], None, may_be_plain=True) as both:
            assert await read_numbers(both, reads, payouts.treasury) == [0, INCOME, 0] * 20
            assert 2 < (await slow.counts())["requests"] < len(reads)
            await slow.change(steps_per_ms=0)
            with pytest.raises(OutOfTimeError, match=r"within TRON's CPU limit.*use a faster node"):
                await read_numbers(both, reads[:2], payouts.treasury)
            with pytest.raises(OutOfTimeError):  # a refusal would mean version 1
                await version_of(both, payouts.router)


async def test_payments_that_run_out_of_time_burn_the_stated_worst_case(tmp_path: Path) -> None:
    async with paying(tmp_path / "tron") as stage:
        payouts, payroll = stage.payouts, FixedPayroll(200 * USDT, PEOPLE[:2])
        await stage.faucet.pay(payouts.usdt, payouts.router, 200 * USDT)
        made = await stage.preparing(payroll).prepare(0, 300_000, {})
        holders = await read_holders(stage.tron, payouts, PEOPLE[:2])
        costs = await measure_costs(stage.tron, payouts, await read_routers(stage.tron, payouts), holders, {})
        worst = costs.worst_case([], made.batch.payments, made.batch.fee_limit)

        await stage.box.ask("sandbox/speed", steps_per_ms=0)
        async with sending(stage.tron, stage.store, payouts, tmp_path, look_s=0.02) as post:
            results = [one.sent for one in await post.send(stage.signed(made.batch, *SIGNERS[:2]))]
        assert [(one.state, "whole fee limit" in one.reason) for one in results] == [(OutcomeState.FAILED, True)] * 2
        assert made.sun < worst * 99 // 100 < sum(one.fee for one in results) <= worst
        assert len((await stage.prepare(payroll)).payments) == 2, "they remain due"


def test_nodes_agree_on_a_timeout_whatever_instruction_they_name() -> None:
    name = Digest(bytes(32))
    receipt = {"id": name.hex(), "blockNumber": 7, "result": "FAILED", "receipt": {"result": "OUT_OF_TIME"}}
    messages = (b"CPU timeout for 'PUSH1' operation executing", b"Already Time Out")
    first, second = (outcome_in(receipt | {"resMessage": message.hex()}, name) for message in messages)
    assert first == second
    with pytest.raises(OutOfTimeError):
        view_in({"result": {"result": True, "message": messages[0].hex()}})

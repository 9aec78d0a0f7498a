"""`send` refuses a batch that TRON would not pay in full before it sends anything, and reports refusals at once."""

from dataclasses import replace
from pathlib import Path

import pytest

from consensus.rewards.revenue import USDT
from node.ethereum.secp256k1 import address_of
from node.exits import CheckFailedError, UnavailableError
from node.payouts.batches.batch import PayrollBatch
from node.payouts.batches.disburse import PayoutSender
from node.payouts.batches.send_problems import read_problems
from node.text.amounts import TRX
from node.tron import routers
from node.tron.addresses import format_address
from node.tron.responses import OutcomeState
from node.tron.transactions import ContractCall, TrxTransfer
from tests.node.payouts.payer import AUTHOR, INCOME, PEOPLE, SIGNERS, FixedPayroll, PayingNetwork, paying, sending

pytestmark = pytest.mark.component
PAYROLL = FixedPayroll(1_000 * USDT, PEOPLE[:4], PEOPLE[:2])


async def administer(stage: PayingNetwork, function: str, *arguments: object) -> None:
    """Call a function of the token as its issuer."""
    call = ContractCall(stage.faucet.address, stage.payouts.usdt, routers.call(function, *arguments))
    await stage.faucet.execute(call)


async def test_each_unmet_precondition_stops_the_batch_before_its_first_transaction(tmp_path: Path) -> None:
    async with (
        paying(tmp_path / "tron", sun=45 * TRX) as stage,
        sending(stage.tron, stage.store, stage.payouts, tmp_path) as post,
    ):
        plain = await stage.prepare(PAYROLL)
        good = stage.attested(plain)

        async def refused(batch: PayrollBatch, why: str, by: PayoutSender = post, key: bytes = SIGNERS[1]) -> None:
            file = stage.signed(batch, SIGNERS[0], key)
            with pytest.raises((CheckFailedError, UnavailableError), match=why):
                await by.send(file)
            assert why in read_problems(tmp_path)[0]
            assert not by.progress(file)
            assert not list(tmp_path.glob("*.batch"))

        await refused(stage.attested(plain, key=AUTHOR), "is not signed by the router's compliance key")
        await refused(stage.attested(plain, lasts_s=60), "expires before the payment can be made")
        await refused(replace(good, expires=good.made + 60_000), "expires before all of it can be sent")
        await refused(replace(good, to_router=1), "but its payments need")
        await refused(replace(good, to_router=2 * INCOME), "the treasury has 5000 USDT")
        for gross, why in ((20_000, "above the cap of 10000 USDT"), (6_000, "of the daily cap")):
            large = tuple(replace(payment, gross=gross * USDT) for payment in plain.payments)
            await refused(stage.attested(replace(plain, payments=large)), why)

        elected = replace(stage.payouts, signers=(address_of(SIGNERS[0]), address_of(AUTHOR), PEOPLE[9]))
        async with sending(stage.tron, stage.store, elected, tmp_path) as other:
            await refused(good, "TRON does not accept that key yet", other, AUTHOR)

        await stage.pause(AUTHOR, pause=True)
        await refused(good, "is paused: its pauser")
        await stage.pause(AUTHOR, pause=False)
        for change, undo, why in (
            (["pause()"], ["unpause()"], "USDT is paused"),
            (["setParams(uint256,uint256)", 1, 1], ["setParams(uint256,uint256)", 0, 0], "now charges a fee"),
            *(
                (["addBlackList(address)", own], ["removeBlackList(address)", own], f"has frozen the {name}")
                for own, name in ((stage.payouts.treasury, "treasury"), (stage.payouts.kyc_router, "router"))
            ),
        ):
            await administer(stage, *change)
            await refused(good, why)
            await administer(stage, *undo)

        for factor, why in ((12_000, "TRX, but the treasury has"), (34_000, "at the current prices")):
            await stage.box.ask("sandbox/factor", contract=format_address(stage.payouts.usdt), factor=factor)
            await refused(good, why)
        await stage.box.ask("sandbox/factor", contract=format_address(stage.payouts.usdt), factor=0)
        price = (await stage.tron.prices()).energy
        await stage.box.parameter("getEnergyFee", 4 * price)
        await refused(good, "at the current prices")
        await stage.box.parameter("getEnergyFee", price)

        file = stage.signed(good, *SIGNERS[:2])
        cost = await post.cost(file)
        assert 0 < cost.sun <= 45 * TRX < cost.worst_sun
        assert not post.progress(file)
        assert {one.sent.state for one in await post.send(file)} == {OutcomeState.SOLID}
        assert not read_problems(tmp_path)


async def test_frozen_recipient_is_left_out_and_costs_no_fee(tmp_path: Path) -> None:
    async with paying(tmp_path / "tron") as stage, sending(stage.tron, stage.store, stage.payouts, tmp_path) as post:
        await administer(stage, "addBlackList(address)", PEOPLE[0])
        made = await stage.preparing(PAYROLL).prepare(0, 300_000, {})
        assert [payment.account for payment in made.frozen] == PEOPLE[:1]
        await administer(stage, "addBlackList(address)", PEOPLE[1])
        told = list[str]()

        async def freeze_another(_done: int, _of: int, problem: str) -> None:
            if not told:  # after the checks, so only the simulation of the payment can notice
                await administer(stage, "addBlackList(address)", PEOPLE[2])
            told.append(problem)

        results = await post.send(stage.signed(stage.attested(made.batch), *SIGNERS[:2]), freeze_another)
        assert [(one.sent.state, one.sent.fee) for one in results[1:3]] == [(OutcomeState.FAILED, 0)] * 2
        assert results[3].sent.state is OutcomeState.SOLID
        assert await stage.has(stage.payouts.kyc_router) == 0, "a router with nobody to pay is not funded"
        assert told[-1].startswith("2 not paid: USDT has frozen")
        assert read_problems(tmp_path) == {0: told[-1]}


async def test_refusal_by_tron_ends_the_command_and_sending_again_finishes(tmp_path: Path) -> None:
    async with (
        paying(tmp_path / "tron", sun=1) as stage,
        sending(stage.tron, stage.store, stage.payouts, tmp_path, checks=False) as post,
    ):
        treasury = stage.payouts.treasury
        await stage.faucet.execute(TrxTransfer(stage.faucet.address, treasury, 60 * TRX))
        batch = stage.attested(await stage.prepare(PAYROLL))
        await stage.box.parameter("getMultiSignFee", 100 * TRX)
        file = stage.signed(batch, *SIGNERS[:2])
        with pytest.raises(UnavailableError, match=r"TRON rejects .*BANDWITH_ERROR"):
            await post.send(file)
        assert "BANDWITH_ERROR" in read_problems(tmp_path)[0]
        await stage.faucet.execute(TrxTransfer(stage.faucet.address, treasury, 1_000 * TRX))
        assert {one.sent.state for one in await post.send(file)} == {OutcomeState.SOLID}
        assert not read_problems(tmp_path)


async def test_signer_refuses_a_batch_that_could_repeat_a_payment(tmp_path: Path) -> None:
    async with paying(tmp_path / "tron") as stage:
        batch = stage.attested(await stage.prepare(PAYROLL))
        review = stage.preparing(PAYROLL).review
        await review(stage.signed(batch))
        with pytest.raises(CheckFailedError, match="valid for more than 24 hours"):
            await review(stage.signed(replace(batch, made=batch.made + 7_200_000, expires=batch.expires + 7_200_000)))
        rerouted = replace(batch.payments[-1], attestation=batch.payments[0].attestation)
        with pytest.raises(CheckFailedError, match="is not a node operator"):
            await review(stage.signed(replace(batch, payments=(*batch.payments[:-1], rerouted))))

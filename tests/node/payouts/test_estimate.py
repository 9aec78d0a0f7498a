"""The TRX that `prepare` asks for pays a whole batch, and is at most 15 % more than the batch burns."""

from dataclasses import replace
from pathlib import Path

import pytest

from consensus.ids import Address
from consensus.rewards.revenue import USDT
from node.ethereum.secp256k1 import address_of
from node.exits import UnavailableError, UsageError
from node.payouts.batches.prepare import FEE_MAX
from node.payouts.books.income import ignore_progress
from node.payouts.multisig.setup import PayoutSetup
from node.text.amounts import TRX
from node.tron.addresses import format_address
from node.tron.responses import OutcomeState
from node.tron.routers import Caps
from node.tron.transactions import Delegate, FreezeTrx, Staked, TrxTransfer
from tests.node.payouts.payer import (
    AUTHOR,
    COMPLIANCE,
    NETWORK,
    PEOPLE,
    SIGNERS,
    FixedPayroll,
    PayingNetwork,
    paying,
    sending,
)

pytestmark = pytest.mark.component
DEAREST = 34_000


async def set_factor(stage: PayingNetwork, factor: int) -> None:
    await stage.box.ask("sandbox/factor", contract=format_address(stage.payouts.usdt), factor=factor)


async def check_estimate(stage: PayingNetwork, folder: Path, period: int, people: list[Address]) -> None:
    """Pay a period from a treasury that has only what `prepare` asks for. Every other account is a node operator."""
    payroll = FixedPayroll(100 * USDT * len(people), people, [one for one in people if one[1] % 2], period)
    while True:
        try:
            made = await stage.preparing(payroll).prepare(period, 300_000, {})
            break
        except UnavailableError as error:
            asked = int(str(error).partition("up to ")[2].split()[0]) * TRX
            has = (await stage.tron.account(stage.payouts.treasury)).sun
            await stage.faucet.execute(TrxTransfer(stage.faucet.address, stage.payouts.treasury, asked - has))
    async with sending(stage.tron, stage.store, stage.payouts, folder, look_s=0.02) as post:
        results = await post.send(stage.signed(stage.attested(made.batch), *SIGNERS[:2]))
    assert {one.sent.state for one in results} == {OutcomeState.SOLID}
    burned = sum(one.sent.fee for one in results)
    print(f"period {period}: {made.sun} sun estimated, {burned} burned, {made.sun / burned - 1:+.1%}")
    assert burned <= made.sun <= burned * 115 // 100


@pytest.mark.parametrize("version", [1, 2])
async def test_estimate_covers_every_mix_of_recipients_and_factors(tmp_path: Path, version: int) -> None:
    mixes = [
        (0, PEOPLE[:2]),  # the first payment of each router
        (0, PEOPLE[:2]),  # recipients who have USDT
        (DEAREST, PEOPLE[:4]),
        (DEAREST, PEOPLE[4:7]),  # only new recipients
        (12_000, PEOPLE[5:6]),
    ]
    async with paying(tmp_path / "tron", version, sun=1) as stage:
        await stage.faucet.pay(stage.payouts.usdt, stage.payouts.compliance, USDT)
        for period, (factor, people) in enumerate(mixes):
            await set_factor(stage, factor)
            await stage.box.warp(86_400_000)
            await check_estimate(stage, tmp_path, period, people)

        old, caps = stage.payouts, Caps(10_000 * USDT, 10_000 * USDT)
        setup = PayoutSetup(stage.tron, stage.faucet.outbox, NETWORK, AUTHOR, ignore_progress)
        router, kyc_router = await setup.replace_routers(old, address_of(COMPLIANCE), address_of(AUTHOR), caps)
        stage.payouts = replace(old, router=router, kyc_router=kyc_router, former_routers=old.all_routers)
        await set_factor(stage, 0)
        await check_estimate(stage, tmp_path, len(mixes), PEOPLE[:2])

        lender, stake = stage.faucet.address, 10_000_000 * TRX
        await stage.faucet.execute(FreezeTrx(lender, stake, Staked.ENERGY))
        await stage.faucet.execute(Delegate(lender, Staked.ENERGY, stake, stage.payouts.treasury))
        await check_estimate(stage, tmp_path, len(mixes) + 1, PEOPLE[6:9])


async def test_treasury_bears_a_fee_above_the_highest_deduction(tmp_path: Path) -> None:
    async with paying(tmp_path / "tron") as stage:
        await set_factor(stage, DEAREST)
        assert (await stage.preparing().prepare(0, 600_000, {})).batch.fee == FEE_MAX
        with pytest.raises(UsageError, match="is one TRX really worth 30 USDT"):
            await stage.preparing().prepare(0, 30 * USDT, {})
        with pytest.raises(UnavailableError, match="the fee would consume each"):
            await stage.preparing(FixedPayroll(25 * USDT, PEOPLE[:1])).prepare(0, 600_000, {})


async def test_deduction_is_for_the_trx_that_payments_burn(tmp_path: Path) -> None:
    async with paying(tmp_path / "tron") as stage:
        payroll = FixedPayroll(200 * USDT, PEOPLE[:2])
        unaided = (await stage.prepare(payroll)).fee
        lender, stake = stage.faucet.address, 10_000_000 * TRX
        await stage.faucet.execute(FreezeTrx(lender, stake, Staked.ENERGY))
        await stage.faucet.execute(Delegate(lender, Staked.ENERGY, stake, stage.payouts.treasury))
        batch = await stage.prepare(payroll)
        async with sending(stage.tron, stage.store, stage.payouts, tmp_path, look_s=0.02) as post:
            _funding, *payments = await post.send(stage.signed(batch, *SIGNERS[:2]))
        burned = sum(one.sent.fee for one in payments) * 300_000 // TRX
        assert burned <= 2 * batch.fee <= burned * 101 // 100 < unaided

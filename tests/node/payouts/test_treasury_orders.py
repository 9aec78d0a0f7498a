"""The `treasury` commands against the TRON sandbox, with three nodes that each keep their own books."""

import json
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from consensus.ids import Digest
from consensus.rewards.revenue import USDT
from node.control.client import ask
from node.ethereum.secp256k1 import address_of
from node.exits import CheckFailedError, UnavailableError
from node.network_spec.membership import network_of
from node.payouts.batches.kyc import conceal, kyc_hash
from node.payouts.batches.kyc_files import compliance_key
from node.payouts.books.income import ignore_progress
from node.payouts.books.received import find_payments
from node.payouts.calls import PAYOUT_DUTIES
from node.payouts.multisig.order_api import read_transactions
from node.payouts.multisig.order_files import ORDER_BYTES_MAX
from node.payouts.multisig.order_plans import PARTS_MAX
from node.payouts.multisig.setup import PayoutSetup
from node.payouts.payrolls.payroll import payment_id
from node.payouts.payrolls.payroll_api import _receipt
from node.payouts.stages.double_payment import check_pair
from node.testbed.payout_demo import TRX
from node.tron import routers
from node.tron.addresses import format_address
from node.tron.router_state import direct_predecessors, read_router
from node.tron.transactions import BlockRef, TrxTransfer, draft, read
from tests.node.payouts.payer import AUTHOR, INCOME, NETWORK, SIGNERS, paying
from tests.node.payouts.treasury_signers import EXCHANGE, HOLDER, OFFICE, TO, WORKER, close_period, signers_of

pytestmark = [pytest.mark.component, pytest.mark.usefixtures("in_tmp")]

CAPS = routers.Caps(400 * USDT, 1_200 * USDT)


async def test_money_moves_once_and_within_the_books(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    async with (
        paying(tmp_path / "tron", payment_cap=CAPS.payment, day_cap=CAPS.day) as stage,
        signers_of(stage, stage.payouts, await close_period(stage), capfd) as nodes,
    ):
        for words, said in (
            (("taxes", "900.01", *TO), "the books allow 900 USDT for taxes"),
            (("other", "all", *TO), "the books allow 0 USDT"),
            (("vault", "all", *TO), "caps allow one order of 1200 USDT today"),
            (("taxes", "1", "--to", format_address(stage.payouts.usdt)), "the USDT contract itself"),
            (("taxes", "1", "--to", f"0x{OFFICE.hex()}"), "is an Ethereum address"),
        ):
            assert said in await nodes.refusal(0, "move", *words)

        await nodes.run(0, "move", "taxes", "500", *TO)
        code, shown = await nodes.text(1, "read", "move.order")
        assert (code, shown.count("reason: taxes"), "400 remain" in shown) == (0, 2, True)
        assert "confirm with `--yes`" in await nodes.refusal(0, "sign", "move.order")
        Path("copy").write_bytes(Path("move.order").read_bytes())
        await nodes.run(0, "sign", "move.order", "--yes")
        assert "has already signed" in await nodes.refusal(0, "sign", "move.order", "--yes")
        assert "1 of the 2 signatures" in await nodes.refusal(0, "send", "move.order")
        await nodes.run(1, "sign", "copy", "--yes")
        rival = await nodes.signed("move", "taxes", "all", *TO)

        assert (await nodes.run(2, "send", "move.order", "copy"))["sent"] == 3
        for node in (2, 0):
            assert (await nodes.run(node, "send", "move.order", "copy"))["sent"] == 0
        assert "add --again" in await nodes.refusal(1, "move", "taxes", "500", *TO, "--out", "second")
        assert "another order has paid 100 USDT" in await nodes.refusal(1, "send", rival)
        payment = read(read_transactions(json.loads(Path(rival).read_text()))[1].raw).operation
        tried = await stage.tron.view(payment.contract, payment.data, payment.owner)
        assert "already made" in routers.refusal(tried.output), "the router would refuse the rival order too"

        await nodes.execute("move", "taxes", "400", *TO, "--again")
        assert await stage.has(OFFICE) == 900 * USDT
        statement = await nodes.run(0, "statement")
        assert (statement["available"]["taxes"], statement["problems"]) == (0, [])


async def test_altered_or_expired_order_is_not_signed(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    async with (
        paying(tmp_path / "tron", payment_cap=USDT) as stage,
        signers_of(stage, stage.payouts, await close_period(stage), capfd) as nodes,
    ):
        assert f"one order of {PARTS_MAX} USDT" in await nodes.refusal(0, "move", "management", "20.01", *TO)
        order = (await nodes.run(0, "move", "management", "1", *TO))["order"]
        funding, payment = order["transactions"]
        decoded = read(bytes.fromhex(payment["raw_data_hex"]))
        dear = draft(decoded.operation, BlockRef(0, Digest(bytes(32))), 1, decoded.expires_ms, 15_000 * TRX, 2)
        late = draft(decoded.operation, BlockRef(0, Digest(bytes(32))), 1, decoded.expires_ms + 7_200_000, TRX, 2)
        redirected = payment["raw_data_hex"].replace(OFFICE.hex(), HOLDER.hex())
        for changed, said in (
            ({"transactions": [funding, payment | {"raw_data_hex": redirected}]}, "not the ones that this node builds"),
            ({"transactions": [funding, payment, funding]}, "not the ones that this node builds"),
            ({"request": order["request"] | {"purpose": "taxes"}}, "not the ones that this node builds"),
            ({"transactions": [funding, payment | {"raw_data_hex": dear.hex()}]}, "fee limit does not fit"),
            ({"transactions": [funding, payment | {"raw_data_hex": late.hex()}]}, "valid for more than a day"),
            ({"transactions": [payment] * (PARTS_MAX + 2)}, "must have 1 to 21 transactions"),
            ({"transactions": [payment | {"signature": ["00"]}]}, "not a valid treasury order"),
            ({"request": {"action": "move"}}, "lacks a valid argument"),
            ({"request": 7}, "is not a treasury order"),
            ({"padding": " " * ORDER_BYTES_MAX}, f"not a valid treasury order: it is larger than {ORDER_BYTES_MAX}"),
        ):
            Path("changed").write_text(json.dumps(order | changed))
            assert said in await nodes.refusal(1, "sign", "changed", "--yes")
        await stage.box.warp(23 * 3_600_000)
        await stage.box.mine()
        assert "has expired" in await nodes.refusal(1, "sign", "move.order", "--yes")


async def test_holders_above_the_cap_are_paid_in_parts(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    async with (
        paying(tmp_path / "tron", payment_cap=600 * USDT, day_cap=700 * USDT) as stage,
        signers_of(stage, stage.payouts, await close_period(stage), capfd) as nodes,
    ):
        holder, worker = (("pay", "0", format_address(account)) for account in (HOLDER, WORKER))
        assert "is due no payment" in await nodes.refusal(0, "pay", "0", format_address(OFFICE))
        await nodes.execute(*holder)
        assert await stage.has(EXCHANGE) == 700 * USDT
        name = payment_id(NETWORK, 0, HOLDER)
        assert await read_router(stage.tron, stage.payouts.kyc_router, "paid(bytes32)", ["bool"], name) == (True,)

        assert "needs a KYC attestation" in await nodes.refusal(2, *worker)
        assert "needs a KYC attestation" in await nodes.refusal(0, *worker, "--kyc", "file 7")
        await nodes.run(2, *worker, "--kyc", " file  7", "--out", "worker.order")
        guessed, order = kyc_hash(network_of(nodes.homes[2]), WORKER, "file 7"), Path("worker.order").read_text()
        assert conceal(NETWORK, bytes(32), guessed).hex() in order
        assert guessed.hex() not in order
        await nodes.execute(*worker, "--kyc", "file 7", node=2)
        assert await stage.has(WORKER) == 700 * USDT

        await stage.box.warp(86_400_000)
        await stage.box.mine()
        await nodes.execute(*holder)
        assert (await stage.has(EXCHANGE), await stage.has(HOLDER)) == (1_000 * USDT, 0)
        assert "has been paid for period 0" in await nodes.refusal(0, *holder)
        await stage.box.mine()
        times = (await stage.tron.block(1)).time, (await stage.tron.newest()).time
        seen = await find_payments(stage.tron, stage.payouts, tmp_path / "received", [name], *times)
        receipt = _receipt(1_000 * USDT, list(seen.payments))
        assert (len(seen.payments), receipt["paid"], receipt["fee"]) == (3, 1_000 * USDT, 0)
        statement = await nodes.run(1, "statement")
        assert (statement["closing"]["unpaid"], statement["closing"]["fees"]) == (300 * USDT, 0)


async def test_keys_are_replaced_while_paused_and_nodes_follow(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    async with (
        paying(tmp_path / "tron") as stage,
        signers_of(stage, stage.payouts, await close_period(stage), capfd) as nodes,
    ):
        new_key = SIGNERS[1]
        new = format_address(address_of(new_key))
        await stage.pause(AUTHOR, pause=True)
        assert "the router is paused" in await nodes.refusal(0, "move", "taxes", "1", *TO)
        assert "would change nothing" in await nodes.refusal(0, "propose")
        assert "cannot sign" in await nodes.refusal(0, "propose", "--pauser", format_address(stage.payouts.router))
        await nodes.execute("propose", "--max-daily", "5")
        assert "already pending" in await nodes.refusal(0, "propose", "--pauser", new)
        await nodes.execute("cancel")
        await nodes.execute("propose", "--compliance", new, "--pauser", new, "--max-payment", "250000")
        assert "not due yet" in await nodes.refusal(0, "apply")
        assert "  cap per payment  250000 USDT" in (await nodes.text(1, "routers"))[1]

        await stage.box.warp(routers.CHANGE_DELAY_S * 1000)
        await stage.faucet.execute(TrxTransfer(stage.faucet.address, address_of(new_key), 50 * TRX))
        await nodes.execute("apply")
        listed = await nodes.run(1, "routers")
        wanted = {"compliance": new, "pauser": new, "payment_cap": 250_000 * USDT, "daily_cap": 10_000 * USDT}
        assert (listed["settings"], listed["pending"]) == (wanted, None)
        for home, has_keys in zip(nodes.homes[:2], (False, True), strict=True):
            duties = await trio.to_thread.run_sync(ask, home.path, PAYOUT_DUTIES)
            assert (duties["attests"], duties["pauses"]) == (has_keys, has_keys)
        attesting = await trio.to_thread.run_sync(compliance_key, nodes.homes[1], stage.payouts, pytest.fail)
        assert attesting == address_of(new_key)
        assert len(await stage.pause(new_key, pause=False)) == 2


async def test_released_routers_move_money_and_are_replaced_and_emptied(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    async with paying(tmp_path / "tron", router_version=1) as stage:
        old, first = stage.payouts, await close_period(stage)
        async with signers_of(stage, old, first, capfd) as nodes:
            assert "are of version 1" in await nodes.refusal(0, "propose", "--max-daily", "5")
            await nodes.execute("move", "management", "60", *TO)
        await stage.faucet.pay(old.usdt, old.kyc_router, 7 * USDT)

        unfunded = PayoutSetup(stage.tron, stage.faucet.outbox, NETWORK, bytes([77]) * 32, ignore_progress)
        with pytest.raises(UnavailableError, match=rf"has 0: send [\d.]+ TRX to {format_address(unfunded.author)}$"):
            await unfunded.replace_routers(old, old.compliance, unfunded.author, CAPS)
        setup = PayoutSetup(stage.tron, stage.faucet.outbox, NETWORK, AUTHOR, ignore_progress)
        pair = await setup.replace_routers(old, old.compliance, setup.author, CAPS)
        assert await setup.replace_routers(old, old.compliance, setup.author, CAPS) == pair
        await check_pair(stage.tron, pair, old.usdt, old.treasury, old.all_routers)
        with pytest.raises(CheckFailedError, match="could repeat their payments"):
            await check_pair(stage.tron, pair, old.usdt, old.treasury, [OFFICE])
        for named, usdt, treasury in (
            (pair, old.usdt, OFFICE),
            (pair, OFFICE, old.treasury),
            ((pair[0], old.kyc_router), old.usdt, old.treasury),
            ((OFFICE, pair[1]), old.usdt, old.treasury),
        ):
            with pytest.raises(CheckFailedError, match="its code is not that of a router"):
                await check_pair(stage.tron, named, usdt, treasury, old.all_routers)
        assert await direct_predecessors(stage.tron, [(old.router, old.kyc_router), pair]) == [pair[0]]

        new = replace(old, router=pair[0], kyc_router=pair[1], former_routers=old.all_routers)
        async with signers_of(stage, new, first, capfd) as nodes:
            assert "not a router of this treasury" in await nodes.refusal(0, "reclaim", format_address(OFFICE))
            await nodes.execute("reclaim", format_address(old.kyc_router))
            await nodes.execute("move", "management", "all", *TO)
        assert [await stage.has(one) for one in (OFFICE, old.kyc_router, old.treasury)] == [
            100 * USDT,
            0,
            INCOME - 93 * USDT,
        ]

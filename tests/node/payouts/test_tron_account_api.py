"""The node's TRON account on a sandbox: quoted fees match actual fees, and nothing is sent twice."""

import json
import re
from io import StringIO
from pathlib import Path

import pytest
import trio

from consensus.ids import Address, Digest
from node.cli import parser
from node.control.server import ControlServer
from node.exits import CheckFailedError, CommandError, UnavailableError, UsageError
from node.home.data_directory import Home
from node.network_spec.payout_config import Payouts
from node.payouts.tron_account_api import TronAccountApi
from node.runtime.log import EventLog
from node.text.console import Console
from node.tron import routers
from node.tron.addresses import format_address
from node.tron.transactions import (
    ContractCall,
    TrxTransfer,
)
from tests.node.control.declared import checked_call, control_of
from tests.node.payouts.bank import DAY, ME, OTHER, PAYEE, SECRET, TRX, USDT, Bank, bank

pytestmark = pytest.mark.component


async def test_received_usdt_is_withdrawn_at_the_quoted_fee(tmp_path: Path) -> None:
    async with bank(tmp_path) as on:
        faucet = on.payouts.treasury
        transfer = "transfer(address,uint256)"
        with pytest.raises(UnavailableError, match=r"has 0 USDT"):
            await on.order("withdraw", to=format_address(PAYEE), look=True)
        await on.done(ContractCall(faucet, on.payouts.usdt, routers.call(transfer, ME, 50 * USDT)))
        with pytest.raises(UnavailableError, match=rf"the account has 0: send \d+ TRX to {format_address(ME)} first"):
            await on.order("withdraw", to=format_address(PAYEE), look=True)
        await on.done(TrxTransfer(faucet, ME, 500 * TRX))

        first = await on.paid("withdraw", amount=20 * USDT, to=format_address(PAYEE))
        assert await on.usdt(PAYEE) == 20 * USDT
        again = await on.order(
            "withdraw", amount=20 * USDT, to=format_address(PAYEE), most=9**9, name=next(iter(names(on)))
        )
        assert again["txid"] == first["txid"]
        assert await on.usdt(PAYEE) == 20 * USDT

        assert (await on.order("withdraw", to=format_address(PAYEE), look=True))["waiting"] == []
        with pytest.raises(CheckFailedError, match="you agreed to: nothing was sent"):
            await on.order("withdraw", to=format_address(PAYEE), most=1, name="b")
        for wrong in (ME, on.payouts.usdt, on.payouts.treasury):
            with pytest.raises(UsageError, match="cannot use T"):
                await on.order("withdraw", to=format_address(wrong), look=True)
        with pytest.raises(UnavailableError, match=r"has 30 USDT, but you requested 31$"):
            await on.order("withdraw", amount=31 * USDT, to=format_address(PAYEE), look=True)
        seen = await checked_call(control_of(on.purse), "tron_account")
        assert (seen["usdt"], seen["address"], seen["alone"]) == (30 * USDT, format_address(ME), True)
        assert seen["payment"]["stranger"]["full"] > seen["payment"]["holder"]["full"] > TRX

        # Staked energy pays for the next withdrawal.
        await on.paid("stake", amount=400 * TRX)
        staked = await on.order("withdraw", to=format_address(PAYEE), look=True)
        assert staked["sun"] < staked["full"]
        assert (await on.paid("withdraw", to=format_address(PAYEE)))["amount"] == 30 * USDT
        assert await on.usdt(ME) == 0

        await on.box.warp(DAY)  # used energy cannot be lent until it has recovered
        await on.box.mine(4)
        with pytest.raises(UnavailableError, match="not activated on TRON"):
            await on.order("lend", amount=100 * TRX, to=format_address(PAYEE), look=True)
        await on.done(TrxTransfer(faucet, PAYEE, TRX))
        await on.paid("lend", amount=100 * TRX, to=format_address(PAYEE))
        await on.paid("take_back", amount=100 * TRX, to=format_address(PAYEE))
        with pytest.raises(UnavailableError, match="at most 0 TRX, the amount that is lent"):
            await on.order("take_back", amount=1, to=format_address(PAYEE), look=True)
        assert (await on.paid("unstake"))["amount"] == 400 * TRX
        with pytest.raises(UnavailableError, match="no TRX are ready to claim: 400 are still being unstaked"):
            await on.order("claim", look=True)
        await on.box.warp(14 * DAY + 1)
        await on.box.mine(4)
        assert (await on.paid("claim"))["amount"] == 400 * TRX
        await check_former_account_is_emptied(on, faucet)


async def check_former_account_is_emptied(on: Bank, faucet: Address) -> None:
    """With PAYEE as the current account, send out the funds of the former account ME by naming it as the source."""
    await on.done(ContractCall(faucet, on.payouts.usdt, routers.call("transfer(address,uint256)", ME, 7 * USDT)))
    now = on._replace(purse=TronAccountApi(on.tron, on.outbox, on.payouts, {PAYEE: b"\x22" * 32, ME: SECRET}))
    (left,) = (await checked_call(control_of(now.purse), "tron_account"))["former"]
    assert (left["address"], left["usdt"], left["staked"]) == (format_address(ME), 7 * USDT, 0)
    former = {"from": format_address(ME), "to": format_address(PAYEE), "most": 9**9}
    had = await on.usdt(PAYEE)
    assert (await now.order("withdraw", name="its USDT", **former))["from"] == format_address(ME)
    assert (await on.usdt(ME), await on.usdt(PAYEE)) == (0, had + 7 * USDT)
    sent = await now.order("send_trx", name="its TRX", **former)
    assert sent["amount"] > 400 * TRX
    assert (await on.tron.account(ME)).sun < TRX // 100, "all but what fewer bytes have spared"
    with pytest.raises(UsageError, match="has no key for"):
        await now.order("withdraw", look=True, **{**former, "from": format_address(OTHER)})


async def test_commands_quote_the_fee_and_act_only_after_confirmation(tmp_path: Path) -> None:
    home = Home(tmp_path / "home")
    home.create()

    async def run_command(*words: str) -> tuple[int | str, str]:
        """Run a command. Return its exit code or error message, and its output."""
        args, said = parser().parse_args(words), StringIO()
        command = args.handler
        try:
            code = await trio.to_thread.run_sync(command, args, home, Console(out=said, as_json="--json" in words))
        except CommandError as error:
            return str(error), said.getvalue()
        return code, said.getvalue()

    async with bank(tmp_path / "box") as on, trio.open_nursery() as nursery:
        control = ControlServer(home.path, EventLog(level="error"))
        on.purse.register(control)
        await nursery.start(control.serve)
        transfer = routers.call("transfer(address,uint256)", ME, 50 * USDT)
        await on.done(ContractCall(on.payouts.treasury, on.payouts.usdt, transfer))
        assert "activated when it first receives TRX" in (await run_command("wallet"))[1]
        await on.done(TrxTransfer(on.payouts.treasury, ME, 500 * TRX))
        code, said = await run_command("wallet")
        assert code == 0
        assert format_address(ME) in said
        assert re.search(r"USDT +50\n  TRX +500, and 0 staked", said)
        assert "Sending USDT costs 1.3814 TRX now, or 2.8814 TRX to an account that has no USDT yet." in said
        assert "Only one TRON node was queried" in said

        to = ("--to", f" {format_address(PAYEE)} ")
        assert (await run_command("withdraw", "12.5", *to))[
            0
        ] == "nothing was sent: cannot ask for confirmation without a terminal or with --json; confirm with `--yes`"
        assert await on.usdt(PAYEE) == 0
        code, said = await run_command("withdraw", "12.5", *to, "--yes")
        assert said.startswith(
            f"12.5 USDT will be sent to {format_address(PAYEE)}.\nThis costs 2.8814 TRX, "
            "for 28814 energy and 345 bytes; another 0.345 TRX"
        )
        assert re.search(r"Confirmed in block \d+, for a fee of 2\.8814 TRX\. Transaction [0-9a-f]{64}\n$", said)
        assert await on.usdt(PAYEE) == 12_500_000
        assert (await run_command("withdraw", "all", "--to", format_address(PAYEE)[:-1] + "x", "--yes"))[0].endswith(
            "copy the address again"
        )
        assert json.loads((await run_command("withdraw", "all", *to, "--yes", "--json"))[1])["block"] > 0
        assert await on.usdt(PAYEE) == 50 * USDT
        assert (
            "400 TRX gives 3789 energy per day, which saves up to 0.378947 TRX per day"
            in (await run_command("wallet", "stake", "400", "--yes"))[1]
        )
        nursery.cancel_scope.cancel()


def names(on: Bank) -> list[str]:
    return [str(key[1]) for key in on.outbox.with_prefix(("wallet",))]


async def test_calls_report_missing_tron_configuration() -> None:
    payouts = Payouts(Digest(bytes(32)), OTHER, ME, PAYEE, OTHER, OTHER, (ME, PAYEE, OTHER), 0)
    for purse, says in (
        (TronAccountApi(None, None, None, {ME: SECRET}), "has no TRON settings"),
        (TronAccountApi(None, None, payouts, {ME: SECRET}), "list two"),
    ):
        for call, args in (("tron_account", {}), ("tron_order", {"do": "claim"})):
            with pytest.raises(CommandError, match=says):
                await checked_call(control_of(purse), call, args)


async def test_withdrawal_that_runs_out_of_time_costs_the_quoted_worst_case(tmp_path: Path) -> None:
    async with bank(tmp_path) as on:
        faucet = on.payouts.treasury
        await on.done(ContractCall(faucet, on.payouts.usdt, routers.call("transfer(address,uint256)", ME, USDT)))
        await on.done(TrxTransfer(faucet, ME, 50 * TRX))
        quote = await on.order("withdraw", to=format_address(PAYEE), look=True)
        await on.box.ask("sandbox/speed", steps_per_ms=0)
        with pytest.raises(UnavailableError, match="exceeded TRON's CPU limit"):
            await on.order("withdraw", to=format_address(PAYEE), most=quote["sun"], name="slow")
        assert quote["sun"] < 50 * TRX - (await on.tron.account(ME)).sun == quote["worst_sun"]
        assert await on.usdt(ME) == USDT

"""A volunteer who configures no TRON node sees what is due and is paid to their own wallet, but signs nothing."""

import json
import tempfile
from pathlib import Path

import pytest
import trio

from consensus.rewards.revenue import USDT
from node.control.client import ask
from node.exits import USAGE
from node.network_spec.membership import load
from node.network_spec.network_file import stages_of, suggested_nodes
from node.payouts.multisig.view_calls import TREASURY_VIEW
from node.payouts.payrolls.due_file import DUE_PERIODS
from node.testbed.payout_demo import PRICE
from node.tron.addresses import format_address
from node.tron.reader import read_balance
from node.web.payout_pages.payouts import payouts as payouts_page
from tests.audit_programs import ROOT, write_program
from tests.node.payouts.payer import PEOPLE
from tests.system.homes import poll_until
from tests.system.paying_club import Club, tron_chain
from tests.system.waiting import awaited

pytestmark = [pytest.mark.system, pytest.mark.wall_clock, pytest.mark.long, pytest.mark.timeout(1200)]
NODES = range(3)
VOLUNTEER = 2
EXCHANGE = PEOPLE[0]


async def test_volunteer_sees_the_pay_and_receives_it_without_tron_nodes(tmp_path: Path) -> None:
    with tempfile.TemporaryDirectory(prefix="sn") as name:
        async with tron_chain(tmp_path / "tron") as chain, trio.open_nursery() as nursery:
            club = Club(Path(name), nursery, len(NODES))
            home, file, people = club.homes[VOLUNTEER], tmp_path / "2.network", tmp_path / "people.csv"
            accounts = [*map(format_address, club.accounts)]
            await chain.give_trx(club.accounts[0])
            await club.start(0, chain)
            keys = ("--usdt", format_address(chain.usdt), "--signer", *accounts, "--compliance", accounts[0])
            await club.run(0, "payout", "setup", *keys, "--payroll", 2, "--suggest-nodes", chain.url, "--out", file)
            assert [item["code"] for item in (await club.run(0, "status"))["waiting"]] == ["revision.install"]
            early = await club.run(0, "payout", "prepare", 0, "--trx-price", PRICE, "--distribute", expected=USAGE)
            assert "network update" in early["error"]
            for at in NODES:
                await club.run(at, "network", "update", file)
                await club.start(at, chain._replace(url="") if at == VOLUNTEER else chain)
            await chain.give_trx(club.payouts.treasury)
            for member in club.homes:
                await poll_until(member.path, lambda reply: bool(reply["rewards"]), "rewards")

            await club.run(VOLUNTEER, "payout", "set-address", format_address(EXCHANGE), "--out", tmp_path / "address")
            payroll = await club.earn(chain, 50_000 * USDT)
            period, due = payroll["month"], club.due(payroll)[VOLUNTEER]
            assert (await club.payroll(0))["reference_fee"] == 6 * USDT
            rows = (await club.run(VOLUNTEER, "earnings"))["payouts"]
            assert [(row["due"], row["paid"]) for row in rows if row["month"] == period] == [(due, None)]
            assert (await club.run(VOLUNTEER, "wallet"))["usdt"] == 0
            await awaited("the period among those due", lambda: DUE_PERIODS.read(home.payrolls / "due"))
            await trio.to_thread.run_sync(ask, home.path, TREASURY_VIEW)
            shown = await trio.to_thread.run_sync(payouts_page, home)
            assert (shown["unknown"], shown["own"]["due"], shown["own"]["to"]) == ("", due, format_address(EXCHANGE))

            batch = tmp_path / "batch"
            fee = (await club.run(1, "payout", "prepare", period, "--trx-price", PRICE, "--out", batch))["fee"]
            people.write_text("".join(f"{account},passport 4711\n" for account in accounts))
            await club.run(0, "payout", "attest", batch, "--approved", people)
            for words in (("sign", batch, "--yes"), ("prepare", period, "--trx-price", PRICE, "--out", tmp_path / "b")):
                assert "own pay" in (await club.run(VOLUNTEER, "payout", *words, expected=USAGE))["error"]
            await club.run(0, "payout", "sign", batch, "--yes")

            # With its own TRON nodes, the same member signs, after reading the income again.
            await club.start(VOLUNTEER, chain)
            await club.run(VOLUNTEER, "payout", "sign", batch, "--yes")
            await club.start(VOLUNTEER, chain._replace(url=""))
            await club.run(0, "payout", "send", batch)
            assert await read_balance(chain.client, chain.usdt, EXCHANGE) == due - fee
            assert (await club.reported(VOLUNTEER, period))[period] == due - fee

            shown = await club.run(VOLUNTEER, "payroll", "show", period, "--csv", tmp_path / "payroll.csv")
            (tmp_path / "payroll.json").write_text(json.dumps(shown))
            program = [ROOT / ".venv/oracle/bin/python", "-I", write_program("payments.py", tmp_path), chain.url]
            routers = map(format_address, club.payouts.all_routers)
            audit = await trio.run_process([*program, tmp_path / "payroll.json", *routers], capture_stdout=True)
            assert f" USDT to {format_address(EXCHANGE)} in " in audit.stdout.decode()
            nursery.cancel_scope.cancel()


async def test_going_live_adopts_payroll_version_2_and_keeps_the_suggestion(tmp_path: Path) -> None:
    with tempfile.TemporaryDirectory(prefix="sn") as name:
        async with tron_chain(tmp_path / "tron") as chain, trio.open_nursery() as nursery:
            club, file = Club(Path(name), nursery, len(NODES)), tmp_path / "2.network"
            accounts = [*map(format_address, club.accounts)]
            await chain.give_trx(club.accounts[0])
            await club.start(0, chain)
            keys = ("--usdt", format_address(chain.usdt), "--signer", *accounts, "--compliance", accounts[0])
            await club.run(0, "payout", "setup", *keys, "--out", file)
            await club.run(0, "network", "update", file)
            await club.run(0, "payout", "suggest-nodes", chain.url, "--out", tmp_path / "suggested.network")
            token = format_address(await chain.faucet.usdt())
            await club.change("go-live", "--usdt", token, "--payroll", 2, periods_ahead=20)
            terms = load(club.homes[0].network)[1]
            assert [stage.payroll_version for stage in stages_of(terms)] == [1, 2]
            assert suggested_nodes(terms) == (chain.url,)
            nursery.cancel_scope.cancel()

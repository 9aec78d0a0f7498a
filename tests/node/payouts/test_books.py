"""The exports as an accountant uses them: one dated row per transfer, in exactly one of any consecutive ranges."""

import csv
import json
import random
from dataclasses import replace
from datetime import UTC, datetime
from decimal import Decimal
from io import StringIO
from itertools import pairwise
from pathlib import Path

import pytest
import trio

from consensus.records import pack, unpack
from consensus.rewards.revenue import USDT
from node.exits import UnavailableError, UsageError
from node.payouts.books.cashbook_page import CashbookPage
from node.payouts.books.earnings import PayoutBooks, earnings_rows
from node.payouts.books.income import TRANSFER
from node.payouts.payrolls.payroll import payment_id
from node.text.csv_files import DateRange
from node.tron.addresses import format_address
from tests.node.chain.branches import ME
from tests.node.network_spec.networks import PAYOUTS
from tests.node.payouts.payer import SIGNERS, FixedPayroll, paying, sending
from tests.node.payouts.payroll_shell import Shell, name_members
from tests.node.payouts.periods import BOUGHT, OTHER, TERMS, period_end
from tests.node.payouts.treasury_signers import EXCHANGE, HOLDER, OFFICE, TO, WORKER, close_period, signers_of
from tests.node.web.clients import served, signed_in

pytestmark = [pytest.mark.component, pytest.mark.usefixtures("in_tmp")]
STATEMENT = ("treasury", "statement")
SUMMARIES = ("opening", "closing", "balance")


@pytest.fixture
def shell(tmp_path, monkeypatch):
    """Return a node whose pay for period 1 arrives during period 2, among other transfers at seeded times."""
    shell, rng = Shell(tmp_path, monkeypatch), random.Random(1)
    shell.tron.payments = [
        (period_end(1) + 7_000, PAYOUTS.router, payment_id(TERMS.network, 1, ME), 58 * USDT),
        (period_end(2) + 9_000, PAYOUTS.router, payment_id(TERMS.network, 1, BOUGHT), 13 * USDT),
    ]
    times = rng.sample(range(period_end(0), period_end(3), 1_000), 50)
    shell.tron.others = [(time, OTHER, PAYOUTS.treasury, rng.randrange(1, 1_000)) for time in times]
    return shell


def export(shell, *words, code=0):
    file = Path("export.csv")
    file.unlink(missing_ok=True)
    assert shell.run(*words, "--csv", str(file))[0] == code
    return list(csv.DictReader(StringIO(file.read_text())))


def entries(rows):
    return [row for row in rows if row["kind"] not in SUMMARIES]


def total(rows, column):
    return sum(Decimal(row[column] or 0) for row in rows)


def due_to(shell, account):
    return total(
        [row for row in export(shell, "payroll", "show", "1") if row["account"][2:] == account.hex()], "usdt_due"
    )


def second(ms):
    return f"{datetime.fromtimestamp(ms // 1000, UTC):%Y-%m-%d %H:%M:%S}"


def consecutive_ranges(shell, seed):
    """Return the options of ranges that cover all time, and that are cut at transfers, period ends and anywhere."""
    rng = random.Random(seed)
    cuts = {rng.choice(shell.tron.payments)[0], rng.choice(shell.tron.others)[0], period_end(rng.randrange(4))}
    cuts |= {*rng.sample(range(period_end(-1), period_end(5), 1_000), 3)}
    return [
        [*(("--since", second(since)) if since else ()), *(("--until", second(until - 1)) if until else ())]
        for since, until in pairwise([0, *sorted(cuts), 0])
    ]


@pytest.mark.parametrize("seed", range(4))
def test_consecutive_ranges_contain_each_row_once_and_carry_the_balances_on(shell, seed):
    ranges = consecutive_ranges(shell, seed)
    parts = [export(shell, *STATEMENT, *options) for options in ranges]
    assert [row for part in parts for row in entries(part)] == entries(export(shell, *STATEMENT))
    balance = Decimal(7)
    for part in parts:
        opening, closing = (next(row for row in part if row["kind"] == kind) for kind in SUMMARIES[:2])
        assert Decimal(opening["usdt"]) == balance
        for row in entries(part):
            balance += Decimal(row["usdt"])
            assert Decimal(row["balance"]) == balance
        assert Decimal(closing["usdt"]) == total([row for row in part if row["kind"] == "balance"], "usdt") == balance
    assert balance * USDT == shell.tron.balance(PAYOUTS.treasury, shell.tron.now)

    earned = [row for options in ranges for row in export(shell, "earnings", *options)]
    assert sorted(map(str, earned)) == sorted(map(str, export(shell, "earnings")))
    assert [row["usdt_paid"] for row in earned if row["kind"] == "payment"] == ["58.000000", "13.000000"]


def test_pay_belongs_to_the_date_on_which_it_arrived(shell):
    after_the_period = "--since", second(period_end(1) + 1_000), "--until", second(period_end(1) + 8_000)
    (row,) = export(shell, "earnings", *after_the_period, "--time-zone", "UTC")
    assert (row["payroll"], Decimal(row["usdt_fees"]), row["usdt_paid"]) == ("1", due_to(shell, ME) - 58, "58.000000")
    assert (row["counterparty"], row["paid_to"]) == (format_address(PAYOUTS.treasury), format_address(ME))
    listed = json.loads(shell.run("earnings", *after_the_period, as_json=True)[1])["payouts"]
    assert [payout["paid"] for payout in listed] == [58 * USDT]
    hawaii = export(shell, "earnings", "--until", "2027-01-14", "--time-zone", "UTC-10")
    assert {(row["date"], row["time"][:10]) for row in hawaii} == {("2027-01-14", "2027-01-15")}
    with pytest.raises(UsageError, match="swap the dates"):
        shell.run(*STATEMENT, "--since", "2027-02", "--until", "2027-01")


def test_carried_amounts_and_parts_are_counted_once():
    def payout(period, due, rolls_on):
        return {
            "month": period,
            "ends": period * 1_000,
            "account": "11" * 20,
            "due": due,
            "rolls_on": rolls_on,
            "id": str(period),
        }

    def transfer(period, time, amount, is_part):
        return {"id": str(period), "time": time, "amount": amount, "is_part": is_part, "txid": "ab", "to": None}

    payouts = [payout(1, 4, True), payout(2, 9, True), payout(3, 30, False), payout(4, 900, False), payout(5, 2, True)]
    transfers = [transfer(3, 3_500, 27, False), transfer(4, 4_100, 400, True), transfer(4, 5_100, 400, True)]
    rows = list(earnings_rows([], PayoutBooks(payouts, {"payer": "22" * 20, "payments": transfers}), DateRange(), 0))
    columns = ("usdt_earned", "usdt_due", "usdt_fees", "usdt_paid")
    assert [sum(Decimal(row.get(column, 0)) for row in rows) * USDT for column in columns] == [932, 932, 3, 827]
    assert [Decimal(row["usdt_balance"]) * USDT for row in rows] == [4, 9, 30, 0, 900, 500, 502, 102]


def test_a_cashbook_with_only_sums_is_itemised_or_says_that_it_cannot_be(shell, monkeypatch, capsys):
    whole = export(shell, *STATEMENT)
    for file in shell.home.payrolls.glob("cashbook/*/*.page"):
        page = unpack(CashbookPage, file.read_bytes())
        undated = tuple(replace(transfer, time=0) for transfer in page.transfers)
        file.write_bytes(pack(replace(page, transfers=undated, receipts=())))

    async def pruned(number):
        if number < shell.tron.now:
            raise UnavailableError("pruned")
        return await type(shell.tron).block(shell.tron, number)

    with monkeypatch.context() as patch:
        patch.setattr(shell.tron, "block", pruned)
        patch.setattr(shell.tron, "unindexed", range(period_end(0), period_end(3) - 20_000))
        rows = export(shell, *STATEMENT)
        assert "did not give all payers and times of payout period 1" in capsys.readouterr().err
        assert all("dated at the period's end" in row["remark"] for row in entries(rows) if row["kind"] != "split")
        assert [(row["month"], row["txid"]) for row in rows if row["kind"] == "income"] == [(at, "") for at in "123"]
        assert (total(entries(rows), "usdt"), rows[-4:]) == (total(entries(whole), "usdt"), whole[-4:])
        export(shell, *STATEMENT, "--since", second(period_end(1)))
        export(shell, *STATEMENT, "--since", second(period_end(1) + 5_000), code=1)
    assert export(shell, *STATEMENT) == whole
    monkeypatch.setattr(shell.tron, "block", pruned)
    assert export(shell, *STATEMENT) == whole, "the times are stored"


def test_members_are_named_and_dust_is_not_worth_reclaiming(shell):
    name_members(shell.home, {OTHER: "Bob", BOUGHT: "Ann"})
    shell.tron.others.append((period_end(2), PAYOUTS.treasury, PAYOUTS.router, 1_001))
    rows = export(shell, *STATEMENT)
    paid = [(row["member"], row["account"], row["counterparty"], row["fee"]) for row in rows if row["payroll"]]
    assert paid[1] == ("Ann", format_address(BOUGHT), format_address(ME), str(due_to(shell, BOUGHT) - 13))
    said = shell.run(*STATEMENT)[1]
    assert f"Ann ({format_address(BOUGHT)}) at {format_address(ME)} in " in said
    assert f"Bob ({format_address(OTHER)}) in " in said
    assert "16 earlier receipts and payouts are not shown" in said
    assert "treasury reclaim" not in said
    assert {row["member"] for row in export(shell, "payroll", "show", "1")} == {"Ann", "Bob", ""}
    assert any(
        line.startswith(format_address(OTHER)) and line.endswith("Bob")
        for line in shell.run("payroll", "show", "1")[1].splitlines()
    )


def test_requests_are_listed_with_their_members(shell, monkeypatch):
    name_members(shell.home, {OTHER: "Bob"})
    requests = [{"account": format_address(account), "to": None, "fee_share": 9} for account in (OTHER, BOUGHT)]
    monkeypatch.setattr("node.commands.money.payout_requests.ask", lambda *_: {"month": 1, "requests": requests})
    assert [line.split()[-1] for line in shell.run("payout", "requests", "1")[1].splitlines()] == ["member", "Bob", "%"]


async def test_the_web_ui_downloads_the_same_rows_in_the_readers_locale(shell, tmp_path, monkeypatch):
    monkeypatch.setattr("node.web.payout_pages.earnings.current_payouts", lambda _terms: PAYOUTS)
    expected = await trio.to_thread.run_sync(export, shell, "earnings", "--locale", "de", "--time-zone", "local")
    async with served(tmp_path) as (client, accounts, _):
        await signed_in(client, accounts, "operator")
        german = {"accept-language": "de"}
        assert (await client.get("/earnings/export.csv?from=&to=", headers=german)).content == Path(
            "export.csv"
        ).read_bytes()
        assert len(expected) > 1 == len((await client.get("/earnings/export.csv?to=2026-12-31")).text.splitlines())
        assert (await client.get("/earnings/export.csv?from=2027-02-01&to=2027-01-01")).status_code == 400
        monkeypatch.setattr(shell.closing, "_tron", None)
        assert (await client.get("/earnings/export.csv")).status_code == 503, "an incomplete file is not offered"


async def test_the_statement_agrees_with_the_sandbox_to_the_millionth(tmp_path, capfd):
    async with paying(tmp_path / "tron", payment_cap=1_000 * USDT) as stage:
        payouts, box = stage.payouts, stage.box
        async with signers_of(stage, payouts, await close_period(stage), capfd) as nodes:
            name_members(nodes.homes[0], {HOLDER: "Hanna", WORKER: "Walter"})
            await nodes.execute("pay", "0", format_address(HOLDER))
            batch = stage.attested(await stage.prepare(FixedPayroll(people=(HOLDER, WORKER), workers=[WORKER])))
            async with sending(stage.tron, stage.store, payouts, tmp_path / "sent") as post:
                await post.send(stage.signed(batch, *SIGNERS[:2]))
            await stage.faucet.pay(payouts.usdt, payouts.treasury, 12_345_678)
            await stage.faucet.pay(payouts.usdt, payouts.router, 1_001)
            await nodes.execute("move", "taxes", "100.000001", *TO)
            await nodes.run(0, "statement", "--csv", "books.csv")

        async def rpc(method, *params):
            return (await box.ask("jsonrpc", jsonrpc="2.0", id=1, method=method, params=params))["result"]

        own, expected = payouts.own_addresses, []
        wanted = {"address": f"0x{payouts.usdt.hex()}", "topics": [f"0x{TRANSFER.hex()}"], "fromBlock": "0x1"}
        for log in await rpc("eth_getLogs", wanted):
            sender, to = (bytes.fromhex(topic[-40:]) for topic in log["topics"][1:])
            if sender in own or to in own:
                block = await box.ask("wallet/getblockbynum", num=int(log["blockNumber"], 16))
                time = second(block["block_header"]["raw_data"]["timestamp"]).replace(" ", "T") + "Z"
                amount = int(log["data"], 16) * ((to in own) - (sender in own))
                expected.append(
                    (time, log["transactionHash"][2:], format_address(to if sender in own else sender), amount)
                )
        held = sum([await stage.has(account) for account in own])
    rows = [row for row in csv.DictReader(StringIO(Path("books.csv").read_text())) if row["txid"]]
    assert [(row["time"], row["txid"], row["counterparty"], Decimal(row["usdt"]) * USDT) for row in rows] == expected
    assert Decimal(rows[-1]["balance"]) * USDT == held
    outgoing = [
        (row["member"], row["counterparty"], Decimal(row["fee"]) * USDT) for row in rows if row["usdt"][0] == "-"
    ]
    assert batch.fee > 0
    assert outgoing == [
        ("Hanna", format_address(EXCHANGE), 0),
        ("Walter", format_address(WORKER), batch.fee),
        ("", format_address(OFFICE), 0),
    ]

"""Whole paydays after a change of the payouts, with three daemons, the command line and TRON sandboxes."""

from pathlib import Path

import pytest

from consensus.rewards.revenue import USDT
from node.exits import NO, USAGE
from node.testbed.payout_demo import PRICE
from node.tron.addresses import format_address
from node.tron.reader import read_balance
from tests.node.payouts.payer import PEOPLE
from tests.system.homes import poll_until
from tests.system.paying_club import running_club, tron_chain

pytestmark = [pytest.mark.system, pytest.mark.wall_clock, pytest.mark.long, pytest.mark.timeout(1200)]
NODES = range(3)
EXCHANGE = PEOPLE[0]


async def test_payday_after_going_live_owes_nothing_from_the_rehearsal(tmp_path: Path) -> None:
    async with tron_chain(tmp_path / "old") as old, tron_chain(tmp_path / "new") as new, running_club(old) as club:
        # The rehearsal leaves a paid account, an unsent batch, carried-over amounts, a vault and a payout address.
        rehearsal = club.payouts
        await club.run(1, "payout", "set-address", format_address(EXCHANGE), "--out", club.folder / "address")
        test = await club.earn(old, 5_000 * USDT)
        _, fee = await club.approve(test["month"], "sent", "--skip", format_address(club.accounts[2]))
        await club.run(0, "payout", "send")
        paid = [club.due(test)[0] - fee, 0, 0]
        assert await club.balances(old, rehearsal) == paid
        assert await read_balance(old.client, rehearsal.usdt, EXCHANGE) == club.due(test)[1] - fee
        unsent, _ = await club.approve(test["month"], "unsent")
        assert (await club.earn(old, 20 * USDT))["rolled"] == len(NODES)

        await new.give_trx(club.accounts[0])
        await club.start(0, new)
        # Deploying the contracts can outlast one of these short periods, and a period that has begun is refused.
        first = await club.change("go-live", "--usdt", format_address(new.usdt), periods_ahead=5)
        live = club.payouts
        await new.give_trx(live.treasury)
        await club.install(1)
        await club.wait_for(first)
        await club.start(1, new)  # the author's node has to switch without a restart

        # Node 2 learns of the switch late, after it has closed a period of the new books with the old ones.
        await poll_until(club.homes[2].path, lambda reply: reply["month"] >= first, "payroll")
        await club.install(2)
        await club.start(2, new)

        payroll = await club.earn(new, 1_000 * USDT)
        assert (payroll["shared"], payroll["vault_after"], payroll["rolled"]) == (400 * USDT, 400 * USDT, 0)
        assert sum(club.due(payroll)) + payroll["dust"] == 400 * USDT
        for at in NODES:
            status = await club.run(at, "status")
            assert (status["payouts_unsigned"], status["payouts_unattested"], status["payout_problems"]) == ([], [], [])
        lapsed = ("payout", "prepare", test["month"], "--trx-price", PRICE, "--out", club.folder / "lapsed.batch")
        for words in (lapsed, ("payout", "sign", unsent, "--yes"), ("payout", "send", unsent)):
            assert "has lapsed" in (await club.run(0, *words, expected=USAGE))["error"]

        batch, fee = await club.approve(payroll["month"], "live")
        await club.run(0, "payout", "send")
        received = [due - fee for due in club.due(payroll)]
        assert await club.balances(new, live) == received
        await club.check_paid_once(new, payroll["month"], batch)
        assert await club.balances(old, rehearsal) == paid
        for at in NODES:
            assert await club.reported(at, payroll["month"]) == {payroll["month"]: received[at]}
            books = await club.run(at, "treasury", "statement")
            assert sum(books["closing"].values()) == 1_000 * USDT - sum(received)


async def test_version_2_carries_a_small_amount_over_and_pays_it_later(tmp_path: Path) -> None:
    async with tron_chain(tmp_path / "tron") as chain, running_club(chain) as club:
        first = await club.change("upgrade", "--reference-fee", "10")
        for at in NODES[1:]:
            await club.install(at)
        await club.wait_for(first)

        # Version 1 would pay from 10 USDT. At the default fee share, this fee requires 200.
        small = await club.earn(chain, 400 * USDT)
        assert (small["reference_fee"], small["paid"], small["rolled"]) == (10 * USDT, 0, len(NODES))
        early = ("payout", "prepare", small["month"], "--trx-price", PRICE, "--out", club.folder / "early.batch")
        assert "every amount is carried over" in (await club.run(1, *early, expected=NO))["error"]

        # One holder raises its fee share, and collects its amount in a period without income.
        eager = max(NODES, key=club.due(small).__getitem__)
        period = club.period
        await club.run(eager, "payout", "set-fee-share", 100)
        await poll_until(club.homes[eager].path, lambda own: not own["pending"], "payout_requests")
        for candidate in range(period, club.period + 1):
            if (raised := await club.payroll(candidate))["paid"]:
                break
        assert (raised["income"], raised["paid"], raised["rolled"]) == (0, 1, len(NODES) - 1)
        assert sum(club.due(raised)) + raised["dust"] == small["shared"]
        batch, fee = await club.approve(raised["month"], "raised")
        await club.run(0, "payout", "send")
        collected = [due - fee if at == eager else 0 for at, due in enumerate(club.due(raised))]
        assert await club.balances(chain, club.payouts) == collected
        await club.check_paid_once(chain, raised["month"], batch)

        # The others are paid once a new income lifts them above the minimum.
        large = await club.earn(chain, 20_000 * USDT)
        assert (large["paid"], large["rolled"]) == (len(NODES), 0)
        carried = club.due(await club.payroll(large["month"] - 1))
        if large["month"] - 1 == raised["month"]:
            carried[eager] = 0
        lucid = {row["account"]: int(row["lucid"]) for row in large["accounts"]}
        shares = [large["shared"] * lucid[account.hex()] // sum(lucid.values()) for account in club.accounts]
        assert club.due(large) == [old + new for old, new in zip(carried, shares, strict=True)]
        assert raised["due"] + large["due"] + large["dust"] == (400 + 20_000) * USDT * 40 // 100

        batch, fee = await club.approve(large["month"], "later")
        await club.run(0, "payout", "send")
        received = [before + due - fee for before, due in zip(collected, club.due(large), strict=True)]
        assert await club.balances(chain, club.payouts) == received
        await club.check_paid_once(chain, large["month"], batch)
        assert "every amount is carried over" in (await club.run(1, *early, expected=NO))["error"]
        for at in NODES:
            assert sum((await club.reported(at, large["month"])).values()) == received[at]
            books = await club.run(at, "treasury", "statement")
            assert sum(books["closing"].values()) == 20_400 * USDT - sum(received)

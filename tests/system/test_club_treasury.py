"""Four members run their treasury by doing only what `status` and their home pages tell them."""

import csv
import shlex
from decimal import Decimal
from html import unescape
from pathlib import Path

import httpx
import pytest
import trio

from consensus.rewards.revenue import USDT
from node.exits import NO
from node.testbed.payout_demo import PRICE
from node.tron.addresses import format_address
from node.tron.reader import read_balance
from node.web.accounts import Accounts
from node.web.app import make_app
from tests.node.payouts.payer import PEOPLE
from tests.node.web.clients import csrf_of, new_code
from tests.system.homes import poll_until
from tests.system.paying_club import running_club, tron_chain

pytestmark = [pytest.mark.system, pytest.mark.wall_clock, pytest.mark.long, pytest.mark.timeout(2400)]
ANN, BOB, CAROL, DAVE = MEMBERS = range(4)
NAMES = "Ann", "Bob", "Carol", "Dave"
WALLET = PEOPLE[0]


async def told(club, member, code):
    """Wait until a member's `status` has an entry, and return it."""
    await poll_until(club.homes[member].path, lambda reply: code in codes(reply), "waiting", 600)
    return next(item for item in (await club.run(member, "status"))["waiting"] if item["code"] == code)


async def no_longer_told(club, member, *ended):
    await poll_until(club.homes[member].path, lambda reply: not codes(reply) & {*ended}, "waiting", 600)


def codes(reply):
    return {item["code"] for item in reply["waiting"]}


async def follow(club, member, command, *options, expected=0, **placeholders):
    words = [placeholders.get(word, word) for word in shlex.split(command.removeprefix("lucid-node "))]
    return await club.run(member, *words, *options, expected=expected)


async def press_button(home, page, action, **fields):
    """Go from the home page to a page that it links to, and submit a form there. Return both texts."""
    secret = Accounts(home.web).add("member", "operator", b"correct horse")
    transport = httpx.ASGITransport(make_app(home))
    async with httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1:8080", timeout=None) as client:
        await client.post(
            "/login", data={"name": "member", "passphrase": "correct horse", "code": new_code(home, secret)}
        )
        waiting = (await client.get("/")).text.partition('<section id="waiting">')[2].partition("</section>")[0]
        assert f'href="{page}"' in waiting
        shown = await client.get(page)
        assert f'action="{action}"' in shown.text
        assert (await client.post(action, data={"csrf": csrf_of(shown)} | fields)).status_code == 303
    return unescape(waiting), unescape(shown.text)


async def replace_bob_with_dave(club):
    successors = [format_address(club.accounts[member]) for member in (ANN, CAROL, DAVE)]
    for home in club.homes:
        await poll_until(home.path, lambda overview: overview["may_vote"], "governance")
    async with trio.open_nursery() as nursery:  # these commands wait for finality, and voting does not
        nursery.start_soon(club.run, BOB, "governance", "propose", "signers", *successors)
        vote = await told(club, CAROL, "proposal.vote")
        assert "make Ann, this node, Dave the payout signers" in vote["message"]
        nursery.start_soon(lambda: follow(club, CAROL, vote["command"], **{"for|against|abstain": "for"}))
        await told(club, DAVE, "proposal.vote")
        ballot = {"proposal": vote["subject"], "support": "for"}
        waiting, page = await press_button(club.homes[DAVE], "/governance", "/governance", **ballot)
        assert "A proposal waits for your vote" in waiting
        assert f"Bob ({format_address(club.accounts[BOB])})" in page
        await no_longer_told(club, DAVE, "proposal.vote")
    await told(club, ANN, "proposal.execute")
    await press_button(club.homes[ANN], "/governance", "/governance/execute", proposal=vote["subject"])

    assert "this node (T" in (await told(club, DAVE, "signers.pending"))["message"]
    await follow(club, CAROL, (await told(club, CAROL, "signers.change"))["command"], expected=NO)
    await follow(club, CAROL, (await told(club, CAROL, "signatures.missing"))["command"], "--yes")
    assert "give it to Ann" in (await told(club, CAROL, "signatures.missing"))["message"]
    assert (
        "TRON does not accept" in (await club.run(DAVE, "wallet", "sign", "change.json", "--yes", expected=NO))["error"]
    )
    await club.run(ANN, "wallet", "sign", "change.json", "--yes")
    await follow(club, ANN, (await told(club, ANN, "signatures.missing"))["command"])
    for member in MEMBERS:
        await no_longer_told(club, member, "signers.change", "signers.pending", "signatures.missing")


async def pay_the_period(club):
    await follow(club, DAVE, (await told(club, DAVE, "payouts.due"))["command"], PRICE=PRICE)
    attest = await told(club, CAROL, "payouts.unattested")
    Path("people.csv").write_text("".join(f"{format_address(account)},passport 4711\n" for account in club.accounts))
    await follow(club, CAROL, attest["command"], FILE="people.csv")
    await follow(club, DAVE, (await told(club, DAVE, "payouts.unsigned"))["command"], "--yes")
    assert "payouts.unsigned" not in codes(await club.run(DAVE, "status"))
    await poll_until(club.homes[ANN].path, lambda reply: "has 1 of 2" in str(reply), "waiting")
    sent = (await follow(club, ANN, (await told(club, ANN, "payouts.unsigned"))["command"], "--yes"))["sent"]
    for member in MEMBERS:
        await no_longer_told(club, member, "payouts.due", "payouts.unsigned", "payouts.unsent")
    return [transaction for transaction in sent["transactions"] if transaction["account"]]


async def test_members_replace_a_signer_pay_a_period_and_one_leaves_with_all_their_money(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    async with tron_chain(tmp_path / "tron") as chain, running_club(chain, 4, "--payroll", "2") as club:
        nodes = [(await club.run(member, "status"))["node"] for member in MEMBERS]
        for member in MEMBERS:
            for other in MEMBERS:
                await club.run(member, "name", nodes[other], NAMES[other])
        await replace_bob_with_dave(club)
        await club.earn(chain, 20_000 * USDT)
        payments = await pay_the_period(club)
        received = await club.balances(chain, club.payouts)
        assert sorted(payment["amount"] for payment in payments) == sorted(filter(None, received))

        await chain.give_trx(club.accounts[BOB])
        stakes = (await club.run(BOB, "leave", "--no-wait", expected=NO))["key_stakes"]
        at_risk = [stake for stake in stakes if stake["is_at_risk"]]
        assert [stake["subject"].split()[0] for stake in at_risk] == ["usdt", "trx"]
        assert (await told(club, BOB, "leaving.key_in_use"))["command"].endswith(at_risk[0]["command"])
        for stake in at_risk:
            await follow(club, BOB, stake["command"], "--yes", ADDRESS=format_address(WALLET))
        left = await club.run(BOB, "leave")
        assert [stake["subject"] for stake in left["key_stakes"]] == ["lucid"]
        assert await read_balance(chain.client, chain.usdt, WALLET) == received[BOB] > 0

        await club.run(CAROL, "treasury", "statement", "--csv", "books.csv")
        rows = [*csv.DictReader(Path("books.csv").read_text().splitlines())]
        paid = {row["txid"]: -Decimal(row["usdt"]) * USDT for row in rows if row["kind"] == "payouts"}
        assert paid == {payment["txid"]: payment["amount"] for payment in payments}
        assert {row["member"] for row in rows if row["kind"] == "payouts"} == {"Ann", "Bob", "Carol", "Dave"}
        held = [await read_balance(chain.client, chain.usdt, account) for account in club.payouts.own_addresses]
        assert [Decimal(row["usdt"]) * USDT for row in rows if row["kind"] == "closing"] == [sum(held)]

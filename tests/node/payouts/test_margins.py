"""What a transaction will cost, and what became of it, on a chain that behaves as java-tron did."""

import re
from decimal import Decimal
from pathlib import Path

import pytest
import trio

from consensus.rewards.revenue import USDT
from node.ethereum.secp256k1 import address_of, sign_digest
from node.exits import UnavailableError
from node.payouts.batches.batch_api import PayoutPauseApi
from node.payouts.tron_account_api import TronAccountApi
from node.testbed.faucet import Faucet
from node.text.amounts import TRX
from node.tron import routers
from node.tron.addresses import format_address
from node.tron.reader import read_balance
from node.tron.responses import Whereabouts
from node.tron.transactions import (
    ContractCall,
    Delegate,
    FreezeTrx,
    SignedTransaction,
    Staked,
    TrxTransfer,
    draft,
    txid,
)
from node.wallet.describe_transaction import describe_transaction
from tests.node.control.declared import checked_call, control_of
from tests.node.payouts.local_network import chain_with_payouts, local_node
from tests.node.payouts.payer import AUTHOR

pytestmark = pytest.mark.component
SECRET, THEIRS = b"\x21" * 32, b"\x22" * 32
ME, PAYEE = address_of(SECRET), address_of(THEIRS)
TRANSFER = "transfer(address,uint256)"
WITHDRAWAL = {"do": "withdraw", "amount": USDT, "to": format_address(PAYEE)}


@pytest.fixture
async def node(tmp_path):
    chain, payouts = await chain_with_payouts(tmp_path / "blocks")
    chain.box.set_factor(payouts.usdt, 34_000)
    async with local_node(chain) as node:
        await node.faucet.fund(ME, 1, payouts.usdt, 10 * USDT)
        node.payouts = payouts
        control = control_of(TronAccountApi(node.tron, node.outbox, payouts, {ME: SECRET}))
        node.order = lambda **arguments: checked_call(control, "tron_order", arguments)
        yield node


async def give_what_is_required(node):
    with pytest.raises(UnavailableError, match="including a reserve") as refusal:
        await node.order(look=True, **WITHDRAWAL)
    required = int(Decimal(re.search(r"([\d.]+) TRX", str(refusal.value))[1]) * TRX)
    await node.faucet.execute(TrxTransfer(node.faucet.address, ME, required - 1))
    return (await node.order(look=True, **WITHDRAWAL))["sun"]


async def test_withdrawal_with_a_fractional_stake_costs_what_was_quoted(node, autojump_clock):
    await node.faucet.execute(FreezeTrx(node.faucet.address, 100_000 * TRX, Staked.ENERGY))
    await node.faucet.execute(Delegate(node.faucet.address, Staked.ENERGY, 5_000_900_000, ME))
    quoted = await give_what_is_required(node)
    assert (await node.order(name="a", most=quoted, **WITHDRAWAL))["sun"] == quoted


async def test_withdrawal_succeeds_if_the_recipient_empties_its_account_first(node, autojump_clock):
    usdt = node.payouts.usdt
    await node.faucet.fund(PAYEE, 100 * TRX, usdt, 5)
    quoted = await give_what_is_required(node)
    newest = await node.tron.newest()
    sweep = ContractCall(PAYEE, usdt, routers.call(TRANSFER, node.faucet.address, 5))
    raw = draft(sweep, newest.ref, newest.time, newest.time + 600_000, 100 * TRX)

    async def sweep_first(signed):
        await node.tron.send(SignedTransaction(raw, (sign_digest(THEIRS, txid(raw)),)))

    node.outbox.objection = sweep_first
    assert (await node.order(name="a", most=quoted, **WITHDRAWAL))["sun"] > 1.9 * quoted
    assert await read_balance(node.tron, usdt, PAYEE) == USDT


async def test_fee_that_a_lite_node_does_not_report_is_not_called_zero(node, autojump_clock):
    await node.faucet.fund(ME, 100 * TRX, None, 0)
    node.chain.front.change({"history_queries": False})
    assert (await node.order(name="a", most=10**9, **WITHDRAWAL))["fee_unknown"]
    node.chain.box.set_speed(0)
    with pytest.raises(UnavailableError, match="may have cost a fee, which the TRON nodes do not report"):
        await node.order(name="b", most=10**9, **WITHDRAWAL)


async def test_pauser_without_enough_trx_burns_none(node, autojump_clock):
    async with local_node(node.chain) as other:
        author = Faucet(other.tron, other.outbox, AUTHOR)
        await author.execute(TrxTransfer(author.address, ME, node.chain.sun(author.address) - 300_000))
    before = node.chain.sun(author.address)
    control = control_of(PayoutPauseApi(node.payouts, node.tron, node.outbox, {author.address: AUTHOR}))
    with pytest.raises(UnavailableError, match=rf"send \d TRX to {format_address(author.address)} first"):
        await checked_call(control, "pause_payouts", {"pause": True})
    assert node.chain.sun(author.address) == before


async def test_taking_back_from_the_wrong_account_fails_at_once(node, autojump_clock):
    await node.faucet.fund(ME, 100 * TRX, None, 0)
    await node.order(do="stake", amount=10 * TRX, name="a", most=TRX)
    await node.order(do="lend", amount=TRX, to=format_address(node.faucet.address), name="b", most=TRX)
    with trio.fail_after(10), pytest.raises(UnavailableError, match=r"does not exist.*the account that you lent"):
        await node.order(do="take_back", amount=TRX, to=format_address(PAYEE), name="c", most=TRX)


@pytest.mark.parametrize("has_jsonrpc", [True, False])
async def test_pending_transaction_is_not_included(node, autojump_clock, has_jsonrpc):
    if not has_jsonrpc:
        node.chain.hook = lambda number: node.chain.requests[number - 1].startswith("eth_")
    newest = await node.tron.newest()
    raw = draft(TrxTransfer(address_of(AUTHOR), ME, 1), newest.ref, newest.time, newest.time + 600_000)
    asked, places = [(txid(raw), newest.time + 600_000)], []
    node.chain.box.is_held = True
    places += await node.tron.locate(asked)
    await node.tron.send(SignedTransaction(raw, (sign_digest(AUTHOR, txid(raw)),)))
    places += await node.tron.locate(asked)
    assert [(one.whereabouts, one.is_included) for one in places] == [
        (Whereabouts.UNSEEN, False),
        (Whereabouts.POOL, False),
    ]
    node.chain.box.is_held = False
    node.chain.box.mine()
    assert (await node.tron.locate(asked))[0].is_included


async def test_doctor_makes_every_request_that_the_manual_requires_and_spends_nothing(node, autojump_clock):
    table = (Path(__file__).parents[3] / "docs/reference/payouts.md").read_text().partition("### Requirements")[2]
    required = set(re.findall(r"`(get\w+|eth_\w+|broadcast\w+|trigger\w+)`", table.partition("\n### ")[0]))
    assert len(required) > 10
    chain = node.chain
    chain.requests.clear()
    sent = len(chain.box.locations)
    for token in (node.payouts.usdt, None):
        assert await node.tron.check(None, token) == []
        assert {"wallet/triggerconstantcontract", "walletsolidity/triggerconstantcontract"} <= {*chain.requests}
    chain.front.change({"history_queries": False})  # the other pair of requests for an outcome
    assert await node.tron.check() == []
    assert required - {request.rpartition("/")[2] for request in chain.requests} == set()
    assert (len(chain.box.locations), chain.box.pool) == (sent, {})
    for settings in ({"disabled": "getaccount"}, {"disabled": "broadcasthex"}, {"disabled": "", "has_peers": False}):
        chain.front.change(settings)
        assert [problem.requirement for problem in await node.tron.check()] == ["sending"]


async def test_recipient_with_the_prefix_41_is_described(node, autojump_clock):
    data, newest = bytearray(routers.call(TRANSFER, PAYEE, 5)), await node.tron.newest()

    def describe(prefix):
        data[15] = prefix
        return describe_transaction(draft(ContractCall(ME, ME, bytes(data)), newest.ref, 1, 2), {}).does

    assert describe(0x41) == describe(0)
    assert "unknown function" in describe(0x42)

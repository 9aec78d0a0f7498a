"""Every flow that sends keeps its result and cost if a response is lost, or the node restarts, at any request.

The chain's order of checks is java-tron's, so a resent transaction can be refused although it has taken effect.
"""

from functools import partial
from random import Random

import pytest
import trio

from consensus.ids import Millis
from consensus.rewards.revenue import USDT
from node.ethereum.secp256k1 import address_of, sign_digest
from node.payouts.batches.batch_api import PayoutPauseApi
from node.payouts.batches.disburse import PayoutSender
from node.payouts.batches.preflight import BatchChecker
from node.payouts.books.statement_api import TreasuryBooks
from node.payouts.multisig.order_api import TreasuryOrderApi
from node.payouts.multisig.order_plans import OrderPlanner
from node.payouts.multisig.treasury_api import TreasuryApi
from node.payouts.payrolls.payroll import PeriodSpan
from node.payouts.tron_account_api import TronAccountApi
from node.runtime.log import EventLog
from node.testbed.doubles.memory_store import MemoryStore
from node.tron.addresses import format_address
from node.tron.outbox import OPEN
from node.tron.transactions import txid
from tests.node.control.declared import checked_call, control_of
from tests.node.payouts.local_network import CAPS, chain_with_payouts, chain_with_token, local_node
from tests.node.payouts.payer import AUTHOR, NETWORK, PEOPLE, SIGNERS, FixedPayroll, PayingNetwork
from tests.node.payouts.treasury_signers import OnePeriod

pytestmark = pytest.mark.component
ME = address_of(AUTHOR)
SAMPLED = 3


async def constant(value):
    return value


def signatures(raw):
    return [sign_digest(key, txid(bytes.fromhex(raw))).hex() for key in SIGNERS[:2]]


# Each flow prepares what people would do beforehand, and returns the command, which may be run more than once.


async def setting_up(_node, usdt, _folder):
    async def command(node, _folder):
        assert (await node.tron.account(ME)).sun >= await node.setup().costs(), "it asks for TRX that it has had"
        return (await node.found(usdt)).signers

    return command


async def migrating(node, payouts, _folder):
    await node.faucet.fund(ME, 1_000_000_000, None, 0)

    async def command(node, _folder):
        return len(await node.setup().replace_routers(payouts, ME, ME, CAPS))

    return command


async def pausing(_node, payouts, _folder):
    async def command(node, _folder):
        control = control_of(PayoutPauseApi(payouts, node.tron, node.outbox, {ME: AUTHOR}))
        return (await checked_call(control, "pause_payouts", {"pause": True}))["paused"]

    return command


async def withdrawing(_node, payouts, _folder):
    async def command(node, _folder):
        control = control_of(TronAccountApi(node.tron, node.outbox, payouts, {ME: AUTHOR}))
        order = {"do": "withdraw", "amount": USDT, "to": format_address(PEOPLE[0]), "name": "once", "most": 10**8}
        return (await checked_call(control, "tron_order", order))["sun"]

    return command


async def changing_signers(node, payouts, _folder):
    def control(node):
        return control_of(TreasuryApi(payouts, node.tron, node.outbox, partial(constant, payouts.signers)))

    keys = [format_address(payouts.signers[2]), format_address(ME)]
    raw = (await checked_call(control(node), "treasury_signers", {"replace": keys}))["raw"]

    async def command(node, _folder):
        asked = {"raw": raw, "signatures": signatures(raw), "emergency": True}
        return (await checked_call(control(node), "send_signed", asked))["fee"]

    return command


async def ordering(node, payouts, folder):
    span = PeriodSpan(0, (await node.tron.block(1)).time, Millis((await node.tron.newest()).time + 1))
    await trio.sleep(9)

    def control(node, folder):
        payrolls = OnePeriod(payouts, node.tron, folder, span)
        tools = {"payroll": payrolls.closed, "address_of": constant, "check_routers": partial(constant, None)}
        planner = OrderPlanner(NETWORK, payouts, node.tron, books=TreasuryBooks(payrolls).final, keys={}, **tools)
        signers = partial(constant, payouts.signers)
        return control_of(TreasuryOrderApi(payouts, planner, node.tron, node.outbox, signers))

    request = {"action": "move", "purpose": "taxes", "amount": USDT, "to": format_address(PEOPLE[0])}
    order = (await checked_call(control(node, folder), "prepare_treasury_order", request))["order"]
    for transaction in order["transactions"]:
        transaction["signature"] = signatures(transaction["raw_data_hex"])

    async def command(node, folder):
        return (await checked_call(control(node, folder), "send_treasury_order", order))["txids"]

    return command


async def paying(node, payouts, _folder):
    network = PayingNetwork(None, node.tron, None, payouts, node.faucet)
    file = network.signed(await network.prepare(FixedPayroll(people=PEOPLE[:2])), *SIGNERS[:2])

    async def command(node, folder):
        checker = BatchChecker(payouts, node.tron, lambda: Millis(1))
        sender = PayoutSender(
            payouts, node.outbox, folder, partial(constant, payouts.signers), EventLog("error"), checker
        )
        return [result.sent.state for result in await sender.send(file) if result.order.payment]

    return command


async def observe(chain, command, folder, *, lost=0, stopped=0):
    """Run a command, and again if the node was stopped. Return its result with its receipts, and its requests."""
    chain, store, results = chain.branch(), MemoryStore(), []
    folder.mkdir()
    first = chain.box.head.number + 1
    while not results:
        with trio.CancelScope() as life:
            chain.hook = lambda number, life=life: number == lost or (number == stopped and life.cancel())
            async with local_node(chain, store) as node:
                with trio.fail_after(3_600):
                    results.append(await command(node, folder))
                assert all(row.state in OPEN for row in node.outbox.with_prefix(()).values())
                await node.outbox.wait_all([*node.outbox.with_prefix(())])
    blocks = chain.box.stored(first, chain.box.head.number)
    receipts = [
        (one.get("result"), one.get("fee"), len(one.get("log", ()))) for block in blocks for one in block.receipts
    ]
    return (results[0], sorted(receipts, key=str)), chain.requests


FLOWS = (setting_up, migrating, pausing, withdrawing, changing_signers, ordering, paying)


@pytest.mark.parametrize("is_sampled", [True, pytest.param(False, marks=[pytest.mark.long, pytest.mark.timeout(3600)])])
@pytest.mark.parametrize("flow", FLOWS)
async def test_interruption_changes_neither_result_nor_cost(flow, is_sampled, tmp_path, autojump_clock, monkeypatch):
    async def at_once(function, *arguments, **_):
        """Stand in for a thread, during which the clock would jump."""
        return function(*arguments)

    monkeypatch.setattr(trio.to_thread, "run_sync", at_once)
    chain, made = await (chain_with_token if flow is setting_up else chain_with_payouts)(tmp_path / "blocks")
    async with local_node(chain) as node:
        command = await flow(node, made, tmp_path)
    expected, requests = await observe(chain, command, tmp_path / "plain")
    numbers = range(1, len(requests) + 1)
    broadcasts = [number for number in numbers if requests[number - 1] == "wallet/broadcasthex"]
    assert len(expected[1]) == len(broadcasts) > 0
    for number in {broadcasts[-1], *Random(flow.__name__).sample(numbers, SAMPLED)} if is_sampled else numbers:
        for fault in ("lost", "stopped"):
            seen, _ = await observe(chain, command, tmp_path / f"{fault}{number}", **{fault: number})
            assert seen == expected, f"{fault} at request {number}, {requests[number - 1]}"

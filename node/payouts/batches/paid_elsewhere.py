"""Finds out from TRON which payments of a batch another node has made, with this batch or with another."""

from collections.abc import Sequence
from enum import StrEnum
from typing import Final

import trio

from consensus.ids import Digest
from node.exits import UnavailableError
from node.network_spec.payout_config import Payouts
from node.payouts.batches.batch import BatchFile, PayrollOrder
from node.payouts.batches.chain_state import PAID, find_paid
from node.payouts.payrolls.payroll import payment_id
from node.tron import routers
from node.tron.reader import ask_each
from node.tron.responses import OutcomeState
from node.tron.transactions import txid
from node.tron.worker_client import Tron

FINAL_S: Final = 300.0
"""How long to wait for another node's payments to become final, which takes TRON a minute."""
POLL_S: Final = 1.0


class PaidBy(StrEnum):
    """Who has made a payment that this node has not."""

    NODE = "another node"
    """The batch's own transaction is final."""
    BATCH = "another batch"


async def find_made(tron: Tron, payouts: Payouts, file: BatchFile, orders: Sequence[PayrollOrder]) -> set[Digest]:
    """Return the transaction IDs of the orders whose payments a router has made, even if that is not final."""
    names = _payment_ids(file, orders)
    return {names[name] for name in await find_paid(tron, payouts, names)}


async def wait_paid_elsewhere(
    tron: Tron, payouts: Payouts, file: BatchFile, orders: Sequence[PayrollOrder]
) -> dict[Digest, PaidBy]:
    """Return the orders whose effect is final, by transaction ID. Raises UnavailableError.

    A payment that is in a block is waited for, because only a final one tells whose transaction has made it.
    """
    names = {transaction: name for name, transaction in _payment_ids(file, orders).items()}
    funding = [txid(order.raw) for order in orders if order.payment is None]

    async def own_final(asked: Sequence[Digest]) -> set[Digest]:
        outcomes = await tron.outcomes([(one, file.batch.expires) for one in asked]) if asked else []
        return {one for one, outcome in zip(asked, outcomes, strict=True) if outcome.state is OutcomeState.SOLID}

    async def is_final(transaction: Digest) -> bool:
        for router in reversed(payouts.all_routers):
            views = await tron.solid_views(router, routers.call(PAID, names[transaction]), payouts.treasury)
            if all(any(view.output) for view in views):
                return True
        return False

    deadline = trio.current_time() + FINAL_S
    while True:
        made = await find_made(tron, payouts, file, orders)
        own = await own_final([*made, *funding])
        others = [*made - own]
        if not others or (await is_final(others[0]) and all(await ask_each(is_final, others[1:]))):
            own |= await own_final(others)  # they may have become final since
            return dict.fromkeys(others, PaidBy.BATCH) | dict.fromkeys(own, PaidBy.NODE)
        if trio.current_time() > deadline:
            raise UnavailableError("another node's payments for this period are not final yet: try again later")
        await trio.sleep(POLL_S)


def _payment_ids(file: BatchFile, orders: Sequence[PayrollOrder]) -> dict[Digest, Digest]:
    return {
        payment_id(file.network, file.batch.month, order.payment.account): txid(order.raw)
        for order in orders
        if order.payment is not None
    }

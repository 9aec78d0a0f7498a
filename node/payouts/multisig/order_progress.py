"""Learns from TRON what has become of a treasury order, whichever node sent it or another one for the same purpose."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from itertools import compress
from typing import Final, NamedTuple

import trio

from consensus.ids import Address, Digest
from node.network_spec.payout_config import Payouts
from node.payouts.batches.chain_state import find_paid
from node.payouts.books.statement_api import FinalBooks
from node.payouts.multisig.order_calls import TreasuryRequest
from node.payouts.multisig.order_plans import names_change
from node.payouts.multisig.reclaiming import advise_reclaim
from node.text.amounts import format_amount
from node.tron import routers
from node.tron.addresses import format_address
from node.tron.reader import read_balance
from node.tron.responses import OutcomeState
from node.tron.router_state import pending_change, settings_of, version_of
from node.tron.transactions import ContractCall, SignedTransaction, read, txid
from node.tron.worker_client import Tron

BOOKS_WAITS: Final = (10, 10, 10)
"""The blocks to wait after each reading of the books that lacks a payment. TRON needs 19 to make it final."""
_CARRIED_OUT: Final = "This order has been carried out."


class OrderProgress(NamedTuple):
    """What TRON shows of an order."""

    final: Sequence[Digest]
    """Those of its own transactions that have succeeded."""
    done: str = ""
    """A sentence that says why nothing remains to be sent; empty if something does."""
    overtaken: str = ""
    """Why it can never be completed, if a different payment has taken the ID of one of its own."""
    left: str = ""
    """The advice for the USDT that it has left in a router, if any."""
    can_continue: bool = False
    """Whether it has funded a router, and sending it again could make the remaining payments."""


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class OrderTracker:
    """Reads the progress of orders. `block_s` is TRON's block time."""

    _payouts: Payouts
    _tron: Tron
    _books: Callable[[], Awaitable[FinalBooks]]
    _block_s: float

    async def progress(self, request: TreasuryRequest, transactions: Sequence[SignedTransaction]) -> OrderProgress:
        """Return an order's progress, which follows from its calls. Raises CommandError."""
        if set(await self._states(transactions)) == {OutcomeState.SOLID}:
            return OrderProgress([txid(signed.raw) for signed in transactions], _CARRIED_OUT)
        first, *others = map(call_of, transactions)
        if not others:
            return OrderProgress((), await self._router_done(request, first))
        payments = [payment for call in others if (payment := routers.parse_payment_call(call.data)) is not None]
        if len(payments) < len(others):
            return OrderProgress(())
        return await self._payment_progress(transactions, payments)

    async def _payment_progress(
        self, transactions: Sequence[SignedTransaction], payments: Sequence[routers.Disbursement]
    ) -> OrderProgress:
        """Return the progress of an order that funds a router and then makes these payments."""
        made = await self._made([payment.id for payment in payments])
        states = await self._states(transactions)  # only now, because `_made` may have waited
        is_final = [state is OutcomeState.SOLID for state in states]
        final = [txid(signed.raw) for signed in compress(transactions, is_final)]
        unsent = [payment for payment, is_sent in zip(payments, is_final[1:], strict=True) if not is_sent]
        if not unsent:
            return OrderProgress(final, _CARRIED_OUT)
        left = await self._left_in(call_of(transactions[1]).contract, unsent) if is_final[0] else ""
        if all(made.get(payment.id) == payment for payment in unsent):
            return OrderProgress(final, "Another order has made the same payment, which is not repeated.", left=left)
        if taken := [payment for payment in unsent if payment.id in made]:
            different = next((payment for payment in taken if made[payment.id] != payment), taken[0])
            return OrderProgress(final, overtaken=_describe_rival(made[different.id]), left=left)
        is_alive = {OutcomeState.FAILED, OutcomeState.EXPIRED}.isdisjoint(states)
        return OrderProgress(final, left=left, can_continue=is_final[0] and is_alive)

    async def _left_in(self, router: Address, unsent: Sequence[routers.Disbursement]) -> str:
        """Return the advice for the funds of payments that were not made, as far as the router still has them."""
        held = await read_balance(self._tron, self._payouts.usdt, router)
        return "".join(advise_reclaim({router: min(held, sum(payment.amount for payment in unsent))}))

    async def _states(self, transactions: Sequence[SignedTransaction]) -> list[OutcomeState]:
        asked = [(txid(signed.raw), read(signed.raw).expires_ms) for signed in transactions]
        return [outcome.state for outcome in await self._tron.outcomes(asked)]

    async def _made(self, ids: Sequence[Digest]) -> Mapping[Digest, routers.Disbursement | None]:
        """Return the payments that have taken any of these IDs; None for one that no order in the books has made."""
        if not (paid := await find_paid(self._tron, self._payouts, ids)):
            return {}
        known = (await self._books()).payments
        for blocks in BOOKS_WAITS:
            if paid <= known.keys():
                break
            await trio.sleep(blocks * self._block_s)
            known = (await self._books()).payments
        return {name: known.get(name) for name in paid}

    async def _router_done(self, request: TreasuryRequest, call: ContractCall) -> str:
        """Return why an order for a router has nothing left to do, or an empty string."""
        tron, payouts = self._tron, self._payouts
        if call.data[:4] == routers.reclaim(0)[:4] and call.contract in payouts.all_routers:
            is_empty = not await read_balance(tron, payouts.usdt, call.contract)
            return "The router is empty already, so there is nothing to return." if is_empty else ""
        if call.contract != payouts.router or await version_of(tron, payouts.router) == 1:
            return ""
        present, pending = await settings_of(tron, payouts.kyc_router), await pending_change(tron, payouts.router)
        if call.data in {routers.call(one, *present.words) for one in (routers.PROPOSE_CHANGE, routers.APPLY_CHANGE)}:
            return "Another order has applied this change."
        if pending is not None and call.data == routers.call(routers.PROPOSE_CHANGE, *pending.settings.words):
            return "Another order has proposed the same change."
        if call.data == routers.CANCEL_CHANGE and "compliance" in request:
            if names_change(request, present):
                return ""  # it was applied instead
            if pending is None or not names_change(request, pending.settings):
                return "This change is no longer pending, and is not in force."
        return ""


def call_of(signed: SignedTransaction) -> ContractCall:
    """Return the call that a transaction of an order makes."""
    call = read(signed.raw).operation
    assert isinstance(call, ContractCall), "read_transactions accepts nothing else"
    return call


def _describe_rival(payment: routers.Disbursement | None) -> str:
    if payment is None:
        return "a batch or another order has made a payment in its place"
    return f"another order has paid {format_amount(payment.amount)} USDT to {format_address(payment.to)} in its place"

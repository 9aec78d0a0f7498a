"""Handlers that prepare, review and send treasury orders, and that report the routers' state. Nothing here signs one.

A reviewer plans the order's request itself, and accepts only transactions that make exactly the calls of its own plan.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final, NamedTuple

import trio

from consensus.encoding import MalformedError
from consensus.ids import Address
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.exits import CheckFailedError, CommandError, UnavailableError, UsageError
from node.network_spec.payout_config import Payouts
from node.payouts.batches.batch import NEEDED, SIGNING
from node.payouts.batches.prepare import LASTS_MS
from node.payouts.multisig import order_calls
from node.payouts.multisig.order_plans import PARTS_MAX, TRANSFER, OrderPlan, OrderPlanner, keys_and_caps
from node.payouts.multisig.order_progress import OrderProgress, OrderTracker, call_of
from node.payouts.multisig.shared_sending import SIGNED, send_shared
from node.payouts.multisig.signing_rule import approvals_of, attach
from node.payouts.multisig.treasury import payment_rule
from node.text.amounts import format_amount
from node.tron import routers
from node.tron.addresses import format_address
from node.tron.fees import LIMIT_TIMES, fee_of, out_of_time, required_sun, total_of
from node.tron.outbox import TronOutbox, TronOutboxEntry
from node.tron.reader import energy_to_empty, read_balance
from node.tron.router_state import pending_change, read_router, settings_of, version_of
from node.tron.transactions import EXPIRES_MS_MAX, ContractCall, SignedTransaction, draft, read, signer_of, txid
from node.tron.worker_client import Tron

ROUTER_ENERGY: Final = 70_000
PREDECESSOR_ENERGY: Final = 5_000
"""The most energy that a router adds to a token transfer, and that each former router adds (contracts/energy.json)."""
MARGIN_PERCENT: Final = 25
"""What every release adds to an order's energy. A reviewer accepts fee limits from one to four times the sum."""


class _OrderCosts(NamedTuple):
    energies: Sequence[int]
    """The most energy that each call takes."""
    price: int
    emptied: int
    """The extra energy of a payment if its recipient empties its account first."""

    @property
    def limit(self) -> int:
        """The fee limit, in sun, that the most expensive call needs."""
        return max(self.energies) * self.price


def read_transactions(order: order_calls.TreasuryOrder) -> list[SignedTransaction]:
    """Decode an order's transactions and check the form of their signatures. Raises UsageError."""
    try:
        return _decode(order["transactions"])
    except (MalformedError, ValueError, KeyError, TypeError) as error:
        raise UsageError(f"this is not a valid treasury order ({error}): do not sign it") from error


def _decode(transactions: Sequence[order_calls.OrderTransaction]) -> list[SignedTransaction]:
    if not 0 < len(transactions) <= PARTS_MAX + 1:
        raise MalformedError(f"it must have 1 to {PARTS_MAX + 1} transactions")
    decoded = [
        SignedTransaction(bytes.fromhex(one["raw_data_hex"]), tuple(map(bytes.fromhex, one["signature"])))
        for one in transactions
    ]
    for signed in decoded:
        if not isinstance(read(signed.raw).operation, ContractCall):
            raise MalformedError("it may only call contracts")
        for signature in signed.signatures:
            signer_of(signed.raw, signature)
    return decoded


def write_transactions(transactions: Sequence[SignedTransaction]) -> list[order_calls.OrderTransaction]:
    """Encode an order's transactions."""
    return [{"raw_data_hex": raw.hex(), "signature": [one.hex() for one in signed]} for raw, signed in transactions]


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class TreasuryOrderApi:
    """The daemon calls for treasury orders. `signers` returns the elected signers."""

    _payouts: Payouts
    _planner: OrderPlanner
    _tron: Tron
    _outbox: TronOutbox
    _signers: Callable[[], Awaitable[Collection[Address]]]
    _names: Callable[[], Mapping[Address, str]] = dict
    _sending: trio.Lock = field(default_factory=trio.Lock, init=False)

    def register(self, control: ControlServer) -> None:
        control.register(order_calls.PREPARE_TREASURY_ORDER, self._prepare)
        control.register(order_calls.REVIEW_TREASURY_ORDER, self._review)
        control.register(order_calls.SEND_TREASURY_ORDER, self._send)
        control.register(order_calls.TREASURY_ROUTERS, self._routers)

    async def _prepare(self, request: Request[order_calls.TreasuryRequest]) -> order_calls.OrderReview:
        """Build the unsigned transactions of a request."""
        plan = await self._planner.plan(request.args)
        costs = await self._estimate(plan)
        newest = await self._tron.newest()
        terms = newest.ref, newest.time, newest.time + LASTS_MS, LIMIT_TIMES * costs.limit, SIGNING
        return await self._report(plan, costs, [SignedTransaction(draft(call, *terms), ()) for call in plan.calls])

    async def _review(self, request: Request[order_calls.TreasuryOrder]) -> order_calls.OrderReview:
        """Check that an order's transactions do what its request says, and that the books allow it."""
        asked, transactions = request.args["request"], read_transactions(request.args)
        progress = await self._progress(asked, transactions)
        if not progress.done:
            return await self._check(asked, transactions)
        return {
            "order": request.args,
            "summary": [progress.done],
            "warnings": [progress.left] if progress.left else [],
            "sun": 0,
            "worst_sun": 0,
            "expires": min(read(signed.raw).expires_ms for signed in transactions),
            "signers": [signer.hex() for signer in await self._signers()],
            "done": True,
        }

    async def _check(
        self, request: order_calls.TreasuryRequest, transactions: Sequence[SignedTransaction]
    ) -> order_calls.OrderReview:
        drafts = [read(signed.raw) for signed in transactions]
        now = (await self._tron.newest()).time
        if min(one.expires_ms for one in drafts) <= now:
            raise CheckFailedError("this order has expired: create a new one")
        # A change of routers waits one day for whatever was signed for the former ones (double_payment.py).
        if max(one.expires_ms for one in drafts) > now + EXPIRES_MS_MAX:
            raise CheckFailedError("this order is valid for more than a day: do not sign it, and ask for a new one")
        plan = await self._planner.plan(request)
        if [(one.operation, one.permission, one.memo) for one in drafts] != [(one, SIGNING, b"") for one in plan.calls]:
            raise CheckFailedError(
                "this order's transactions are not the ones that this node builds for its request: it was altered, "
                "carried out or overtaken by another; see `lucid-node treasury statement` before you create a new one"
            )
        costs = await self._estimate(plan)
        if not all(costs.limit <= one.fee_limit <= 2 * LIMIT_TIMES * costs.limit for one in drafts):
            raise CheckFailedError("this order's fee limit does not fit today's price of energy: create a new one")
        return await self._report(plan, costs, transactions)

    async def _estimate(self, plan: OrderPlan) -> _OrderCosts:
        """Simulate a plan. An unfunded router would revert, so a direct transfer stands in for its payments."""
        energies = [await self._simulate(plan.calls[0])]
        emptied = 0
        if plan.recipient is not None:
            direct = await self._simulate(plan.calls[0]._replace(data=routers.call(TRANSFER, plan.recipient, 1)))
            added = ROUTER_ENERGY + PREDECESSOR_ENERGY * len(self._payouts.former_routers)
            energies += [direct + added] * (len(plan.calls) - 1)
            emptied = max(0, await energy_to_empty(self._tron, self._payouts.usdt, self._payouts.treasury) - direct)
        price = (await self._tron.prices()).energy
        return _OrderCosts([energy * (100 + MARGIN_PERCENT) // 100 for energy in energies], price, emptied)

    async def _simulate(self, call: ContractCall) -> int:
        """Return a call's energy. Raises UnavailableError if it would fail."""
        tried = await self._tron.view(call.contract, call.data, call.owner)
        if tried.refusal is not None:
            raise UnavailableError(routers.refusal(tried.output))
        return tried.energy

    async def _report(
        self, plan: OrderPlan, costs: _OrderCosts, transactions: Sequence[SignedTransaction]
    ) -> order_calls.OrderReview:
        """Describe an order. Raises UnavailableError if the treasury cannot pay its fees."""
        treasury, prices = await self._tron.account(self._payouts.treasury), await self._tron.prices()
        fees = [
            fee_of(signed.raw, treasury, prices, energy=energy, signatures=NEEDED)
            for signed, energy in zip(transactions, costs.energies, strict=True)
        ]
        sun = total_of(fees, treasury, prices, reserve=0)
        if treasury.sun < (required := required_sun(fees, treasury, prices, emptied=costs.emptied)):
            raise UnavailableError(
                f"this order needs {format_amount(required)} TRX, but the treasury has "
                f"{format_amount(treasury.sun)}: send the rest to {format_address(self._payouts.treasury)}"
            )
        limits = [read(signed.raw).fee_limit for signed in transactions]
        worst = [out_of_time(fee, limit, treasury, prices) for fee, limit in zip(fees, limits, strict=True)]
        return {
            "order": {"request": plan.request, "transactions": write_transactions(transactions)},
            "summary": list(plan.summary),
            "warnings": list(plan.warnings),
            "sun": sun,
            "worst_sun": total_of(worst, treasury, prices, reserve=0),
            "expires": min(read(signed.raw).expires_ms for signed in transactions),
            "signers": [signer.hex() for signer in await self._signers()],
            "done": False,
        }

    async def _send(self, request: Request[order_calls.TreasuryOrder]) -> order_calls.SentTreasuryOrder:
        """Send an order's transactions one after the other. If one fails, report what TRON shows of the order."""
        asked, transactions = request.args["request"], read_transactions(request.args)
        progress = OrderProgress([txid(signed.raw) for signed in transactions], "The order is final on TRON.")
        sent = at = 0
        async with self._sending:
            try:
                for at, signed in enumerate(transactions):
                    await request.progress({"done": at, "of": len(transactions)})
                    before = self._outbox.status((SIGNED, txid(signed.raw)))
                    approve = partial(self._approve, asked, transactions, at)
                    outcome = await send_shared(self._tron, self._outbox, signed.raw, approve)
                    sent += isinstance(outcome, TronOutboxEntry) and outcome != before
            except (CheckFailedError, UnavailableError) as error:
                progress = await self._explain(asked, transactions, error, is_funded=at > 0)
            else:
                if not sent:
                    progress = progress._replace(done="This order was carried out before, and nothing was sent now.")
        return {
            "txids": [name.hex() for name in progress.final],
            "sent": sent,
            "summary": progress.done,
            "warnings": [progress.left] if progress.left else [],
        }

    async def _approve(
        self, request: order_calls.TreasuryRequest, transactions: Sequence[SignedTransaction], at: int
    ) -> SignedTransaction:
        """Check one transaction of an order. After the first, the books have moved on and the IDs protect the rest."""
        approvals = approvals_of(transactions[at:])
        rule = await payment_rule(self._tron, self._payouts.treasury, await self._signers())
        if (selected := rule.select(approvals)) is None:
            names = await trio.to_thread.run_sync(self._names)
            raise CheckFailedError(rule.shortfall(approvals, "order", "lucid-node treasury sign FILE", names))
        (signed,) = attach([transactions[at].raw], selected)
        if at == 0:
            await self._check(request, transactions)
        else:
            await self._simulate(call_of(signed))
        return signed

    async def _explain(
        self,
        request: order_calls.TreasuryRequest,
        transactions: Sequence[SignedTransaction],
        error: CommandError,
        *,
        is_funded: bool,
    ) -> OrderProgress:
        """Return the progress of an order that could not be sent because its work is done. Raises CommandError."""
        try:
            progress = await self._progress(request, transactions)
        except UnavailableError:
            if not is_funded:
                raise error from None
            raise UnavailableError(f"{error}; a router may hold the order's USDT: send the order again") from error
        if progress.done:
            return progress
        if not is_funded:
            raise error
        paid = f"{len(progress.final[1:])} of {len(transactions) - 1} payments were made"
        remedy = "send the order again to continue" if progress.can_continue else "create a new order for the rest"
        raise UnavailableError("; ".join(filter(None, (str(error), f"{paid}: {remedy}", progress.left)))) from error

    async def _progress(
        self, request: order_calls.TreasuryRequest, transactions: Sequence[SignedTransaction]
    ) -> OrderProgress:
        """Return what TRON shows of an order. Raises CheckFailedError if another one has overtaken it."""
        tracker = OrderTracker(self._payouts, self._tron, self._planner.books, self._outbox.look_s)
        progress = await tracker.progress(request, transactions)
        if progress.overtaken:
            advice = "see `lucid-node treasury statement` before you create a new one"
            problem = f"this order cannot be completed, because {progress.overtaken}: {advice}"
            raise CheckFailedError("; ".join(filter(None, (problem, progress.left))))
        return progress

    async def _routers(self, _request: Request[NoFields]) -> order_calls.TreasuryRouters:
        """Return the state of all routers that the treasury has had."""
        tron, payouts = self._tron, self._payouts
        summaries: list[order_calls.RouterSummary] = [
            {
                "address": format_address(router),
                "version": await version_of(tron, router),
                "kyc": at % 2 == 1,
                "current": router not in payouts.former_routers,
                "paused": (await read_router(tron, router, "paused()", ["bool"]))[0],
                "usdt": await read_balance(tron, payouts.usdt, router),
            }
            for at, router in enumerate(payouts.all_routers)
        ]
        pending: order_calls.PendingRouterChange | None = None
        if summaries[-1]["version"] > 1 and (change := await pending_change(tron, payouts.router)) is not None:
            due = change.due_s * 1000
            pending = {**keys_and_caps(change.settings), "due": due, "is_due": due <= (await tron.newest()).time}
        settings = keys_and_caps(await settings_of(tron, payouts.kyc_router))
        return {"routers": summaries, "settings": settings, "pending": pending}

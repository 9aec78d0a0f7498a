"""Checks on TRON that a signed batch can be paid, before any of it is sent. A failed transaction still costs its fee.

CheckFailedError means that the batch can never be sent, and UnavailableError that it cannot be sent now.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final, NamedTuple

from consensus.ids import Address, Digest, Millis
from node.exits import CheckFailedError, UnavailableError
from node.network_spec.payout_config import Payouts
from node.payouts.batches.batch import BatchFile, PayrollBatch, PayrollOrder, PayrollPayment, net, to_attest
from node.payouts.batches.chain_state import RouterState, TokenHolder, read_holders, read_routers
from node.payouts.batches.estimate import find_one_off, measure_costs
from node.payouts.batches.kyc import is_attested_by
from node.payouts.batches.paid_elsewhere import PaidBy, find_made, wait_paid_elsewhere
from node.payouts.multisig.signing_rule import SigningRule
from node.payouts.multisig.treasury import payment_rule
from node.text.amounts import format_amount
from node.tron import routers
from node.tron.addresses import format_address
from node.tron.fees import with_reserve
from node.tron.reader import ContractRead, ask_each, read_balance, read_numbers
from node.tron.transactions import ContractCall, read, txid
from node.tron.worker_client import Tron

FUNDING_MS: Final = 180_000
"""The time allowed for the routers' funding to become final."""
PAYMENT_MS: Final = 1_500
"""The time allowed for simulating and broadcasting one payment through a rate-limited TRON node."""


class BatchClearance(NamedTuple):
    """The result of checking a batch that can be sent."""

    sun: int
    """The most that the transactions burn."""
    elsewhere: Mapping[Digest, PaidBy]
    """The orders that another node has already carried out, by transaction ID."""
    withheld: Mapping[Digest, str]
    """The payments that would fail and must be left out, as a map from transaction ID to the reason."""
    funded: frozenset[Address] = frozenset()
    """The routers that hold enough without this batch's transfer, such as after that of another batch."""
    worst_sun: int = 0
    """What the transactions burn if all of them exceed TRON's CPU limit."""


class BatchChecker:
    """The service that checks the preconditions of a batch on TRON."""

    def __init__(self, payouts: Payouts, tron: Tron, now: Callable[[], Millis]) -> None:
        self._payouts = payouts
        self._tron = tron
        self._now = now

    async def check(
        self,
        file: BatchFile,
        orders: Sequence[PayrollOrder],
        incoming: Mapping[Address, int],
    ) -> BatchClearance:
        """Check the transactions of a batch that this node has not sent yet.

        `incoming` has the µUSDT that are on their way to each router.
        """
        while True:
            elsewhere = await self.paid_elsewhere(file, orders)
            rest = [order for order in orders if txid(order.raw) not in elsewhere]
            try:
                return await self._check_rest(file, rest, elsewhere, incoming)
            except (CheckFailedError, UnavailableError):
                if not await find_made(self._tron, self._payouts, file, rest):  # or else another node was paying
                    raise

    async def _check_rest(
        self,
        file: BatchFile,
        orders: Sequence[PayrollOrder],
        elsewhere: Mapping[Digest, PaidBy],
        incoming: Mapping[Address, int],
    ) -> BatchClearance:
        batch = file.batch
        if not any(order.payment for order in orders):
            return BatchClearance(0, elsewhere, {}, frozenset(order.to for order in orders))
        ends = max(self._now(), (await self._tron.newest()).time) + FUNDING_MS + PAYMENT_MS * len(orders)
        if batch.expires <= ends:
            raise CheckFailedError(
                "this batch expires before all of it can be sent: prepare another one; nobody will be paid twice"
            )
        holders = await read_holders(self._tron, self._payouts, [order.to for order in orders])
        withheld = {txid(order.raw): routers.frozen(order.to) for order in orders if holders[order.to].is_frozen}
        payments = [order.payment for order in orders if order.payment and txid(order.raw) not in withheld]
        offered = {order.to: order.amount for order in orders if order.payment is None}
        funding = dict(offered)
        await self._check_attestations(file, payments, ends)
        states = await read_routers(self._tron, self._payouts)
        for is_worker, router in states.items():
            amounts = [net(batch, payment) for payment in payments if payment.is_worker is is_worker]
            if holders[router.address].balance >= sum(amounts):
                funding.pop(router.address, None)
            expected = funding.get(router.address, 0) + incoming.get(router.address, 0)
            _check_router(router, amounts, holders[router.address].balance + expected)
        others = [*elsewhere.values()].count(PaidBy.BATCH)
        if funding and others:  # the router would get too much
            raise CheckFailedError(
                f"{others} of these payments were already made by another batch: "
                f"prepare payout period {batch.month} again for the rest"
            )
        check_funds(holders[self._payouts.treasury], sum(funding.values()))
        one_off = await find_one_off(self._tron, file.network, self._payouts, states, batch.month, payments)
        costs = await measure_costs(self._tron, self._payouts, states, holders, one_off)
        if (needed := costs.needed_limit(payments)) > batch.fee_limit:
            raise CheckFailedError(_over_limit(needed, batch))
        sun = costs.check_affordable(list(funding), payments)
        worst_sun = costs.worst_case(list(funding), payments, batch.fee_limit)
        return BatchClearance(sun, elsewhere, withheld, frozenset(offered.keys() - funding.keys()), worst_sun)

    async def signing_rule(self, elected: Collection[Address]) -> SigningRule:
        """Return whose signatures count for a batch. Raises UnavailableError."""
        return await payment_rule(self._tron, self._payouts.treasury, elected)

    async def simulate(self, batch: PayrollBatch, orders: Sequence[PayrollOrder]) -> dict[Digest, str]:
        """Simulate each payment through its funded router; return why some would fail, by transaction ID."""
        price = (await self._tron.prices()).energy if orders else 0

        async def problem(order: PayrollOrder) -> str | None:
            call = read(order.raw).operation
            assert isinstance(call, ContractCall), "a batch contains only contract calls"
            tried = await self._tron.view(call.contract, call.data, call.owner)
            if tried.refusal is not None:
                return routers.refusal(tried.output)
            needed = with_reserve(tried.energy) * price
            return _over_limit(needed, batch) if needed > batch.fee_limit else None

        problems = await ask_each(problem, orders)
        return {txid(order.raw): why for order, why in zip(orders, problems, strict=True) if why is not None}

    async def paid_elsewhere(self, file: BatchFile, orders: Sequence[PayrollOrder]) -> Mapping[Digest, PaidBy]:
        """Return those of some orders that another node has carried out. Raises UnavailableError."""
        return await wait_paid_elsewhere(self._tron, self._payouts, file, orders)

    async def left_in_routers(self) -> dict[Address, int]:
        """Return the µUSDT of each router that holds some. Raises UnavailableError."""
        both = self._payouts.router, self._payouts.kyc_router
        balances = {router: await read_balance(self._tron, self._payouts.usdt, router) for router in both}
        return {router: balance for router, balance in balances.items() if balance}

    async def _check_attestations(self, file: BatchFile, payments: Sequence[PayrollPayment], ends: int) -> None:
        """Raise CheckFailedError unless the router's compliance key has attested each payment until `ends`."""
        attested = [(payment, payment.attestation) for payment in payments if payment.attestation is not None]
        if not attested:
            return
        asked = ContractRead(self._payouts.kyc_router, "compliance()")
        (number,) = await read_numbers(self._tron, [asked], self._payouts.treasury)
        key = Address(number.to_bytes(32, "big")[12:])
        for payment, attestation in attested:
            digest = to_attest(file.network, self._payouts, file.batch, payment, attestation.kyc, attestation.expires_s)
            if not is_attested_by(key, digest, attestation.signature):
                problem = f"is not signed by the router's compliance key, {format_address(key)}"
            elif attestation.expires_s * 1000 < ends:
                problem = "expires before the payment can be made"
            else:
                continue
            raise CheckFailedError(
                f"the KYC attestation for {format_address(payment.account)} {problem}: "
                "prepare and attest the payout period again"
            )


def check_funds(treasury: TokenHolder, needed: int) -> None:
    """Raise UnavailableError if the treasury has less than `needed` µUSDT."""
    if treasury.balance < needed:
        raise UnavailableError(
            f"the treasury has {format_amount(treasury.balance)} USDT, but these payments need "
            f"{format_amount(needed)}: nobody is paid until the rest arrives"
        )


def _check_router(router: RouterState, amounts: Sequence[int], funds: int) -> None:
    """Raise CommandError unless a router that holds `funds` can pay these amounts today."""
    if not amounts:
        return
    name = f"the router {format_address(router.address)}"
    if router.is_paused:
        raise UnavailableError(f"{name} is paused: its pauser can run `lucid-node payout pause --resume`")
    if min(amounts) == 0 or max(amounts) > router.payment_cap:
        raise CheckFailedError(
            f"a payment is zero or above the cap of {format_amount(router.payment_cap)} USDT of {name}: "
            "prepare the payout period again"
        )
    if sum(amounts) > router.left_today:
        raise UnavailableError(
            f"these payments need {format_amount(sum(amounts))} USDT of the daily cap of {name}, but only "
            f"{format_amount(router.left_today)} are left: send them after midnight UTC, or prepare the period again"
        )
    if sum(amounts) > funds:
        raise CheckFailedError(
            f"{name} would have {format_amount(funds)} USDT, but its payments need {format_amount(sum(amounts))}: "
            "prepare the payout period again"
        )


def _over_limit(needed: int, batch: PayrollBatch) -> str:
    return (
        f"a payment now needs energy for {format_amount(needed)} TRX, but this batch allows only "
        f"{format_amount(batch.fee_limit)}: prepare the payout period again at the current prices"
    )

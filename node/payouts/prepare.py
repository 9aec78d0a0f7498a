"""Prepares a payout period's batch on one node, and reviews it on each signer's node. Nothing here signs.

A reviewer calculates the period independently from TRON and the chain, and rejects the batch at the first difference.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple, Protocol

from consensus.ids import Address, Digest, Millis, Network
from consensus.rewards.revenue import USDT
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.network_spec.payout_config import Payouts
from node.payouts.batch import (
    PAYMENTS_MAX,
    BatchFile,
    PayoutAddress,
    PayrollBatch,
    PayrollOrder,
    PayrollPayment,
    is_ready,
    net,
    transactions,
)
from node.payouts.payroll import Payroll, payment_id, payroll_hash
from node.tron import routers
from node.tron.addresses import format_address
from node.tron.responses import BlockAt, Prices, SimulationResult, TronAccount, TronLog
from node.tron.transactions import ContractCall, read, txid

LASTS_MS: Final = 23 * 3_600_000
"""How long a payout batch is valid. Signers may be in different time zones; TRON allows at most 24 hours."""
FEE_MAX: Final = 10 * USDT
"""The highest fee per payment. A payment costs less at any energy price, so a higher fee is the preparer's mistake."""
MARGIN: Final = 2
"""The fee limit as a multiple of the estimate, because the token's energy factor changes every six hours."""
PAYMENT_BYTES: Final = 640
"""The size of a router payment with an attestation and two signatures."""
ROUTER_ENERGY: Final = 63_000
"""The maximum energy that a router uses in addition to the token transfer (contracts/tron/energy.json)."""


class TronViews(Protocol):
    """The part of the TRON client that this module uses."""

    async def newest(self) -> BlockAt:
        """Return TRON's newest solid (final) block."""

    async def account(self, address: Address) -> TronAccount:
        """Return a TRON account's balance, resources and permissions."""

    async def prices(self) -> Prices:
        """Return TRON's prices for energy (computation) and bandwidth (transaction size)."""

    async def view(self, contract: Address, data: bytes, caller: Address) -> SimulationResult:
        """Simulate a contract call."""

    async def logs(
        self, contract: Address, topics: Sequence[bytes | None], since_ms: int, until_ms: int
    ) -> list[TronLog]:
        """Return a contract's events in final blocks between two times."""


async def find_paid(tron: TronViews, payouts: Payouts, since: Millis, until: Millis) -> dict[Digest, Digest]:
    """Return the payments that either router made between two times, as a map from payment ID to transaction ID."""
    logs = [log for router in payouts.all_routers for log in await tron.logs(router, [], since, until)]
    return {event.id: log.txid for log in logs if (event := routers.parse_paid_event(log.topics, log.data)) is not None}


async def balance(tron: TronViews, payouts: Payouts, account: Address) -> int:
    """Return a TRON account's USDT balance, in millionths."""
    return int.from_bytes(
        (await tron.view(payouts.usdt, routers.call("balanceOf(address)", account), account)).output, "big"
    )


def _cost(prices: Prices, count: int, energy: int) -> int:
    """Return the TRON fees, in millionths of a TRX, of `count` payments that must buy `energy` units in total."""
    return prices.energy * energy + count * (prices.byte * PAYMENT_BYTES + prices.multisig)


class MonthLists(Protocol):
    """The source of this node's payrolls (month_close.py)."""

    async def closed(self, month: int) -> Payroll:
        """Return a period's payroll. Raises UsageError or UnavailableError."""


class BatchReview(NamedTuple):
    """The transactions of a payout batch that matches this node's own payroll."""

    orders: list[PayrollOrder]
    waiting: list[PayrollPayment]
    """The payments that have no KYC attestation yet."""


class PreparedBatch(NamedTuple):
    """A batch, and the payments that it could not include."""

    batch: PayrollBatch
    later: int
    """The number of payments deferred by the routers' daily cap or the batch size."""
    too_large: tuple[PayrollPayment, ...]
    """The payments above a router's fixed per-payment cap."""


class BatchBuilder:
    """The service that builds payout batches from this node's payrolls, and verifies batches built by other nodes."""

    def __init__(
        self, network: Network, payouts: Payouts, lists: MonthLists, tron: TronViews, now: Callable[[], Millis]
    ) -> None:
        self._network = network
        self._payouts = payouts
        self._lists = lists
        self._tron = tron
        self._now = now

    async def prepare(self, month: int, trx_price: int, wishes: Mapping[Address, PayoutAddress]) -> PreparedBatch:
        """Prepare a batch of a period's unpaid payments. `trx_price` is in µUSDT per TRX. Raises CommandError."""
        payroll = await self._lists.closed(month)
        newest = await self._tron.newest()
        done = await find_paid(self._tron, self._payouts, payroll.ends, newest.time)
        due = [
            PayrollPayment(
                entitlement.account, entitlement.gross, entitlement.is_worker, wishes.get(entitlement.account)
            )
            for entitlement in payroll.entitlements()
            if payment_id(self._network, month, entitlement.account) not in done
        ]
        if not due:
            why = (
                f"all {len(payroll.entitlements())} payments have been made"
                if done
                else "nobody is due 10 USDT or more"
            )
            raise CheckFailedError(f"payout period {month} has nothing to pay: {why}")
        prices = await self._tron.prices()
        energy = await self._energy()
        sun = _cost(prices, 1, energy)
        fee = -(-sun * trx_price // 1_000_000)
        if fee > FEE_MAX:
            raise UsageError(
                f"the fee per payment would be {fee / USDT:.2f} USDT, more than {FEE_MAX // USDT}: "
                f"is one TRX really worth {trx_price / USDT} USDT?"
            )
        batch = PayrollBatch(
            month,
            payroll_hash(payroll),
            newest.time,
            Millis(newest.time + LASTS_MS),
            *newest.ref,
            fee,
            MARGIN * sun,
            0,
            0,
            tuple(due),
            routers=self._payouts.batch_tag,
        )
        payable, too_large = await self._payable(batch)
        later = len(due) - len(payable) - len(too_large)
        return PreparedBatch(
            await self._add_funding(replace(batch, payments=payable), prices, energy), later, too_large
        )

    async def _payable(self, batch: PayrollBatch) -> tuple[tuple[PayrollPayment, ...], tuple[PayrollPayment, ...]]:
        """Return the payments that the routers would accept today, and those above their per-payment cap.

        Each rejected payment would cost a fee. Raises UnavailableError.
        """
        payable = list[PayrollPayment]()
        too_large = list[PayrollPayment]()
        most = 0
        for router, is_worker in ((self._payouts.router, False), (self._payouts.kyc_router, True)):
            most, left = [await self._number(router, function) for function in ("paymentCap()", "leftToday(address)")]
            for payment in batch.payments:
                if payment.is_worker is not is_worker:
                    continue
                if (amount := net(batch, payment)) > most:
                    too_large.append(payment)
                elif amount <= left:
                    payable.append(payment)
                    left -= amount
        if not payable:
            raise UnavailableError(
                "the routers have reached their daily cap: prepare this payout period again after midnight UTC"
                if len(too_large) < len(batch.payments)
                else f"each of these payments is above the routers' fixed cap of {most / USDT:,.2f} USDT per payment"
            )
        first = sorted(payable, key=lambda payment: payment.account)[:PAYMENTS_MAX]
        return tuple(first), tuple(too_large)

    async def _number(self, router: Address, function: str) -> int:
        """Call a router's read-only function and return the first 32 bytes of the result as an integer."""
        arguments = [self._payouts.treasury] if function.endswith("(address)") else []
        return int.from_bytes(
            (await self._tron.view(router, routers.call(function, *arguments), self._payouts.treasury)).output[:32],
            "big",
        )

    async def _energy(self) -> int:
        """Estimate a payment's energy with a transfer from the treasury, because an unfunded router would revert."""
        data = routers.call("transfer(address,uint256)", self._payouts.compliance, 1)
        sample = await self._tron.view(self._payouts.usdt, data, self._payouts.treasury)
        return sample.energy + ROUTER_ENERGY

    async def _add_funding(self, batch: PayrollBatch, prices: Prices, energy: int) -> PayrollBatch:
        """Add to a batch the transfers that give each router enough USDT for its payments.

        Raises UnavailableError if the treasury has too little USDT, or too little TRX for the fees.
        """
        payouts = self._payouts
        shortfalls = []
        for router, is_worker in ((payouts.router, False), (payouts.kyc_router, True)):
            wanted = sum(net(batch, payment) for payment in batch.payments if payment.is_worker is is_worker)
            shortfalls.append(max(0, wanted - await balance(self._tron, payouts, router)))
        treasury = await self._tron.account(payouts.treasury)
        count = len(batch.payments) + sum(map(bool, shortfalls))
        sun = treasury.sun
        needs = _cost(prices, count, max(0, count * energy - treasury.energy))
        if sun < needs:
            raise UnavailableError(
                f"these payments burn up to {needs / 1_000_000:.0f} TRX, but the treasury has {sun / 1_000_000:.2f}: "
                f"send the rest to {format_address(payouts.treasury)}, "
                "or lend it energy with `lucid-node wallet lend TRX "
                "--to ADDRESS`"
            )
        has = await balance(self._tron, payouts, payouts.treasury)
        if has < sum(shortfalls):
            raise UnavailableError(
                f"the treasury has {has / USDT:.2f} USDT, but these payments need {sum(shortfalls) / USDT:.2f}: "
                "nobody is paid until the rest arrives"
            )
        return replace(batch, to_router=shortfalls[0], to_kyc_router=shortfalls[1])

    async def explain_failure(self, order: PayrollOrder) -> str | None:
        """Simulate a failed payment again; return why it would still fail, or None."""
        call = read(order.raw).operation
        assert isinstance(call, ContractCall), "a batch contains only contract calls"
        tried = await self._tron.view(call.contract, call.data, call.owner)
        return None if tried.refusal is None else routers.refusal(tried.output)

    async def check_unpaid(self, file: BatchFile) -> None:
        """Raise CheckFailedError if another batch has made some of these payments.

        The routers would be overfunded, and each rejected payment would cost a fee.
        """
        batch = file.batch
        begin, now = (await self._lists.closed(batch.month)).ends, (await self._tron.newest()).time
        done = await find_paid(self._tron, self._payouts, begin, now)
        own = transactions(self._network, self._payouts, batch)
        names = {payment_id(self._network, batch.month, payment.account) for payment in batch.payments}
        if others := {done[name] for name in names if name in done} - {txid(transaction.raw) for transaction in own}:
            raise CheckFailedError(
                f"{len(others)} of these payments were already made by another batch: "
                f"prepare payout period {batch.month} again for the rest"
            )

    async def review(self, file: BatchFile) -> BatchReview:
        """Verify a batch against this node's own payroll. Raises CheckFailedError at the first difference."""
        batch = file.batch
        if file.network != self._network:
            raise CheckFailedError("this batch belongs to another network")
        payroll = await self._lists.closed(batch.month)
        if batch.payroll != payroll_hash(payroll):
            raise CheckFailedError(
                f"this batch is based on a different payroll for period {batch.month} than this node's: "
                "find the difference with `lucid-node payroll check FILE`"
            )
        due = {
            entitlement.account: (entitlement.gross, entitlement.is_worker) for entitlement in payroll.entitlements()
        }
        for payment in batch.payments:
            if due.get(payment.account) != (payment.gross, payment.is_worker):
                raise CheckFailedError(f"0x{payment.account.hex()} is not due the amount that this batch pays it")
        if not 0 <= batch.fee <= FEE_MAX:
            raise CheckFailedError(
                f"this batch deducts a fee of {batch.fee / USDT:.2f} USDT from each payment, "
                f"more than {FEE_MAX // USDT}"
            )
        for router, given, is_worker in (
            (self._payouts.router, batch.to_router, False),
            (self._payouts.kyc_router, batch.to_kyc_router, True),
        ):
            wanted = sum(net(batch, payment) for payment in batch.payments if payment.is_worker is is_worker)
            if given > wanted:
                raise CheckFailedError(f"this batch gives the router 0x{router.hex()} more than its payments need")
        if batch.expires <= self._now():
            raise CheckFailedError("this batch has expired: prepare another one; nobody will be paid twice")
        orders = transactions(self._network, self._payouts, batch)
        return BatchReview(orders, [payment for payment in batch.payments if not is_ready(payment)])

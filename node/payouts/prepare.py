"""A MONTH's batch prepared on one node, and reviewed on each signer's, both by what TRON and the chain say there.

Nothing here signs. A reviewer works the MONTH out himself; what he cannot follow he refuses, by name.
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
from node.payouts.payroll import Payroll, name_of, payment_id
from node.tron import routers
from node.tron.addresses import written
from node.tron.responses import BlockAt, Prices, TronAccount, TronLog, Viewed
from node.tron.transactions import ContractCall, read, txid

LASTS_MS: Final = 23 * 3_600_000
"""Signers may live far apart; TRON takes 24 hours at the most."""
FEE_MAX: Final = 10 * USDT
"""More than a payment costs however dear energy is: a preparer's mistake."""
MARGIN: Final = 2
"""A payment may cost so many times its estimate: the token's energy factor changes every six hours."""
PAYMENT_BYTES: Final = 640
"""Of a router's payment with an attestation and two signatures."""
ROUTER_ENERGY: Final = 63_000
"""What a router takes beside the token's transfer, at the most (contracts/tron/energy.json)."""


class TronViews(Protocol):
    """TRON, as far as it is asked here."""

    async def newest(self) -> BlockAt:
        """The newest block that stays."""

    async def account(self, address: Address) -> TronAccount:
        """What an account has."""

    async def prices(self) -> Prices:
        """What energy and bytes cost."""

    async def view(self, contract: Address, data: bytes, caller: Address) -> Viewed:
        """What a contract would answer."""

    async def logs(
        self, contract: Address, topics: Sequence[bytes | None], since_ms: int, until_ms: int
    ) -> list[TronLog]:
        """A contract's solid events."""


async def paid(tron: TronViews, payouts: Payouts, since: Millis, until: Millis) -> dict[Digest, Digest]:
    """The ids of what both routers have paid between two moments, each with its transaction."""
    logs = [log for router in (payouts.router, payouts.kyc_router) for log in await tron.logs(router, [], since, until)]
    return {one.id: log.txid for log in logs if (one := routers.paid(log.topics, log.data)) is not None}


async def balance(tron: TronViews, payouts: Payouts, account: Address) -> int:
    """An account's µUSDT."""
    return int.from_bytes(
        (await tron.view(payouts.usdt, routers.call("balanceOf(address)", account), account)).output, "big"
    )


def _cost(prices: Prices, count: int, energy: int) -> int:
    """Sun that so many of a batch's transactions burn, which lack so much energy together."""
    return prices.energy * energy + count * (prices.byte * PAYMENT_BYTES + prices.multisig)


class MonthLists(Protocol):
    """The payrolls that this node works out (node/payouts/closing)."""

    async def closed(self, month: int) -> Payroll:
        """A MONTH's list; raises Usage, Unavailable."""


class Reviewed(NamedTuple):
    """A batch as this node understands it."""

    orders: list[PayrollOrder]
    waiting: list[PayrollPayment]
    """Payments that the compliance key has said nothing of yet."""


class PreparedBatch(NamedTuple):
    """A batch, and whom it cannot pay."""

    batch: PayrollBatch
    later: int
    """Payments for which the routers' limit for a day, or a batch, has no room."""
    too_large: tuple[PayrollPayment, ...]
    """Those above what a router pays at once, for ever."""


class Preparing:
    """Batches of one network, on one node."""

    def __init__(
        self, network: Network, payouts: Payouts, lists: MonthLists, tron: TronViews, now: Callable[[], Millis]
    ) -> None:
        self._network, self._payouts, self._lists, self._tron, self._now = network, payouts, lists, tron, now

    async def prepare(self, month: int, trx_price: int, wishes: Mapping[Address, PayoutAddress]) -> PreparedBatch:
        """The payments of a MONTH that are not made yet; `trx_price` is µUSDT a TRX. Raises Refuted, Usage, Unavailable."""
        payroll = await self._lists.closed(month)
        newest = await self._tron.newest()
        done = await paid(self._tron, self._payouts, payroll.ends, newest.time)
        due = [
            PayrollPayment(one.account, one.gross, one.is_worker, wishes.get(one.account))
            for one in payroll.entitlements()
            if payment_id(self._network, month, one.account) not in done
        ]
        if not due:
            why = (
                f"all {len(payroll.entitlements())} payments of it are made"
                if done
                else "nobody is due 10 USDT or more"
            )
            raise CheckFailedError(f"MONTH {month} has nothing to pay: {why}")
        prices = await self._tron.prices()
        energy = await self._energy()
        sun = _cost(prices, 1, energy)
        fee = -(-sun * trx_price // 1_000_000)
        if fee > FEE_MAX:
            raise UsageError(
                f"a payment would cost {fee / USDT:.2f} USDT, over {FEE_MAX // USDT}: is a TRX worth {trx_price / USDT} USDT?"
            )
        batch = PayrollBatch(
            month,
            name_of(payroll),
            newest.time,
            Millis(newest.time + LASTS_MS),
            *newest.ref,
            fee,
            MARGIN * sun,
            0,
            0,
            tuple(due),
        )
        payable, too_large = await self._payable(batch)
        later = len(due) - len(payable) - len(too_large)
        return PreparedBatch(await self._funded(replace(batch, payments=payable), prices, energy), later, too_large)

    async def _payable(self, batch: PayrollBatch) -> tuple[tuple[PayrollPayment, ...], tuple[PayrollPayment, ...]]:
        """What the routers would pay today, and what is above their limit; each refusal would cost a fee. Raises Unavailable."""
        payable, too_large, most = list[PayrollPayment](), list[PayrollPayment](), 0
        for router, is_worker in ((self._payouts.router, False), (self._payouts.kyc_router, True)):
            most, left = [await self._number(router, one) for one in ("paymentCap()", "leftToday(address)")]
            for one in batch.payments:
                if one.is_worker is not is_worker:
                    continue
                if (amount := net(batch, one)) > most:
                    too_large.append(one)
                elif amount <= left:
                    payable.append(one)
                    left -= amount
        if not payable:
            raise UnavailableError(
                "the routers have paid all that they may today: prepare this MONTH again after midnight UTC"
                if len(too_large) < len(batch.payments)
                else f"each of these payments is above {most / USDT:,.2f} USDT, the most that a router pays at once, for ever"
            )
        first = sorted(payable, key=lambda one: one.account)[:PAYMENTS_MAX]
        return tuple(first), tuple(too_large)

    async def _number(self, router: Address, function: str) -> int:
        """The first number that a router answers with."""
        said = [self._payouts.treasury] if function.endswith("(address)") else []
        return int.from_bytes(
            (await self._tron.view(router, routers.call(function, *said), self._payouts.treasury)).output[:32], "big"
        )

    async def _energy(self) -> int:
        """What a payment takes: tried out with the treasury's own money, since a router without any would refuse."""
        data = routers.call("transfer(address,uint256)", self._payouts.compliance, 1)
        sample = await self._tron.view(self._payouts.usdt, data, self._payouts.treasury)
        return sample.energy + ROUTER_ENERGY

    async def _funded(self, batch: PayrollBatch, prices: Prices, energy: int) -> PayrollBatch:
        """The batch with what the routers lack; raises Unavailable where the treasury has not got it."""
        payouts, lacks = self._payouts, []
        for router, is_worker in ((payouts.router, False), (payouts.kyc_router, True)):
            wanted = sum(net(batch, one) for one in batch.payments if one.is_worker is is_worker)
            lacks.append(max(0, wanted - await balance(self._tron, payouts, router)))
        treasury, count = await self._tron.account(payouts.treasury), len(batch.payments) + sum(map(bool, lacks))
        sun, needs = treasury.sun, _cost(prices, count, max(0, count * energy - treasury.energy))
        if sun < needs:
            raise UnavailableError(
                f"these payments burn up to {needs / 1_000_000:.0f} TRX, and the treasury has {sun / 1_000_000:.2f}: "
                f"send the rest to {written(payouts.treasury)}, or lend it energy by `lucid-node wallet lend TRX --to ADDRESS`"
            )
        has = await balance(self._tron, payouts, payouts.treasury)
        if has < sum(lacks):
            raise UnavailableError(
                f"the treasury has {has / USDT:.2f} USDT, and these payments take {sum(lacks) / USDT:.2f}: "
                "nobody is paid before the rest is there"
            )
        return replace(batch, to_router=lacks[0], to_kyc_router=lacks[1])

    async def why(self, order: PayrollOrder) -> str | None:
        """Why a payment that failed would fail now, too, in words; None if it would not."""
        call = read(order.raw).operation
        assert isinstance(call, ContractCall), "a batch has no other transactions"
        tried = await self._tron.view(call.contract, call.data, call.owner)
        return None if tried.refusal is None else routers.refusal(tried.output)

    async def check_news(self, file: BatchFile) -> None:
        """Raises Refuted where another batch has paid some of this one: the routers would get too much, and refuse for a fee."""
        batch = file.batch
        begin, now = (await self._lists.closed(batch.month)).ends, (await self._tron.newest()).time
        done, own = await paid(self._tron, self._payouts, begin, now), transactions(self._network, self._payouts, batch)
        names = {payment_id(self._network, batch.month, one.account) for one in batch.payments}
        if others := {done[one] for one in names if one in done} - {txid(one.raw) for one in own}:
            raise CheckFailedError(
                f"{len(others)} of these payments are made already, by another batch: prepare MONTH {batch.month} again for the rest"
            )

    async def review(self, file: BatchFile) -> Reviewed:
        """What a batch does, once this node has worked out the same; raises Refuted with the first thing that it cannot follow."""
        batch = file.batch
        if file.network != self._network:
            raise CheckFailedError("this batch is of another network")
        payroll = await self._lists.closed(batch.month)
        if batch.payroll != name_of(payroll):
            raise CheckFailedError(
                f"this batch follows another list of MONTH {batch.month} than this node's: `lucid-node payroll check FILE` names the difference"
            )
        due = {one.account: (one.gross, one.is_worker) for one in payroll.entitlements()}
        for one in batch.payments:
            if due.get(one.account) != (one.gross, one.is_worker):
                raise CheckFailedError(f"0x{one.account.hex()} is not due what this batch pays it")
        if not 0 <= batch.fee <= FEE_MAX:
            raise CheckFailedError(
                f"this batch takes {batch.fee / USDT:.2f} USDT out of each payment, over {FEE_MAX // USDT}"
            )
        for router, given, is_worker in (
            (self._payouts.router, batch.to_router, False),
            (self._payouts.kyc_router, batch.to_kyc_router, True),
        ):
            wanted = sum(net(batch, one) for one in batch.payments if one.is_worker is is_worker)
            if given > wanted:
                raise CheckFailedError(f"this batch gives the router 0x{router.hex()} more than its payments take")
        if batch.expires <= self._now():
            raise CheckFailedError("this batch has expired: prepare another one; nobody is paid twice by it")
        orders = transactions(self._network, self._payouts, batch)
        return Reviewed(orders, [one for one in batch.payments if not is_ready(one)])

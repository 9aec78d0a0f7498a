"""Applies recipients' requests to a batch that is being prepared, and checks that another node's batch follows them.

A request that cannot be followed holds back its own payment, and never anybody else's.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from consensus.ids import Address, Millis
from consensus.rewards.revenue import FEE_SHARE
from consensus.time_units import DAY_MS
from node.exits import CheckFailedError
from node.network_spec.payout_config import Payouts
from node.payouts.address_requests.requests import RequestBook
from node.payouts.batches.batch import PayoutAddress, PayrollBatch, PayrollPayment, net
from node.payouts.payrolls.payroll import Payroll
from node.payouts.recipients import known_accounts, recipient_problem, usdt_problem
from node.text.amounts import format_amount
from node.tron.addresses import format_address
from node.tron.reader import TronSimulator

RECHECK_MS: Final = DAY_MS
"""How long an address that passed the check on TRON is not checked again. The web UI reviews a batch at every visit."""


class HeldPayment(NamedTuple):
    """A payment that a batch leaves for later. It remains due."""

    account: Address
    reason: str


class RequestRules:
    """The effect of the requests in `book` on batches."""

    def __init__(self, book: RequestBook, payouts: Payouts, tron: TronSimulator, now: Callable[[], Millis]) -> None:
        self._book = book
        self._payouts = payouts
        self._tron = tron
        self._now = now
        self._checked = dict[Address, Millis]()

    async def address(
        self, payments: Sequence[PayrollPayment], offered: Iterable[PayoutAddress], skip: Collection[Address]
    ) -> tuple[list[PayrollPayment], list[HeldPayment]]:
        """Return the payments with their requested addresses, and those held back. Raises CommandError.

        `offered` are verified requests from files, which are stored even if their accounts are not paid now.
        """
        files = list(offered)
        accounts = [*{*(payment.account for payment in payments), *(request.account for request in files)}]
        wanted = await self._book.addresses(accounts, files)
        addressed = [_with_request(payment, wanted.get(payment.account)) for payment in payments]
        held = [HeldPayment(one.account, "it was named with --skip") for one in addressed if one.account in skip]
        held += await self._unusable([payment for payment in addressed if payment.account not in skip])
        return _without(addressed, held), held

    async def limit_fees(self, batch: PayrollBatch, payroll: Payroll) -> tuple[PayrollBatch, list[HeldPayment]]:
        """Return a batch without the payments whose fee is too high, and those. Raises CheckFailedError."""
        held = await self._over_share(batch, payroll)
        return replace(batch, payments=tuple(_without(batch.payments, held))), held

    async def check(self, batch: PayrollBatch, payroll: Payroll) -> None:
        """Raise CheckFailedError unless a batch follows every request. Its payments must match the payroll."""
        offered = [payment.elsewhere for payment in batch.payments if payment.elsewhere is not None]
        wanted = await self._book.addresses([payment.account for payment in batch.payments], offered)
        again = f"prepare payout period {batch.month} again"
        for payment in batch.payments:
            if (request := wanted.get(payment.account)) is not None and request.to != payment.to:
                fault = "ignores the" if payment.elsewhere is None else "uses a superseded"
                file = await self._book.file_only(request)
                how = "on an up-to-date node" if file is None else f"with a copy of {file} as `--address-file`"
                raise CheckFailedError(
                    f"this batch {fault} request of {format_address(payment.account)}, who wants to be paid at "
                    f"{format_address(request.to)}: {again}, {how}"
                )
        if held := await self._over_share(batch, payroll) or await self._unusable(batch.payments):
            raise CheckFailedError(
                f"this batch must not pay {format_address(held[0].account)}, because {held[0].reason}: {again}"
            )

    async def _over_share(self, batch: PayrollBatch, payroll: Payroll) -> list[HeldPayment]:
        """Return the payments whose fee exceeds their recipient's share. Payroll version 1 has no such limit.

        The present share applies, not the one in the payroll, so that a recipient can release a payment by raising it.
        """
        if payroll.version < 2:
            return []
        shares = await self._book.fee_shares([payment.account for payment in batch.payments])
        held = []
        for payment in batch.payments:
            fee, share = payment.gross - net(batch, payment), shares.get(payment.account, FEE_SHARE)
            if fee * 100 > payment.gross * share:
                amounts = f"{format_amount(fee)} of {format_amount(payment.gross)} USDT"
                held.append(HeldPayment(payment.account, f"the fee would take {amounts}, over its share of {share} %"))
        return held

    async def _unusable(self, payments: Sequence[PayrollPayment]) -> list[HeldPayment]:
        """Return the payments whose requested address would lose the money. Anyone can record any address."""
        now = self._now()
        self._checked = {to: at for to, at in self._checked.items() if now < at + RECHECK_MS}
        known = known_accounts(self._payouts)
        held = []
        for payment in payments:
            if (to := payment.to) == payment.account or to in self._checked:
                continue
            problem = recipient_problem(to, known) or await usdt_problem(self._tron, self._payouts.usdt, to)
            if problem is None:
                self._checked[to] = now
            else:
                held.append(HeldPayment(payment.account, f"it asks to be paid at {format_address(to)}, but {problem}"))
        return held


def _with_request(payment: PayrollPayment, request: PayoutAddress | None) -> PayrollPayment:
    return replace(payment, elsewhere=None if request is None or request.to == payment.account else request)


def _without(payments: Sequence[PayrollPayment], held: Sequence[HeldPayment]) -> list[PayrollPayment]:
    """Return the payments that are not held back. Raises CheckFailedError if there is none."""
    accounts = {payment.account for payment in held}
    rest = [payment for payment in payments if payment.account not in accounts]
    if held and not rest:
        raise CheckFailedError(
            f"every unpaid payment must wait, such as that to {format_address(held[0].account)}, because "
            f"{held[0].reason}: the amounts remain due, so prepare this payout period again later"
        )
    return rest

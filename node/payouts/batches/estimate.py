"""Estimates the TRX that a batch burns, at the prices and the token's energy factor of the moment.

A router cannot simulate a payment before it is funded and the payment is attested. Each payment is therefore priced
from its parts: the token's calls, which are simulated for a recipient with and without USDT, and the router's own work,
which is constant.

Source: contracts/tron/src; java-tron 4.8.0, `EnergyCost.getSstoreCost`. tests/node/payouts/test_estimate.py compares
the result with what is burned.
"""

import os
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from consensus.ids import Address, Digest, Network
from node.exits import UnavailableError
from node.network_spec.payout_config import Payouts
from node.payouts.batches.batch import NEEDED, SIGNING, PayrollPayment
from node.payouts.batches.chain_state import PAID, RouterState, TokenHolder
from node.payouts.payrolls.payroll import payment_id
from node.runtime.nursery import run_concurrently
from node.text.amounts import TRX, format_amount
from node.tron import routers
from node.tron.addresses import format_address
from node.tron.fees import TronFee, fee_of, limit_of, out_of_time, required_sun, total_of, with_reserve
from node.tron.reader import BALANCE_OF, ContractRead, read_numbers
from node.tron.responses import Prices, TronAccount
from node.tron.transactions import BlockRef, ContractCall, draft
from node.tron.worker_client import Tron

ROUTER_ENERGY: Final = 32_600
"""The energy of a router's own work for a payment, without the token's. Version 1 needs slightly less."""
KYC_ENERGY: Final = 6_700
"""The energy of checking an attestation."""
PREDECESSOR_ENERGY: Final = 1_700
"""The energy of asking one former router whether it has paid an ID."""
RECIPIENT_CAP_ENERGY: Final = 21_000
"""The energy of counting a new recipient's total, if the router has a cap per recipient."""
FIRST_USE_ENERGY: Final = 15_000
"""The extra energy of the first payment of a router of version 1, which creates its daily counter."""
RETIRING_ENERGY: Final = 6_500
"""The extra energy of the first payment after a migration, which retires the former routers."""
SAMPLED: Final = 12
"""The number of accounts per router whose earlier payments are looked up, to learn whether it has ever paid."""

OneOffEnergy = Mapping[bool | None, int]
"""The extra energy of the next payment: through one router, by whether it pays node operators, or through any."""

_FAR_MS: Final = 1 << 41
_NOBODY: Final = Address(bytes(20))
_PAYMENT: Final = routers.Disbursement(Digest(bytes(32)), _NOBODY, 1)
_TRANSFER: Final = "transfer(address,uint256)"


@dataclass(frozen=True, slots=True)
class BatchCosts:
    """The prices, balances and simulated calls from which the fees of a batch follow."""

    payouts: Payouts
    prices: Prices
    treasury: TronAccount
    routers: Mapping[bool, RouterState]
    holders: Mapping[Address, TokenHolder]
    one_off: OneOffEnergy
    to_new: int
    """The energy of a token transfer to an account without USDT."""
    to_old: int
    lookups: int
    """The energy of a router's questions to the token."""

    def mean_sun(self, payments: Sequence[PayrollPayment]) -> int:
        """Return the mean sun that some payments burn, after the resources that the treasury has staked or borrowed."""
        staked = self.treasury._replace(free_bandwidth=0)  # funding the routers uses the free allowance
        return -(-total_of([*self._payment_fees(payments, {})], staked, self.prices, reserve=0) // len(payments))

    def needed_limit(self, payments: Sequence[PayrollPayment]) -> int:
        """Return the lowest fee limit, in sun, with which each of the payments succeeds now."""
        dearest = max((fee.energy for fee in self._payment_fees(payments, self.one_off)), default=self.to_new)
        return with_reserve(dearest) * self.prices.energy

    def safe_limit(self) -> int:
        """Return a fee limit, in sun, that still suffices if a recipient has emptied its account or prices rise."""
        own = max(map(self._router_energy, self.routers)) + FIRST_USE_ENERGY
        return limit_of(own + self.to_new, self.prices)

    def burned(self, funded: Sequence[Address], payments: Sequence[PayrollPayment]) -> int:
        """Return the most sun that funding the given routers and making the payments burns, as things are."""
        return required_sun(self._fees(funded, payments), self.treasury, self.prices)

    def worst_case(self, funded: Sequence[Address], payments: Sequence[PayrollPayment], fee_limit: int) -> int:
        """Return the sun that is burned if every call exceeds TRON's CPU limit, and so uses up the fee limit."""
        fees = [out_of_time(fee, fee_limit, self.treasury, self.prices) for fee in self._fees(funded, payments)]
        return total_of(fees, self.treasury, self.prices, reserve=0)

    def check_affordable(self, funded: Sequence[Address], payments: Sequence[PayrollPayment]) -> int:
        """Return the sun that is burned. Raises UnavailableError if the treasury has too little for the reserve."""
        emptied = (self.to_new - self.to_old) * any(self.holders[payment.to].balance for payment in payments)
        sun = required_sun(self._fees(funded, payments), self.treasury, self.prices, emptied=emptied)
        if self.treasury.sun < sun:
            raise UnavailableError(
                f"these payments burn up to {-(-sun // TRX)} TRX, but the treasury has "
                f"{format_amount(self.treasury.sun)}: send the rest to {format_address(self.payouts.treasury)}, "
                "or lend it energy with `lucid-node wallet lend TRX --to ADDRESS`"
            )
        return self.burned(funded, payments)

    def _fees(self, funded: Sequence[Address], payments: Sequence[PayrollPayment]) -> list[TronFee]:
        data = routers.call(_TRANSFER, _NOBODY, 1)
        fees = [self._fee(data, self.to_old if self.holders[router].balance else self.to_new) for router in funded]
        return [*fees, *self._payment_fees(payments, self.one_off)]

    def _router_energy(self, is_worker: bool) -> int:
        router = self.routers[is_worker]
        return (
            ROUTER_ENERGY
            + self.lookups
            + KYC_ENERGY * is_worker
            + PREDECESSOR_ENERGY * len(self.payouts.former_routers)
            + RECIPIENT_CAP_ENERGY * (router.recipient_cap < router.daily_cap)
        )

    def _payment_fees(self, payments: Sequence[PayrollPayment], one_off: OneOffEnergy) -> Iterator[TronFee]:
        once = dict(one_off)
        attestation = routers.Attestation(Digest(bytes(32)), 0, bytes(65))
        data = {False: routers.disburse(_PAYMENT), True: routers.disburse_kyc(_PAYMENT, attestation)}
        have_usdt = {account for account, holder in self.holders.items() if holder.balance}
        for payment in payments:
            energy = self._router_energy(payment.is_worker) + sum(once.pop(key, 0) for key in (payment.is_worker, None))
            yield self._fee(data[payment.is_worker], energy + (self.to_old if payment.to in have_usdt else self.to_new))
            have_usdt.add(payment.to)

    def _fee(self, data: bytes, energy: int) -> TronFee:
        """Price a transaction of the treasury. Its times and its fee limit are as long as they can be."""
        call = ContractCall(self.payouts.treasury, self.payouts.usdt, data)
        raw = draft(call, BlockRef(1, Digest(bytes(32))), _FAR_MS, _FAR_MS + 1, 15_000 * TRX, SIGNING)
        return fee_of(raw, self.treasury, self.prices, energy=energy, signatures=NEEDED)


async def measure_costs(
    tron: Tron,
    payouts: Payouts,
    states: Mapping[bool, RouterState],
    holders: Mapping[Address, TokenHolder],
    one_off: OneOffEnergy,
) -> BatchCosts:
    """Fetch the prices and simulate the token's part of a payment. Raises UnavailableError."""
    sender = max((payouts.treasury, payouts.router, payouts.kyc_router), key=lambda own: holders[own].balance)
    if not holders[sender].balance:
        raise UnavailableError(
            f"the treasury {format_address(payouts.treasury)} has no USDT: nobody is paid until it arrives"
        )

    async def energy(function: str, *arguments: object) -> int:
        tried = await tron.view(payouts.usdt, routers.call(function, *arguments), sender)
        if tried.refusal is not None:
            raise UnavailableError(f"USDT rejects a trial of {function} ({tried.refusal}): try again later")
        return tried.energy

    prices, treasury, to_new, to_old, frozen, balance = await run_concurrently(
        tron.prices,
        partial(tron.account, payouts.treasury),
        partial(energy, _TRANSFER, os.urandom(20), 1),  # anybody could send USDT to a fixed address
        partial(energy, _TRANSFER, sender, 1),
        partial(energy, "isBlackListed(address)", sender),
        partial(energy, BALANCE_OF, sender),
    )
    return BatchCosts(payouts, prices, treasury, states, holders, one_off, to_new, to_old, frozen + 2 * balance)


async def find_one_off(
    tron: Tron,
    network: Network,
    payouts: Payouts,
    states: Mapping[bool, RouterState],
    period: int,
    payments: Sequence[PayrollPayment],
) -> OneOffEnergy:
    """Return the extra energy of routers that are not known to have paid before. A router does not say so itself.

    A payment today proves it, and for version 1, which has no predecessors, so does one of the previous period.
    """
    idle = {is_worker for is_worker, router in states.items() if router.left_today == router.daily_cap}
    if states[False].version > 1:
        return {None: RETIRING_ENERGY} if payouts.former_routers and len(idle) == len(states) else {}
    if not period:
        return dict.fromkeys(idle, FIRST_USE_ENERGY)
    reads = [
        ContractRead(states[is_worker].address, PAID, payment_id(network, period - 1, account))
        for is_worker in idle
        for account in [payment.account for payment in payments if payment.is_worker is is_worker][:SAMPLED]
    ]
    numbers = await read_numbers(tron, reads, payouts.treasury)
    used = {read.contract for read, is_paid in zip(reads, numbers, strict=True) if is_paid}
    return {is_worker: FIRST_USE_ENERGY for is_worker in idle if states[is_worker].address not in used}

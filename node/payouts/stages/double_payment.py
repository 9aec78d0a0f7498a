"""Keeps a change of stage from paying anything twice. Any two batches share one of the three signers, who notices.

New routers refuse what the former ones have paid, but routers of version 1 know nothing of their successors. A signer
who has changed routers therefore never signs for the former ones again (batch.py), and waits until whatever it did sign
for them has expired.

Signers who learn late of a new reference fee may have paid amounts that now fall due in another period. They then
sign nothing until the author has postponed the fee.

Source: docs/internals/protocol.md §8.

New routers are verified before the treasury sends them anything, because the author's key alone signs a revision. A
contract can give any answer about itself, so only its code proves that it is a router.
"""

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

import trio

from consensus.ids import Address, Millis
from node.exits import CheckFailedError, UnavailableError
from node.network_spec.payout_config import Payouts
from node.payouts.payrolls.payroll import Payroll
from node.payouts.payrolls.payroll_payments import contradicts, payments_for
from node.payouts.payrolls.period_close import PayrollCalculator
from node.payouts.recipients import code_at
from node.payouts.stages.stage_change import APPLIED, APPLIED_STAGES, outdated_periods
from node.text.console import format_time
from node.tron import routers
from node.tron.addresses import format_address
from node.tron.reader import TronSimulator
from node.tron.router_state import address_at, covered_by, predecessors_of, version_of
from node.tron.transactions import EXPIRES_MS_MAX
from node.tron.worker_client import Tron

_PLACEHOLDER: Final = b"\x7f" + bytes(32)
"""PUSH32 of zero, which solc leaves wherever the constructor fills in an immutable."""
_IMMUTABLES: Final = {
    "PayoutRouter2": (
        "usdt treasury treasury treasury usdt treasury treasury treasury any treasury treasury usdt usdt usdt usdt usdt"
    ),
    "PayoutRouterKYC2": (
        "usdt plain treasury treasury treasury usdt plain plain treasury usdt plain usdt usdt usdt usdt plain"
    ),
}
"""What each placeholder of a contract stands for, in order. `any` is the deployer, who has no rights after pairing."""


async def check_pair(
    tron: TronSimulator, pair: tuple[Address, Address], usdt: Address, treasury: Address, earlier: Sequence[Address]
) -> None:
    """Raise CheckFailedError unless two contracts are the treasury's routers of version 2 and know its earlier ones."""
    router, kyc_router = pair
    values = {"usdt": usdt, "treasury": treasury, "plain": router}
    for contract, address in zip(_IMMUTABLES, pair, strict=True):
        if not _is_code_of(await code_at(tron, address, treasury), contract, values):
            raise CheckFailedError(
                f"the network file names {format_address(address)} as a router, but its code is not that of a router "
                "for this treasury and token: send it nothing, and ask the network's author"
            )
    if await address_at(tron, router, "twin()") != kyc_router or not set(await predecessors_of(tron, router)) <= set(
        earlier
    ) <= await covered_by(tron, router):
        raise CheckFailedError(
            f"the router {format_address(router)} was not deployed as the successor of this treasury's routers, "
            "so it could repeat their payments: do not use it"
        )


def _is_code_of(code: bytes, contract: str, values: Mapping[str, Address]) -> bool:
    expected, *pieces = routers.runtime_template(contract).split(_PLACEHOLDER)
    for name, piece in zip(_IMMUTABLES[contract].split(), pieces, strict=True):
        expected += _PLACEHOLDER[:-20]
        expected += (code[len(expected) :][:20] if name == "any" else values[name]) + piece
    return code == expected


async def first_paid_otherwise(lists: PayrollCalculator, periods: range) -> int | None:
    """Return the first of these periods in which TRON shows a payment that its payroll does not explain."""
    if not periods:
        return None
    payrolls = [await lists.known(period) for period in periods]
    pages = await lists.pages_since(periods.start)
    payments = await trio.to_thread.run_sync(payments_for, periods, payrolls, pages)
    return next((payroll.month for payroll in payrolls if contradicts(payments, payroll)), None)


class StageHandover:
    """A source of payrolls that withholds those which are not safe to pay after a change of stage."""

    def __init__(
        self, lists: PayrollCalculator, payouts: Payouts, tron: Tron, folder: Path, now: Callable[[], Millis]
    ) -> None:
        self._lists = lists
        self._payouts = payouts
        self._tron = tron
        self._folder = folder
        self._now = now
        self._is_verified = False

    async def closed(self, period: int) -> Payroll:
        """Return a period's payroll. Raises CommandError."""
        payroll = await self._lists.closed(period)
        await self.check_routers(payroll.ends)
        await self._check_fee_followed()
        return payroll

    async def check_routers(self, due_since: int = 0) -> None:
        """Raise CommandError if a stage's routers are false, or former ones could repeat a payment due since then."""
        payouts = self._payouts
        if not payouts.former_routers and not payouts.books:
            return
        if not self._is_verified:  # the author alone signed the revision that names these routers
            if payouts.former_routers and await version_of(self._tron, payouts.former_routers[-2]) > 1:
                raise CheckFailedError(
                    "the network file replaces routers of version 2, whose keys only the signers may change: "
                    "sign nothing, and ask the network's author why"
                )
            pair = (payouts.router, payouts.kyc_router)
            await check_pair(self._tron, pair, payouts.usdt, payouts.treasury, payouts.former_routers)
            self._is_verified = True
        if payouts.former_routers:
            await self._check_expired(due_since)

    async def _check_fee_followed(self) -> None:
        """Check the periods that this node once calculated with another fee, also those after the one to be paid."""
        outdated = await trio.to_thread.run_sync(outdated_periods, self._folder)
        late = [period for period in outdated if period >= self._payouts.first_month]
        if late and (period := await first_paid_otherwise(self._lists, range(min(late), max(late) + 1))) is not None:
            raise CheckFailedError(
                f"period {period} was paid before the signers had installed the new reference fee, under which some "
                "amounts would be paid again: ask the network's author to postpone the fee with "
                "`lucid-node payout upgrade`"
            )

    async def _check_expired(self, due_since: int) -> None:
        applied = await trio.to_thread.run_sync(APPLIED_STAGES.read, self._folder / APPLIED)
        since = self._now() if applied is None else applied.routers_since  # assume the worst until the next start
        safe = since + EXPIRES_MS_MAX
        if due_since > since or self._now() >= safe:
            return
        for router in self._payouts.former_routers[-2:]:
            paused = await self._tron.view(router, routers.call("paused()"), self._payouts.treasury)
            if paused.refusal is not None or not any(paused.output):
                raise UnavailableError(
                    "the former routers are not paused, so a payment that was signed for them could still be sent: "
                    f"try again after {format_time(safe)}, when any such payment has expired"
                )

"""Keeps the view of the treasury up to date, and ends the reminders of files that TRON has carried out."""

from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

import trio

from consensus.ids import Address, Digest, Millis
from consensus.rewards.revenue import FeeRule
from node.alerts.passed_files import NETWORK_NOTES, forget_passed, read_passed
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.exits import CommandError
from node.files.failures import reporting_failure
from node.home.data_directory import Home
from node.network_spec.payout_config import Payouts
from node.payouts.multisig.signer_changes import ElectionReader, read_standing
from node.payouts.multisig.treasury_view import read_view, store_view
from node.payouts.multisig.view_calls import TREASURY_VIEW, OwnHoldings, TreasuryView, TronView
from node.payouts.payrolls.due_watch import DueWatcher, check_interval_s, wait_for_sending
from node.tron.addresses import format_address, parse
from node.tron.outbox import TronOutbox
from node.tron.reader import read_balance
from node.tron.router_state import address_at, pending_change, read_router, version_of
from node.tron.worker_client import Tron

ANSWER_S: Final = 90.0
"""How long a check waits for TRON."""
_CHANGING_S: Final = 120.0
"""The time between two checks while the signers are being changed, which people wait for."""


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class TreasuryWatcher:
    """The task and the daemon call that check the treasury. Without TRON nodes, they follow only the vote."""

    _home: Home
    _payouts: Payouts
    _accounts: Sequence[Address]
    _elected: Callable[[], Awaitable[Collection[Address]]]
    _elections: ElectionReader
    _payout_address: Callable[[Address], Awaitable[Address]]
    _fee_rule: Callable[[Address], Awaitable[FeeRule]]
    _now: Callable[[], Millis]
    _tron: Tron | None
    _due: DueWatcher | None
    _is_behind: Callable[[], bool]
    _checking: trio.Lock = field(default_factory=trio.Lock, init=False)

    def register(self, control: ControlServer) -> None:
        control.register(TREASURY_VIEW, self._check_now)

    async def _check_now(self, _request: Request[NoFields]) -> TreasuryView:
        return await self.check(with_due=True)

    async def run(self, outbox: TronOutbox | None, epoch_s: float) -> None:
        """Check at once, at intervals, and as soon as this node has sent something, until cancelled."""
        while True:
            interval_s = check_interval_s(epoch_s)
            with suppress(CommandError):  # the chain is not available, which `status` reports
                view = await self.check()
                if view["tron"] is not None and {*view["tron"]["signers"]} != {*view["elected"]}:
                    interval_s = min(interval_s, _CHANGING_S)
            await wait_for_sending(outbox, interval_s)

    async def check(self, *, with_due: bool = False) -> TreasuryView:
        """Store and return the view. What TRON does not answer stays as it was. Raises CommandError."""
        async with self._checking:
            treasury = format_address(self._payouts.treasury)
            is_behind = self._is_behind()  # before the vote is read, because the chain may catch up meanwhile
            view: TreasuryView = {
                "treasury": treasury,
                "accounts": [*map(format_address, self._accounts)],
                "elected": [*map(format_address, await self._elected())],
                "compliance": format_address(self._payouts.compliance),
                "tron": None,
                "problem": "no TRON node is configured" if self._tron is None else "TRON did not answer in time",
            }
            if is_behind:
                view["is_behind"] = True
            before = await trio.to_thread.run_sync(read_view, self._home)
            if before is not None and before["treasury"] == treasury:
                view["compliance"], view["tron"] = before["compliance"], before["tron"]
            if self._tron is not None:
                try:
                    with trio.move_on_after(ANSWER_S):
                        await self._ask_tron(self._tron, view, with_due=with_due)
                except CommandError as error:
                    view["problem"] = str(error)
            if view != before:
                with reporting_failure(self._home.path, "treasury-view", "the treasury's state cannot be saved"):
                    await trio.to_thread.run_sync(store_view, self._home, view)
            return view

    async def _ask_tron(self, tron: Tron, view: TreasuryView, *, with_due: bool) -> None:
        payouts = self._payouts
        if with_due and self._due is not None:
            await self._due.check()
        standing = await read_standing(tron, payouts.treasury, [*map(parse, view["elected"])], self._elections)
        change = await pending_change(tron, payouts.router) if await version_of(tron, payouts.router) > 1 else None
        seen: TronView = {
            "checked": self._now(),
            "signers": [*map(format_address, standing.present)],
            "removed": [*standing.removals],
            "pauser": format_address(await address_at(tron, payouts.kyc_router, "pauser()")),
            "is_paused": (await read_router(tron, payouts.kyc_router, "paused()", ["bool"]))[0],
            "change_due": None if change is None else change.due_s * 1000,
            "usdt": await read_balance(tron, payouts.usdt, payouts.treasury),
            "sun": standing.account.sun,
            "own": [await self._holdings(tron, own, view["tron"]) for own in self._accounts],
        }
        view["compliance"] = format_address(await address_at(tron, payouts.kyc_router, "compliance()"))
        view["tron"], view["problem"] = seen, None
        await self._forget_finished(tron)

    async def _holdings(self, tron: Tron, own: Address, before: TronView | None) -> OwnHoldings:
        name, account, to = format_address(own), await tron.account(own), await self._payout_address(own)
        earlier = [(one["due"], one["carried"]) for one in (before["own"] if before else ()) if one["account"] == name]
        due, carried = earlier[0] if earlier else (None, 0)
        if self._due is not None and self._due.own_due is not None:  # it is unknown for a while after a start
            due, carried = self._due.own_due[own], self._due.own_carried[own]
        rule = await self._fee_rule(own)
        return {
            "account": name,
            "usdt": await read_balance(tron, self._payouts.usdt, own),
            "sun": sum((account.sun, *account.staked, *account.lent, *(sun for sun, _ in account.unfreezing))),
            "due": due,
            "carried": carried,
            "minimum": rule.minimum(own),
            "reference_fee": rule.fee,
            "to": None if to == own else format_address(to),
        }

    async def _forget_finished(self, tron: Tron) -> None:
        for name, passed in (await trio.to_thread.run_sync(read_passed, self._home)).items():
            is_over = passed["expires"] <= self._now()
            if not is_over and name not in NETWORK_NOTES:
                (outcome,) = await tron.locate([(Digest(bytes.fromhex(name)), passed["expires"])])
                is_over = outcome.is_included
            if is_over:
                with reporting_failure(self._home.path, "passed-file", "a finished reminder cannot be removed"):
                    forget_passed(self._home, name)

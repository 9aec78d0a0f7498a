"""Recomputes a stored payroll and all later ones, which contain its hash, unless money depends on them.

A period that was paid as stored keeps its payroll: another one would carry over amounts that were already paid. The
only paid periods that can be recomputed are those that the signers provably paid according to the new payrolls.
"""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import trio

from consensus.ids import keccak256
from consensus.records import pack
from node.exits import CheckFailedError, UnavailableError, UsageError, explain_os_errors
from node.files.state_file import OnDamage
from node.payouts.batches.chain_state import find_paid
from node.payouts.batches.inbox import RECEIVED_BATCH, UNFINISHED_BATCH
from node.payouts.books.income import CloseProgress
from node.payouts.payrolls.payroll import Payroll, payment_id, payroll_hash
from node.payouts.payrolls.payroll_payments import contradicts, payments_for
from node.payouts.payrolls.payroll_replacement import replace_payrolls
from node.payouts.payrolls.period_close import PayrollCalculator
from node.text.console import format_time


class PayrollChange(NamedTuple):
    """A stored payroll and its replacement."""

    old: Payroll | None
    """None if the file is missing or damaged."""
    new: Payroll


class Recomputation(NamedTuple):
    """The changes that recomputing a period makes."""

    changes: list[PayrollChange]
    batches: list[Path]
    """The batches for the old payrolls, which are unsigned or have expired."""
    payments: int = 0
    """The number of payments that were already made according to the new payrolls."""

    @property
    def id(self) -> str:
        """A digest by which the user confirms exactly these changes."""
        payrolls = [payroll for change in self.changes for payroll in change if payroll is not None]
        return keccak256(b"".join(map(payroll_hash, payrolls))).hex()


class PayrollRecomputer:
    """Recomputes stored payrolls. Its methods raise CommandError, and then leave the payrolls unchanged."""

    def __init__(self, payrolls: PayrollCalculator, progress: CloseProgress) -> None:
        self._payrolls = payrolls
        self._progress = progress

    async def preview(self, period: int) -> Recomputation:
        """Read a period's transfers from TRON again, and return what recomputing it would change."""
        async with self._payrolls.lock:
            self._check_stored(period)
            await self._payrolls.cashbook(self._progress).reread(period)
            return await self._plan(period)

    async def apply(self, period: int, confirmed: str) -> tuple[Recomputation, Path | None]:
        """Check everything again and replace the payrolls. Return the changes and the directory with the old files."""
        payrolls = self._payrolls
        async with payrolls.lock:
            self._check_stored(period)
            plan = await self._plan(period)
            if plan.id != confirmed:
                raise CheckFailedError("the payrolls have changed since the differences were shown: repeat the command")
            if not plan.changes:
                return plan, None
            files = {
                file.name: pack(change.new)
                for change in plan.changes
                for file in {payrolls.file_of(change.new.month)[0], *payrolls.files_of(change.new.month)}
            }
            with explain_os_errors(f"cannot write to {payrolls.folder}"):
                return plan, await trio.to_thread.run_sync(replace_payrolls, payrolls.folder, files, plan.batches)

    def _check_stored(self, period: int) -> None:
        self._payrolls.check_closed(period)
        if not self._payrolls.files_of(period):
            raise UsageError(
                f"no payroll is stored for payout period {period}: calculate it with `lucid-node payroll show {period}`"
            )

    async def _plan(self, period: int) -> Recomputation:
        changes = await self._changes(period)
        if not changes:
            return Recomputation([], [])
        # A batch that has expired by this block can make no payment that the checks below would miss.
        solid = (await self._payrolls.tron.newest()).time
        payments = await self._check_payments(changes)
        return Recomputation(changes, await trio.to_thread.run_sync(self._outdated_batches, changes, solid), payments)

    async def _changes(self, first: int) -> list[PayrollChange]:
        payrolls = self._payrolls
        last = max(period for period in range(first, payrolls.last + 1) if payrolls.files_of(period))
        before = await payrolls.previous(first, self._progress)
        changes = []
        for period in range(first, last + 1):
            old = await payrolls.stored(period)
            before, unseen = await payrolls.calculate_after(before, period, self._progress, old)
            # If the blocks are pruned, the old payroll tells who worked, but only for the accounts that it lists.
            if unseen and (old is None or {row.account for row in before.rows()} - {row.account for row in old.rows()}):
                raise UnavailableError(
                    f"this node no longer has the blocks of payout period {period}, so it cannot determine "
                    f"{' and '.join(unseen)}: stop it and copy the payrolls from a node that has the whole chain"
                )
            if before != old:
                changes.append(PayrollChange(old, before))
        return changes

    async def _check_payments(self, changes: Sequence[PayrollChange]) -> int:
        """Refuse if a period was paid other than by its new payroll. Return the number of payments."""
        payrolls = self._payrolls
        first = changes[0]
        period = first.new.month
        pages = await payrolls.cashbook(self._progress).since(period)
        both = [payroll for change in changes for payroll in change if payroll is not None]
        payments = payments_for(range(period, pages[-1].month), both, pages)
        if not payments:
            await self._check_routers([change.old or change.new for change in changes])
        elif (first.old is not None and not contradicts(payments, first.old)) or any(
            contradicts(payments, change.new) for change in changes
        ):
            raise CheckFailedError(
                f"payout period {payments[0].period} has already been paid, for example in transaction "
                f"{payments[0].transfer.txid.hex()}, so period {period} cannot be recomputed: "
                "`lucid-node treasury statement` shows the difference"
            )
        return len(payments)

    async def _check_routers(self, stored: Sequence[Payroll]) -> None:
        """Ask the routers themselves, whose state does not depend on an event index and includes the newest blocks."""
        payouts = self._payrolls.payouts
        for payroll in stored:
            await self._progress(f"payout period {payroll.month}: payments on TRON")
            ids = [payment_id(payroll.network, payroll.month, entitled.account) for entitled in payroll.entitlements()]
            if await find_paid(self._payrolls.tron, payouts, ids):
                raise CheckFailedError(
                    f"payout period {payroll.month} has already been paid according to the routers, so it cannot be "
                    "recomputed: in a minute, `lucid-node treasury statement` shows the payments"
                )

    def _outdated_batches(self, changes: Sequence[PayrollChange], solid: int) -> list[Path]:
        """Return the batches for the old payrolls. Refuse if a signed one could still be sent by any node."""
        hashes = {change.new.month: payroll_hash(change.new) for change in changes}
        batches = []
        folder = self._payrolls.folder
        for kind, directory in ((UNFINISHED_BATCH, folder), (RECEIVED_BATCH, folder / "inbox")):
            # Another node may have an intact, signed copy of a batch that is damaged here.
            for path, file in replace(kind, on_damage=OnDamage.REFUSE).read_all(directory):
                batch = file.batch
                if hashes.get(batch.month, batch.payroll) == batch.payroll:
                    continue
                if file.approvals and batch.expires >= solid:
                    raise UnavailableError(
                        f"a signed batch for payout period {batch.month} can be sent until "
                        f"{format_time(batch.expires)}: ask the signers not to send it, and repeat the command "
                        "after that time"
                    )
                batches.append(path)
        return batches

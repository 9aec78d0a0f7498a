"""Sends a signed batch to TRON completely, even across crashes.

The batch is stored in HOME/payrolls. The routers are funded first; once that is final, all payments are sent. Each
transaction is stored in the outbox, keyed by payout period and account, before it is broadcast, and an unfinished batch
resumes at the next start. The routers pay no ID twice, even if another node sends the same period.
"""

import math
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import trio

from consensus.encoding import MalformedError
from consensus.ids import Address
from consensus.records import pack
from node.exits import CheckFailedError, UnavailableError, reason
from node.log import EventLog
from node.network_spec.payout_config import Payouts
from node.payouts.batch import (
    NEEDED,
    Approval,
    BatchFile,
    PayrollOrder,
    attach_signatures,
    check_approval,
    read_batch,
    transactions,
)
from node.store import Key
from node.tron.outbox import OPEN, TronOutbox, TronOutboxEntry
from node.tron.responses import OutcomeState
from node.tron.transactions import SignedTransaction
from pipeline import durable

POLL_S: Final = 0.5
RETRY_S: Final = 60.0
"""The retry interval after a temporary failure."""
PAYING = "payout"
FUNDING = "payout funds"
"""The outbox key prefixes of these transactions."""
SUFFIX: Final = ".batch"


class PayoutResult(NamedTuple):
    """A transaction of a batch and its outcome."""

    order: PayrollOrder
    sent: TronOutboxEntry


SendProgress = Callable[[int, int], Awaitable[None]]
"""A progress callback that receives the numbers of finished and of all transactions."""


async def _ignore_progress(_done: int, _of: int) -> None:
    """Discard progress reports."""


class PayoutSender:
    """The service that sends signed payout batches to TRON. `signers` returns the treasury's current signers."""

    def __init__(
        self,
        payouts: Payouts,
        outbox: TronOutbox,
        folder: Path,
        signers: Callable[[], Awaitable[Collection[Address]]],
        log: EventLog,
    ) -> None:
        self._payouts = payouts
        self._outbox = outbox
        self._folder = folder
        self._signers = signers
        self._log = log
        self._stirred = trio.Event()

    async def send(self, file: BatchFile, progress: SendProgress = _ignore_progress) -> list[PayoutResult]:
        """Send a batch that has two signatures and wait for the outcome. Raises CheckFailedError or
        UnavailableError.
        """
        orders, approvals = await self._check_approvals(file)
        place = self._store(file)
        try:
            return await self._send_orders(
                file, list(zip(orders, attach_signatures(orders, approvals), strict=True)), place, progress
            )
        except trio.Cancelled:  # the caller went away, for example with Ctrl-C; `run` sends the rest
            self._stirred.set()
            raise

    async def _send_orders(
        self,
        file: BatchFile,
        orders: Sequence[tuple[PayrollOrder, SignedTransaction]],
        place: Path,
        progress: SendProgress,
    ) -> list[PayoutResult]:
        posted = {self._key(file, order[0]): order for order in orders}
        funding = {key: entry for key, entry in posted.items() if entry[0].payment is None}
        found = await self._send_and_wait(funding, 0, len(posted), progress)
        if lost := [result.sent for result in found if result.sent.state is not OutcomeState.SOLID]:
            place.unlink(missing_ok=True)
            raise UnavailableError(
                f"funding the routers failed ({lost[0].reason or lost[0].state.name.lower()}), "
                "so no payment was made: prepare another batch"
            )
        payments = {key: entry for key, entry in posted.items() if key not in funding}
        found += await self._send_and_wait(payments, len(found), len(posted), progress)
        place.unlink(missing_ok=True)
        return found

    async def enqueue(self, file: BatchFile) -> None:
        """Queue a batch for `run` to send, without waiting. Raises CheckFailedError or UnavailableError."""
        await self._check_approvals(file)
        self._store(file)
        self._stirred.set()

    def progress(self, file: BatchFile) -> Mapping[str, int]:
        """Count the transactions of a batch that this node has sent, by state."""
        orders = transactions(file.network, self._payouts, file.batch)
        rows = [self._outbox.status(self._key(file, order)) for order in orders]
        return Counter(row.state.name.lower() for row in rows if row is not None)

    async def _check_approvals(self, file: BatchFile) -> tuple[list[PayrollOrder], list[Approval]]:
        """Return a batch's transactions and the current signers' approvals. Raises CheckFailedError if there are too
        few.
        """
        orders = transactions(file.network, self._payouts, file.batch)
        now = await self._signers()
        approvals = [approval for approval in file.approvals if approval.signer in now]
        try:
            for approval in approvals:
                check_approval(orders, approval)
        except MalformedError as error:
            raise CheckFailedError(str(error)) from error
        if len(approvals) < NEEDED:
            raise CheckFailedError(
                f"this batch has {len(approvals)} of the {NEEDED} signatures that it needs: "
                "run `lucid-node payout sign`"
            )
        return orders, approvals

    def _key(self, file: BatchFile, order: PayrollOrder) -> Key:
        if order.payment is None:
            return FUNDING, file.batch.month, order.to, file.batch.made
        return PAYING, file.batch.month, order.payment.account

    async def _send_and_wait(
        self, posted: dict[Key, tuple[PayrollOrder, SignedTransaction]], done: int, of: int, progress: SendProgress
    ) -> list[PayoutResult]:
        """Send transactions and wait for their outcomes. An account that another batch pays or has paid is skipped."""
        rows = {key: self._outbox.status(key) for key in posted}
        await self._outbox.put(
            {key: one for key, (_, one) in posted.items() if (row := rows[key]) is None or row.state not in OPEN}
        )
        while True:
            found = [PayoutResult(order, self._row(key)) for key, (order, _) in posted.items()]
            over = sum(result.sent.state is not OutcomeState.WAITING for result in found)
            await progress(done + over, of)
            if over == len(found):
                return found
            await trio.sleep(POLL_S)

    def _row(self, key: Key) -> TronOutboxEntry:
        row = self._outbox.status(key)
        assert row is not None, "the transaction was put into the outbox"
        return row

    # ------------------------------------------------------------------ unfinished batches

    def _store(self, file: BatchFile) -> Path:
        place = self._folder / f"{file.batch.month}-{file.batch.made}{SUFFIX}"
        try:
            self._folder.mkdir(mode=0o700, exist_ok=True)
            durable.replace(place, pack(file))
        except OSError as error:
            raise UnavailableError(f"cannot write to {self._folder}: {reason(error)}") from error
        return place

    def _unfinished_batches(self) -> Iterator[BatchFile]:
        for place in sorted(self._folder.glob("*" + SUFFIX)):
            try:
                yield read_batch(place.read_bytes())
            except (OSError, MalformedError) as error:
                self._log.warning("payout.damaged", file=str(place), reason=str(error), mend="prepare another batch")

    async def run(self) -> None:
        """Send unfinished and queued batches until cancelled."""
        while True:
            self._stirred = trio.Event()
            again_s = math.inf
            for file in self._unfinished_batches():
                try:
                    found = await self.send(file)
                except (CheckFailedError, UnavailableError) as error:
                    again_s = RETRY_S if isinstance(error, UnavailableError) else again_s
                    self._log.warning("payout.stopped", month=file.batch.month, reason=str(error))
                else:
                    paid = sum(result.sent.state is OutcomeState.SOLID for result in found)
                    self._log.info("payout.sent", month=file.batch.month, transactions=len(found), done=paid)
            with trio.move_on_after(again_s):
                await self._stirred.wait()

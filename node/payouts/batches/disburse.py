"""Sends a signed batch to TRON completely, even across crashes.

The batch is checked on TRON (preflight.py) and stored in HOME/payrolls. The routers are funded first; once that is
final, each payment is simulated and then all are sent. Each transaction is stored in the outbox, keyed by payout period
and account, before it is broadcast, and an unfinished batch resumes at the next start. The routers pay no ID twice,
even if another node sends the same period.
"""

import math
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

import trio

from consensus.backoff import RetryDelays
from consensus.encoding import MalformedError
from consensus.ids import Address, Digest
from consensus.records import pack
from node.exits import CheckFailedError, UnavailableError, explain_os_errors
from node.files.failures import FailureStreak
from node.files.state_file import DamagedFileError
from node.network_spec.payout_config import Payouts
from node.payouts.batches import batch
from node.payouts.batches.inbox import UNFINISHED_BATCH
from node.payouts.batches.paid_elsewhere import PaidBy
from node.payouts.batches.preflight import BatchChecker, BatchClearance
from node.payouts.batches.send_problems import note_problem
from node.payouts.multisig.signing_rule import SigningRule, attach
from node.runtime.calendar_waits import wait_period
from node.runtime.log import EventLog
from node.store import Key
from node.tron.outbox import OPEN, REASON_MAX, TronOutbox, TronOutboxEntry
from node.tron.responses import OutcomeState
from node.tron.transactions import SignedTransaction, txid
from pipeline import durable

POLL_S: Final = 0.5
RETRY_S: Final = 60.0
"""The first retry interval after a temporary failure. It doubles, because each attempt checks the batch on TRON."""
SLOWEST_RETRY_S: Final = 900.0
PAYING = "payout"
FUNDING = "payout funds"
"""The outbox key prefixes of these transactions."""
SUFFIX: Final = ".batch"
_UNPAID: Final = "{} not paid"
_Postings = dict[Key, tuple[batch.PayrollOrder, SignedTransaction]]


class PayoutResult(NamedTuple):
    """A transaction of a batch and its outcome."""

    order: batch.PayrollOrder
    sent: TronOutboxEntry
    paid_by: PaidBy | None = None


SendProgress = Callable[[int, int, str], Awaitable[None]]
"""A progress callback that receives the numbers of finished and of all transactions, and the current problem or ""."""


async def _ignore_progress(_done: int, _of: int, _problem: str) -> None:
    """Discard progress reports."""


class PayoutSender:
    """The service that sends signed payout batches to TRON. `signers` returns the elected signers.

    Without a `checker`, a batch meets only the checks of TRON and of the routers, which charge for a failure.
    """

    def __init__(
        self,
        payouts: Payouts,
        outbox: TronOutbox,
        folder: Path,
        signers: Callable[[], Awaitable[Collection[Address]]],
        log: EventLog,
        checker: BatchChecker | None = None,
        names: Callable[[], Mapping[Address, str]] = dict,
    ) -> None:
        self._payouts = payouts
        self._outbox = outbox
        self._folder = folder
        self._signers = signers
        self._log = log
        self._checker = checker
        self._names = names
        self._stirred = trio.Event()
        self._attended = Counter[Path]()
        """The stored batches that a caller of `send` is waiting for."""

    async def send(self, file: batch.BatchFile, progress: SendProgress = _ignore_progress) -> list[PayoutResult]:
        """Send a batch that has two signatures and wait for the outcome.

        Raises CheckFailedError or UnavailableError: before anything is sent if a precondition fails, and as soon as
        TRON rejects a transaction.
        """
        path = self._path(file)
        self._attended[path] += 1
        try:
            return await self._send(file, progress, retry=True)
        finally:
            self._attended[path] -= 1
            if path.exists():  # TRON rejected something, or the caller went away with Ctrl-C; `run` sends the rest
                self._stirred.set()

    async def cost(self, file: batch.BatchFile) -> BatchClearance:
        """Check a batch as `send` does, without sending it; return what it would burn."""
        return (await self._clear(file))[1]

    async def enqueue(self, file: batch.BatchFile) -> None:
        """Check a batch and queue it for `run` to send. Raises CheckFailedError or UnavailableError."""
        with self._reporting(file):
            await self._clear(file)
        self._store(file)
        self._stirred.set()

    async def _clear(self, file: batch.BatchFile) -> tuple[_Postings, BatchClearance]:
        """Return a batch's signed transactions, after checking those that are not in the outbox yet."""
        orders = batch.transactions(file.network, self._payouts, file.batch)
        rule = SigningRule(elected=await self._signers())
        if (approvals := rule.select(_verified(orders, file.approvals, rule))) is None:
            raise CheckFailedError(await self._shortfall(file, rule))
        posted = self._postings(file, orders, approvals)
        unsent = [order for order, _ in self._unsent(posted).values()]
        if self._checker is None or not unsent:
            return posted, BatchClearance(0, {}, {})
        incoming = {
            order.to: order.amount
            for key, (order, _) in posted.items()
            if order.payment is None and (row := self._outbox.status(key)) and row.state is OutcomeState.WAITING
        }
        clearance = await self._checker.check(file, unsent, incoming)
        if all(txid(order.raw) in clearance.elsewhere for order in unsent if order.payment):
            return posted, clearance  # nothing is sent, so it does not matter whether the signers have changed since
        rule = await self._checker.signing_rule(rule.signers)
        if (approvals := rule.select(file.approvals)) is None:
            raise UnavailableError(await self._shortfall(file, rule))
        return self._postings(file, orders, approvals), clearance

    def _postings(
        self, file: batch.BatchFile, orders: Sequence[batch.PayrollOrder], approvals: Sequence[batch.Approval]
    ) -> _Postings:
        signed = attach([order.raw for order in orders], approvals)
        return {self._key(file, order): (order, one) for order, one in zip(orders, signed, strict=True)}

    async def _shortfall(self, file: batch.BatchFile, rule: SigningRule) -> str:
        names = await trio.to_thread.run_sync(self._names)
        return rule.shortfall(file.approvals, "batch", "lucid-node payout sign", names)

    def _unsent(self, posted: _Postings) -> _Postings:
        """Return the transactions that are yet to be sent. An account that another batch pays or has paid is done."""
        return {
            key: (order, signed)
            for key, (order, signed) in posted.items()
            if (row := self._outbox.status(key)) is None or (row.state not in OPEN and row.raw != order.raw)
        }

    async def _send(self, file: batch.BatchFile, progress: SendProgress, *, retry: bool) -> list[PayoutResult]:
        with self._reporting(file):
            posted, clearance = await self._clear(file)
            path = self._store(file)
            posted = {
                key: (order, signed)
                for key, (order, signed) in posted.items()
                if order.payment is not None or order.to not in clearance.funded
            }
            if retry:
                self._outbox.retry(posted)
            self._report(file, "")

            async def report(done: int, problem: str) -> None:
                self._report(file, problem)
                await progress(done, len(posted), problem)

            funding = {key: entry for key, entry in posted.items() if entry[0].payment is None}
            outcomes = await self._send_and_wait(funding, {}, (), 0, report)
            if lost := [result.sent for result in outcomes if result.sent.state is not OutcomeState.SOLID]:
                path.unlink(missing_ok=True)
                raise UnavailableError(
                    f"funding the routers failed ({lost[0].reason or lost[0].state.name.lower()}), "
                    "so no payment was made: prepare another batch"
                )
            payments = {key: entry for key, entry in posted.items() if key not in funding}
            withheld, made = await self._screen(file, payments, clearance)
            outcomes += await self._send_and_wait(payments, withheld, made, len(outcomes), report)
            outcomes = await self._explain(file, await self._credit_others(file, outcomes, made), withheld)
            path.unlink(missing_ok=True)
            unpaid = [result.sent for result in outcomes if result.sent.state is not OutcomeState.SOLID]
            self._report(file, _summary(_UNPAID, [row.reason or "the transaction expired" for row in unpaid]))
            return outcomes

    async def _screen(
        self, file: batch.BatchFile, payments: _Postings, clearance: BatchClearance
    ) -> tuple[dict[Digest, str], dict[Digest, PaidBy]]:
        """Simulate the funded payments; return those to leave out, with reasons, and those that others have made."""
        known = {*clearance.elsewhere, *clearance.withheld}
        fresh = [order for order, _ in self._unsent(payments).values() if txid(order.raw) not in known]
        withheld = {**clearance.withheld, **await self._simulate(file, fresh)}
        refused = [order for order in fresh if txid(order.raw) in withheld]
        made = {**clearance.elsewhere, **await self._paid_elsewhere(file, refused)}
        return withheld | {name: "" for name, by in made.items() if by is PaidBy.BATCH}, made

    async def _simulate(self, file: batch.BatchFile, orders: Sequence[batch.PayrollOrder]) -> Mapping[Digest, str]:
        return {} if self._checker is None else await self._checker.simulate(file.batch, orders)

    async def _paid_elsewhere(
        self, file: batch.BatchFile, orders: Sequence[batch.PayrollOrder]
    ) -> Mapping[Digest, PaidBy]:
        return await self._checker.paid_elsewhere(file, orders) if self._checker and orders else {}

    async def _credit_others(
        self, file: batch.BatchFile, sent: list[PayoutResult], made: Mapping[Digest, PaidBy]
    ) -> list[PayoutResult]:
        """Count the payments as made that failed here because another node was faster."""
        unpaid = [one.order for one in sent if one.sent.state is not OutcomeState.SOLID]
        elsewhere = {**made, **await self._paid_elsewhere(file, [one for one in unpaid if txid(one.raw) not in made])}
        return [
            PayoutResult(one.order, replace(one.sent, state=OutcomeState.SOLID, reason=""), paid_by)
            if (paid_by := elsewhere.get(txid(one.order.raw)))
            else one
            for one in sent
        ]

    async def left_in_routers(self) -> Mapping[Address, int] | None:
        """Return the µUSDT that stay in each router, or None if that cannot be found out now."""
        with suppress(UnavailableError):
            return None if self._checker is None else await self._checker.left_in_routers()
        return None

    async def _explain(
        self, file: batch.BatchFile, sent: list[PayoutResult], withheld: Mapping[Digest, str]
    ) -> list[PayoutResult]:
        """Replace the reasons of failed payments, which TRON gives only as codes, with those of a new simulation."""
        failed = [one.order for one in sent if one.sent.state is OutcomeState.FAILED and one.sent.txid not in withheld]
        try:
            why = await self._simulate(file, failed)
        except UnavailableError:  # the outcomes are final, with or without an explanation
            return sent
        return [
            one._replace(sent=replace(one.sent, reason=why.get(one.sent.txid, one.sent.reason)[:REASON_MAX]))
            for one in sent
        ]

    async def _send_and_wait(
        self,
        posted: _Postings,
        withheld: Mapping[Digest, str],
        made: Collection[Digest],
        done: int,
        report: Callable[[int, str], Awaitable[None]],
    ) -> list[PayoutResult]:
        """Send the transactions that are not withheld, and wait for their outcomes. Raises UnavailableError.

        `made` are those that are withheld only because another node has made their payments.
        """
        unsent = {key: signed for key, (_, signed) in self._unsent(posted).items()}
        left_out = {
            key: TronOutboxEntry(*signed, OutcomeState.FAILED, 0, 0, 0, why[:REASON_MAX], ())
            for key, signed in unsent.items()
            if (why := withheld.get(txid(signed.raw))) is not None
        }
        refused = [row.reason for row in left_out.values() if row.txid not in made]
        await self._outbox.put({key: signed for key, signed in unsent.items() if key not in left_out})
        while True:
            results = [PayoutResult(order, left_out.get(key) or self._row(key)) for key, (order, _) in posted.items()]
            over = sum(result.sent.state is not OutcomeState.WAITING for result in results)
            if refusals := [self._outbox.refusals[key] for key in posted if key in self._outbox.refusals]:
                raise UnavailableError(
                    f"TRON rejects transactions of this batch ({refusals[0]}): check the treasury's TRX and signers; "
                    "this node keeps trying until the batch expires, and `lucid-node payout send` tries again at once"
                )
            delays = [self._outbox.delays[key] for key in posted if key in self._outbox.delays]
            problem = _summary("{} delayed", delays) or _summary(_UNPAID, refused)
            await report(done + over, problem)
            if over == len(results):
                return results
            await trio.sleep(POLL_S)

    @contextmanager
    def _reporting(self, file: batch.BatchFile) -> Iterator[None]:
        """Report the error that stops a batch."""
        try:
            yield
        except (CheckFailedError, UnavailableError) as error:
            self._report(file, str(error))
            raise

    def _report(self, file: batch.BatchFile, problem: str) -> None:
        """Show a period's current problem in the log and in `status`, or remove it if `problem` is empty."""
        if note_problem(self._folder, file.batch.month, problem) and problem:
            self._log.warning("payout.stopped", month=file.batch.month, reason=problem)

    def progress(self, file: batch.BatchFile) -> Mapping[str, int]:
        """Count the transactions of a batch that this node has sent, by state."""
        orders = batch.transactions(file.network, self._payouts, file.batch)
        rows = [self._outbox.status(self._key(file, order)) for order in orders]
        return Counter(row.state.name.lower() for row in rows if row is not None)

    def _key(self, file: batch.BatchFile, order: batch.PayrollOrder) -> Key:
        if order.payment is None:
            return FUNDING, file.batch.month, order.to, file.batch.made
        return PAYING, file.batch.month, order.payment.account

    def _row(self, key: Key) -> TronOutboxEntry:
        row = self._outbox.status(key)
        assert row is not None, "the transaction was put into the outbox"
        return row

    # ------------------------------------------------------------------ unfinished batches

    def _path(self, file: batch.BatchFile) -> Path:
        return self._folder / f"{file.batch.month}-{file.batch.made}{SUFFIX}"

    def _store(self, file: batch.BatchFile) -> Path:
        path = self._path(file)
        with explain_os_errors(f"cannot write to {self._folder}"):
            self._folder.mkdir(mode=0o700, exist_ok=True)
            durable.replace(path, pack(file))
        return path

    def _unfinished_batches(self) -> Iterator[batch.BatchFile]:
        for path in sorted(self._folder.glob("*" + SUFFIX)):
            try:
                if (file := UNFINISHED_BATCH.read_strictly(path)) is not None:
                    yield file
            except DamagedFileError as error:
                self._log.warning("payout.damaged", file=str(path), reason=str(error), mend="prepare another batch")

    async def run(self) -> None:
        """Send unfinished and queued batches until cancelled."""
        delays = RetryDelays(RETRY_S, SLOWEST_RETRY_S)
        failures = FailureStreak(self._folder.parent, "payout-problem.sending")
        while True:
            again_s = delays.next(restart=self._stirred.is_set())
            self._stirred = trio.Event()
            problems = [problem for file in self._unfinished_batches() if (problem := await self._resume(file))]
            if problems:
                failures.add(problems[0])
            else:
                failures.reset()
            await wait_period(again_s if problems else math.inf, unless=self._stirred)

    async def _resume(self, file: batch.BatchFile) -> str:
        """Continue a stored batch, unless a command does; return why it must be tried again, or an empty string."""
        if self._attended[self._path(file)]:
            return ""
        try:
            results = await self._send(file, _ignore_progress, retry=False)
        except UnavailableError as error:
            return f"the payouts of period {file.batch.month} cannot be sent: {error}"
        except CheckFailedError:  # it can never be sent; the outbox finishes what it has
            self._path(file).unlink(missing_ok=True)
        else:
            paid = sum(result.sent.state is OutcomeState.SOLID for result in results)
            self._log.info("payout.sent", month=file.batch.month, transactions=len(results), done=paid)
        return ""


def _verified(
    orders: Sequence[batch.PayrollOrder], approvals: Sequence[batch.Approval], rule: SigningRule
) -> list[batch.Approval]:
    """Return the approvals that count. Raises CheckFailedError if one of them is not for these transactions."""
    counted = rule.counted(approvals)
    try:
        for approval in counted:
            batch.check_approval(orders, approval)
    except MalformedError as error:
        raise CheckFailedError(str(error)) from error
    return counted


def _summary(what: str, reasons: Sequence[str]) -> str:
    """Describe a problem of some transactions by their number and the first reason; empty if there are none."""
    return f"{what.format(len(reasons))}: {reasons[0]}" if reasons else ""

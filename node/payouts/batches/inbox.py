"""The inbox of batches that await signatures: a directory in which each batch's signatures are collected.

Batches arrive from `payout distribute` and from other nodes (signature_exchange.py), and are stored in
HOME/payrolls/inbox. `payout attest`, `sign` and `send` use the next one that needs them, unless they get a file.

Every signature is verified before it is stored, and is dropped once it no longer counts. The payments themselves are
verified when a signer signs. Expired batches are deleted.
"""

import os
from collections.abc import Awaitable, Callable, Collection, Iterator
from dataclasses import dataclass, field
from enum import Enum, auto
from pathlib import Path
from typing import Final, NamedTuple

import trio

from consensus.encoding import MalformedError
from consensus.ids import Address, Millis, Network
from consensus.records import pack
from consensus.signing import digest
from consensus.time_units import HOUR_MS
from node.exits import CheckFailedError, explain_os_errors
from node.files.state_file import OnDamage, StateFile
from node.home.data_directory import Home
from node.home.loss_check import LossCheck
from node.network_spec.payout_config import Payouts
from node.payouts.batches.batch import (
    NEEDED,
    BatchFile,
    check_approval,
    is_ready,
    merge_batches,
    read_batch,
    transactions,
)
from node.text.console import shell_word
from node.tron.transactions import EXPIRES_MS_MAX
from pipeline import durable

BATCHES_MAX: Final = 16
"""The most batches that the inbox stores. A batch stays for at most a day."""
AHEAD_MS: Final = HOUR_MS
"""The tolerated clock skew. A batch from further in the future would count as the newest for days."""
PAID: Final = ".paid"
"""The suffix of an empty file beside a batch whose payments TRON has shown as made."""

RECEIVED_BATCH: Final = StateFile(
    "payrolls/inbox/*.batch",
    read_batch,
    OnDamage.IGNORE,
    "that batch cannot be signed or sent from this node",
    "run `rm {file}`, and ask for the batch to be distributed again",
)
SIGNED_BATCH: Final = StateFile(
    "payrolls/signed/*.batch",
    read_batch,
    OnDamage.REFUSE,
    "this node cannot tell which payments you have signed already",
    "run `rm {file}` a day after your last signature, when that batch has expired",
)
UNFINISHED_BATCH: Final = StateFile(
    "payrolls/*.batch",
    read_batch,
    OnDamage.IGNORE,
    "the rest of that batch is not sent",
    "run `rm {file}`, and send the batch again or prepare another",
)


class BatchStep(Enum):
    """What a person can do with a batch."""

    ATTEST = auto()
    SIGN = auto()
    SEND = auto()

    def is_needed(self, file: BatchFile) -> bool:
        """Return whether an unpaid batch can take this step now."""
        if self is BatchStep.ATTEST:
            return not file.approvals and not all(map(is_ready, file.batch.payments))
        is_signed = len(file.approvals) >= NEEDED
        return is_signed if self is BatchStep.SEND else not is_signed and any(map(is_ready, file.batch.payments))


class WaitingBatch(NamedTuple):
    """A batch in the inbox."""

    path: Path
    file: BatchFile
    is_news: bool = False
    """Whether the batch or one of its signatures is new to this inbox."""


def batch_id(file: BatchFile) -> str:
    """Return a payout batch's ID, which does not depend on its signatures."""
    return digest("batch", file.network, pack(file.batch)).hex()


def list_batches(folder: Path) -> list[WaitingBatch]:
    """List an inbox with the batch to handle next first: the newest, with the most attestations and signatures."""
    batches = [WaitingBatch(path, file) for path, file in RECEIVED_BATCH.read_all(folder)]
    return sorted(batches, key=_rank, reverse=True)


def _rank(waiting: WaitingBatch) -> tuple[int, int, int, str]:
    batch = waiting.file.batch
    return batch.made, sum(map(is_ready, batch.payments)), len(waiting.file.approvals), waiting.path.name


def newest_batches(folder: Path) -> list[WaitingBatch]:
    """Return the newest batch of each period, newest first."""
    newest = dict[int, WaitingBatch]()
    for waiting in list_batches(folder):
        newest.setdefault(waiting.file.batch.month, waiting)
    return [*newest.values()]


def open_batches(folder: Path, now: Millis) -> list[WaitingBatch]:
    """Return those of the newest batches that have neither expired nor been paid."""
    unexpired = (one for one in newest_batches(folder) if one.file.batch.expires > now)
    return [one for one in unexpired if not is_paid(one.path)]


def is_paid(path: Path) -> bool:
    """Return whether TRON has shown the payments of a batch in the inbox as made."""
    return path.with_suffix(PAID).exists()


def next_batch(folder: Path, step: BatchStep | None, now: Millis) -> WaitingBatch | None:
    """Return the newest open batch that needs a step. Without one, return another, so that the command says why not."""
    unpaid = open_batches(folder, now)
    needing = [one for one in unpaid if step is None or step.is_needed(one.file)]
    return next(iter(needing or unpaid or list_batches(folder)), None)


def mark_paid(folder: Path, is_made: Callable[[int, Address], bool]) -> set[int]:
    """Mark the batches in which every possible payment is made, and return their periods. Raises OSError."""
    periods = set[int]()
    for path, file in RECEIVED_BATCH.read_all(folder):
        paid = [is_made(file.batch.month, one.account) for one in file.batch.payments if is_ready(one)]
        if paid and all(paid) and not is_paid(path):
            durable.touch(path.with_suffix(PAID))
            periods.add(file.batch.month)
    return periods


class WaitingPeriods(NamedTuple):
    """The payout periods whose newest batch has not expired and still needs a KYC attestation or a signature."""

    unattested: list[int]
    """Periods in which no payment can be made without a KYC attestation."""
    unsigned: list[int]


def incomplete_periods(folder: Path, now: Millis) -> WaitingPeriods:
    """Return the periods whose batches need an attestation or a signature."""
    files = sorted((one.file for one in open_batches(folder, now)), key=lambda file: file.batch.month)
    periods = WaitingPeriods([], [])
    for file in files:
        if BatchStep.SIGN.is_needed(file):
            periods.unsigned.append(file.batch.month)
        elif BatchStep.ATTEST.is_needed(file):
            periods.unattested.append(file.batch.month)
    return periods


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class BatchInbox:
    """The payout batches that await signatures on this node. `signers` returns those whose signatures count."""

    _folder: Path
    _network: Network
    _payouts: Payouts
    _signers: Callable[[], Awaitable[Collection[Address]]]
    _now: Callable[[], Millis]
    _one: trio.Lock = field(default_factory=trio.Lock, init=False)

    async def take(self, file: BatchFile) -> WaitingBatch:
        """Store a batch, merged with the signatures already here. Raises CheckFailedError or UnavailableError."""
        if file.network != self._network:
            raise CheckFailedError("this batch belongs to another network")
        if file.batch.expires <= self._now():
            raise CheckFailedError("this batch has expired: prepare another one")
        if file.batch.made > self._now() + AHEAD_MS or file.batch.expires > file.batch.made + EXPIRES_MS_MAX:
            raise CheckFailedError(
                "this batch is dated in the future or valid for more than a day: "
                "check the clock of the node that prepared it"
            )
        signers = await self._signers()
        now = self._now()
        async with self._one:
            return await trio.to_thread.run_sync(self._take, file, signers, now)

    async def batches(self) -> list[WaitingBatch]:
        """Remove expired batches and the signatures that no longer count, and return the batches that remain."""
        batches = await trio.to_thread.run_sync(self._fresh, self._now())
        if not any(waiting.file.approvals for waiting in batches):
            return batches
        async with self._one:
            return await trio.to_thread.run_sync(self._drop_signatures, await self._signers(), self._now())

    def _drop_signatures(self, signers: Collection[Address], now: Millis) -> list[WaitingBatch]:
        return [
            self._store(path, merge_batches([file], signers.__contains__), file) for path, file, _ in self._fresh(now)
        ]

    def _fresh(self, now: Millis) -> list[WaitingBatch]:
        batches = list_batches(self._folder)
        for waiting in batches:
            if waiting.file.batch.expires <= now:
                waiting.path.with_suffix(PAID).unlink(missing_ok=True)
                waiting.path.unlink(missing_ok=True)
        return [waiting for waiting in batches if waiting.file.batch.expires > now]

    def _take(self, file: BatchFile, signers: Collection[Address], now: Millis) -> WaitingBatch:
        path = self._folder / f"{file.batch.month}-{batch_id(file)[:16]}.batch"
        kept = {waiting.path: waiting.file for waiting in self._fresh(now)}
        ours = kept.get(path)
        known = set() if ours is None else set(ours.approvals)
        if ours is None and len(kept) >= BATCHES_MAX:
            raise CheckFailedError(
                f"the inbox already holds {BATCHES_MAX} batches, which is its limit: "
                "try again when one has expired, within a day"
            )
        try:
            orders = transactions(self._network, self._payouts, file.batch)
            for approval in set(file.approvals) - known:
                check_approval(orders, approval)
        except MalformedError as error:
            raise CheckFailedError(str(error)) from error
        return self._store(path, merge_batches([file, ours or file], signers.__contains__), ours)

    def _store(self, path: Path, whole: BatchFile, ours: BatchFile | None) -> WaitingBatch:
        if whole != ours:
            with explain_os_errors(f"cannot write to {self._folder}"):
                self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
                durable.replace(path, pack(whole))
        return WaitingBatch(path, whole, whole != ours)


def _find_lost_batches(home: Home) -> Iterator[str]:
    if home.signed_batches.exists() and not os.listdir(home.signed_batches):  # the newest batch is always kept
        yield (
            f"the batches are missing from {home.signed_batches}, so {SIGNED_BATCH.effect}: sign nothing until a day "
            f"after your last signature, and then run `rm -d {shell_word(home.signed_batches)}`"
        )


LOST_SIGNED_BATCHES: Final = LossCheck(_find_lost_batches, is_restorable=False)

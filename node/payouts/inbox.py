"""Batches that wait for signatures: a folder of files, in which the signatures of one batch come together.

    payout pass FILE ─┐                                      ┌─→ payout attest, sign, send without a FILE: the newest
    other nodes ──────┴─→ HOME/payrolls/inbox/MONTH-….batch ─┴─→ other nodes (node/control/passing)

Nothing of a batch is believed but the signatures, each of which is checked before it is kept. What the payments are is reviewed when
somebody signs. Batches go once they have expired.
"""

from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import trio

from consensus.encoding import MalformedError
from consensus.ids import Address, Millis, Network
from consensus.records import pack
from consensus.signing import digest
from node.exits import CheckFailedError, UnavailableError, reason
from node.network_spec.payout_config import Payouts
from node.payouts.batch import NEEDED, BatchFile, check_approval, is_ready, merged, read_batch, transactions
from node.tron.transactions import EXPIRES_MS_MAX
from pipeline import durable

BATCHES_MAX: Final = 16
"""At once; each is there for a day at the most."""
AHEAD_MS: Final = 3_600_000
"""Clocks differ. A batch far ahead of them would be taken for the newest for days."""


class WaitingBatch(NamedTuple):
    """A batch of the inbox."""

    place: Path
    file: BatchFile
    is_news: bool = False
    """Whether it, or a signature, was not here before."""


def batch_id(file: BatchFile) -> str:
    """What payments are known by, whoever has signed them."""
    return digest("batch", file.network, pack(file.batch)).hex()


def waiting(folder: Path) -> list[WaitingBatch]:
    """The batches of an inbox, the one to sign or send next first: the newest, with the most attestations and signatures."""
    found = [WaitingBatch(place, file) for place, file in _read(folder)]
    return sorted(found, key=_rank, reverse=True)


def _rank(one: WaitingBatch) -> tuple[int, int, int, str]:
    batch = one.file.batch
    return batch.made, sum(map(is_ready, batch.payments)), len(one.file.approvals), one.place.name


def _read(folder: Path) -> Iterator[tuple[Path, BatchFile]]:
    for place in sorted(folder.glob("*.batch")):
        with suppress(
            OSError, MalformedError
        ):  # one that goes just now, or that somebody has damaged: the others send it again
            yield place, read_batch(place.read_bytes())


class WaitingMonths(NamedTuple):
    """MONTHs whose newest payments can still get what they lack."""

    unattested: list[int]
    """Nobody can be paid before the compliance key has said of whom it saw papers."""
    unsigned: list[int]


def lacking(folder: Path, now: Millis) -> WaitingMonths:
    """What has to be done for the batches of an inbox."""
    newest = dict[int, BatchFile]()
    for one in waiting(folder):
        newest.setdefault(one.file.batch.month, one.file)
    found = WaitingMonths([], [])
    for month, file in sorted(newest.items()):
        if len(file.approvals) < NEEDED and file.batch.expires > now:
            (found.unsigned if any(map(is_ready, file.batch.payments)) else found.unattested).append(month)
    return found


class BatchInbox:
    """The inbox of one home; `signers` tells who signs now."""

    def __init__(
        self,
        folder: Path,
        network: Network,
        payouts: Payouts,
        signers: Callable[[], Awaitable[Collection[Address]]],
        now: Callable[[], Millis],
    ) -> None:
        self._folder, self._network, self._payouts = folder, network, payouts
        self._signers, self._now, self._one = signers, now, trio.Lock()

    async def take(self, file: BatchFile) -> WaitingBatch:
        """Keep a batch, with the signatures that it has and those that are here already; raises Refuted, Unavailable."""
        if file.network != self._network:
            raise CheckFailedError("this batch is of another network")
        if file.batch.expires <= self._now():
            raise CheckFailedError("this batch has expired: prepare another one")
        if file.batch.made > self._now() + AHEAD_MS or file.batch.expires > file.batch.made + EXPIRES_MS_MAX:
            raise CheckFailedError(
                "this batch is of the future, or is to last for over a day: look at the clock where it was made"
            )
        signers, now = await self._signers(), self._now()
        async with self._one:
            return await trio.to_thread.run_sync(self._take, file, signers, now)

    async def batches(self) -> list[WaitingBatch]:
        """What waits here; those that have expired are removed."""
        return await trio.to_thread.run_sync(self._fresh, self._now())

    def _fresh(self, now: Millis) -> list[WaitingBatch]:
        found = waiting(self._folder)
        for one in found:
            if one.file.batch.expires <= now:
                one.place.unlink(missing_ok=True)
        return [one for one in found if one.file.batch.expires > now]

    def _take(self, file: BatchFile, signers: Collection[Address], now: Millis) -> WaitingBatch:
        place = self._folder / f"{file.batch.month}-{batch_id(file)[:16]}.batch"
        kept = {one.place: one.file for one in self._fresh(now)}
        ours = kept.get(place)
        known = set() if ours is None else set(ours.approvals)
        if ours is None and len(kept) >= BATCHES_MAX:
            raise CheckFailedError(f"{BATCHES_MAX} batches wait here already: they go within a day")
        try:
            orders = transactions(self._network, self._payouts, file.batch)
            for one in set(file.approvals) - known:
                if one.signer not in signers:
                    raise CheckFailedError(f"0x{one.signer.hex()} has signed this batch, and is none of the signers")
                check_approval(orders, one)
        except MalformedError as error:
            raise CheckFailedError(str(error)) from error
        whole = merged([file] if ours is None else [file, ours])
        if whole != ours:
            try:
                self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
                durable.replace(place, pack(whole))
            except OSError as error:
                raise UnavailableError(f"{self._folder} cannot be written: {reason(error)}") from error
        return WaitingBatch(place, whole, whole != ours)

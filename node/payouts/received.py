"""What this node's accounts were paid, as TRON shows it: looked for once, and kept.

the routers' events since the last look ──→ payments whose ids are ours ──→ HOME/payrolls/received
"""

from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, ClassVar, Final, Protocol

import trio

from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis
from consensus.records import Most, Size, pack, unpack
from node.exits import UnavailableError, reason
from node.network_spec.payout_config import Payouts
from node.payouts.income import TronLogs
from node.tron.responses import BlockAt
from node.tron.routers import paid
from pipeline import durable

STEP_MS: Final = 30 * 86_400_000
"""What was found is kept after so much of TRON's time: a year takes 4,000 questions, and one of them will fail."""


@dataclass(frozen=True, slots=True)
class SeenPayment:
    """A payment that TRON showed."""

    VERSION: ClassVar = 1
    id: Annotated[Digest, Size(32)]
    amount: int
    """µUSDT that arrived."""
    txid: Annotated[Digest, Size(32)]
    at: Millis


@dataclass(frozen=True, slots=True)
class PaymentsSeen:
    """All payments to this node's accounts up to a time."""

    VERSION: ClassVar = 1
    until: Millis
    payments: Annotated[tuple[SeenPayment, ...], Most(1 << 16)]


class TronBlocks(TronLogs, Protocol):
    """TRON, as far as it is asked here."""

    async def newest(self) -> BlockAt:
        """The newest block that stays."""

    async def block(self, number: int) -> BlockAt:
        """A block by its number."""


async def received(
    tron: TronBlocks, payouts: Payouts, file: Path, ours: Collection[Digest], since: Millis, until: Millis
) -> PaymentsSeen:
    """What was paid of the payments that are ours from a time to another; what an earlier look has found is in the file.

    `ours` are all that there can be by then: others would be missed for ever.
    """
    known = await trio.to_thread.run_sync(_read, file) or PaymentsSeen(since, ())
    while known.until < until:
        end = Millis(min(until, known.until + STEP_MS))
        payments = [
            SeenPayment(one.id, one.amount, log.txid, (await tron.block(log.block)).time)
            for router in (payouts.router, payouts.kyc_router)
            for log in await tron.logs(router, [], known.until, end)
            if (one := paid(log.topics, log.data)) is not None and one.id in ours
        ]
        known = PaymentsSeen(end, (*known.payments, *payments))
        try:
            await trio.to_thread.run_sync(_write, file, known)
        except OSError as error:
            raise UnavailableError(f"{file} cannot be written: {reason(error)}") from error
    return known


def _read(file: Path) -> PaymentsSeen | None:
    try:
        return unpack(PaymentsSeen, file.read_bytes())
    except (OSError, MalformedError):
        return None  # TRON is looked through anew


def _write(file: Path, found: PaymentsSeen) -> None:
    file.parent.mkdir(mode=0o700, exist_ok=True)
    durable.replace(file, pack(found))

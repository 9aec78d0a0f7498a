"""Finds the payments to this node's accounts in the routers' events, and caches them in HOME/payrolls/received."""

from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Annotated, ClassVar, Final

import trio

from consensus.ids import Address, Digest, Millis
from consensus.records import Added, Most, Size, pack, unpack
from consensus.time_units import DAY_MS
from node.exits import explain_os_errors
from node.files.state_file import OnDamage, StateFile
from node.network_spec.payout_config import Payouts
from node.payouts.payrolls.payroll import part_id
from node.tron.routers import PayoutReason, parse_paid_event
from node.tron.worker_client import Tron
from pipeline import durable

STEP_MS: Final = 30 * DAY_MS
"""The TRON time after which progress is stored. Scanning a year takes 4,000 requests, and one is likely to fail."""


@dataclass(frozen=True, slots=True)
class SeenPayment:
    """A payment found on TRON."""

    VERSION: ClassVar = 1
    id: Annotated[Digest, Size(32)]
    amount: int
    """The µUSDT received."""
    txid: Annotated[Digest, Size(32)]
    at: Millis
    is_part: Annotated[bool, Added()] = False
    """Whether it is one part of a manual payment. All parts are listed under the payment's ID."""
    to: Annotated[Annotated[Address, Size(20)] | None, Added()] = None


@dataclass(frozen=True, slots=True)
class PaymentsSeen:
    """All payments to this node's accounts up to a time."""

    VERSION: ClassVar = 1
    until: Millis
    payments: Annotated[tuple[SeenPayment, ...], Most(1 << 16)]


PAYMENTS_SEEN: Final = StateFile(
    "payrolls/received", partial(unpack, PaymentsSeen), OnDamage.REBUILD, "your payments are read from TRON again"
)


async def find_payments(
    tron: Tron, payouts: Payouts, file: Path, ours: Collection[Digest], since: Millis, until: Millis
) -> PaymentsSeen:
    """Return our payments between two times, continuing from the results cached in `file`.

    `ours` must contain every payment ID that is possible by `until`; any other would be missed permanently.
    """
    known = await trio.to_thread.run_sync(PAYMENTS_SEEN.read, file) or PaymentsSeen(since, ())
    while known.until < until:
        end = Millis(min(until, known.until + STEP_MS))
        payments = list(known.payments)
        for router in payouts.all_routers:
            for log in await tron.logs(router, [], known.until, end):
                if (event := parse_paid_event(log.topics, log.data)) is None:
                    continue
                is_part = event.reason == PayoutReason.MANUAL
                name = _whole_of(event.id, payments) if is_part else event.id
                if name in ours:
                    at = (await tron.block(log.block)).time
                    payments.append(SeenPayment(name, event.amount, log.txid, at, is_part, event.to))
        known = PaymentsSeen(end, tuple(payments))
        with explain_os_errors(f"cannot write {file}"):
            await trio.to_thread.run_sync(_write, file, known)
    return known


def _whole_of(part: Digest, earlier: Sequence[SeenPayment]) -> Digest:
    """Return the ID of the manual payment that a part continues, or else the part's own."""
    counts = Counter(payment.id for payment in earlier if payment.is_part)
    return next((name for name, count in counts.items() if part_id(name, count) == part), part)


def _write(file: Path, seen: PaymentsSeen) -> None:
    file.parent.mkdir(mode=0o700, exist_ok=True)
    durable.replace(file, pack(seen))

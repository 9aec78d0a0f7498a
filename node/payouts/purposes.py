"""The purposes for which USDT may leave the treasury outside a payroll, and the memo that states them on TRON. Pure.

The memo is part of the signed transaction, so both signers approve it and every node reads the same purpose.
"""

from enum import StrEnum
from typing import Final, NamedTuple

_PREFIX: Final = "lucid"


class Purpose(StrEnum):
    """The part of the treasury's money that a transfer is charged to."""

    TAXES = "taxes"
    MANAGEMENT = "management"
    VAULT = "vault"
    FEES = "fees"
    """The fees that were withheld from payouts, to pay for the TRX that they burned."""
    OTHER = "other"
    """Money that no payroll divides, such as the balance before the first payout period."""


class TransferKind(StrEnum):
    """The reason for a transfer outside a payroll."""

    MOVE = "move"
    """The money goes to the account that keeps it for its purpose."""
    MANUAL = "manual"
    """The money pays someone."""


class TransferMemo(NamedTuple):
    """The content of a transfer's memo."""

    kind: TransferKind
    purpose: Purpose
    note: str = ""


def write_memo(kind: TransferKind, purpose: Purpose, note: str = "") -> bytes:
    """Return the memo of a transfer, such as `lucid:move:taxes third quarter`."""
    return f"{_PREFIX}:{kind}:{purpose} {note}".rstrip().encode()


def read_memo(memo: bytes) -> TransferMemo | None:
    """Decode a memo; None if it states no purpose."""
    label, _, note = memo.decode(errors="replace").partition(" ")
    try:
        prefix, kind, purpose = label.split(":")
        return TransferMemo(TransferKind(kind), Purpose(purpose), note) if prefix == _PREFIX else None
    except ValueError:
        return None

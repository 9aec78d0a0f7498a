"""The purposes for which USDT may leave the treasury outside a payroll. Pure.

The purpose is part of the signed router call and of its event, so both signers approve it and every node reads it.
"""

from collections.abc import Mapping
from enum import StrEnum
from typing import Final

from node.tron.routers import PayoutReason


class Purpose(StrEnum):
    """The part of the treasury's money that a transfer is charged to."""

    TAXES = "taxes"
    MANAGEMENT = "management"
    VAULT = "vault"
    FEES = "fees"
    """The fees that were withheld from payouts, to pay for the TRX that they burned."""
    OTHER = "other"
    """Money that no payroll divides, such as the balance before the first payout period."""


PURPOSE_OF_REASON: Final[Mapping[int, Purpose]] = {PayoutReason[purpose.name]: purpose for purpose in Purpose}
"""The purpose that a router's payment is charged to, by the reason in its event."""

"""What a network's file says of payouts: which TRON, whose account takes the income in, and which contracts pay it out.

It is the author's to sign like all else in the file, and the nodes' to go by: whoever changed an address here would have every
other node name the difference. Source: docs/protocol.md §8.
"""

from dataclasses import dataclass
from enum import StrEnum
from typing import Annotated, ClassVar, Final

from consensus.encoding import MalformedError
from consensus.ids import Address, Digest
from consensus.records import Most, Size


@dataclass(frozen=True, slots=True)
class Payouts:
    """Where a network's income in USDT comes in and goes out. Accounts of TRON are written as 20 bytes, as ours are."""

    VERSION: ClassVar = 1
    tron: Annotated[Digest, Size(32)]
    """The id of the first block: which TRON it is."""
    usdt: Annotated[Address, Size(20)]
    """The token's contract."""
    treasury: Annotated[Address, Size(20)]
    """The account that two of the three signers open."""
    router: Annotated[Address, Size(20)]
    """PayoutRouterV0: pays everybody else."""
    kyc_router: Annotated[Address, Size(20)]
    """PayoutRouterKYC: pays those whose nodes work."""
    compliance: Annotated[Address, Size(20)]
    """The key without whose word the other one pays nobody."""
    signers: Annotated[tuple[Annotated[Address, Size(20)], ...], Most(3)]
    """The three of the beginning, until a vote names others in the chain's SignerRegistry."""
    first_month: int
    """The MONTH whose income is the first to be shared."""


class LedgerMode(StrEnum):
    """What a network's payouts are worth. It follows from its file, and is the author's choice when he founds them."""

    NONE = "none"
    """It pays nothing out."""
    SANDBOX = "sandbox"
    """It pays on a TRON for tests, or in a token without value."""
    MAINNET = "mainnet"
    """It pays in real USDT."""


_MAINNET: Final = "00000000000000001ebf88508a03865c71d452e25f4d51194196a1d22b6653dc"
"""The first block of TRON's mainnet."""
_TETHER: Final = "a614f803b6fd780986a42c78ec9c7f77e6ded13c"
"""Tether's contract there, TR7NHqjeKQxGTCi8q8ZY4pL8otSzgjLj6t; anybody can make another token called USDT."""


def ledger_mode(payouts: Payouts | None) -> LedgerMode:
    """What the payouts of a network are worth."""
    if payouts is None:
        return LedgerMode.NONE
    is_real = (payouts.tron.hex(), payouts.usdt.hex()) == (_MAINNET, _TETHER)
    return LedgerMode.MAINNET if is_real else LedgerMode.SANDBOX


def check_payouts(payouts: Payouts) -> None:
    """Raises Malformed, naming the first rule that these terms break."""
    places = {
        "usdt": payouts.usdt,
        "treasury": payouts.treasury,
        "router": payouts.router,
        "kyc_router": payouts.kyc_router,
    }
    for name, place in places.items():
        if not any(place):
            raise MalformedError(f"payouts have no {name}")
    if len(set(places.values())) != len(places):
        raise MalformedError("two of the token, the treasury and the routers are the same account")
    if not any(payouts.compliance):
        raise MalformedError("payouts have no compliance key")
    if len(payouts.signers) != 3 or len({*payouts.signers, Address(bytes(20))}) != 4:
        raise MalformedError("payouts have three signers, each another one")

"""Conversions to and from the plain values exchanged between the daemon and the execution worker."""

from collections.abc import Sequence
from typing import Any

from consensus.blocks.payload import PayloadTerms
from consensus.ids import Address, Digest
from consensus.rewards.facts import Minting


def of_terms(terms: PayloadTerms) -> list[Any]:
    """Convert payload terms to a message value."""
    return list(terms)


def terms_from(value: Sequence[Any]) -> PayloadTerms:
    """Convert a message value to payload terms."""
    parent, slot, seed, recipient, root, grants, payout, siblings = value
    return PayloadTerms(
        Digest(parent),
        slot,
        Digest(seed),
        Address(recipient),
        Digest(root),
        tuple(map(Address, grants)),
        None if payout is None else Minting(payout[0], Address(payout[1]), payout[2]),
        tuple(siblings),
    )


def wide(number: int) -> bytes:
    """Encode an integer of up to 256 bits as 32 big-endian bytes."""
    return number.to_bytes(32, "big")


def number_of(data: bytes) -> int:
    """Decode a big-endian integer."""
    return int.from_bytes(data, "big")

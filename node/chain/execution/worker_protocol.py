"""What the daemon and the process that executes payloads say to each other, as plain values."""

from collections.abc import Sequence
from typing import Any

from consensus.blocks.payload import PayloadTerms
from consensus.ids import Address, Digest
from consensus.rewards.facts import Minting


def of_terms(terms: PayloadTerms) -> list[Any]:
    """Terms as a message holds them."""
    return list(terms)


def terms_from(value: Sequence[Any]) -> PayloadTerms:
    """The terms in a message."""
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
    """An integer of up to 256 bits, as 32 bytes."""
    return number.to_bytes(32, "big")


def number_of(data: bytes) -> int:
    """The integer that 32 bytes spell."""
    return int.from_bytes(data, "big")

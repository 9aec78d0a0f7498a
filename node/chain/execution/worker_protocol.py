"""Conversions to and from the plain values exchanged between the daemon and the execution worker."""

from collections.abc import Sequence
from typing import Any

from consensus.blocks.payload import PayloadAttributes
from consensus.ids import Address, Digest
from consensus.rewards.facts import BlockReward


def encode_terms(terms: PayloadAttributes) -> list[Any]:
    """Convert the attributes that the consensus prescribes for a payload to plain values for the worker."""
    return list(terms)


def decode_terms(value: Sequence[Any]) -> PayloadAttributes:
    """Convert plain values back to the attributes that the consensus prescribes for a payload."""
    parent, slot, seed, recipient, root, grants, payout, siblings, *rules = value
    return PayloadAttributes(
        Digest(parent),
        slot,
        Digest(seed),
        Address(recipient),
        Digest(root),
        tuple(map(Address, grants)),
        None if payout is None else BlockReward(payout[0], Address(payout[1]), payout[2]),
        tuple(siblings),
        *rules,  # a daemon from before rules 2 sends none
    )


def encode_uint256(number: int) -> bytes:
    """Encode an integer of up to 256 bits as 32 big-endian bytes."""
    return number.to_bytes(32, "big")


def number_of(data: bytes) -> int:
    """Decode a big-endian integer."""
    return int.from_bytes(data, "big")

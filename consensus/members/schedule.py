"""Leader election: six ranks per slot, selected deterministically by weight from the previous slot's seed.

    u = 1 + BLAKE3("draw" ‖ seed ‖ slot ‖ entity)[:8]        e = 64·2³² − log2fix(u)        key = (e << 64) // weight

−log₂ of a uniform number, divided by a weight, is exponentially distributed with a rate proportional to that weight.
Each entity therefore has the smallest key with a probability proportional to its weight, and the same holds for the
next rank among the rest (Efraimidis & Spirakis, 2006). Splitting work among identities does not change how often it
leads. Two other rules exist for comparison: `rank` selects the highest weights and `bands` groups weights into tiers.
Under both, the few largest entities win every slot.

Source: docs/internals/protocol.md §5.
"""

from collections.abc import Collection, Mapping
from heapq import nsmallest
from typing import Final

from blake3 import blake3

from consensus.ids import Digest, Network
from consensus.params import RANKS, LeaderRule
from consensus.signing import domain

FRACTION: Final = 32
"""Fractional bits of `log2fix`."""

BANDS: Final = 16

_WHOLE: Final = 64 << FRACTION
_TOP: Final = 1 << 64

_NEAR: Final = 24
"""The mean number of entities whose keys are computed to find six. Without cooldowns, 3 in 10⁶ elections need more."""

_PER_LN2: Final = 6_196_328_018
"""⌊2³² ÷ ln 2⌋."""


def log2fix(number: int) -> int:
    """Return log₂ of a number from 1 to 2⁶⁴, truncated to units of 2⁻³², by repeatedly squaring a 64-bit mantissa.

    The position of the highest bit is the whole part, and leaves a mantissa from 1 to 2. Squaring it doubles its
    logarithm, which moves the next binary digit before the point: that digit is 1 if the square reaches 2, and halving
    then restores the range. Floating point would be shorter, but libraries differ in its last bit, and all nodes must
    elect the same leader.
    """
    whole = number.bit_length() - 1
    mantissa = number << 63 - whole if whole < 64 else number >> 1
    result = whole
    for _ in range(FRACTION):
        mantissa = mantissa * mantissa >> 63
        result <<= 1
        if mantissa >> 64:
            mantissa >>= 1
            result |= 1
    return result


def uniform(start: bytes, entity: bytes) -> int:
    """Return the pseudorandom number, from 1 to 2⁶⁴, of a node or pool in one leader election.

    `start` is the election's domain, seed and slot.
    """
    return 1 + int.from_bytes(blake3(start + entity).digest(8), "big")


def draw_key(number: int, weight: int) -> int:
    """Return a candidate's sort key in a leader election, from its random number and positive weight. Lowest wins."""
    return (_WHOLE - log2fix(number) << 64) // weight


def election_prefix(network: Network, seed: Digest, slot: int) -> bytes:
    """Return the hash prefix of a slot's election: domain ‖ seed ‖ slot u64 big-endian."""
    return domain("draw", network) + seed + slot.to_bytes(8, "big")


def cooldown(weights: Mapping[bytes, int], slots: int) -> int:
    """Return the number of slots for which a proposer cannot lead again: min(slots, ⌊total ÷ (8 × largest)⌋).

    The cooldown is shorter when few entities share the weight. With a fixed cooldown, an operator who splits into
    several identities would win the slots that the others sit out.
    """
    largest = max(weights.values(), default=0)
    return min(slots, sum(weights.values()) // (8 * largest)) if largest else 0


def ranks(
    rule: LeaderRule,
    network: Network,
    seed: Digest,
    slot: int,
    weights: Mapping[bytes, int],
    resting: Collection[bytes] = (),
) -> tuple[bytes, ...]:
    """Return up to six leaders (nodes or pools) for a slot, in the order in which they may publish.

    Candidates without weight are excluded, and so are those in `resting`, which published recently. `seed` is the
    previous slot's seed. Costs one hash per candidate: 8 ms for 10,000.
    """
    start = election_prefix(network, seed, slot)
    if rule is LeaderRule.SORTITION:
        return _sortition(start, weights, resting)
    able = {entity: weight for entity, weight in weights.items() if weight > 0 and entity not in resting}
    if rule is LeaderRule.RANK:
        return _by_tiers(start, able)
    largest = max(able.values(), default=1)
    return _by_tiers(start, {entity: weight * BANDS // (largest + 1) for entity, weight in able.items()})


def _sortition(start: bytes, weights: Mapping[bytes, int], resting: Collection[bytes]) -> tuple[bytes, ...]:
    """Return the entities with the smallest keys, computing keys only for numbers close enough to 2⁶⁴ for their weight.

    Only integers are used. With y = 1 − u ÷ 2⁶⁴, −log₂(1 − y) is at least y ÷ ln 2, and log2fix never exceeds the
    logarithm. A skipped entity has y ≥ weight × reach ÷ 2⁶⁴, and so a key of at least reach × 2³² ÷ ln 2. Keys found
    below that bound are therefore the smallest of all. If a few entities have most of the weight, the initial reach is
    too short, and all numbers are cached while it grows.
    """
    reach = _TOP if len(weights) <= RANKS else 1 + _NEAR * _TOP // (1 + sum(weights.values()))
    near = [
        (entity, weight)
        for entity, weight in weights.items()  # `uniform` is inlined: the calls would be a third of the cost
        if _TOP - int.from_bytes(blake3(start + entity).digest(8), "big") <= weight * reach and entity not in resting
    ]
    numbers: list[tuple[int, bytes, int]] = []
    while True:
        first = nsmallest(RANKS, ((draw_key(uniform(start, entity), weight), entity) for entity, weight in near))
        if reach >= _TOP or (len(first) == RANKS and first[-1][0] < reach * _PER_LN2):
            return tuple(entity for _, entity in first)
        numbers = numbers or [
            (uniform(start, one), one, weight) for one, weight in weights.items() if one not in resting
        ]
        reach *= 4
        near = [(entity, weight) for number, entity, weight in numbers if _TOP - number < weight * reach]


def _by_tiers(start: bytes, able: Mapping[bytes, int]) -> tuple[bytes, ...]:
    """Return the leaders with the highest values in `able`, breaking ties by their random numbers in this election."""
    keys = [(-tier, uniform(start, entity), entity) for entity, tier in able.items()]
    return tuple(entity for _, _, entity in nsmallest(RANKS, keys))

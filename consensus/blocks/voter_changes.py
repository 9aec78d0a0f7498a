"""The choice of the next voters under rules 2 and 3, in steps small enough that old and new quorums always overlap.

The new voters take over on a branch once it contains the votes that finalise the handover. A branch without those votes
continues with the old voters, so two consecutive sets can be voting at the same time. They cannot finalise different
histories as long as every quorum of one shares an honest voter with every quorum of the other.

Source: docs/internals/protocol.md §7.
"""

from collections.abc import Callable, Sequence
from collections.abc import Set as AbstractSet
from typing import Final

from consensus.blocks.finality import NEW_VOTERS_SHARE, handover_overlap, quorum_overlap, quorum_size
from consensus.ids import NodeId
from consensus.params import RULES_2, RULES_3

VOTERS_MAX: Final = 128
"""The most voters. Every handover is part of every later proof, so this bounds the size of proofs."""
VOTERS_MIN: Final = 2
"""Rules 2 remove no voter for absence below this number, because one voter alone could rewrite the history."""
RESILIENT_VOTERS: Final = 3
"""The fewest voters that can lose one. Rules 3 remove no voter for absence or too little work below this number."""
SHARED_WANTED: Final = 2
"""Quorums that share this many voters share an honest one even if a voter lies."""


def is_safe_change(old: AbstractSet[NodeId], new: AbstractSet[NodeId]) -> bool:
    """Return whether quorums of the two sets share two voters, or one if a set's own quorums share only one."""
    shared = handover_overlap(old, new)
    return bool(new) and shared >= min(SHARED_WANTED, quorum_overlap(len(old)), quorum_overlap(len(new)))


def sponsor_of(old: AbstractSet[NodeId], new: AbstractSet[NodeId]) -> NodeId | None:
    """Return the only old voter if exactly two others join it. The change is safe if every new quorum includes it."""
    return min(old) if len(old) == 1 and len(new) == RESILIENT_VOTERS and old < new else None


def next_voters(
    voters: AbstractSet[NodeId],
    barred: Sequence[NodeId],
    lapsed: Sequence[NodeId],
    joining: Sequence[NodeId],
    is_awake: Callable[[NodeId], bool],
    rules: int = RULES_2,
) -> set[NodeId]:
    """Return the voters after one handover. Changes that do not fit into it are left for the next one.

    `barred` voters were expelled or dismissed, and `lapsed` ones are absent or not eligible. Each sequence is in order
    of priority. A change is made only if a quorum of the resulting set has been seen recently.

    The changes are tried one at a time, and each is compared with the present voters, not with the previous try. The
    chosen set is therefore safe and able to finalise after every step. Barred voters go first and are not rationed,
    because they are the danger. Lapsed and joining ones are each limited to a share of the voters, so that no single
    handover can replace many.
    """
    if rules >= RULES_3 and sponsor_of(voters, trio := {*voters, *joining[: RESILIENT_VOTERS - 1]}):
        return trio
    fewest = RESILIENT_VOTERS if rules >= RULES_3 else VOTERS_MIN
    most = max(1, len(voters) // NEW_VOTERS_SHARE)
    chosen = {*voters}

    def adopt(wanted: set[NodeId]) -> None:
        nonlocal chosen
        if is_safe_change(voters, wanted) and sum(map(is_awake, wanted)) >= quorum_size(len(wanted)):
            chosen = wanted

    for node in barred:
        adopt(chosen - {node})
    for node in lapsed:
        if len(voters - chosen) < most and len(chosen) > fewest:
            adopt(chosen - {node})
    for node in joining:
        if len(chosen - voters) < most and len(chosen) < VOTERS_MAX:
            adopt(chosen | {node})
    return chosen

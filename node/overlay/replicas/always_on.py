"""Which members stay on, judged by the final reports and blocks of the last week. Each chunk gets a copy on one.

A laptop cannot see who is away at night, so the chain must tell. Reports alone do not: a node whose witnesses sleep has
none. It then proposes the blocks instead, and each vouches for its epoch and the two beside it.

Source: docs/internals/protocol.md §4.
"""

from collections import Counter
from collections.abc import Mapping
from typing import Final

from consensus.blocks.checkpoint import Checkpoint
from consensus.ids import NodeId
from consensus.params import PER_MILLE, RULES_4

JUDGED_EPOCHS: Final = 168
LEAST_EPOCHS: Final = 24
"""A younger network has not had a night yet."""
ALWAYS_ON_PER_MILLE: Final = 900


def always_on_members(final: Checkpoint, led_epochs: int = JUDGED_EPOCHS) -> frozenset[NodeId]:
    """Return the members that a final checkpoint shows to be always on. It reads every report of a week.

    `led_epochs` is the time for which the chain remembers proposers, which on a devnet is shorter.
    """
    if len(final.tally.epochs) < LEAST_EPOCHS:
        return frozenset()
    first = final.epoch - led_epochs
    epochs = {settled.epoch: settled for settled in final.tally.epochs[-JUDGED_EPOCHS:] if settled.epoch >= first}
    uptimes = Counter[bytes]()
    for settled in epochs.values():
        uptimes.update({node: credit.uptime for node, credit in settled.entries()})
    # Rules 4 forget the misses of a node that was off, and give it a report whenever any witness is awake.
    steps = (-1, 1) if final.rules < RULES_4 else ()
    for node in (
        final.led.keys() & final.registry.members.keys()
    ):  # a pool's blocks do not say which of its nodes was on
        led = set(final.led[node])
        beside = {epoch + step for epoch in led for step in steps}.difference(final.misses.get(node, ()))
        for epoch in (led | beside) & epochs.keys():
            reported = epochs[epoch].get(node)
            uptimes[node] += PER_MILLE - (0 if reported is None else reported.uptime)
    return with_enough_uptime(uptimes, len(epochs))


def with_enough_uptime(uptimes: Mapping[bytes, int], epochs: int) -> frozenset[NodeId]:
    """Return the nodes that count as always on, from the sums of their uptimes in thousandths over some epochs."""
    least = ALWAYS_ON_PER_MILLE * epochs
    return frozenset(NodeId(node) for node, uptime in uptimes.items() if uptime >= least)

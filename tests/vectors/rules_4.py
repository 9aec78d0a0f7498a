"""Builds chain_v4.json: the blocks of a club that adopts rules 4 while three of five members sleep, and its credits."""

import json
from dataclasses import replace
from typing import Any

from consensus.blocks.block import BlockBody
from consensus.blocks.state import State, checkpoint_at_epoch, leaders
from consensus.blocks.transition import extend
from consensus.members.report import witnesses
from consensus.members.tally import Work
from consensus.params import DEVNET
from consensus.records import pack
from tests.consensus.worlds import NETWORK, ChainBuilder
from tests.vectors.stored import FOLDER

STORED_MB = (5_000, 100, 1_000, 1_000, 1_000)
AWAKE = (5, 5, 5, 2, 5, 5, 2, 2, 1, 1, 5, 5, 5, 5)
"""The number of members that are on in each epoch. Rules 4 start with the fifth."""


def builder() -> ChainBuilder:
    """Return the genesis of the vector's club."""
    return ChainBuilder(len(STORED_MB), replace(DEVNET, era_hours=4), rules_2_era=0, rules_3_era=0, rules_4_era=1)


def credits_of(state: State) -> list[list[list[int] | None]]:
    """Return the fields of each member's credit in each settled epoch."""
    nodes = builder().nodes
    settled = (epoch for epoch in state.checkpoint.tally.epochs if epoch.epoch >= 0)
    return [[(credit := epoch.get(node)) and list(credit) for node in nodes] for epoch in settled]


def _reports(chain: ChainBuilder, state: State, epoch: int) -> BlockBody:
    at = checkpoint_at_epoch(state, epoch)
    if at is None or AWAKE[epoch] < (2 if epoch >= 4 else 3):
        return BlockBody()
    awake = chain.nodes[: AWAKE[epoch]]
    reports = []
    for number, node in enumerate(awake):
        drawn = witnesses(NETWORK, at.seed, epoch, node, at.registry.entities, at.registry.order)
        silent = [index for index, witness in enumerate(drawn) if witness not in awake]
        reports.append(chain.report(state, epoch, number, Work(STORED_MB[number], 0, 1_000), silent))
    return BlockBody(reports=tuple(reports))


def build() -> dict[str, Any]:
    """Return the vector's content."""
    chain = builder()
    state = chain.genesis
    blocks = []
    for epoch, awake in enumerate(AWAKE):
        slot = epoch * DEVNET.hour_slots + 1
        start = chain.at(state, slot)
        drawn = leaders(chain.spec, start, slot)
        rank = min(drawn.index(node) for node in chain.nodes[:awake])
        blocks.append(chain.block(state, slot, _reports(chain, start, epoch - 1), rank))
        state = extend(chain.rules, state, blocks[-1])
    return {
        "origin": "Ours: tests/vectors/rules_4.py.",
        "blocks": [pack(block).hex() for block in blocks],
        "credits": credits_of(state),
    }


if __name__ == "__main__":
    (FOLDER / "chain_v4.json").write_text(json.dumps(build(), indent=1) + "\n")

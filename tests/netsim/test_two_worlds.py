"""The protocol's state machines and the economy model (same rules, no overlay) agree for the same population."""

from collections import Counter
from dataclasses import replace
from math import sqrt

import pytest

from consensus.blocks.actions import NewBlock
from consensus.params import PER_MILLE, SERVER_RANK
from netsim.consensus.network import ConsensusOnlyNode
from netsim.consensus.scenarios import stage
from netsim.engine.checks import judge
from netsim.engine.replay import Recipe
from netsim.network_rules import epoch_ms, params_from_options
from netsim.rewards.economy import Economy
from netsim.rewards.operators import Operator, Rig

pytestmark = pytest.mark.component

SHORT = {"hour_slots": 10, "report_slots": 24}
"""Epochs and report intervals at a third of mainnet's length."""
PARAMS = replace(params_from_options(SHORT), voter_hours=0)
NODES, EPOCHS, EPOCH_MS = 12, 60, epoch_ms(SHORT)
DEVIATIONS = 4
"""Elections in successive slots are nearly independent, so one share in 15,000 exceeds four standard deviations."""


def test_slot_shares_match_between_state_machines_and_economy_model() -> None:
    made = stage(Recipe("agree-steady", 5, NODES, EPOCHS * EPOCH_MS, tuple(SHORT.items())))
    blocks: dict[int, NewBlock] = {}

    def published(_now: int, _node: int, fact: NewBlock) -> None:
        blocks.setdefault(fact.slot, fact)

    made.world.on_fact(NewBlock, published)
    assert judge(made.world, made.world.now + EPOCHS * EPOCH_MS, made.checks) is None
    citizens = [node.machine for node in made.world.nodes]
    operators = [
        Operator(f"{number}", (Rig(one.work.storage, 0, PER_MILLE),))
        for number, one in enumerate(citizens)
        if isinstance(one, ConsensusOnlyNode) and one.work is not None
    ]
    assert len(operators) == NODES
    slots = EPOCHS * PARAMS.hour_slots
    economy = Economy(5, operators, PARAMS, 4 * slots, 20)
    economy.run(4 * slots)
    assert economy.begins < slots // 3

    # Slots with nothing to publish go to the fallback proposer; their number differs because reports arrive
    # differently.
    led = Counter(fact.entity for slot, fact in blocks.items() if slot >= economy.begins and fact.rank < SERVER_RANK)
    drawn = economy.led - Counter({economy.server: economy.fallbacks})
    here, there = led.total(), drawn.total()
    assert here > 300
    for citizen, identity in zip(citizens, economy.identities, strict=True):
        assert isinstance(citizen, ConsensusOnlyNode)
        shares = led[citizen.me] / here, drawn[identity.node] / there
        share = (led[citizen.me] + drawn[identity.node]) / (here + there)
        assert abs(shares[0] - shares[1]) <= DEVIATIONS * sqrt(share * (1 - share) * (1 / here + 1 / there)), shares

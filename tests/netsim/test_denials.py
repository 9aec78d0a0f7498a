"""The daemon's detection of denying witnesses, against the simulator's colluders and its unreliable honest nodes."""

from collections import defaultdict

import pytest

from consensus.members.tally import Work
from consensus.params import MAINNET
from netsim.rewards.economy import Economy
from netsim.rewards.operators import Operator, Rig
from netsim.rewards.strategies import HONEST, Collude
from node.overlay.consensus.denials import DenialWatch

WORK = Work(50_000, 0, 1_000)


class WatchedEconomy(Economy):
    """An economy in which the honest nodes judge their witnesses."""

    def __init__(self, seed, operators, epochs):
        super().__init__(seed, operators, MAINNET, epochs * MAINNET.hour_slots, 0, rules_2_era=0)
        self.watches, self.ever_named, self.stated = defaultdict(DenialWatch), defaultdict(set), {}
        self.run(self.slots)

    def _reported(self, rng, node, truth, drawn, shares, watching):
        reported = super()._reported(rng, node, truth, drawn, shares, watching)
        if self.operators[node.operator].strategy is HONEST:
            self.stated[node.node] = {witness.node: reported.get(position) for position, witness in enumerate(drawn)}
        return reported

    def _witness(self, epoch):
        proven = {node: report.work for (reported, node), report in self.included.items() if reported == epoch - 1}
        for node, stated in self.stated.items():
            self.watches[node].judge(stated, WORK.storage, proven)
            self.ever_named[node] |= self.watches[node].deniers
        self.stated = {}
        super()._witness(epoch)


def honest(*uptimes):
    return [Operator(str(number), (Rig(WORK.storage, 0, up),)) for number, up in enumerate(uptimes)]


@pytest.mark.parametrize("silent", [True, False])
@pytest.mark.parametrize(
    ("others", "colluders", "epochs"), [(3, 2, 48), pytest.param(16, 4, 120, marks=pytest.mark.long)]
)
def test_every_honest_node_names_exactly_the_colluders(silent, others, colluders, epochs):
    rigs = (Rig(WORK.storage, 0, 1_000),) * colluders
    cartel = Operator("cartel", rigs, colluders, Collude("cartel", 10, silent=silent))
    economy = WatchedEconomy(1, [*honest(*[980] * others), cartel], epochs)
    guilty = {identity.node for identity in economy.identities[others:]}
    assert list(economy.ever_named.values()) == [guilty] * others


@pytest.mark.parametrize("uptimes", [(1_000, 1_000, 100), (1_000, 950, 900, 500, 100)])
def test_absent_witnesses_are_never_named(uptimes):
    named = WatchedEconomy(1, honest(*uptimes), 120).ever_named
    assert named
    assert not any(named.values())


def test_witness_that_has_just_started_is_not_judged():
    watch = DenialWatch()
    for epoch in range(100):
        watch.judge({b"a": WORK, b"b": WORK, b"new": None}, WORK.storage, {b"new": WORK} if epoch % 2 else {})
    assert not watch.deniers


@pytest.mark.parametrize("stated", [(500_000, 500_000, 50_000, 50_000), (50_000, 0, 0, 0)])
def test_inflated_or_lone_statements_accuse_nobody(stated):
    watch = DenialWatch()
    for _ in range(30):
        watch.judge({witness: Work(storage, 0, 1_000) for witness, storage in enumerate(stated)}, WORK.storage, {})
    assert not watch.deniers


def test_witness_is_named_until_it_has_confirmed_work_for_a_while_or_has_left():
    watch, named = DenialWatch(), []
    for storage in [0] * 24 + [WORK.storage] * 24 + [0] * 18:
        watch.judge({b"a": WORK, b"b": WORK, b"c": Work(storage, 0, 1_000)}, WORK.storage, {})
        named.append(watch.deniers == {b"c"})
    assert named == [False] * 17 + [True] * 19 + [False] * 29 + [True]
    watch.retain({b"a", b"b"})
    assert not watch.deniers

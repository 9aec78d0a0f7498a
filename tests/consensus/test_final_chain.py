"""Retention of the finalised chain's seeds, which select storage nodes."""

from consensus.blocks.block import skipped_seed
from consensus.history.final_chain import SEED_EPOCHS
from tests.consensus.clusters import Cluster
from tests.consensus.worlds import NETWORK


def test_slot_seed_matches_branch_within_retention_and_is_none_before() -> None:
    cluster = Cluster(3)
    cluster.run(6)
    participant = cluster.up[0].participant
    tree, head = participant.tree, participant.head()
    known = {0: participant.spec.network} | {one.slot: one.seed for one in tree.ancestors(head.id)}
    finalised = participant.finalised
    assert {slot: finalised.seed_of(tree, head, slot) for slot in known} == known
    later = skipped_seed(NETWORK, skipped_seed(NETWORK, head.seed, head.slot + 1), head.slot + 2)
    assert finalised.seed_of(tree, head, head.slot + 2) == later
    cluster.run(30)
    head = participant.head()
    assert participant.final.hour > 3
    known |= {one.slot: one.seed for one in tree.ancestors(head.id)}
    assert {slot: finalised.seed_of(tree, head, slot) for slot in known} == known
    size, far = participant.params.hour_slots, head.slot + 10_000
    assert finalised.seed_of(tree, head, far) == skipped_seed(
        NETWORK, head.seed, far
    )  # a long gap is not hashed slot by slot
    finalised._seeds = [one for one in finalised._seeds if one[0] > 2]
    assert finalised.seed_of(tree, head, 1) is None
    assert SEED_EPOCHS * size < 10_000


def test_seeds_are_dropped_after_retention_period() -> None:
    cluster = Cluster(3)
    cluster.run(4 * (SEED_EPOCHS + 6))
    participant = cluster.up[0].participant
    head, size = participant.head(), participant.params.hour_slots
    oldest = participant.tree.parent(participant.tree.root).slot - SEED_EPOCHS * size
    assert participant.finalised.seed_of(participant.tree, head, oldest) is None
    assert participant.finalised.seed_of(participant.tree, head, oldest + 1) is not None
    assert len(participant.finalised._seeds) <= SEED_EPOCHS * size

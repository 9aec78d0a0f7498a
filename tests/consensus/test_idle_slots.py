"""Slots without content under rules 2: they go to the leaders in their order, and count for their liveScores."""

from dataclasses import replace

from consensus.blocks.actions import NewBlock, Topic
from consensus.blocks.block import Block, BlockBody, sign_header
from consensus.blocks.state import fallback_proposers, leaders, must_publish
from consensus.params import SERVER_RANK, UNCLE_SLOTS
from consensus.records import pack
from tests.consensus.clusters import EMPTY, LASTING, Cluster
from tests.consensus.worlds import NETWORK, ChainBuilder

SIZE = LASTING.hour_slots


def test_first_leader_that_is_online_fills_every_idle_slot():
    cluster = Cluster(3, rules_2_era=0)
    cluster.stop(2)
    cluster.run(3 * SIZE)
    me = cluster.up[0].participant
    ranks = set()
    for slot in range(3 * SIZE, 12 * SIZE):
        drawn = me.leaders(cluster.builder.at(me.head(), slot), slot)
        cluster.run(slot + 1)
        (block,) = (block for block in cluster.up[0].told(NewBlock) if block.slot == slot)
        if slot % SIZE:
            assert block.rank == int(drawn[0] == cluster.builder.nodes[2])
        ranks.add(block.rank)
    assert ranks == {0, 1, SERVER_RANK}


def test_later_rank_cannot_take_an_idle_slot():
    cluster = Cluster(3, rules_2_era=0)
    slot = 4 * SIZE + 1  # all votes so far are in blocks
    cluster.run(slot)
    me = cluster.up[0]
    header = replace(cluster.builder.header(me.participant.head(), slot, BlockBody(), rank=1), payload=EMPTY)
    eager = Block(sign_header(header, cluster.builder.keys[header.entity], NETWORK), BlockBody())
    cluster.run(slot, into=LASTING.rank_ms)
    cluster.give(me, Topic.BLOCKS, pack(eager), header.entity)
    cluster.settle()
    assert [block.rank for block in me.told(NewBlock) if block.slot == slot] == [0, 1]
    assert me.participant.head().rank == 0


def test_only_a_node_that_did_not_vote_is_left_the_first_slot_of_an_epoch():
    three = ChainBuilder(3, LASTING, rules_2_era=0)
    state = three.at(three.genesis, SIZE + 1)
    voted = three.after(three.genesis, SIZE + 1, BlockBody(votes=three.votes(state)[:2]))
    state = three.at(voted, 2 * SIZE)
    first_slots = {fallback_proposers(three.spec, state.checkpoint, slot)[0]: slot for slot in range(0, 3 * SIZE, SIZE)}
    assert [must_publish(three.spec, state, first_slots[node]) for node in three.nodes] == [True, True, False]


def test_leader_that_skips_an_idle_slot_is_charged_only_under_rules_2():
    for era in (None, 0):
        three = ChainBuilder(3, LASTING, rules_2_era=era)
        skipped = leaders(three.spec, three.genesis, 1)[0]
        state = three.after(three.after(three.genesis, 1, rank=1), 2 + UNCLE_SLOTS)
        assert state.happened.misses == ({} if era is None else {skipped: 1})

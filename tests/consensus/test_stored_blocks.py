"""Damaged blocks are requested from peers and replaced."""

import pytest

from consensus.blocks.actions import Keep
from consensus.blocks.block import read_block
from consensus.history.ancestry import Ancestry
from consensus.history.catchup import BlockAnswer, BlockQuestion, without_signatures
from consensus.history.stored_blocks import LOST, StoredBlocks
from consensus.records import pack
from tests.consensus.clusters import Cluster
from tests.consensus.worlds import NETWORK


@pytest.fixture(scope="module")
def chain():
    """The encoded blocks of a short chain by ID, in order."""
    cluster = Cluster(1)
    cluster.run(7)
    participant = cluster.up[0].participant
    states = [*participant.tree.ancestors(participant.head().id)]
    return {state.id: participant.block(state.id) for state in reversed(states) if state.height}


def read_all(rows):
    blocks = StoredBlocks(lambda _table, key: rows.get(key), NETWORK)
    for name in rows:
        blocks.read("blocks", name)
    return blocks


def test_damaged_final_blocks_are_requested_in_turn_until_replaced_or_pruned(chain):
    first, second, third, not_final, *_ = chain
    past = Ancestry(read_block(chain[first]).header.parent, first, 1, lambda _table, _key: None)
    list(past.extend([second, third]))
    rows = dict.fromkeys([not_final, second, third], LOST)
    blocks = read_all(rows)
    for parent in (first, second, first):
        assert blocks.request(past) == pack(BlockQuestion((parent,)))
    rows[second] = chain[second]
    del rows[third]
    assert blocks.request(past) is None
    assert [*blocks.damaged] == [not_final]


def test_response_replaces_only_damaged_blocks_and_drops_their_unverified_signatures(chain):
    _, damaged, *_ = chain
    blocks = read_all({**chain, damaged: chain[damaged][:-9]})
    answer = pack(BlockAnswer(tuple(chain.values())))
    assert [*blocks.replace(answer)] == [Keep("blocks", (damaged,), without_signatures(read_block(chain[damaged])))]


def test_damaged_block_of_an_abandoned_branch_is_dropped_at_the_start():
    cluster = Cluster(1)
    cluster.run(2)
    cluster.stop(0)
    key = (b"x" * 32,)
    abandoned = {("blocks", key): b"damaged", ("branches", key): b""}
    node = cluster.start(0, cluster.down[0] | abandoned)
    assert not abandoned.keys() & node.rows.keys()
    assert node.participant.stored_blocks.request(node.participant.finalised.past) is None
    assert not node.participant.stored_blocks.damaged

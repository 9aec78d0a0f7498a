"""A node tells being behind from a chain that has stopped."""

from consensus.blocks.actions import Topic
from tests.consensus.clubs import Club
from tests.consensus.clusters import LASTING


def test_node_is_syncing_only_while_it_has_blocks_to_apply() -> None:
    club = Club(1, LASTING, rules_2_era=0, guests=1)
    club.part([0], [1])
    club.epochs(3)
    late = club.up[1].participant
    seen = [late.is_syncing]
    late.on_record(club.now, Topic.BLOCKS, club.up[0].spread(Topic.BLOCKS)[-1], club.builder.nodes[0])
    seen.append(late.is_syncing)
    club.part([0, 1])
    club.epochs(1)
    assert [*seen, late.is_syncing] == [False, True, False]

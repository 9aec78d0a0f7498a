"""A club of running consensus participants under rules 2."""

from collections.abc import Callable

import pytest

from consensus.blocks.actions import Topic
from consensus.blocks.block import Block, read_block
from consensus.blocks.checkpoint import Checkpoint
from consensus.history.handover_log import HandOverLog
from consensus.history.proof import ChainProof, check, genesis_trust
from consensus.history.snapshot import PROOF
from consensus.history.succession import NEWEST, with_hand_overs
from consensus.reasons import Reason
from consensus.records import unpack
from tests.consensus.clusters import Cluster, verify


class Club(Cluster):
    """A cluster that is driven in epochs and names nodes by their numbers."""

    def checkpoint(self) -> Checkpoint:
        return min(self.up.items())[1].participant.next()[0].checkpoint

    def epochs(self, count: int) -> None:
        size = self.params.hour_slots
        self.run((min(self.up.items())[1].participant.slot_at(self.now) // size + count) * size + 1)

    def voters(self) -> set[int]:
        return {self.builder.nodes.index(node) for node, _ in self.checkpoint().voters}

    def final(self, number: int) -> int:
        return self.up[number].participant.final.hour

    def endorse(self, voter: int, *numbers: int, admit: bool = True) -> None:
        for number in numbers:
            actions = self.up[voter].participant.endorse(self.builder.nodes[number], admit=admit)
            assert not isinstance(actions, Reason), actions
            self.do(self.up[voter], actions)
        self.settle()

    def is_finalising(self, *numbers: int) -> bool:
        self.epochs(2)  # votes that are on their way may still finalise something
        before = [self.final(number) for number in numbers]
        self.epochs(4)
        return all(self.final(number) > epoch for number, epoch in zip(numbers, before, strict=True))

    def blocks(self) -> list[Block]:
        published = (read_block(data) for node in self.up.values() for data in node.spread(Topic.BLOCKS))
        return sorted(published, key=lambda block: block.header.slot)

    def proof(self, number: int) -> ChainProof:
        node = self.up[number]
        return with_hand_overs(unpack(ChainProof, node.rows[PROOF, (NEWEST,)]), HandOverLog(node.stored))


def run_until(club: Club, holds: Callable[[Checkpoint], object]) -> None:
    """Run to the first epoch whose checkpoint meets a condition. No vote has been cast in it yet."""
    for _ in range(30):
        if holds(club.checkpoint()):
            return
        club.epochs(1)
    pytest.fail("the condition did not hold within 30 epochs")


def assert_provable(club: Club) -> None:
    """Check that the running nodes finalise, and can prove it from the genesis."""
    start = club.checkpoint().epoch
    assert club.is_finalising(*club.up)
    for number in club.up:
        assert check(club.proof(number), genesis_trust(club.spec), verify).final.hour >= start

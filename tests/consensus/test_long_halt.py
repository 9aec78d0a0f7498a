"""After a long halt, no step processes more than a few batches of empty epochs, and the results do not change."""

from dataclasses import replace

import pytest
from blake3 import blake3

from consensus.blocks.actions import EmptyEpochs, Topic
from consensus.blocks.epoch_transition import next_checkpoint
from consensus.blocks.state import at_slot
from consensus.history import paged_tree, snapshot
from consensus.history.lineage import last_final
from consensus.history.proof import spell_voters
from consensus.history.trusted_block import TrustedBlock
from consensus.ids import Millis
from consensus.machine import state_cache
from consensus.machine.participant import ConsensusParticipant
from consensus.params import DEVNET
from consensus.records import pack
from tests.consensus.clusters import BEGAN, SLOT, STRANGER, Cluster, ClusterNode

pytestmark = pytest.mark.component

SLOTS = DEVNET.hour_slots
BEFORE = 4
STEPS = "wake", "on_record", "on_sync_response", "on_payload_executed", "on_payload_built", "start"


class Halt:
    """A club of three whose members have stopped for `epochs`. It counts the epochs that each step processes."""

    def __init__(self, monkeypatch, batch, epochs):
        self.batch, self.epochs, self.total = batch, epochs, 0
        monkeypatch.setattr(state_cache, "EMPTY_EPOCHS", batch)
        monkeypatch.setattr("consensus.blocks.state.next_checkpoint", self._count)
        for name in STEPS:
            monkeypatch.setattr(ConsensusParticipant, name, self.bounded(getattr(ConsensusParticipant, name)))
        self.cluster = Cluster(3, replace(DEVNET, era_hours=6), rules_2_era=0, rules_3_era=0)
        self.cluster.rules = replace(self.cluster.rules, shared=None)
        self.cluster.run(BEFORE * SLOTS)
        self.before = self.cluster.up[0].participant.head()
        self.cluster.stop(0, 1, 2)
        self.cluster.now = Millis(BEGAN + (BEFORE + epochs) * SLOTS * SLOT - SLOT)
        self.total = 0

    def _count(self, *arguments):
        self.total += 1
        return next_checkpoint(*arguments)

    def bounded(self, step):
        def call(*arguments, **options):
            before = self.total
            result = step(*arguments, **options)
            assert self.total - before <= 3 * self.batch, f"{step.__name__} blocks the daemon"
            return result

        return call

    def start(self, number):
        """Start a node as the daemon does."""
        cluster = self.cluster
        node = cluster.up[number] = ClusterNode(cluster, number, cluster.down.pop(number))
        steps = node.participant.load(cluster.now)
        while self.bounded(next)(steps, "done") != "done":
            pass
        cluster.do(node, node.participant.start(cluster.now))
        cluster.meet()
        return node

    def run(self, epochs):
        """Run slot by slot, and return the first node's final blocks."""
        cluster, finals = self.cluster, {}
        for _ in range(epochs * SLOTS):
            first = cluster.up[min(cluster.up)].participant
            cluster.run(first.slot_at(cluster.now) + 2)
            final = self.bounded(last_final)(first.finalised)
            finals[final.epoch] = final, first.stored_blocks.read("snapshot", snapshot.LAST)
        return finals


@pytest.fixture(params=[(8, 160), pytest.param((64, 8_760), marks=pytest.mark.long)], ids=["20 batches", "a year"])
def halt(monkeypatch, request):
    return Halt(monkeypatch, *request.param)


def test_voters_and_a_late_follower_process_a_halt_once(halt):
    cluster = halt.cluster
    voters = [halt.start(number) for number in (0, 1)]
    finals = halt.run(6)
    assert halt.total < 2 * (halt.epochs + 60)
    reached = [step.reached for step in voters[0].told(EmptyEpochs)]
    assert reached == sorted(reached)
    assert len(reached) >= halt.epochs // halt.batch - 1
    halt.total = 0
    follower = halt.start(2).participant
    halt.run(1)
    assert halt.total < halt.epochs + 60
    assert len(cluster.heads()) == 1
    assert follower.final.hour > BEFORE + halt.epochs

    final, row = next(entry for epoch, entry in finals.items() if epoch > BEFORE)
    assert final.block == halt.before.id
    state = at_slot(cluster.spec, halt.before, final.epoch * SLOTS)
    voters_digest = blake3(spell_voters(state.checkpoint.voters)).digest()
    assert final == TrustedBlock(final.epoch, state.height, state.id, voters_digest)
    assert row == snapshot.rows_of(state).snapshot


def test_snapshot_waits_rather_than_process_a_halt_again(halt):
    voters = [halt.start(number).participant for number in (0, 1)]
    while voters[0].head().final.hour <= BEFORE:
        halt.cluster.run(voters[0].slot_at(halt.cluster.now) + 2)
    assert voters[0].head().final.block == halt.before.id
    voters[0]._known.forget_blocks([halt.before.id])
    halt.cluster.run(voters[0].slot_at(halt.cluster.now) + 2)
    assert [voter.finalised.snapshots.point == voter.final for voter in voters] == [False, True]
    halt.run(1)
    assert voters[0].finalised.snapshots.point == voters[0].final


def test_node_that_caught_up_alone_accepts_earlier_blocks_and_votes(halt):
    cluster = halt.cluster
    cluster.part([0, 1], [2])
    voters = [halt.start(number) for number in (0, 1)]
    halt.run(4)
    cluster.stop(0, 1)
    cluster.now = Millis(cluster.now + 10 * halt.batch * SLOTS * SLOT)
    late = halt.start(2)
    late.participant.set_clock_status(is_on_time=False)
    halt.run(2)
    assert not late.participant.is_approaching
    cluster.part([0, 1, 2])
    halt.start(0)
    assert late.participant.is_approaching
    assert not late.participant.is_behind, "a peer's block must not suspend its duties"
    halt.run(1)
    assert late.participant.final == voters[0].participant.head().final
    assert len(cluster.heads()) == 1


def test_lone_voter_pages_its_blocks_restarts_and_hears_a_stale_vote(monkeypatch):
    halt = Halt(monkeypatch, 8, 160)
    monkeypatch.setattr(paged_tree, "RECENT_BLOCKS", 4)
    monkeypatch.setattr(paged_tree, "PAGE_BLOCKS", 8)
    cluster = halt.cluster
    lone = halt.start(0).participant
    halt.run(12)
    assert lone.tree.pages
    cluster.stop(0)
    restarted = halt.start(0)
    assert restarted.participant.head().id == lone.head().id
    halt.run(4 * halt.batch)

    cluster.part([0], [1], [2])
    stale = halt.start(1)
    while not stale.votes():
        halt.run(1)
    assert stale.votes()[0].vote.target == halt.before.id
    cluster.give(restarted, Topic.VOTES, pack(stale.votes()[0]), STRANGER)
    cluster.part([0, 1, 2])
    halt.start(2)
    halt.run(6)
    assert len(cluster.heads()) == 1
    assert min(cluster.finals()) > BEFORE + halt.epochs

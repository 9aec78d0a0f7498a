"""Simulated networks of consensus participants: finality, hostile peers and restarts."""

from collections.abc import Sequence
from copy import deepcopy
from dataclasses import replace
from random import Random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.blocks.actions import (
    BeginsLater,
    BuildPayload,
    ConsensusAction,
    DoubleHeard,
    DutyDone,
    ExecutePayload,
    FetchBlocks,
    Keep,
    NewBlock,
    NewFinal,
    Notify,
    Prove,
    RecordRefused,
    Spread,
    Topic,
    Wake,
)
from consensus.blocks.block import Block, BlockBody, block_id, read_block, sign_header
from consensus.blocks.checkpoint import Checkpoint, ConsensusConfig
from consensus.blocks.epoch_transition import next_checkpoint
from consensus.blocks.finality import SignedVote, read_vote, sign_vote
from consensus.blocks.inclusion import Rules
from consensus.blocks.payload import payload_attributes
from consensus.blocks.state import State
from consensus.blocks.transition import extend
from consensus.calendar import Timeline
from consensus.history import catchup
from consensus.history.catchup import ANSWER_BLOCKS, BlockAnswer
from consensus.history.snapshot import SNAPSHOT_EPOCHS
from consensus.ids import Digest, Millis, NodeId
from consensus.machine import participant
from consensus.machine.intake import WAITING_MAX
from consensus.machine.orphans import EARLY_MAX, ORPHANS_MAX
from consensus.machine.participant import (
    INVALID_PAYLOAD,
    REMEMBERED_MAX,
    SERVED_CACHE_BLOCKS,
    ConsensusParticipant,
)
from consensus.machine.signatory import SILENCE
from consensus.machine.signing_journal import SigningJournal
from consensus.machine.state_cache import EMPTY_EPOCHS, EMPTY_PAUSE_MS, FOLLOWED_MAX, StateCache
from consensus.members.admission import SignedRegistration
from consensus.params import DEVNET, EARLY_MS, OMISSION_SLOTS, SERVER_RANK, Params
from consensus.reasons import Acceptance, Reason
from consensus.records import pack, unpack
from node.daemon.chain_status import chain_status
from tests.consensus.clusters import (
    BEGAN,
    EMPTY,
    LASTING,
    SLOT,
    STRANGER,
    Cluster,
    ClusterNode,
    execute_payloads,
    restart_from,
    state_snapshot,
    verify,
    verify_proof,
)
from tests.consensus.pool_registrations import pool, sign_pool
from tests.consensus.worlds import FULL, NETWORK, ChainBuilder, key, named, sign_registration
from tests.examples import examples

pytestmark = pytest.mark.component

FAST = replace(LASTING, hour_slots=4)


@pytest.fixture(scope="module")
def seven() -> Cluster:
    """A network of seven founders after ten epochs."""
    cluster = Cluster(7, work=FULL)
    cluster.run(44)
    return cluster


def observer(cluster: Cluster, rules: Rules | None = None) -> ConsensusParticipant:
    """Return a keyless observer in the current slot, started from the stored rows of the first running node."""
    first = cluster.up[min(cluster.up)]
    made = ConsensusParticipant(rules or cluster.rules, cluster.builder.genesis, BEGAN, None, dict(first.rows))
    made.start(Millis(cluster.now - SLOT))
    made.wake(cluster.now, ("slot", made.slot_at(cluster.now)))
    return made


def deliver(
    cluster: Cluster, participant: ConsensusParticipant, topic: Topic, record: Any
) -> tuple[Acceptance, list[ConsensusAction]]:
    data = record if isinstance(record, bytes) else pack(record)
    heard, doing = participant.on_record(cluster.now, topic, data, STRANGER)
    return heard, execute_payloads(cluster, participant, doing)


def make_block(
    cluster: Cluster, participant: ConsensusParticipant, slot: int, rank: int = 0, parent: Any = None, **body: Any
) -> Block:
    """Return the block of the given rank on top of `parent`, or of the head by default."""
    made = participant.head() if parent is None else parent
    return block_with_empty_payload(cluster.builder, made, slot, rank, BlockBody(**body))


def block_with_empty_payload(builder: ChainBuilder, parent: Any, slot: int, rank: int, body: BlockBody) -> Block:
    header = replace(builder.header(parent, slot, body, rank), payload=Digest(EMPTY))
    return Block(sign_header(header, builder.keys[header.entity], NETWORK), body)


# ---------------------------------------------------------------------- finality


@pytest.mark.parametrize("founders", [1, 3, 5, 7])
def test_epoch_is_justified_in_itself_and_finalised_in_the_next(founders: int) -> None:
    cluster = Cluster(founders)
    for epoch in range(1, 5):
        cluster.run((epoch + 1) * 4)
        for one in cluster.up.values():
            head = one.participant.head()
            assert head.justified.hour == epoch
            assert head.final.hour == epoch - 1
            assert len(one.votes()) == epoch
            assert one.votes()[-1].vote.target_hour == epoch
    assert len(cluster.heads()) == 1
    cluster.run(20, into=0)
    assert [one.point.hour for one in cluster.up[0].told(NewFinal)] == [1, 2, 3]
    assert not any(one.told(RecordRefused) or one.told(DoubleHeard) for one in cluster.up.values())


def test_every_voter_votes_once_per_epoch_for_same_target(seven: Cluster) -> None:
    for one in seven.up.values():
        epochs = [signed.vote.target_hour for signed in one.votes()]
        assert epochs == [*range(1, 11)]
    for epoch in range(1, 11):
        assert len({one.votes()[epoch - 1].vote.target for one in seven.up.values()}) == 1
    assert seven.finals() == {9}


def test_reports_are_included_and_earn_weight(seven: Cluster) -> None:
    at = seven.up[0].participant.head().checkpoint
    assert {len(of) for epoch, of in at.reports.items() if epoch < at.epoch - 1} == {7}
    assert {one.epochs for one in at.tally.sums.values() if one.epochs} == {
        sum(one.epoch >= 0 for one in at.tally.epochs)
    }


def test_three_nodes_tolerate_one_failure_except_fallback_proposer() -> None:
    cluster = Cluster(3)
    cluster.run(8)
    cluster.stop(2)
    cluster.run(20)
    assert cluster.finals() == {3}
    cluster.start(2)
    cluster.stop(0)
    cluster.run(36)
    assert len(cluster.heads()) == 1
    assert cluster.finals() == {3}  # no finality without the fallback proposer
    cluster.start(0)
    cluster.run(52)
    assert cluster.finals() == {11}
    assert len(cluster.heads()) == 1


def test_minority_partition_finalises_nothing_and_rejoins() -> None:
    cluster = Cluster(10)
    cluster.run(12)
    before = cluster.finals()
    cluster.part(range(7), range(7, 10))
    cluster.run(28)
    most = {cluster.up[number].participant.head().final.hour for number in range(7)}
    few = {cluster.up[number].participant.head().final.hour for number in range(7, 10)}
    assert (before, most, few) == ({1}, {5}, {1})
    assert len(cluster.heads()) == 2
    cluster.part(range(10))
    cluster.run(40)
    assert len(cluster.heads()) == 1
    assert cluster.finals() == {8}
    assert not cluster.up[0].told(DoubleHeard)
    assert cluster.up[0].participant.head().checkpoint.expelled == {}


def test_partition_without_quorum_stalls_finality_until_healed() -> None:
    cluster = Cluster(7)
    cluster.run(10)
    cluster.part(range(4), range(4, 7))
    cluster.run(14)
    assert cluster.finals() == {1}
    cluster.part(range(7))
    cluster.run(28)
    assert len(cluster.heads()) == 1
    assert cluster.finals() == {5}


@pytest.mark.parametrize(("seed", "founders", "params"), [(1, 4, DEVNET), (4, 3, LASTING), (7, 7, DEVNET)])
def test_random_partitions_and_restarts_converge_without_violations(seed: int, founders: int, params: Params) -> None:
    chance, slot = Random(seed), 5
    cluster = Cluster(founders, params, work=FULL)
    for _ in range(12):
        slot += chance.randrange(1, 7)
        cluster.run(slot, into=chance.randrange(SLOT))
        match chance.choice(["part", "part", "heal", "stop", "stop", "start"]):
            case "part":
                side = [number for number in range(founders) if chance.random() < 0.5]
                cluster.part(side, [number for number in range(founders) if number not in side])
            case "heal":
                cluster.part(range(founders))
            case "stop" if len(cluster.up) > 1:
                cluster.stop(chance.choice([*cluster.up]))
            case _ if cluster.down:
                cluster.start(chance.choice([*cluster.down]))
            case _:
                pass
    for number in [*cluster.down]:
        cluster.start(number)
    cluster.part(range(founders))
    cluster.run(slot // 4 * 4 + 40)
    assert len(cluster.heads()) == 1
    assert cluster.finals() == {slot // 4 + 8}
    for one in cluster.up.values():
        assert one.participant.head().checkpoint.expelled == {}
        assert not one.told(DoubleHeard)
        assert not one.told(RecordRefused)


# ---------------------------------------------------------------------- catching up


@pytest.mark.parametrize("away", [1, 70, 200])
def test_node_syncs_to_head_after_downtime(away: int) -> None:
    cluster = Cluster(3, replace(LASTING, hour_slots=20))
    cluster.run(3)
    cluster.stop(2)
    cluster.run(3 + away, into=2_500)
    cluster.start(2)
    assert cluster.up[2].participant.head() == cluster.up[0].participant.head()
    assert cluster.up[2].participant.head().height > away - 2
    cluster.run(3 + away + 2)
    assert len({one.participant.final for one in cluster.up.values()}) == 1
    assert len(cluster.heads()) == 1


def test_fork_deeper_than_one_sync_response_heals(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nothing is final, both sides share 100 blocks, and no response is long enough to reach the fork from a locator
    entry.
    """
    monkeypatch.setattr(catchup, "ANSWER_BLOCKS", 4)
    cluster = Cluster(3, replace(LASTING, hour_slots=3_000))
    cluster.run(100)
    cluster.part(range(2), range(2, 3))
    one, other = cluster.up[0].participant, cluster.up[2].participant
    for slot in range(100, 140):
        cluster.run(slot, into=4_500)
        deliver(cluster, other, Topic.BLOCKS, make_block(cluster, other, slot, 0))
    assert len(cluster.heads()) == 2
    assert one.final == other.final == cluster.builder.genesis.final
    cluster.part(range(3))
    cluster.run(143)
    assert len(cluster.heads()) == 1


def test_sync_response_with_invalid_block_is_rejected() -> None:
    cluster = Cluster(3)
    cluster.run(6)
    fresh = ConsensusParticipant(cluster.rules, cluster.builder.genesis, BEGAN, None, {})
    fresh.start(cluster.now)
    answer = unpack(BlockAnswer, cluster.up[0].participant.serve_blocks(fresh.block_locator()))
    first = read_block(answer.blocks[0])
    wrong = pack(Block(replace(first.signed, signatures=read_block(answer.blocks[1]).signed.signatures), first.body))
    heard, doing = fresh.on_sync_response(cluster.now, STRANGER, pack(BlockAnswer((wrong, *answer.blocks[1:]))))
    assert heard is Acceptance.REJECT
    assert [*map(type, doing)] == [Notify]
    for garbage in (b"", b"\x00", pack(BlockAnswer((b"x",)))):
        heard, doing = fresh.on_sync_response(cluster.now, STRANGER, garbage)
        assert (heard, len(doing)) == (Acceptance.REJECT, 1)
    assert fresh.on_sync_response(cluster.now, STRANGER, pack(BlockAnswer(()))) == (Acceptance.ACCEPT, [])
    assert len(fresh.tree) == 1
    heard, doing = fresh.on_sync_response(cluster.now, STRANGER, pack(answer))
    out = execute_payloads(cluster, fresh, doing)
    assert heard is Acceptance.ACCEPT
    assert fresh.head().id == cluster.up[0].participant.head().id
    assert out[-1] == FetchBlocks(STRANGER, fresh.block_locator(fresh.head().id))


def test_sync_with_known_blocks_continues_only_while_it_progresses() -> None:
    cluster = Cluster(1)
    cluster.run(8)
    me = observer(cluster)
    blocks = unpack(BlockAnswer, cluster.up[0].participant.serve_blocks(genesis_locator(cluster))).blocks
    once, twice = pack(BlockAnswer(blocks[:3])), pack(BlockAnswer(blocks[:5]))
    assert me.on_sync_response(cluster.now, STRANGER, once)[1] == [
        FetchBlocks(STRANGER, me.block_locator(encoded_block_id(blocks[2])))
    ]
    assert me.on_sync_response(cluster.now, STRANGER, once) == (Acceptance.ACCEPT, [])
    assert len(me.on_sync_response(cluster.now, STRANGER, once)[1]) == 1
    assert len(me.on_sync_response(cluster.now, STRANGER, twice)[1]) == 1
    for number in range(2 * REMEMBERED_MAX):
        me.on_sync_response(cluster.now, NodeId(named(number)), once)
    assert len(me._catching) == REMEMBERED_MAX


def test_disconnected_sync_response_reports_that_peer_is_pruned() -> None:
    cluster = Cluster(1)
    cluster.run(8)
    me = ConsensusParticipant(cluster.rules, cluster.builder.genesis, BEGAN, None, {})
    me.start(cluster.now)
    blocks = unpack(BlockAnswer, cluster.up[0].participant.serve_blocks(me.block_locator())).blocks
    later = read_block(blocks[2]).header
    assert me.on_sync_response(cluster.now, STRANGER, pack(BlockAnswer(blocks[2:]))) == (
        Acceptance.ACCEPT,
        [Notify(BeginsLater(STRANGER, later.slot))],
    )
    assert len(me.tree) == 1


def genesis_locator(cluster: Cluster) -> bytes:
    fresh = ConsensusParticipant(cluster.rules, cluster.builder.genesis, BEGAN, None, {})
    return fresh.block_locator()


def encoded_block_id(data: bytes) -> Digest:
    return block_id(read_block(data).header, NETWORK)


# ---------------------------------------------------------------------- proposing


def test_one_block_per_slot_and_only_fallback_proposes_when_idle() -> None:
    cluster = Cluster(3)
    cluster.run(42)
    blocks = cluster.up[1].told(NewBlock)
    assert len({fact.slot for fact in blocks}) == len(blocks) == 40  # exactly one per slot
    idle = [fact for fact in blocks if fact.rank == SERVER_RANK]
    busy = [fact for fact in blocks if fact.rank < SERVER_RANK]
    assert {fact.entity for fact in idle} == {cluster.spec.server}
    assert busy
    assert {fact.rank for fact in busy} == {0}  # all nodes are up and delivery is instant


def test_payload_built_after_other_block_or_after_slot_is_not_signed() -> None:
    cluster = Cluster(3)
    cluster.run(5, into=100)
    me = cluster.up[0].participant
    head, state = me.head(), me.next()[0]
    builds: list[ConsensusAction] = []
    for _ in range(3):
        builds += me.wake(cluster.now, ("propose", 5, SERVER_RANK))
    first, second, third = (one.call for one in builds if isinstance(one, BuildPayload))
    assert builds[0] == BuildPayload(first, payload_attributes(state, 5, me.own.node), state)  # type: ignore[union-attr]
    assert builds[0].terms[:3] == (head.payload, 5, state.seed)
    deliver(cluster, me, Topic.BLOCKS, make_block(cluster, me, 5, 0))
    assert me.head().slot == 5
    assert me.on_payload_built(cluster.now, first, Digest(EMPTY), b"") == []
    assert me.wake(cluster.now, ("propose", 5, SERVER_RANK)) == []
    me._building[first] = me.next()[0], 5, SERVER_RANK, me.own.node
    me.wake(Millis(BEGAN + 6 * SLOT), ("slot", 6))
    assert (
        me.on_payload_built(cluster.now, second, Digest(EMPTY), b"")
        == me.on_payload_built(cluster.now, first, Digest(EMPTY), b"")
        == []
    )
    assert me.on_payload_built(cluster.now, third, Digest(EMPTY), b"") == []


def test_no_proposal_for_foreign_rank_or_other_slot() -> None:
    cluster = Cluster(3)
    cluster.run(5, into=100)
    me = cluster.up[1].participant
    drawn = me.leaders(me.next()[0], 5)
    other = next(rank for rank, entity in enumerate(drawn) if entity != me.own.node)  # type: ignore[union-attr]
    me._was_pending = True
    assert me.wake(cluster.now, ("propose", 5, other)) == []
    assert me.wake(cluster.now, ("propose", 4, 0)) == []
    assert me.wake(cluster.now, ("vote", 4)) == []
    assert observer(cluster).wake(cluster.now, ("propose", 5, 0)) == []
    assert observer(cluster).wake(cluster.now, ("vote", 5)) == []


def test_invalid_payload_is_rejected_after_execution_and_then_cached() -> None:
    cluster = Cluster(3)
    cluster.run(5, into=100)
    me = observer(cluster)
    before = state_snapshot(me)
    data = pack(make_block(cluster, me, 5))
    heard, (wish,) = me.on_record(cluster.now, Topic.BLOCKS, data, STRANGER)
    assert heard is Acceptance.ACCEPT
    assert isinstance(wish, ExecutePayload)
    assert me.on_record(cluster.now, Topic.BLOCKS, data, STRANGER) == (Acceptance.IGNORE, [])  # still executing
    refused = [Notify(RecordRefused(Topic.BLOCKS, INVALID_PAYLOAD))]
    assert me.on_payload_executed(cluster.now, wish.call, valid=False) == refused
    assert me.on_record(cluster.now, Topic.BLOCKS, data, STRANGER) == (Acceptance.REJECT, refused)
    assert state_snapshot(me) == before


def test_block_is_judged_again_after_a_local_execution_fault() -> None:
    cluster = Cluster(3)
    cluster.run(5, into=100)
    me = observer(cluster)
    block = make_block(cluster, me, 5)
    _, (request,) = me.on_record(cluster.now, Topic.BLOCKS, pack(block), STRANGER)
    assert isinstance(request, ExecutePayload)
    assert me.on_payload_executed(cluster.now, request.call, valid=None) == []
    assert block_id(block.header, NETWORK) not in me.tree
    assert deliver(cluster, me, Topic.BLOCKS, block)[0] is Acceptance.ACCEPT
    assert block_id(block.header, NETWORK) in me.tree


# ---------------------------------------------------------------------- time


def test_early_block_is_held_until_due_and_then_relayed() -> None:
    cluster = Cluster(3)
    cluster.run(5, into=100)
    me = observer(cluster)
    parent = me.head()
    soon, later = make_block(cluster, me, 6, 0), make_block(cluster, me, 7, 0)
    due = BEGAN + 6 * SLOT
    before = state_snapshot(me)
    assert deliver(cluster, me, Topic.BLOCKS, later) == (
        Acceptance.IGNORE,
        [Wake(("early",), Millis(due + SLOT - EARLY_MS))],
    )
    first = Wake(("early",), Millis(due - EARLY_MS))
    assert deliver(cluster, me, Topic.BLOCKS, soon) == (
        Acceptance.IGNORE,
        [first],
    )  # the timer moves to the earlier block
    assert deliver(cluster, me, Topic.BLOCKS, soon) == (Acceptance.IGNORE, [])
    assert state_snapshot(me) == before
    cluster.now = Millis(due - EARLY_MS)
    out = execute_payloads(cluster, me, me.wake(cluster.now, ("early",)))
    assert [one for one in out if isinstance(one, Spread)] == [Spread(Topic.BLOCKS, pack(soon))]
    assert Wake(("early",), Millis(due + SLOT - EARLY_MS)) in out
    assert me.head().slot == 6
    assert me.head().height == parent.height + 1


def test_far_future_block_is_ignored_and_invalid_early_block_not_held() -> None:
    cluster = Cluster(3)
    cluster.run(5, into=100)
    me = observer(cluster)
    for slot in (8, 1 << 40, (1 << 64) - 1):
        header = replace(make_block(cluster, me, 6).header, slot=slot)
        block = Block(sign_header(header, cluster.builder.keys[header.entity], NETWORK), BlockBody())
        assert deliver(cluster, me, Topic.BLOCKS, block) == (Acceptance.IGNORE, [])
    wrong = replace(make_block(cluster, me, 6).header, state=named(1))
    heard, emitted = deliver(
        cluster, me, Topic.BLOCKS, Block(sign_header(wrong, cluster.builder.keys[wrong.entity], NETWORK), BlockBody())
    )
    assert heard is Acceptance.REJECT
    assert emitted == [Notify(RecordRefused(Topic.BLOCKS, "block has the wrong state digest"))]
    assert len(me._early) == 0


def test_early_block_flood_holds_one_block_per_rank() -> None:
    cluster = Cluster(7)
    cluster.run(5, into=100)
    me = observer(cluster)
    for turn in range(40):
        deliver(cluster, me, Topic.BLOCKS, make_block(cluster, me, 6, 0, payload=bytes([16 + turn])))
    assert len(me._early) == 1
    for slot in (6, 7):
        for rank in range(7):
            deliver(cluster, me, Topic.BLOCKS, make_block(cluster, me, slot, rank))
    assert len(me._early) == 14
    for parent in [*me.tree.ancestors(me.head().id)][1:]:
        for slot in (6, 7):
            for rank in range(7):
                deliver(cluster, me, Topic.BLOCKS, make_block(cluster, me, slot, rank, parent))
    assert len(me._early) == EARLY_MAX


def test_duties_missed_during_suspend_are_skipped() -> None:
    cluster = Cluster(1)
    cluster.run(5)
    me = cluster.up[0].participant
    late = Millis(BEGAN + 90 * SLOT + 3)
    assert me.wake(late, ("slot", 5)) == [Wake(("slot", 91), Millis(BEGAN + 91 * SLOT))]
    assert me.wake(late, ("vote", 5)) == me.wake(late, ("propose", 5, SERVER_RANK)) == []


def test_long_halt_is_processed_in_steps_and_chain_resumes(monkeypatch: pytest.MonkeyPatch) -> None:
    rolled: list[int] = []

    def counted(spec: ConsensusConfig, recent: Sequence[Checkpoint], *rest: Any) -> Checkpoint:
        rolled.append(recent[-1].epoch)
        return next_checkpoint(spec, recent, *rest)

    monkeypatch.setattr("consensus.blocks.state.next_checkpoint", counted)
    cluster = Cluster(3)
    cluster.run(4 * LASTING.hour_slots)
    vote = cluster.up[0].spread(Topic.VOTES)[-1]
    cluster.stop(0, 1, 2)
    still = 5 * EMPTY_EPOCHS + 9
    cluster.now = Millis(BEGAN + (4 + still) * LASTING.hour_slots * SLOT + 1)
    for number in range(3):
        rolled.clear()
        me = cluster.start(number).participant
        slot = me.slot_at(cluster.now)
        on_time = Wake(("slot", slot + 1), me.start_of(slot + 1))
        again = Wake(("approach",), Millis(cluster.now + EMPTY_PAUSE_MS))
        assert me.wake(cluster.now, ("slot", slot))[::2] == [on_time, again]
        with monkeypatch.context() as replaying:
            replaying.setattr(me, "_executing", {1: None})
            rolled.clear()
            assert me.wake(cluster.now, ("approach",)) == [Wake(("approach",), Millis(cluster.now + SLOT // 4))]
            assert not rolled, "the head is about to change"
        steps = 0
        while me.is_behind:
            assert len(rolled) <= 2 * EMPTY_EPOCHS + 9
            assert (
                chain_status(me, Timeline(Millis(0), 120_000, 30, 168), cluster.now)["hours_behind"] > EMPTY_EPOCHS - 9
            )
            assert me.on_record(cluster.now, Topic.VOTES, vote, STRANGER) == (Acceptance.IGNORE, [])
            assert me.wake(cluster.now, ("vote", slot)) == []
            rolled.clear()
            assert me.wake(cluster.now, ("approach",))[1:] == [again]
            steps += 1
        assert steps == 3
        assert me.wake(cluster.now, ("approach",)) == []
    rolled.clear()
    cluster.run((4 + still + 5) * LASTING.hour_slots)
    assert {one.participant.head().slot // LASTING.hour_slots for one in cluster.up.values()} == {still + 8}
    assert min(cluster.finals()) >= still + 6
    assert rolled.count(still) <= 3, "the way that was followed is followed once"


def test_state_cache_retains_only_recently_advanced_branches() -> None:
    cluster = Cluster(1)
    me = StateCache(cluster.rules)
    for number in range(FOLLOWED_MAX + 3):
        branch = replace(cluster.builder.genesis, id=Digest(bytes([number]) * 32))
        me.approach(branch, 2 * LASTING.hour_slots)
        assert me.latest_state(branch, 9 * LASTING.hour_slots).checkpoint.epoch == 2
    forgotten = replace(cluster.builder.genesis, id=Digest(bytes(32)))
    assert me.latest_state(forgotten, 9 * LASTING.hour_slots) == forgotten


def test_time_before_genesis_is_slot_zero() -> None:
    cluster = Cluster(1)
    assert cluster.up[0].participant.slot_at(Millis(5)) == 0


# ---------------------------------------------------------------------- signing journal and duplicate instances


def test_nothing_is_signed_in_start_slot_or_the_next() -> None:
    cluster = Cluster(1)
    cluster.run(6)
    assert min(fact.at for fact in cluster.up[0].told(DutyDone) if fact.what == "block") == 2
    cluster.stop(0)
    cluster.run(9, into=10)
    cluster.start(0)
    cluster.run(12)
    slots = [fact.at for fact in cluster.up[0].told(DutyDone) if fact.what == "block"]
    assert slots == [11]


@pytest.mark.parametrize("into", [0, 1, 2, 3])
@pytest.mark.parametrize("epoch", [2, 5])
def test_restart_in_any_slot_restores_state_without_equivocation(epoch: int, into: int) -> None:
    cluster = Cluster(3, work=FULL)
    signed: list[SignedVote] = []
    cluster.run(4 * epoch + into, into=3_500)
    old = cluster.up[0]
    signed += old.votes()
    cluster.stop(0)
    made = cluster.start(0)
    assert made.participant.head() == old.participant.head()
    assert made.participant.final == old.participant.head().final  # the old instance would apply this in the next slot
    assert made.participant.final.block == made.participant.tree.root
    cluster.run(4 * epoch + 16)
    signed += made.votes()
    epochs = [one.vote.target_hour for one in signed]
    assert epochs == sorted({*epochs})
    assert not made.told(DoubleHeard)
    assert not cluster.up[1].participant.pools.double_votes
    assert not cluster.up[1].participant.pools.double_proposals
    assert cluster.finals() == {epoch + 2}
    assert len(cluster.heads()) == 1


def track_validated_slots(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Return a live list of the slots of the blocks that participants validate from now on."""
    slots: list[int] = []

    def counted(rules: Rules, parent: State, block: Block) -> State:
        slots.append(block.header.slot)
        return extend(rules, parent, block)

    monkeypatch.setattr(participant, "extend", counted)
    return slots


@pytest.fixture(scope="module")
def long_running() -> Cluster:
    """A network of three founders after twenty epochs."""
    cluster = Cluster(3, replace(DEVNET, hour_slots=4, era_hours=7, month_hours=70), work=FULL)
    cluster.run(20 * 4 + 2)
    return cluster


def test_restart_resumes_from_last_snapshot(long_running: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    me = long_running.up[0]
    alone = restart_from(
        long_running, {key: row for key, row in me.rows.items() if key[0] not in {"snapshot", "credits"}}
    )
    slots = track_validated_slots(monkeypatch)
    made = restart_from(long_running, dict(me.rows))
    assert made.head() == alone.head() == me.participant.head()
    assert (made.final, made.tree.root, made.tree.justified, len(made.tree)) == (
        *(alone.final, alone.tree.root, alone.tree.justified, len(alone.tree)),
    )
    assert min(slots) // 4 >= made.final.hour - SNAPSHOT_EPOCHS
    assert made.block_locator() == alone.block_locator()
    fresh = restart_from(long_running, {}).block_locator()
    assert made.serve_blocks(fresh) == alone.serve_blocks(fresh) == me.participant.serve_blocks(fresh)
    credits_kept = {name[0] for table, name in me.rows if table == "credits"}
    assert [name for table, name in me.rows if table == "snapshot"] == [(b"last",)]
    assert credits_kept >= {*alone.tree.parent(alone.tree.root).checkpoint.credit_digests}
    assert len(credits_kept) <= long_running.params.window_hours + SNAPSHOT_EPOCHS + 9


def test_branch_table_holds_only_unfinalised_blocks(long_running: Cluster) -> None:
    me = long_running.up[0]
    assert {key[1][0] for key in me.rows if key[0] == "branches"} == {
        state.id for state in me.participant.tree.ancestors(me.participant.head().id)
    } - {me.participant.tree.root}
    heights = {int.from_bytes(key[1][0], "big"): row for key, row in me.rows.items() if key[0] == "chain"}
    assert [*heights] == [*range(1, me.participant.tree.parent(me.participant.tree.root).height + 1)]
    assert all(int.from_bytes(me.rows["heights", (row,)], "big") == height for height, row in heights.items())


@pytest.mark.parametrize("table", ["snapshot", "credits", "blocks", "chain"])
def test_node_recovers_from_corrupt_row_by_syncing(long_running: Cluster, table: str) -> None:
    me = long_running.up[0]
    for name in sorted(name for name in me.rows if name[0] == table)[::9]:
        for damaged in (None, b"\0" + me.rows[name][1:]):
            rows = {one: row for one, row in me.rows.items() if one != name}
            made = restart_from(long_running, rows if damaged is None else rows | {name: damaged})
            questions = [made.block_locator()]
            while questions:
                doing = made.on_sync_response(long_running.now, STRANGER, me.participant.serve_blocks(questions.pop()))[
                    1
                ]
                questions += [
                    one.question for one in execute_payloads(long_running, made, doing) if isinstance(one, FetchBlocks)
                ][:1]
            assert made.head().id == me.participant.head().id


def test_rows_from_release_without_chain_index_are_migrated(long_running: Cluster) -> None:
    me = long_running.up[0]
    old = {key: row for key, row in me.rows.items() if key[0] in {"blocks", "journal"}}
    made = ConsensusParticipant(long_running.rules, long_running.builder.genesis, BEGAN, None, old)
    rows = dict(old)
    for one in made.start(long_running.now):
        if isinstance(one, Keep):
            rows[one.table, one.key] = one.value or b""
    assert made.head() == me.participant.head()
    assert {key for key in rows if key[0] in {"chain", "heights"}} == {
        key for key in me.rows if key[0] in {"chain", "heights"}
    }
    assert restart_from(long_running, rows).head() == me.participant.head()


def test_stale_copy_of_data_directory_does_not_equivocate() -> None:
    """The journal is three epochs old, so the node learns from its peers what its key has signed since."""
    cluster = Cluster(3, work=FULL)
    cluster.run(9, into=3_500)
    copy = dict(cluster.up[0].rows)
    cluster.run(21, into=3_500)
    before = cluster.up[0].votes()
    cluster.stop(0)
    made = cluster.start(0, copy)
    journal = unpack(SigningJournal, made.rows["journal", ("signed", made.node)])
    silence = unpack(SigningJournal, made.rows["journal", SILENCE])
    assert silence.target_hour == 6, "it learns by then whether another one goes on"
    assert journal.target_hour == max(epoch for (epoch, node) in made.participant.pools.votes if node == made.node) > 3
    for one in before:
        cluster.give(made, Topic.VOTES, pack(one), STRANGER)
    assert (
        unpack(SigningJournal, made.rows["journal", ("signed", made.node)]).target_hour == before[-1].vote.target_hour
    )
    cluster.run(36)
    epochs = [one.vote.target_hour for one in (*before, *made.votes())]
    assert epochs == sorted({*epochs})
    assert not made.told(DoubleHeard)
    assert cluster.finals() == {7}


def test_duplicate_instance_detects_the_other_and_stops_signing() -> None:
    cluster = Cluster(3, work=FULL)
    cluster.run(9)
    double = ClusterNode(cluster, 0, dict(cluster.up[0].rows))
    cluster.do(double, double.participant.start(cluster.now))
    cluster.run(12)
    for one in (*cluster.up[1].sent, *cluster.up[0].sent):
        cluster.do(double, double.participant.on_record(cluster.now, one.topic, one.data, cluster.up[1].node)[1])
    cluster.settle()
    assert double.told(DoubleHeard)[:1] == [DoubleHeard("block")] or double.told(DoubleHeard)
    assert double.participant.is_doubled
    assert not cluster.up[0].participant.is_doubled
    for slot in range(13, 21):
        now = Millis(BEGAN + slot * SLOT)
        doing = double.participant.wake(now, ("slot", slot))
        assert not [one for one in doing if isinstance(one, Wake) and one.key[0] != "slot"]
        assert not [one for one in doing if isinstance(one, Spread | Prove)]


def test_forged_or_replayed_records_do_not_trigger_duplicate_detection() -> None:
    cluster = Cluster(3, work=FULL)
    cluster.run(10, into=100)
    me, node = cluster.up[0].participant, cluster.up[0].node
    vote = cluster.up[0].votes()[-1]
    block = read_block(cluster.up[0].spread(Topic.BLOCKS)[-1])
    forged = [
        (Topic.VOTES, SignedVote(replace(vote.vote, head=named(1)), vote.signature)),
        (Topic.VOTES, sign_vote(replace(vote.vote, target_hour=3), key(1), NETWORK)),
        (Topic.VOTES, sign_vote(replace(vote.vote, head=named(1)), key(1), NETWORK)),
        (Topic.BLOCKS, Block(sign_header(replace(block.header, payload=named(1)), key(1), NETWORK), block.body)),
        *((Topic.VOTES, one) for one in cluster.up[0].votes()),
        *((Topic.BLOCKS, data) for data in cluster.up[0].spread(Topic.BLOCKS)),
    ]
    for topic, record in forged:
        heard, _ = deliver(cluster, me, topic, record)
        assert heard is not Acceptance.ACCEPT
    assert not me.is_doubled
    assert node not in me._doubles
    assert not me.pools.double_votes
    assert not me.pools.double_proposals


def test_stored_blocks_after_a_gap_are_not_loaded() -> None:
    cluster = Cluster(3)
    cluster.run(22)
    rows = dict(cluster.up[1].rows)
    middle = sorted(
        ((read_block(data).header.slot, name) for name, data in rows.items() if name[0] == "blocks"),
    )[10]
    del rows[middle[1]]
    made = ConsensusParticipant(cluster.rules, cluster.builder.genesis, BEGAN, None, rows)
    made.start(cluster.now)
    assert made.head().slot == middle[0] - 1
    assert len(cluster.up[1].participant._bytes) <= SERVED_CACHE_BLOCKS


# ---------------------------------------------------------------------- hostile peers


def records(cluster: Cluster) -> list[tuple[Topic, bytes]]:
    """Return valid records of each kind: some that every node has received and some that none has."""
    first = cluster.up[1]
    me = first.participant
    state, slot = me.next()
    fresh = make_block(cluster, me, slot)
    return [
        (Topic.BLOCKS, pack(fresh)),
        *((Topic.BLOCKS, data) for data in first.spread(Topic.BLOCKS)[-2:]),
        *((Topic.VOTES, data) for data in first.spread(Topic.VOTES)[-3:]),
        *((Topic.REPORTS, data) for data in first.spread(Topic.REPORTS)[-2:]),
        (Topic.ADMISSIONS, pack(cluster.builder.registration(state, 40))),
        (Topic.POOLS, pack(sign_pool(pool()))),
    ]


@pytest.fixture(scope="module")
def watched(seven: Cluster) -> tuple[Cluster, ConsensusParticipant, list[tuple[Topic, bytes]]]:
    return seven, observer(seven, Rules(seven.spec, verify, verify_proof)), records(seven)


@settings(max_examples=examples(400))
@given(data=st.data())
def test_tampered_record_does_not_change_state(
    watched: tuple[Cluster, ConsensusParticipant, list[tuple[Topic, bytes]]], data: st.DataObject
) -> None:
    cluster, me, good = watched
    before = state_snapshot(me)
    for _ in range(data.draw(st.integers(1, 4))):
        topic, packed = data.draw(st.sampled_from(good))
        bad = bytearray(packed)
        match data.draw(st.sampled_from(["flip", "cut", "more", "topic", "swap"])):
            case "flip":
                bad[data.draw(st.integers(0, len(bad) - 1))] ^= 1 << data.draw(st.integers(0, 7))
            case "cut":
                del bad[data.draw(st.integers(0, len(bad) - 1)) :]
            case "more":
                bad += data.draw(st.binary(min_size=1, max_size=3))
            case "topic":
                topic = data.draw(st.sampled_from([one for one in Topic if one is not topic]))
            case _:
                other = data.draw(st.sampled_from(good))[1]
                at = data.draw(st.integers(0, min(len(bad), len(other))))
                bad[at:] = other[at:]
                if bytes(bad) in {one for _, one in good}:
                    continue
        heard, doing = me.on_record(cluster.now, topic, bytes(bad), STRANGER)
        assert heard is not Acceptance.ACCEPT
        assert sum(isinstance(one, Notify) and isinstance(one.fact, RecordRefused) for one in doing) == (
            heard is Acceptance.REJECT
        )
        assert {type(one) for one in doing} <= {Notify, FetchBlocks, Wake}
        assert state_snapshot(me) == before
    assert len(me._orphans) <= ORPHANS_MAX
    assert len(me._unplaced) <= 7 * 4


@given(data=st.data())
def test_replayed_records_do_not_change_state(seven: Cluster, data: st.DataObject) -> None:
    me = seven.up[3].participant
    sent = [one for each in seven.up.values() for one in each.sent]
    before = state_snapshot(me)
    for one in data.draw(st.lists(st.sampled_from(sent), min_size=1, max_size=30)):
        slots = data.draw(st.sampled_from([0, 0, 1, 5]))
        assert me.on_record(Millis(seven.now + slots * SLOT), one.topic, one.data, STRANGER) == (Acceptance.IGNORE, [])
        assert state_snapshot(me) == before


@given(st.sampled_from([*Topic]), st.binary(max_size=200))
def test_random_bytes_are_rejected_without_exception(seven: Cluster, topic: Topic, data: bytes) -> None:
    me = seven.up[2].participant
    before = state_snapshot(me)
    heard, doing = me.on_record(seven.now, topic, data, STRANGER)
    assert heard is Acceptance.REJECT
    assert len(doing) == 1
    assert me.on_sync_response(seven.now, STRANGER, data)[0] is Acceptance.REJECT
    assert state_snapshot(me) == before


keys = st.lists(st.one_of(st.sampled_from(["slot", "propose", "vote", "early"]), st.integers(-9, 9)), max_size=4)


@settings(max_examples=examples(20))
@given(st.lists(keys, max_size=9))
def test_arbitrary_timer_key_raises_no_exception(seven: Cluster, names: list[list[str | int]]) -> None:
    me = observer(seven)
    for name in names:
        me.wake(seven.now, tuple(name))


def test_orphans_are_bounded_and_forgeries_do_not_block_genuine_block() -> None:
    cluster = Cluster(3)
    cluster.run(5, into=100)
    me = observer(cluster)
    first = make_block(cluster, me, 5)
    after = me._known.after(me.head(), first, encoded_block_id(pack(first)))
    assert not isinstance(after, Exception)
    cluster.now = Millis(BEGAN + 6 * SLOT)
    second = block_with_empty_payload(cluster.builder, after, 6, 0, BlockBody())
    forged = Block(replace(second.signed, signatures=first.signed.signatures), second.body)
    for block in (forged, second):
        heard, (fetch,) = deliver(cluster, me, Topic.BLOCKS, block)
        assert heard is Acceptance.IGNORE
        assert fetch == FetchBlocks(STRANGER, me.block_locator())
        assert deliver(cluster, me, Topic.BLOCKS, block) == (Acceptance.IGNORE, [])
    heard, out = deliver(cluster, me, Topic.BLOCKS, first)
    assert heard is Acceptance.ACCEPT
    assert [one.fact.reason for one in out if isinstance(one, Notify) and isinstance(one.fact, RecordRefused)] == [
        "block has an invalid proposer signature"
    ]
    assert me.head().id == encoded_block_id(pack(second))
    for number in range(ORPHANS_MAX + 9):
        header = replace(second.header, parent=named(number))
        deliver(cluster, me, Topic.BLOCKS, Block(sign_header(header, key(0), NETWORK), second.body))
    assert len(me._orphans) == ORPHANS_MAX


def test_blocks_excluded_by_finality_are_neither_stored_nor_fetched(seven: Cluster) -> None:
    me = observer(seven)
    assert me.tree.parent(me.tree.root).slot > 20
    for number in range(3):
        header = replace(make_block(seven, me, 44).header, slot=5 + number, parent=named(number))
        block = Block(sign_header(header, seven.builder.keys[header.entity], NETWORK), BlockBody())
        assert deliver(seven, me, Topic.BLOCKS, block) == (Acceptance.IGNORE, [])
    assert len(me._orphans) == 0


def test_invalid_block_flood_uses_bounded_memory() -> None:
    cluster = Cluster(3)
    cluster.run(5, into=100)
    me = observer(cluster, Rules(cluster.spec, verify, verify_proof))
    block = make_block(cluster, me, 5)
    before = state_snapshot(me)
    for number in range(2 * REMEMBERED_MAX):
        header = replace(block.header, payload=named(number))
        heard, emitted = deliver(cluster, me, Topic.BLOCKS, Block(replace(block.signed, header=header), block.body))
        assert (heard, len(emitted)) == (Acceptance.REJECT, 1)
    assert len(me._known) <= REMEMBERED_MAX
    assert state_snapshot(me) == before


def test_votes_for_unknown_block_are_held_only_for_voters() -> None:
    cluster = Cluster(3)
    cluster.run(5, into=100)
    me = observer(cluster)
    good = cluster.builder.vote(me.next()[0], 1)
    for number in range(30):
        away = replace(good.vote, target=named(number))
        assert deliver(cluster, me, Topic.VOTES, sign_vote(away, key(2), NETWORK)) == (Acceptance.IGNORE, [])
        stranger = replace(away, voter=NodeId(key(50).public))
        assert deliver(cluster, me, Topic.VOTES, sign_vote(stranger, key(50), NETWORK)) == (Acceptance.IGNORE, [])
    assert me._unplaced == {}
    for number in range(30):  # voting for many targets is equivocation
        heard, _ = deliver(
            cluster, me, Topic.VOTES, sign_vote(replace(good.vote, target=named(number)), key(1), NETWORK)
        )
        assert heard is (Acceptance.ACCEPT if number < 2 else Acceptance.IGNORE)
    assert len(me._unplaced) == 1
    assert {*me.pools.double_votes} == {good.vote.voter}
    assert me.latest == {}
    for epoch in (0, 1 << 40):
        out = sign_vote(replace(good.vote, source_hour=epoch, target_hour=epoch + 6), key(1), NETWORK)
        assert deliver(cluster, me, Topic.VOTES, out) == (Acceptance.IGNORE, [])


def test_held_vote_counts_when_its_block_arrives() -> None:
    cluster = Cluster(3)
    cluster.run(8, into=100)
    me = observer(cluster)
    last = make_block(cluster, me, 7, SERVER_RANK, [*me.tree.ancestors(me.head().id)][1])
    state = me._known.after(me.tree.parent(me.head().id), last, encoded_block_id(pack(last)))
    assert not isinstance(state, Exception)
    vote = cluster.builder.vote(cluster.builder.at(state, 9), 1)
    cluster.now = Millis(BEGAN + 9 * SLOT)
    me.wake(cluster.now, ("slot", 9))
    assert deliver(cluster, me, Topic.VOTES, vote)[0] is Acceptance.ACCEPT
    assert deliver(cluster, me, Topic.VOTES, vote) == (Acceptance.IGNORE, [])
    assert vote.vote.voter not in me.latest or me.latest[vote.vote.voter][0] < 2
    header = replace(last.header, payload=Digest(EMPTY))
    made = Block(sign_header(header, cluster.builder.keys[header.entity], NETWORK), last.body)
    assert deliver(cluster, me, Topic.BLOCKS, made)[0] is Acceptance.ACCEPT
    assert me.latest[vote.vote.voter] == (2, vote.vote.head)
    assert me._unplaced == {}


def test_vote_for_non_checkpoint_target_is_dropped() -> None:
    cluster = Cluster(3)
    cluster.run(6, into=100)
    me = observer(cluster)
    head = me.head()
    vote = cluster.builder.vote(me.next()[0], 1)
    wrong = sign_vote(replace(vote.vote, target=head.id), key(1), NETWORK)  # a block inside the target epoch
    assert deliver(cluster, me, Topic.VOTES, wrong) == (Acceptance.IGNORE, [])
    assert me._unplaced == {}


def test_state_of_other_target_is_computed_only_for_signed_votes() -> None:
    cluster = Cluster(3)
    cluster.run(6, into=100)
    me = observer(cluster)
    good = cluster.builder.vote(me.next()[0], 1)
    elsewhere = replace(good.vote, target=cluster.builder.genesis.id)
    assert deliver(cluster, me, Topic.VOTES, sign_vote(elsewhere, key(2), NETWORK)) == (Acceptance.IGNORE, [])
    assert me._views == {}
    refused = [Notify(RecordRefused(Topic.VOTES, Reason.VOTE_UNSIGNED))]
    assert deliver(cluster, me, Topic.VOTES, sign_vote(good.vote, key(2), NETWORK)) == (Acceptance.REJECT, refused)
    nobody = sign_vote(replace(good.vote, voter=NodeId(key(50).public)), key(50), NETWORK)
    assert deliver(cluster, me, Topic.VOTES, nobody) == (
        Acceptance.REJECT,
        [Notify(RecordRefused(Topic.VOTES, Reason.NO_VOTER))],
    )
    assert deliver(cluster, me, Topic.VOTES, sign_vote(elsewhere, key(1), NETWORK))[0] is Acceptance.ACCEPT
    assert len(me._views) == 2


def test_double_voter_is_ignored_and_expelled_by_all_nodes() -> None:
    cluster = Cluster(7)
    cluster.run(5, into=100)
    me = cluster.up[0].participant
    state = me.next()[0]
    one, two = (cluster.builder.vote(state, 6, head=head) for head in (me.head().id, me.tree.root))
    for number in range(7):
        for vote in (one, two) if number % 2 else (two, one):
            cluster.give(cluster.up[number], Topic.VOTES, pack(vote), STRANGER)
    cluster.settle()
    assert cluster.up[6].participant.is_doubled  # it receives a vote signed with its own key
    cluster.run(13)
    for member in cluster.up.values():
        assert cluster.builder.nodes[6] in member.participant.head().checkpoint.expelled
        assert cluster.builder.nodes[6] in member.participant._doubles
        assert member.participant.pools.double_votes == {}
    assert len(cluster.heads()) == 1
    again = cluster.builder.vote(cluster.up[0].participant.next()[0], 6)
    assert deliver(cluster, cluster.up[0].participant, Topic.VOTES, again) == (Acceptance.IGNORE, [])
    fresh = observer(cluster)  # learns of the double vote only from a block
    assert fresh._doubles == {cluster.builder.nodes[6]}
    fresh._doubles.clear()
    heard, emitted = deliver(cluster, fresh, Topic.VOTES, again)
    assert (heard, emitted) == (Acceptance.REJECT, [Notify(RecordRefused(Topic.VOTES, Reason.NO_VOTER))])
    cluster.run(28)
    assert cluster.finals() == {5}


def test_double_proposal_yields_evidence_and_third_block_is_ignored() -> None:
    cluster = Cluster(7)
    cluster.run(5, into=10)
    me = observer(cluster)
    twice = [make_block(cluster, me, 5, 1, payload=bytes([16 + turn])) for turn in range(4)]
    heard = []
    for block in twice:
        header = replace(block.header, payload=named(0))
        heard.append(
            deliver(
                cluster,
                me,
                Topic.BLOCKS,
                Block(sign_header(header, cluster.builder.keys[header.entity], NETWORK), block.body),
            )[0]
        )
    assert heard == [Acceptance.ACCEPT, Acceptance.ACCEPT, Acceptance.IGNORE, Acceptance.IGNORE]
    assert {*me.pools.double_proposals} == {twice[0].header.entity}
    third = pack(twice[2])
    assert execute_payloads(
        cluster, me, me.on_sync_response(cluster.now, STRANGER, pack(BlockAnswer((third,))))[1]
    )  # accepted when it arrives in a sync response
    for member in cluster.up.values():
        for block in twice[:2]:
            cluster.give(member, Topic.BLOCKS, pack(block), STRANGER)
    cluster.settle()
    assert not any(one.participant.is_doubled for one in cluster.up.values() if one.node != twice[0].header.entity)


def test_pending_registrations_and_pools_are_bounded() -> None:
    cluster = Cluster(1)
    cluster.run(5, into=100)
    me = observer(cluster)
    good = cluster.builder.registration(me.next()[0], 40)
    assert deliver(cluster, me, Topic.ADMISSIONS, good) == (Acceptance.ACCEPT, [])
    assert deliver(cluster, me, Topic.ADMISSIONS, good) == (Acceptance.IGNORE, [])
    assert deliver(cluster, me, Topic.POOLS, sign_pool(pool())) == (Acceptance.ACCEPT, [])
    assert deliver(cluster, me, Topic.POOLS, sign_pool(pool())) == (Acceptance.IGNORE, [])
    me.pools.registrations |= {(1, NodeId(named(number))): good for number in range(WAITING_MAX)}
    me.pools.pools |= {(1, named(number)): sign_pool(pool()) for number in range(WAITING_MAX // 8)}
    assert deliver(cluster, me, Topic.ADMISSIONS, cluster.builder.registration(me.next()[0], 41)) == (
        Acceptance.IGNORE,
        [],
    )
    other = sign_pool(pool(threshold=1), 30)
    assert deliver(cluster, me, Topic.POOLS, other) == (Acceptance.IGNORE, [])


@pytest.mark.parametrize(
    ("change", "by", "heard"),
    [
        ({"era": 2}, 40, Acceptance.IGNORE),
        ({"checkpoint": named(1)}, 40, Acceptance.IGNORE),
        ({"vrf_key": bytes(32)}, 40, Acceptance.REJECT),
        ({}, 41, Acceptance.REJECT),
    ],
)
def test_registration_invalid_on_every_branch_is_rejected_not_ignored(
    change: dict[str, Any], by: int, heard: Acceptance
) -> None:
    cluster = Cluster(1)
    cluster.run(5, into=100)
    me = observer(cluster)
    made = replace(cluster.builder.registration(me.next()[0], 40).registration, **change)
    assert deliver(cluster, me, Topic.ADMISSIONS, sign_registration(made, key(by)))[0] is heard
    wrong = sign_pool(pool(era=2)) if heard is Acceptance.IGNORE else sign_pool(pool(vrf_key=bytes(32)))
    assert deliver(cluster, me, Topic.POOLS, wrong)[0] is heard
    assert (me.pools.registrations, me.pools.pools) == ({}, {})


def test_report_is_relayed_once_and_never_outside_its_window() -> None:
    cluster = Cluster(3)
    cluster.run(5, into=100)
    me = observer(cluster)
    state = me.next()[0]
    good = cluster.builder.report(state, 0, 1)
    assert deliver(cluster, me, Topic.REPORTS, good) == (Acceptance.ACCEPT, [])
    assert deliver(cluster, me, Topic.REPORTS, good) == (Acceptance.IGNORE, [])
    assert deliver(cluster, me, Topic.REPORTS, cluster.builder.report(state, 1, 1)) == (Acceptance.IGNORE, [])
    assert {*me.pools.reports} == {(0, cluster.builder.nodes[1])}


# ---------------------------------------------------------------------- omitted reports


@pytest.mark.parametrize("is_full", [False, True])
def test_head_that_omits_long_pending_report_gets_a_vote_only_if_full(is_full: bool) -> None:
    """Protocol §4: applies after more than ten slots, unless the block was full."""
    cluster = Cluster(3, replace(LASTING, hour_slots=40, report_slots=80))
    cluster.run(43)
    me = cluster.up[1]
    state = me.participant.next()[0]
    good = cluster.builder.report(state, 0, 1)
    censor = [node for node in cluster.up.values() if node is not me]
    cluster.do(me, me.participant.submit(good))
    for member in (me, *censor):
        member.sent.clear()
    for member in censor:  # all other nodes omit the report
        member.participant.pools.reports.clear()
    cluster._queue.clear()
    head = me.participant.head
    before = me.participant.pools.heard_at[0, me.node]
    assert before == 42
    for slot in range(43, 43 + OMISSION_SLOTS + 1):
        block = make_block(cluster, me.participant, slot, SERVER_RANK)
        cluster.now = Millis(BEGAN + slot * SLOT + 4_000)
        me.participant.wake(cluster.now, ("slot", slot))
        deliver(cluster, me.participant, Topic.BLOCKS, block)
        assert head().slot == slot
        assert me.participant.pools.omits_report(me.participant.rules, head()) == (slot > before + OMISSION_SLOTS)
    tip, parent = head(), me.participant.tree.parent(head().id)
    if is_full:
        me.participant._full.add(tip.id)
    copied = deepcopy(me.participant.pools.reports)
    (signed,) = [
        read_vote(one.data)
        for one in me.participant.wake(cluster.now, ("vote", tip.slot))
        if isinstance(one, Spread) and one.topic is Topic.VOTES
    ]
    assert signed.vote.head == (tip if is_full else parent).id
    assert copied == me.participant.pools.reports
    assert me.participant.wake(cluster.now, ("vote", tip.slot)) == []  # votes only once


# ---------------------------------------------------------------------- eras


def test_nodes_reregister_in_every_era() -> None:
    cluster = Cluster(3, DEVNET, work=FULL)
    cluster.run(5 * 12 + 2)
    at = cluster.up[0].participant.head().checkpoint
    assert at.registry.era == 5
    assert {*at.registry.members} == {*cluster.builder.nodes}
    assert not {one.era_key for one in at.registry.members.values()} & {*cluster.builder.nodes}
    assert len(cluster.heads()) == 1
    assert min(cluster.finals()) >= 13
    assert not any(one.told(RecordRefused) or one.told(DoubleHeard) for one in cluster.up.values())


def test_restart_across_era_boundary_keeps_keys_without_equivocation() -> None:
    cluster = Cluster(3, DEVNET, work=FULL)
    cluster.run(23, into=3_500)
    old = cluster.up[1]
    cluster.stop(1)
    made = cluster.start(1)
    assert made.participant.head() == old.participant.head()
    assert made.participant.final == old.participant.final
    cluster.run(50)
    epochs = [one.vote.target_hour for one in (*old.votes(), *made.votes())]
    assert epochs == sorted({*epochs})
    assert len(cluster.heads()) == 1
    assert min(cluster.finals()) >= 9


def test_admission_work_is_requested_and_stale_proofs_are_ignored() -> None:
    cluster = Cluster(1, difficulty=4)
    cluster.run(10)
    me = cluster.up[0]
    *overtaken, latest = me.proving
    assert latest.difficulty == 4
    for one in overtaken:
        assert me.participant.on_work_proven(one.call, bytes(16)) == []
    (spread,) = me.participant.on_work_proven(latest.call, bytes(16))
    assert isinstance(spread, Spread)
    assert spread.topic is Topic.ADMISSIONS
    registration = unpack(SignedRegistration, spread.data).registration
    assert (registration.era, registration.checkpoint) == (1, latest.checkpoint)
    assert me.participant.on_work_proven(latest.call, bytes(16)) == []
    assert observer(cluster).on_work_proven(1, bytes(16)) == []


def test_chain_continues_after_fallback_proposer_is_expelled() -> None:
    cluster = Cluster(7, work=FULL)
    cluster.run(5, into=100)
    me = cluster.up[1].participant
    state = me.next()[0]
    for vote in (cluster.builder.vote(state, 0), cluster.builder.vote(state, 0, head=named(1))):
        for member in cluster.up.values():
            cluster.give(member, Topic.VOTES, pack(vote), STRANGER)
    cluster.settle()
    cluster.run(33)
    after = [fact for fact in cluster.up[1].told(NewBlock) if fact.slot >= 12]
    assert after
    assert all(fact.entity != cluster.spec.server for fact in after)
    assert cluster.spec.server in cluster.up[1].participant.head().checkpoint.expelled
    assert cluster.finals() == {6} or cluster.finals() == {7}
    assert len(cluster.heads()) == 1


def test_backup_ranks_propose_only_if_records_were_pending_at_slot_start() -> None:
    cluster = Cluster(3)
    cluster.run(4)
    now = Millis(BEGAN + 6 * SLOT)
    for number in range(3):
        me = cluster.up[number].participant
        me.wake(now, ("slot", 6))
        rank = me.leaders(me.next()[0], 6).index(cluster.builder.nodes[number])
        me.pools.add_vote(cluster.builder.vote(me.next()[0], 0))
        assert bool(me.wake(now, ("propose", 6, rank))) == (rank == 0)
        me.wake(now, ("slot", 6))
        assert [*map(type, me.wake(now, ("propose", 6, rank)))] == [BuildPayload]


def test_transactions_pending_at_slot_start_trigger_backup_proposal() -> None:
    cluster = Cluster(3)
    cluster.run(4)
    now = Millis(BEGAN + 6 * SLOT)
    behind = 0
    for number in range(3):
        me = cluster.up[number].participant
        rank = me.leaders(me.next()[0], 6).index(cluster.builder.nodes[number])
        behind += rank > 0
        for is_empty in (True, False, True):
            me.mempool_changed(is_empty=is_empty)
            me.wake(now, ("slot", 6))
            me.mempool_changed(is_empty=not is_empty)  # later changes apply to the next slot
            assert bool(me.wake(now, ("propose", 6, rank))) == (rank == 0 or not is_empty)
    assert behind == 2


def test_node_with_skewed_clock_neither_proposes_nor_votes() -> None:
    cluster = Cluster(1)
    cluster.run(5, into=10)
    me, slot = cluster.up[0].participant, 5
    for is_on_time in (False, True):
        me.set_clock_status(is_on_time=is_on_time)
        assert bool(me.wake(cluster.now, ("propose", slot, SERVER_RANK))) == is_on_time
        assert bool(me.wake(cluster.now, ("vote", slot))) == is_on_time


def test_block_at_report_limit_is_marked_full(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(participant, "REPORTS_MAX", 1)
    cluster = Cluster(3)
    cluster.run(5, into=100)
    me = observer(cluster)
    assert (
        deliver(
            cluster, me, Topic.BLOCKS, make_block(cluster, me, 5, reports=(cluster.builder.report(me.next()[0], 0, 1),))
        )[0]
        is Acceptance.ACCEPT
    )
    assert me._full == {me.head().id}


def test_observer_builds_no_blocks() -> None:
    cluster = Cluster(1)
    cluster.run(5)
    me = observer(cluster)
    me._building[9] = me.head(), 5, 0, me.head().id
    assert me.on_payload_built(cluster.now, 9, Digest(EMPTY), b"") == []
    assert not me.is_doubled


def test_block_orphaned_by_finality_during_execution_is_dropped(seven: Cluster) -> None:
    me = observer(seven)
    block, size = make_block(seven, me, 44), len(me.tree)
    elsewhere = replace(block.signed, header=replace(block.header, parent=named(1)))
    me._executing[77] = Block(elsewhere, block.body), b"", me.head(), False
    assert me.on_payload_executed(seven.now, 77, valid=True) == []
    assert len(me.tree) == size


def test_state_cache_is_shared_in_simulation_and_pruned_otherwise() -> None:
    cluster = Cluster(1)
    cluster.run(6)
    shared = cluster.rules.shared
    assert shared
    alone = observer(cluster, Rules(cluster.spec, verify, verify_proof))
    cluster.now = Millis(BEGAN + 6 * SLOT)
    alone.wake(cluster.now, ("slot", 6))
    assert len(alone._known) <= 3


def test_sync_response_is_bounded(seven: Cluster) -> None:
    answer = unpack(BlockAnswer, seven.up[0].participant.serve_blocks(genesis_locator(seven)))
    assert len(answer.blocks) == min(ANSWER_BLOCKS, 42)


def test_leader_crash_during_payload_build_does_not_lose_the_slot() -> None:
    cluster = Cluster(5, work=FULL)
    cluster.run(9, into=100)
    state, slot = cluster.up[0].participant.next()
    leader = NodeId(cluster.up[0].participant.leaders(state, slot)[0])
    cluster.dying = {leader}
    cluster.run(17, into=100)
    slots = {fact.slot: fact for fact in cluster.up[0].events if isinstance(fact, NewBlock)}
    assert {*range(slot, 17)} <= {*slots}
    assert slots[slot].rank > 0
    assert leader not in {slots[at].entity for at in range(slot, 17)}

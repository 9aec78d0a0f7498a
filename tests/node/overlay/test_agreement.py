"""The consensus participant inside a peer: translation of its actions, and block sync with one request at a time."""

from collections.abc import Iterable
from itertools import count

import pytest
from blake3 import blake3

from consensus.blocks.actions import (
    BeginsLater,
    ConsensusAction,
    DutyDone,
    FetchBlocks,
    Keep,
    NewBlock,
    Notify,
    Prove,
    RecordRefused,
    Spread,
    Topic,
    Wake,
)
from consensus.blocks.block import GENESIS_PAYLOAD, Block, read_block
from consensus.blocks.payload import PayloadAttributes
from consensus.history.catchup import BlockAnswer
from consensus.ids import Digest, Millis, NodeId
from consensus.machine.participant import ConsensusParticipant
from consensus.reasons import Acceptance
from consensus.records import pack, unpack
from consensus.rewards.facts import NOBODY
from node.overlay.consensus import agreement
from node.overlay.consensus.agreement import ASKED_MAX, TOPICS, Agreement, StubExecution, participant_rows
from node.overlay.feeds.logs import Announce, Out
from node.overlay.machine import Channel, Noted, Persist, Rejected, Send, SetTimer
from tests.consensus.clusters import BEGAN, EMPTY, SLOT, Cluster
from tests.consensus.worlds import key, named

A, B, C = (NodeId(key(number).public) for number in (60, 61, 62))


TERMS = PayloadAttributes(GENESIS_PAYLOAD, 1, named(0), NOBODY, named(1), (), None, ())


class RejectingExecution(StubExecution):
    """An execution layer that rejects every payload."""

    def is_valid(self, block: Block, terms: PayloadAttributes) -> bool:
        return False


@pytest.fixture(scope="module")
def cluster() -> Cluster:
    made = Cluster(1)
    made.run(9)
    return made


def member(cluster: Cluster, number: int | None = None, execution: StubExecution | None = None) -> Agreement:
    """Create a node that knows only the genesis: the founder with this number, or an observer."""
    own = None if number is None else cluster.own(number)
    participant = ConsensusParticipant(cluster.rules, cluster.builder.genesis, BEGAN, own, {})
    asked = count(1)
    made = Agreement(participant, execution or StubExecution(), lambda: next(asked))
    assert made.start(cluster.now) == [SetTimer(("agreement", "slot", 9), Millis(BEGAN + 9 * SLOT))]
    return made


def answer(cluster: Cluster, first: int, last: int) -> bytes:
    """Return a response with a slice of the founder's blocks."""
    fresh = ConsensusParticipant(cluster.rules, cluster.builder.genesis, BEGAN, None, {})
    blocks = unpack(BlockAnswer, cluster.up[0].participant.serve_blocks(fresh.block_locator())).blocks
    return pack(BlockAnswer(blocks[first:last]))


def block_requests(out: Iterable[Out]) -> list[tuple[NodeId, int]]:
    return [(one.peer, one.exchange) for one in out if isinstance(one, Send) and one.channel is Channel.BLOCKS]


def test_every_consensus_action_translates_to_overlay_action(cluster: Cluster) -> None:
    me = member(cluster)
    wishes: dict[str, tuple[ConsensusAction, list[Out]]] = {
        "spread": (Spread(Topic.VOTES, b"x"), [Announce("votes", b"x")]),
        "wake": (Wake(("vote", 7), Millis(5)), [SetTimer(("agreement", "vote", 7), Millis(5))]),
        "keep": (Keep("blocks", (named(1),), b"x"), [Persist("blocks", (named(1),), b"x")]),
        "forget": (Keep("blocks", (named(1),), None), [Persist("blocks", (named(1),), None)]),
        "told": (Notify(DutyDone("vote", 1)), [Noted(DutyDone("vote", 1))]),
        "prove": (Prove(1, named(1), 4), [Noted(Prove(1, named(1), 4))]),
        "fetch": (FetchBlocks(A, b"x"), []),  # the peer is not connected
    }
    for wish, expected in wishes.values():
        assert me._translate(cluster.now, [wish]) == expected
    everything = [wish for wish, _ in wishes.values()]
    assert me._translate(cluster.now, everything) == [one for _, out in wishes.values() for one in out]
    assert {*TOPICS} == {*map(str, Topic)}


def test_received_block_is_executed_and_persisted_first(cluster: Cluster) -> None:
    (data,) = unpack(BlockAnswer, answer(cluster, 0, 1)).blocks
    me = member(cluster)
    acceptance, out = me.on_heard(cluster.now, "blocks", A, data)
    assert acceptance is Acceptance.ACCEPT
    assert isinstance(out[0], Persist)
    assert (out[0].table, out[0].value) == ("blocks", data)
    assert isinstance(out[1], Persist)
    assert (out[1].table, out[1].key, out[1].value) == ("branches", out[0].key, b"")
    assert isinstance(out[2], Noted)
    assert isinstance(out[2].fact, NewBlock)
    assert me.on_heard(cluster.now, "blocks", A, data) == (Acceptance.IGNORE, [])
    assert me.on_heard(cluster.now, "votes", A, data) == (Acceptance.REJECT, [])
    other = member(cluster, execution=RejectingExecution())
    acceptance, out = other.on_heard(cluster.now, "blocks", A, data)
    assert [one.fact for one in out if isinstance(one, Noted)] == [
        RecordRefused(Topic.BLOCKS, "block has an invalid payload")
    ]
    assert len(other.participant.tree) == 1


def test_proposed_block_is_persisted_before_announcement(cluster: Cluster) -> None:
    me = member(cluster, 0)
    for slot in (9, 10):
        me.on_timer(Millis(BEGAN + slot * SLOT), ("agreement", "slot", slot))
    out = me.on_timer(Millis(BEGAN + 10 * SLOT), ("agreement", "propose", 10, 6))
    kinds = [one.table if isinstance(one, Persist) else type(one) for one in out]
    assert kinds == ["journal", Noted, "blocks", "branches", Noted, Announce]
    assert me.participant.head().slot == 10
    name, payload = StubExecution().build(TERMS)
    assert (name, payload) == (Digest(EMPTY), b"")
    assert name == blake3(payload).digest()


def test_lagging_node_syncs_with_one_request_at_a_time(cluster: Cluster) -> None:
    me = member(cluster)
    (question,) = me.on_peer_up(cluster.now, A)
    assert isinstance(question, Send)
    assert (question.peer, question.channel, question.exchange) == (A, Channel.BLOCKS, 1)
    assert me._translate(cluster.now, [FetchBlocks(A, b"more")]) == []
    out = me.on_frame(cluster.now, A, answer(cluster, 0, 3), 1)
    assert block_requests(out) == [(A, 2)]  # new blocks, so sync continues
    out = me.on_frame(cluster.now, A, answer(cluster, 3, 99), 2)
    assert me.participant.head() == cluster.up[0].participant.head()
    assert block_requests(out) == [(A, 3)]
    assert me.on_frame(cluster.now, A, pack(BlockAnswer(())), 3) == []


def test_unsolicited_responses_are_rejected_and_leave_requests_open(cluster: Cluster) -> None:
    me = member(cluster)
    me.on_peer_up(cluster.now, A)
    unasked = [Noted(Rejected(B, "unsolicited blocks"))]
    for exchange in (1, 2, 0, 1 << 40):
        assert me.on_frame(cluster.now, B, answer(cluster, 0, 3), exchange) == unasked
    assert len(me.participant.tree) == 1
    assert block_requests(me.on_frame(cluster.now, A, answer(cluster, 0, 3), 1)) == [(A, 2)]
    again = me.on_frame(cluster.now, A, answer(cluster, 0, 3), 1)
    assert again == [Noted(Rejected(A, "unsolicited blocks"))]


def test_response_with_invalid_block_is_blamed_on_sender(cluster: Cluster) -> None:
    me = member(cluster)
    me.on_peer_up(cluster.now, A)
    out = me.on_frame(cluster.now, A, b"garbage", 1)
    assert out[-1] == Noted(Rejected(A, "the response contains an invalid block"))
    assert len(me.participant.tree) == 1


def test_valid_request_is_answered_and_malformed_one_rejected(cluster: Cluster) -> None:
    me = member(cluster)
    me.on_peer_up(cluster.now, A)
    me.on_frame(cluster.now, A, answer(cluster, 0, 99), 1)
    fresh = member(cluster)
    (reply,) = me.on_frame(cluster.now, B, fresh.participant.block_locator(), -7)
    assert reply == Send(B, Channel.BLOCKS, answer(cluster, 0, 99), -7)
    (noted,) = me.on_frame(cluster.now, B, b"garbage", -8)
    assert isinstance(noted, Noted)
    assert isinstance(noted.fact, Rejected)


def test_fetch_from_unconnected_node_rotates_over_connected_peers(cluster: Cluster) -> None:
    me = member(cluster)
    me.on_peer_up(cluster.now, A)
    assert block_requests(me._translate(cluster.now, [FetchBlocks(C, b"x")])) == []  # a request is pending
    me.on_failed(1)
    me.on_peer_up(cluster.now, B)
    me.on_failed(2)
    turns = []
    for exchange in (3, 4, 5):
        turns += block_requests(me._translate(cluster.now, [FetchBlocks(C, b"x"), FetchBlocks(C, b"x")]))
        me.on_failed(exchange)
    assert turns == [(A, 3), (B, 4), (A, 5)]
    me._translate(cluster.now, [FetchBlocks(C, b"x")])
    assert me.on_peer_lost(B) == []
    assert block_requests(me.on_peer_up(cluster.now, B)) == [(B, 7)]
    assert me.on_peer_lost(A) == me.on_peer_lost(B) == []
    assert me._asked == {}
    assert me.on_frame(cluster.now, B, answer(cluster, 0, 1), 7) == [Noted(Rejected(B, "unsolicited blocks"))]


def test_pruned_peers_are_skipped_and_missing_history_is_reported_once(
    cluster: Cluster,
) -> None:
    me = member(cluster)
    for peer in (A, B):
        me.on_peer_up(cluster.now, peer)
    late = answer(cluster, 3, 4)
    (header,) = (read_block(data).header for data in unpack(BlockAnswer, late).blocks)
    me.on_failed(2)
    assert block_requests(me.on_frame(cluster.now, A, late, 1)) == [(B, 3)]
    assert me.on_frame(cluster.now, B, late, 3) == [Noted(BeginsLater(B, header.slot))]
    assert block_requests(me._translate(cluster.now, [FetchBlocks(A, b"x")])) == [(A, 4)]
    assert me.on_frame(cluster.now, A, late, 4) == []
    assert block_requests(me.on_peer_up(cluster.now, C)) == [(C, 5)]
    me.on_frame(cluster.now, C, answer(cluster, 0, 99), 5)
    assert len(me.participant.tree) > 4


def test_open_requests_are_bounded(cluster: Cluster) -> None:
    me = member(cluster)
    sent = [
        one
        for number in range(2 * ASKED_MAX)
        for one in block_requests(me.on_peer_up(cluster.now, NodeId(named(number))))
    ]
    assert len(sent) == len(me._asked) == ASKED_MAX


def test_reports_and_proofs_from_host_are_passed_through(cluster: Cluster) -> None:
    me = member(cluster, 0)
    report = cluster.report(cluster.up[0].participant.next()[0], 1, cluster.builder.nodes[0])
    assert me.submit(cluster.now, report) == [Announce("beacons", pack(report))]
    assert me.on_command(cluster.now, agreement.ProofFound(5, bytes(16))) == []


def test_node_stops_signing_after_seeing_duplicate_instance(cluster: Cluster) -> None:
    alone = Cluster(1)
    alone.run(5, into=10)
    me = Agreement(alone.up[0].participant, StubExecution(), count(1).__next__)

    def duties() -> list[str]:
        out = me.on_timer(Millis(BEGAN + 6 * SLOT), ("agreement", "slot", 6))
        return [str(one.key[1]) for one in out if isinstance(one, SetTimer) and one.key[1] != "slot"]

    assert {*duties()} == {"propose", "vote"}
    assert me.on_command(cluster.now, agreement.TwinSeen()) == []
    assert duties() == []
    assert me.participant.is_doubled
    observer = member(cluster)
    assert observer.on_command(cluster.now, agreement.TwinSeen()) == []
    assert not observer.participant.is_doubled


def test_participant_is_notified_of_pending_transactions(cluster: Cluster) -> None:
    me = member(cluster, 0)
    for is_empty in (False, True):
        assert me.on_command(cluster.now, agreement.MempoolChanged(is_empty)) == []
        assert me.participant.pools.transactions_wait is not is_empty


def test_participant_receives_only_its_own_rows() -> None:
    rows = {
        ("branches", (b"x",)): b"1",
        ("journal", ("signed", b"k")): b"2",
        ("logs", (1,)): b"3",
    }
    assert participant_rows(rows) == {("branches", (b"x",)): b"1", ("journal", ("signed", b"k")): b"2"}


def test_damaged_final_block_is_requested_from_each_peer_until_one_sends_it():
    cluster = Cluster(1)
    cluster.run(12 * cluster.rules.spec.params.hour_slots)
    source = cluster.up[0]
    name = source.participant.finalised.past.at(2)
    rows = source.rows | {("blocks", (name,)): b"damaged"}
    participant = ConsensusParticipant(cluster.rules, cluster.builder.genesis, BEGAN, None, rows)
    me = Agreement(participant, StubExecution(), count(1).__next__)
    me.start(cluster.now)
    for peer in (A, B):
        me.on_peer_up(cluster.now, peer)
    assert participant.block(name) is None

    timer = ("agreement", "early")
    (first,) = me.on_timer(cluster.now, timer)
    assert me.on_frame(cluster.now, first.peer, pack(BlockAnswer(())), first.exchange) == []
    assert me.on_timer(cluster.now, timer) == []
    later = cluster.now + participant.params.hour_slots * SLOT
    ((peer, _, question, exchange, *_),) = me.on_timer(later, timer)
    assert peer != first.peer
    (write,) = me.on_frame(later, peer, source.participant.serve_blocks(question), exchange)
    rows[write.table, write.key] = write.value
    assert participant.block(name) is not None
    assert me.on_timer(later + SLOT, timer) == []


def test_block_without_a_verdict_is_executed_again_and_blames_nobody(cluster):
    participant = member(cluster).participant
    for _ in range(2):
        _, (execution,) = participant.on_sync_response(cluster.now, A, answer(cluster, 0, 1))
        assert participant.on_payload_executed(cluster.now, execution.call, valid=None) == []

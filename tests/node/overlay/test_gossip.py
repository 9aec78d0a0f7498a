"""The gossip router: exact actions per event, bounds under attack, and delivery in simulated networks."""

import random
import sys
from collections.abc import Sequence
from functools import partial
from typing import Any, Final

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.ids import Millis, NodeId
from node.overlay.machine import Action, Channel, Finished, Noted, Rejected, Send, SetTimer
from node.overlay.pubsub.gossip import FLUSH, HEARTBEAT, Gossip
from node.overlay.pubsub.scoring import AuthorLimits, ScoreLimits, Scores
from node.overlay.pubsub.topics import (
    Delivered,
    GossipLimits,
    GossipRefused,
    Graylisted,
    Introduced,
    Publish,
    Subscribe,
    Throttled,
    Unsubscribe,
)
from node.overlay.wire import (
    Ihave,
    Message,
    Prune,
    Rpc,
    Subscription,
    compact,
    decode_message,
    decode_rpc,
    encode_publish,
    encode_rpc,
    peer_id,
    sign_message,
    signed_bytes,
)
from tests.examples import examples
from tests.node.overlay.gossip_rig import (
    AUTHOR,
    BEAT,
    ME,
    OTHER,
    Rig,
    frames,
    message,
    published,
    reported,
    rules,
    verify,
)
from tests.node.overlay.gossip_world import START, TOPIC, World, accept, node, sign

U64_MAX: Final = (1 << 64) - 1


def forged(seqno: int = 1, author: int = AUTHOR) -> Message:
    return sign_message(node(author), seqno, TOPIC, b"forged", lambda _: bytes(64))


def state(gossip: Gossip) -> Any:
    """Return a comparable snapshot of the router's state, without the scores."""

    def plain(value: Any) -> Any:
        if isinstance(value, Scores) or callable(value):
            return None
        if isinstance(value, dict):
            return [(key, plain(each)) for key, each in value.items()]
        if isinstance(value, (list, tuple)) or type(value).__name__ == "deque":
            return [plain(each) for each in value]
        if type(value).__module__.startswith("node.overlay"):
            names = [*getattr(value, "__dict__", {}), *getattr(type(value), "__slots__", ())]
            return [(name, plain(getattr(value, name))) for name in names]
        if isinstance(value, random.Random):
            return value.getstate()
        return value

    return plain(vars(gossip))


# ---------------------------------------------------------------------- membership and mesh


def test_new_peer_gets_subscriptions_and_is_grafted_at_next_heartbeat() -> None:
    rig = Rig(0)
    peer = node(1)
    hello = encode_rpc(Rpc((Subscription(subscribe=True, topic=TOPIC),)))
    assert rig.gossip.on_peer_up(rig.now, peer, dialled=True) == [Send(peer, Channel.GOSSIP, hello)]
    assert rig.get(peer, Rpc((Subscription(subscribe=True, topic=TOPIC),))) == []
    assert rig.beat() == [
        Send(peer, Channel.GOSSIP, encode_rpc(Rpc(graft=(TOPIC,)))),
        SetTimer(HEARTBEAT, Millis(rig.now + GossipLimits().idle_heartbeat_ms)),
    ]
    assert rig.gossip.mesh(TOPIC) == (peer,)


def test_idle_heartbeat_is_noop_and_next_event_schedules_one() -> None:
    rig = Rig()
    rig.beat()
    idle = GossipLimits().idle_heartbeat_ms
    for _ in range(3):
        assert rig.beat() == [SetTimer(HEARTBEAT, Millis(rig.now + idle))]
    assert SetTimer(HEARTBEAT, Millis(rig.now + BEAT)) in rig.get(rig.peers[0], Rpc(publish=(message(b"x"),)))
    assert not [each for each in rig.get(rig.peers[0], Rpc(publish=(message(b"y", 2),))) if isinstance(each, SetTimer)]


def test_oversubscribed_mesh_is_pruned_back_to_degree() -> None:
    rig = Rig(20)
    rig.beat()
    assert len(rig.gossip.mesh(TOPIC)) == GossipLimits().degree
    actions = [action for peer in rig.peers for action in rig.get(peer, Rpc(graft=(TOPIC,)))]
    refused = [rpc.prune[0] for _, rpc in frames(actions)]
    assert all(each.backoff_s == 60 and each.peers for each in refused)  # includes peer exchange
    full = len(rig.gossip.mesh(TOPIC))
    assert full >= GossipLimits().degree_high  # outbound peers may exceed the limit
    pruned = [rpc.prune for _, rpc in frames(rig.beat()) if rpc.prune]
    kept = rig.gossip.mesh(TOPIC)
    assert len(kept) == GossipLimits().degree
    assert len(pruned) == full - len(kept)
    assert sum(rig.peers.index(peer) % 2 == 0 for peer in kept) >= GossipLimits().degree_out


def test_full_mesh_refuses_inbound_graft_and_keeps_members() -> None:
    full = GossipLimits().degree_high
    rig = Rig(full + 2)
    rig.meshed(*rig.peers[:full])
    dialled, stranger = rig.peers[full:]
    assert [(peer, rpc.prune[0].topic) for peer, rpc in frames(rig.get(stranger, Rpc(graft=(TOPIC,))))] == [
        (stranger, TOPIC)
    ]
    assert rig.gossip.mesh(TOPIC) == tuple(rig.peers[:full])
    assert frames(rig.get(dialled, Rpc(graft=(TOPIC,)))) == [], "an attacker cannot make us dial him"
    assert rig.gossip.mesh(TOPIC) == (*rig.peers[:full], dialled)


def test_mesh_without_outbound_peers_grafts_some() -> None:
    rig = Rig(12)
    rig.meshed(*rig.peers[1::2])
    grafted = [peer for peer, rpc in frames(rig.beat()) if rpc.graft]
    assert len(grafted) == GossipLimits().degree_out
    assert all(rig.peers.index(peer) % 2 == 0 for peer in grafted)


def test_low_scoring_mesh_grafts_better_peers() -> None:
    rig = Rig(10)
    rig.meshed(*rig.peers[:6])
    rig.beat()
    rig.now = Millis(rig.now + GossipLimits().opportunistic_ms)
    rig.get(rig.peers[0], Rpc(graft=(TOPIC,)))
    for index in range(20):
        rig.get(rig.peers[8], Rpc(publish=(message(b"x", index + 1),)))
    for peer in rig.peers[:6]:  # just rejoined the mesh, so no score yet
        rig.gossip.on_peer_lost(rig.now, peer)
        rig.gossip.on_peer_up(rig.now, peer, dialled=True)
        rig.get(peer, Rpc((Subscription(subscribe=True, topic=TOPIC),), graft=(TOPIC,)))
    assert [peer for peer, rpc in frames(rig.beat()) if rpc.graft] == [rig.peers[8]]


@pytest.mark.parametrize(("messages", "mixed"), [(GossipLimits().lively, True), (GossipLimits().lively - 1, False)])
def test_long_lived_free_riders_trigger_grafting_only_on_busy_topic(messages: int, mixed: bool) -> None:
    rig = Rig(10)
    rig.meshed(*rig.peers[:6])
    for _ in range(5):
        rig.now = Millis(rig.now + GossipLimits().opportunistic_ms)
        rig.beat()
    assert all(rig.gossip.score(rig.now, peer) >= ScoreLimits().mesh_cap - 0.1 for peer in rig.peers[:6])
    rig.now = Millis(rig.now + GossipLimits().opportunistic_ms)
    for index in range(messages):
        rig.get(rig.peers[8], Rpc(publish=(message(b"x", index + 1),)))
    assert [peer for peer, rpc in frames(rig.beat()) if rpc.graft] == [rig.peers[8]] * mixed


def test_unsubscribe_is_announced_and_prunes_mesh() -> None:
    rig = Rig(3)
    rig.beat()
    left = encode_rpc(Rpc((Subscription(subscribe=False, topic=TOPIC),)))
    prune = encode_rpc(Rpc(prune=(Prune(TOPIC, (), 10),)))
    assert rig.order(Unsubscribe(TOPIC)) == [
        *[Send(peer, Channel.GOSSIP, left) for peer in rig.peers],
        *[Send(peer, Channel.GOSSIP, prune) for peer in rig.gossip._meshes.members[TOPIC]],
        Finished(5, None),
    ]
    assert rig.get(rig.peers[0], Rpc(publish=(message(b"x"),))) == []
    rejoined = rig.order(Subscribe(TOPIC))
    assert not [rpc for _, rpc in frames(rejoined) if rpc.graft]  # our own backoff still applies


def test_unsubscribed_or_disconnected_peer_leaves_mesh() -> None:
    rig = Rig(2)
    rig.beat()
    rig.get(rig.peers[0], Rpc((Subscription(subscribe=False, topic=TOPIC),)))
    assert rig.gossip.mesh(TOPIC) == (rig.peers[1],)
    rig.gossip.on_peer_lost(rig.now, rig.peers[1])
    assert rig.gossip.mesh(TOPIC) == ()
    assert rig.gossip.on_peer_lost(rig.now, rig.peers[1]) == []


def test_topic_without_validator_refuses_subscribe_and_publish() -> None:
    rig = Rig(1)
    for command in (Subscribe("unheard of"), Publish("unheard of", b"")):
        (answer,) = rig.order(command)
        assert isinstance(answer, Finished)
        assert isinstance(answer.result, GossipRefused)


# ---------------------------------------------------------------------- messages


def test_new_message_is_delivered_and_forwarded_in_one_shared_frame() -> None:
    rig = Rig(6)
    rig.beat()
    source = rig.gossip.mesh(TOPIC)[0]
    came = message(b"data")
    frame = encode_publish([came])
    assert rig.gossip.on_frame(rig.now, source, frame) == [
        Noted(Delivered(TOPIC, node(AUTHOR), came.id, source, b"data")),
        *[Send(peer, Channel.GOSSIP, frame) for peer in rig.gossip.mesh(TOPIC)[1:]],
        SetTimer(HEARTBEAT, Millis(rig.now + BEAT)),
    ]
    assert came.id == peer_id(node(AUTHOR)) + (1).to_bytes(8, "big")
    sent = rig.gossip.on_frame(rig.now, source, encode_publish([message(b"b", 2)]))
    assert len({id(each.frame) for each in sent if isinstance(each, Send)}) == 1


def test_message_skips_author_and_source_and_is_deduplicated() -> None:
    rig = Rig(6)
    rig.beat()
    source, author = rig.gossip.mesh(TOPIC)[:2]
    index = rig.peers.index(author) + 1
    frame = encode_publish([message(b"data", author=index)])
    assert published(rig.gossip.on_frame(rig.now, source, frame)).keys() == set(rig.gossip.mesh(TOPIC)[2:])
    for peer in rig.peers:
        assert rig.gossip.on_frame(rig.now, peer, frame) == []


def test_own_message_coming_back_is_ignored() -> None:
    rig = Rig(2)
    (sent,) = {each.frame for each in rig.publish(b"mine") if isinstance(each, Send)}
    assert rig.gossip.on_frame(rig.now, rig.peers[0], sent) == []


def test_own_message_is_flooded_to_topic_and_delivered_locally() -> None:
    rig = Rig(10)
    rig.beat()
    actions = rig.publish(b"mine")
    assert published(actions) == {peer: [b"mine"] for peer in rig.peers}
    (sent,) = {each.frame for each in actions if isinstance(each, Send)}
    (own,) = decode_rpc(sent).publish
    assert verify(ME, own.signature, signed_bytes(own))
    assert reported(actions) == [Delivered(TOPIC, ME, own.id, ME, b"mine")]
    assert actions[-2:] == [Finished(5, own.id), SetTimer(HEARTBEAT, Millis(rig.now + BEAT))]


def test_own_large_message_goes_only_to_mesh() -> None:
    rig = Rig(10)
    rig.beat()
    assert published(rig.publish(bytes(20_000))).keys() == set(rig.gossip.mesh(TOPIC))


def test_publishing_without_subscription_uses_expiring_fanout() -> None:
    rig = Rig(0)
    for index in range(1, 11):
        rig.gossip.on_peer_up(rig.now, node(index), dialled=True)
        rig.get(node(index), Rpc((Subscription(subscribe=True, topic=OTHER),)))
    first = rig.order(Publish(OTHER, bytes(20_000)))
    assert len(published(first)) == GossipLimits().degree
    assert not reported(first)
    rig.now = Millis(rig.now + GossipLimits().pace_ms)
    assert published(rig.order(Publish(OTHER, bytes(20_000)))).keys() == published(first).keys()
    joined = [peer for peer, rpc in frames(rig.order(Subscribe(OTHER))) if rpc.graft]
    assert set(joined) == published(first).keys()
    rig.order(Unsubscribe(OTHER))
    rig.order(Publish(OTHER, b"x"))
    assert OTHER in rig.gossip._fanout
    rig.beat(GossipLimits().fanout_ms // BEAT)
    assert not rig.gossip._fanout


def test_only_validator_rejection_penalises_sender() -> None:
    rig = Rig(2)
    rig.beat()
    assert rig.get(rig.peers[0], Rpc(publish=(message(b"Ignored"),))) == []
    assert rig.score(rig.peers[0]) == 0
    assert rig.get(rig.peers[1], Rpc(publish=(message(b"Ignored"),))) == []
    actions = rig.get(rig.peers[1], Rpc(publish=(message(b"Rejected", 2), message(b"after", 3))))
    assert actions == [Noted(Rejected(rig.peers[1], f"a message that breaks the rules of {TOPIC}"))]
    assert rig.score(rig.peers[1]) < -ScoreLimits().invalid_weight / 2
    (refused,) = rig.publish(b"Rejected by our own rules")
    assert isinstance(refused, Finished)
    assert isinstance(refused.result, GossipRefused)


def test_messages_before_invalid_one_in_frame_are_accepted() -> None:
    rig = Rig(3)
    rig.beat()
    actions = rig.get(rig.peers[0], Rpc(publish=(message(b"good"), forged(2), message(b"unread", 3))))
    assert [type(fact) for fact in reported(actions)] == [Delivered, Rejected]


def test_data_added_by_relay_is_stripped_before_forwarding() -> None:
    rig = Rig(3)
    rig.beat()
    came = message(b"data")
    junk = decode_message(b"\x12\x05other" + came.raw)
    assert compact(junk, signed_bytes(junk)).raw == came.raw
    sent = [each for each in rig.get(rig.peers[0], Rpc(publish=(junk,))) if isinstance(each, Send)]
    assert {each.frame for each in sent} == {encode_publish([came])}


# ---------------------------------------------------------------------- bursts


def test_burst_of_500_publishes_is_batched_into_few_frames() -> None:
    rig = Rig(8)
    actions = [action for index in range(500) for action in rig.publish(b"%d" % index)]
    ids = [each.result for each in actions if isinstance(each, Finished)]
    assert len(set(map(str, ids))) == 500
    for _ in range(20):
        due = [each.at for each in actions if isinstance(each, SetTimer) and each.key == FLUSH]
        if not due or due[-1] <= rig.now:
            break
        rig.now = due[-1]
        actions += rig.gossip.on_timer(rig.now, FLUSH)
    for peer in rig.peers:
        assert published(actions)[peer] == [b"%d" % index for index in range(500)]  # and in order
        assert sum(isinstance(each, Send) and each.peer == peer for each in actions) <= 16
    assert rig.now - START <= 1_000


def test_publish_is_refused_if_clock_overflows_sequence_number() -> None:
    rig = Rig(2)
    rig.now = Millis(1 << 53)
    (answer,) = rig.publish(b"x")
    assert isinstance(answer, Finished)
    assert isinstance(answer.result, GossipRefused)
    assert "before the year 2554" in answer.result.reason


def test_full_queue_refuses_publish_instead_of_dropping() -> None:
    rig = Rig(1, limits=GossipLimits(pace_frames=1, publish_queue_max=3))
    results = [each.result for index in range(6) for each in rig.publish(b"%d" % index) if isinstance(each, Finished)]
    assert [isinstance(each, GossipRefused) for each in results] == [False] * 4 + [True] * 2


def test_publishing_uses_three_quarters_of_author_rate_limit() -> None:
    rig = Rig(1, authors=AuthorLimits(messages_burst=40, messages_per_s=4))
    actions = [action for index in range(60) for action in rig.publish(b"%d" % index)]
    sent_at: list[int] = [START] * len(published(actions)[rig.peers[0]])
    while len(sent_at) < 60:
        (rig.now,) = [each.at for each in actions if isinstance(each, SetTimer) and each.key == FLUSH][-1:]
        actions = rig.gossip.on_timer(rig.now, FLUSH)
        sent_at += [rig.now] * len(published(actions).get(rig.peers[0], ()))
    for count, at in enumerate(sent_at):
        assert count < 30 + (at - START) * 3 / 1000 + 1
    assert sent_at[-1] - START == 10_000


def test_forwarding_above_pace_is_queued_and_batched() -> None:
    rig = Rig(4)
    rig.beat()
    actions: list[Action] = []
    for index in range(200):
        actions += rig.get(rig.peers[0], Rpc(publish=(message(b"%d" % index, index + 1),)))
    assert len(published(actions)[rig.peers[1]]) == GossipLimits().pace_frames
    due = [each.at for each in actions if isinstance(each, SetTimer) and each.key == FLUSH]
    assert len(due) == 1
    while due:
        rig.now = due[0]
        flushed = rig.gossip.on_timer(rig.now, FLUSH)
        actions += flushed
        due = [each.at for each in flushed if isinstance(each, SetTimer) and each.key == FLUSH]
    assert published(actions)[rig.peers[1]] == [b"%d" % index for index in range(200)]
    assert rig.peers[0] not in published(actions)


# ---------------------------------------------------------------------- IHAVE and IWANT


def test_ihave_goes_to_non_mesh_peers_for_three_heartbeats() -> None:
    rig = Rig(20)
    rig.beat()
    came = message(b"data")
    rig.get(rig.gossip.mesh(TOPIC)[0], Rpc(publish=(came,)))
    for beat in range(5):
        told = [peer for peer, rpc in frames(rig.beat()) if rpc.ihave == (Ihave(TOPIC, (came.id,)),)]
        assert len(told) == (GossipLimits().lazy if beat < 3 else 0)
        assert not set(told) & set(rig.gossip.mesh(TOPIC))


def test_without_other_peers_ihave_goes_to_the_mesh_peers_that_may_lack_a_message() -> None:
    rig = Rig(4)
    rig.beat()
    first, second = message(b"first"), message(b"second", 2)
    rig.get(rig.peers[0], Rpc(publish=(first, second)))
    rig.get(rig.peers[1], Rpc(publish=(second,)))
    both = (second.id, first.id)
    for _ in range(GossipLimits().history_advertised):
        told = {peer: rpc.ihave[0].ids for peer, rpc in frames(rig.beat()) if rpc.ihave}
        assert told == {rig.peers[1]: (first.id,), rig.peers[2]: both, rig.peers[3]: both}


def test_mesh_peers_that_make_up_the_number_are_told_once() -> None:
    rig = Rig(GossipLimits().degree + 2)
    rig.beat()
    mesh = rig.gossip.mesh(TOPIC)
    rig.get(mesh[0], Rpc(publish=(message(b"data"),)))
    first, *later = ({peer for peer, rpc in frames(rig.beat()) if rpc.ihave} for _ in range(3))
    assert first & {*mesh}
    assert later == [first - {*mesh}] * 2 == [{*rig.peers} - {*mesh}] * 2


def test_ihave_triggers_iwant_for_missing_ids_and_iwant_is_served() -> None:
    rig = Rig(8)
    came, missed = message(b"here"), message(b"missed", 2)
    rig.get(rig.peers[0], Rpc(publish=(came,)))
    told = Rpc(ihave=(Ihave(TOPIC, (came.id, missed.id)), Ihave(OTHER, (message(b"not ours", 3).id,))))
    assert rig.get(rig.peers[1], told) == [Send(rig.peers[1], Channel.GOSSIP, encode_rpc(Rpc(iwant=(missed.id,))))]
    answer = rig.get(rig.peers[2], Rpc(iwant=(came.id, missed.id)))
    assert answer == [Send(rig.peers[2], Channel.GOSSIP, encode_publish([came]))]
    for _ in range(GossipLimits().history):
        rig.beat()
    assert rig.get(rig.peers[3], Rpc(iwant=(came.id,))) == []


def test_missed_message_is_requested_from_several_peers_once_each() -> None:
    rig = Rig(10)
    told = Rpc(ihave=(Ihave(TOPIC, (message(b"x").id,)),))
    asked = [peer for peer in [*rig.peers, *rig.peers] if frames(rig.get(peer, told))]
    assert asked == rig.peers[: GossipLimits().asks_max]


def test_peer_that_breaks_ihave_promises_is_pruned_within_minutes() -> None:
    rig = Rig(8)
    liar = rig.peers[0]
    rig.meshed(*rig.peers[:6])
    for index in range(120):
        rig.get(liar, Rpc(ihave=(Ihave(TOPIC, tuple(message(b"x", index * 9 + n).id for n in range(9))),)))
        rig.beat()
        if not frames(rig.get(liar, Rpc(ihave=(Ihave(TOPIC, (message(b"y", 10_000 + index).id,)),)))):
            break
    assert index < 30
    assert liar not in rig.gossip.mesh(TOPIC)
    assert not rig.gossip._lazy._promises or rig.beat(10)
    assert not rig.gossip._lazy._promises


def test_lossy_peer_that_keeps_most_promises_is_not_penalised() -> None:
    rig = Rig(8)
    peer = rig.peers[0]
    for index in range(200):
        promised = message(b"x", index + 1)
        rig.get(peer, Rpc(ihave=(Ihave(TOPIC, (promised.id,)),)))
        if index % 5 > 1:  # two of five are lost
            rig.get(peer, Rpc(publish=(promised,)))
        rig.beat()
        assert rig.score(peer) >= 0


# ---------------------------------------------------------------------- attacks


def test_ihave_flood_triggers_bounded_requests() -> None:
    rig = Rig(8)
    attacker, limits = rig.peers[0], GossipLimits()
    asked, notes = 0, 0
    for index in range(60):
        ids = tuple(message_id(AUTHOR, index * 500 + n) for n in range(500))
        actions = rig.get(attacker, Rpc(ihave=(Ihave(TOPIC, ids),)))
        asked += sum(len(rpc.iwant) for _, rpc in frames(actions))
        notes += reported(actions).count(Throttled(attacker, "messages advertised by IHAVE"))
    assert asked == limits.asked_max
    assert notes == 1
    one = Rpc(ihave=(Ihave(TOPIC, (message_id(AUTHOR + 1, 1),)),))
    # other peers are not throttled
    assert [bool(frames(rig.get(rig.peers[1], one))) for _ in range(2)] == [True, False]


def test_ihaves_per_heartbeat_are_capped() -> None:
    rig = Rig(8)
    attacker, limits = rig.peers[0], GossipLimits()
    told = [Rpc(ihave=(Ihave(TOPIC, (message_id(AUTHOR, n),)),)) for n in range(limits.ihaves_max + 20)]
    rig.now = Millis(-(-rig.now // limits.heartbeat_ms) * limits.heartbeat_ms)
    actions = [rig.get(attacker, each) for each in told]
    assert [len(frames(each)) for each in actions] == [1] * limits.ihaves_max + [0] * 20
    assert [fact for each in actions for fact in reported(each)] == [Throttled(attacker, "IHAVEs")]
    rig.now = Millis(rig.now + limits.heartbeat_ms)
    assert len(frames(rig.get(attacker, told[-1]))) == 1


def message_id(author: int, seqno: int) -> bytes:
    return peer_id(node(author)) + seqno.to_bytes(8, "big")


def test_iwant_flood_is_limited_by_retransmissions_and_byte_budget() -> None:
    rig = Rig(8, limits=GossipLimits(served_bytes_max=5_000))
    came = message(bytes(300))
    rig.get(rig.peers[1], Rpc(publish=(came,)))
    sent = [rig.get(rig.peers[0], Rpc(iwant=(came.id,) * 50)) for _ in range(50)]
    assert sum(len(published(each).get(rig.peers[0], ())) for each in sent) == GossipLimits().retransmissions
    assert sum(Throttled(rig.peers[0], "messages requested by IWANT") in reported(each) for each in sent) == 1
    many = [message(bytes(300), seqno) for seqno in range(2, 60)]
    rig.get(rig.peers[1], Rpc(publish=tuple(many)))
    got = published(rig.get(rig.peers[2], Rpc(iwant=tuple(each.id for each in many))))[rig.peers[2]]
    assert sum(map(len, got)) <= 5_000
    ids = tuple(message_id(AUTHOR + 1, n) for n in range(4_000))
    rig.get(rig.peers[3], Rpc(iwant=ids))
    assert Throttled(rig.peers[3], "IDs requested by IWANT") in reported(rig.get(rig.peers[3], Rpc(iwant=ids)))


def test_graft_during_backoff_gets_prune_then_graylisting() -> None:
    rig = Rig(8)
    attacker = rig.peers[0]
    rig.meshed(*rig.peers[:5])
    rig.get(attacker, Rpc(prune=(Prune(TOPIC),)))
    refusal = Send(attacker, Channel.GOSSIP, encode_rpc(Rpc(prune=(Prune(TOPIC, (), 60),))))
    answers = [rig.get(attacker, Rpc(graft=(TOPIC, TOPIC))) for _ in range(1_000)]
    prunes = [each for each in answers if refusal in each]
    assert 2 <= len(prunes) <= 6
    assert attacker not in rig.gossip.mesh(TOPIC)
    assert [fact for each in answers for fact in reported(each)] == [Graylisted(attacker, rig.score(attacker))]
    assert answers[-900:] == [[]] * 900


def test_peer_that_forgets_its_backoffs_in_a_restart_keeps_its_score() -> None:
    topics, peer = tuple("abcdefgh"), node(1)
    gossip = Gossip(ME, partial(sign, 0), random.Random(7), verify, dict.fromkeys(topics, rules), None, None, None)
    for topic in topics:
        gossip.on_command(START, 5, Subscribe(topic))
    for rpc in Rpc(prune=tuple(map(Prune, topics))), Rpc(graft=topics):
        gossip.on_peer_up(START, peer, dialled=False)
        answer = gossip.on_frame(START, peer, encode_rpc(rpc))
    assert frames(answer) == [(peer, Rpc(prune=tuple(Prune(topic, (), 60) for topic in topics)))]
    assert gossip.score(START, peer) == 0


def test_penalty_survives_reconnect_and_decays_over_time() -> None:
    rig = Rig(8)
    attacker = rig.peers[0]
    for _ in range(4):
        rig.get(attacker, Rpc(publish=(forged(),)))
    bad = rig.score(attacker)
    assert bad < ScoreLimits().graylist
    rig.gossip.on_peer_lost(rig.now, attacker)
    rig.gossip.on_peer_up(rig.now, attacker, dialled=False)
    assert rig.score(attacker) == bad
    rig.now = Millis(rig.now + 600_000)
    # no longer graylisted, but still excluded from gossip
    assert ScoreLimits().graylist < rig.score(attacker) < ScoreLimits().gossip
    rig.now = Millis(rig.now + 3_600_000)
    assert -1 < rig.score(attacker) < 0
    rig.now = Millis(rig.now + 3_600_000)
    assert rig.score(attacker) == 0


def test_silent_graylisted_peer_is_reported_once_at_next_heartbeat() -> None:
    rig = Rig(8)
    attacker = rig.peers[0]
    for _ in range(3):
        rig.get(attacker, Rpc(publish=(forged(),)))
    told = [fact for fact in reported(rig.beat()) if isinstance(fact, Graylisted)]
    assert told == [Graylisted(attacker, rig.score(attacker))]
    assert reported(rig.beat()) == []
    assert rig.get(attacker, Rpc(publish=(message(b"x"),))) == []


@pytest.mark.parametrize("backoff_s", [U64_MAX, 1 << 63, 3_601, 3_600])
def test_prune_backoff_is_capped_at_one_hour(backoff_s: int) -> None:
    rig = Rig(1)
    (peer,) = rig.peers
    rig.beat()
    rig.get(peer, Rpc(prune=(Prune(TOPIC, (), backoff_s),)))
    assert rig.gossip.mesh(TOPIC) == ()
    rig.now = Millis(rig.now + 3_600_000)
    assert not [rpc for _, rpc in frames(rig.gossip.on_timer(rig.now, HEARTBEAT)) if rpc.graft]
    assert [rpc for _, rpc in frames(rig.beat()) if rpc.graft]


def test_sybil_flood_of_prunes_and_grafts_keeps_state_bounded() -> None:
    limits = GossipLimits(backoffs_max=20)
    rig = Rig(8, limits=limits)
    rig.beat()
    largest = 0
    for number in range(1_000, 1_200):
        stranger = node(number)
        rig.gossip.on_peer_up(rig.now, stranger, dialled=False)
        rig.get(stranger, Rpc(graft=(TOPIC, "elsewhere")))
        rig.get(stranger, Rpc(prune=(Prune(TOPIC, (), U64_MAX), Prune("elsewhere", (), U64_MAX))))
        rig.get(stranger, Rpc(graft=(TOPIC,)))
        rig.gossip.on_peer_lost(rig.now, stranger)
        largest = max(largest, len(rig.gossip._meshes._backoff))
        assert len(rig.gossip.mesh(TOPIC)) <= limits.degree_high
    assert largest == limits.backoffs_max
    assert len(rig.gossip._meshes.peers) == len(rig.gossip._lazy._shares) == 8


def test_peer_exchange_reports_only_unknown_peers_once_each() -> None:
    rig = Rig(2)
    rig.beat()
    named = (peer_id(node(50)), peer_id(node(50)), peer_id(ME), peer_id(rig.peers[1]), b"not an id")
    actions = rig.get(rig.peers[0], Rpc(prune=(Prune(TOPIC, named, 60),)))
    assert reported(actions) == [Introduced(TOPIC, rig.peers[0], (node(50),))]
    rig.get(rig.peers[1], Rpc(publish=(forged(),)))
    assert reported(rig.get(rig.peers[1], Rpc(prune=(Prune(TOPIC, (peer_id(node(51)),), 60),)))) == []


def test_author_spam_is_rate_limited_without_penalising_forwarders() -> None:
    rig = Rig(8, authors=AuthorLimits(messages_burst=20, messages_per_s=2))
    delivered = 0
    for index in range(200):
        rig.now = Millis(rig.now + 50)
        actions = rig.get(rig.peers[index % 8], Rpc(publish=(message(b"spam", index + 1),)))
        delivered += sum(isinstance(fact, Delivered) for fact in reported(actions))
    assert delivered == 20 + 199 * 50 * 2 // 1000
    assert all(rig.score(peer) >= 0 for peer in rig.peers)
    # other authors are not limited
    assert reported(rig.get(rig.peers[0], Rpc(publish=(message(b"other", author=AUTHOR + 1),))))


def test_large_messages_are_limited_by_author_byte_budget() -> None:
    rig = Rig(2, authors=AuthorLimits(bytes_burst=50_000, bytes_per_s=1_000))
    actions = [rig.get(rig.peers[0], Rpc(publish=(message(bytes(9_000), index + 1),))) for index in range(20)]
    assert sum(bool(reported(each)) for each in actions) == 5


def test_forgeries_cannot_consume_victims_budget_or_message_ids() -> None:
    rig = Rig(8, authors=AuthorLimits(messages_burst=5, messages_per_s=1))
    for index, peer in enumerate(rig.peers[:7]):
        for seqno in range(3):
            fact = reported(rig.get(peer, Rpc(publish=(forged(seqno + 1),))))
            assert isinstance(fact[0], Rejected), index
    actions = rig.get(rig.peers[7], Rpc(publish=tuple(message(b"real", seqno + 1) for seqno in range(5))))
    assert len(reported(actions)) == 5


def test_replay_is_refused_after_seen_cache_expires() -> None:
    rig = Rig(2)
    old, late = message(b"old", 5), message(b"late", 4)
    rig.get(rig.peers[0], Rpc(publish=(old,)))
    assert reported(rig.get(rig.peers[0], Rpc(publish=(late,))))  # order does not matter while the IDs are cached
    rig.now = Millis(rig.now + GossipLimits().seen_ms)
    rig.beat()
    assert not rig.gossip._seen.ids
    for replayed in (old, late, message(b"never seen, as old", 3)):
        assert rig.get(rig.peers[1], Rpc(publish=(replayed,))) == []
        assert rig.get(rig.peers[1], Rpc(ihave=(Ihave(TOPIC, (replayed.id,)),))) == []
    assert reported(rig.get(rig.peers[1], Rpc(publish=(message(b"new", 6),))))


def test_author_is_heard_again_after_setting_back_a_clock_that_was_ahead() -> None:
    rig = Rig(2)
    rig.get(rig.peers[0], Rpc(publish=(message(b"an hour early", (rig.now + 3_600_000) * 1_000_000),)))
    rig.now = Millis(rig.now + GossipLimits().seen_ms)
    rig.beat()
    assert reported(rig.get(rig.peers[1], Rpc(publish=(message(b"on time", rig.now * 1_000_000),))))


def test_seen_cache_overflow_admits_no_replay() -> None:
    rig = Rig(2, limits=GossipLimits(seen_max=4))
    sent = [message(b"x", seqno) for seqno in range(1, 11)]
    for each in (*sent, *sent):
        rig.get(rig.peers[0], Rpc(publish=(each,)))
    assert len(rig.gossip._seen.ids) == 4
    assert rig.get(rig.peers[1], Rpc(publish=tuple(sent))) == []


def test_random_sequence_numbers_are_accepted_in_unordered_mode() -> None:
    rig = Rig(2, authors=AuthorLimits(ordered=False))
    rig.get(rig.peers[0], Rpc(publish=(message(b"high", U64_MAX),)))
    rig.now = Millis(rig.now + GossipLimits().seen_ms)
    rig.beat()
    assert reported(rig.get(rig.peers[1], Rpc(publish=(message(b"low", 1),))))


def test_subscriptions_and_peers_are_bounded() -> None:
    rig = Rig(1, limits=GossipLimits(peers_max=1, topics_per_peer_max=3))
    (peer,) = rig.peers
    rig.get(peer, Rpc((Subscription(subscribe=False, topic=TOPIC),)))
    rig.get(peer, Rpc(tuple(Subscription(subscribe=True, topic=topic) for topic in (*map(str, range(1_000)), TOPIC))))
    assert ([*rig.gossip._meshes.peers[peer].topics], rig.score(peer) >= 0) == (["0", "1", "2", TOPIC], True)
    assert rig.gossip.on_peer_up(rig.now, node(60), dialled=True) == [
        Noted(Throttled(node(60), "too many gossip peers"))
    ]
    assert reported(rig.get(node(60), Rpc(publish=(message(b"x"),)))) == [
        Rejected(node(60), "a gossip frame from a peer that is not connected")
    ]


# ---------------------------------------------------------------------- invalid input


def hostile() -> list[bytes]:
    valid = message(b"data")
    return [
        b"\xff" * 40,
        encode_publish([forged()]),
        encode_publish([message(b"Rejected")]),
        encode_publish([valid])[:-1],
        encode_publish([decode_message(valid.raw.replace(b"data", b"datb"))]),
        b"\x0b" * 300,
    ]


def test_what_other_libraries_may_send_is_skipped_without_a_penalty() -> None:
    valid = message(b"data")
    of_secp256k1_key = valid._replace(raw=valid.raw.replace(bytes.fromhex("08011220"), bytes.fromhex("08021220"), 1))
    unsigned = valid._replace(raw=valid.raw[:-66])
    rusts_ids = (b"1" * 71,) * 9_000
    frame = Rpc(
        (Subscription(subscribe=True, topic="t" * 300),),
        (of_secp256k1_key, unsigned, valid),
        (Ihave(TOPIC, rusts_ids), Ihave("", ())),
        idontwant=rusts_ids[:1],
        prune=(Prune("other", (bytes(80),) * 40),),
    )
    rig = Rig(8)
    before = rig.score(rig.peers[0])
    assert [fact.data for fact in reported(rig.get(rig.peers[0], frame))] == [b"data"]
    assert rig.score(rig.peers[0]) >= before


def test_restarted_peer_may_graft_each_topic_once_within_its_backoff() -> None:
    rig = Rig(8)
    peer = rig.peers[0]
    rig.get(peer, Rpc(prune=(Prune(TOPIC),)))
    rig.gossip.on_peer_up(rig.now, peer, dialled=False)
    for is_penalised in (False, True):
        rig.get(peer, Rpc(graft=(TOPIC,)))
        assert (peer in rig.gossip._scores.tainted, peer in rig.gossip.mesh(TOPIC)) == (is_penalised, False)


def test_only_the_newest_of_a_long_burst_are_advertised() -> None:
    rig, most = Rig(8), GossipLimits().advertised_max
    authors = AuthorLimits().messages_burst
    rig.beat()
    came = [message(b"", 1 + number % authors, AUTHOR + number // authors) for number in range(most + 50)]
    for first in range(0, len(came), 50):
        rig.get(rig.peers[0], Rpc(publish=tuple(came[first : first + 50])))
    told = [ihave for peer, rpc in frames(rig.beat()) if peer == rig.peers[1] for ihave in rpc.ihave]
    assert {each for ihave in told for each in ihave.ids} == {each.id for each in came[-most:]}


def test_control_frames_fit_the_limit_of_rust_libp2p() -> None:
    rig = Rig(8)
    ids = tuple(message(b"", number + 1).id for number in range(900))
    frames = [send.frame for send in rig.get(rig.peers[0], Rpc(ihave=(Ihave(TOPIC, ids),))) if isinstance(send, Send)]
    rig.get(rig.peers[1], Rpc(publish=tuple(message(b"", number + 1) for number in range(900))))
    frames += [send.frame for send in rig.beat() if isinstance(send, Send) and decode_rpc(send.frame).ihave]
    assert sum(len(decode_rpc(frame).iwant) for frame in frames) == len(ids)
    assert len(frames) > 6
    assert max(map(len, frames)) < 16 << 10


@pytest.mark.parametrize("index", range(len(hostile())))
def test_invalid_frame_is_rejected_once_and_changes_only_score(index: int) -> None:
    rig = Rig(8)
    rig.beat()
    rig.get(rig.peers[1], Rpc(publish=(message(b"earlier", 9),)))
    before = state(rig.gossip)
    rig.now = Millis(rig.now + 10)
    (noted,) = rig.gossip.on_frame(rig.now, rig.peers[0], hostile()[index])
    assert isinstance(noted, Noted)
    assert isinstance(noted.fact, Rejected)
    assert noted.fact.peer == rig.peers[0]
    assert state(rig.gossip) == before
    assert rig.score(rig.peers[0]) < rig.score(rig.peers[1])


@given(st.lists(st.tuples(st.integers(0, 7), st.integers(0, 4_000), st.binary(max_size=120)), max_size=3))
def test_arbitrary_frames_do_not_crash_router(events: list[tuple[int, int, bytes]]) -> None:
    rig = Rig(8)
    for peer, wait, frame in events:
        rig.now = Millis(rig.now + wait)
        before = state(rig.gossip)
        actions = rig.gossip.on_frame(rig.now, rig.peers[peer], frame)
        if any(isinstance(fact, Rejected) for fact in reported(actions)):
            assert len(actions) == 1
            assert state(rig.gossip) == before


def footprint(value: Any) -> int:
    """Return the size of a nested list in bytes, counting shared items at each occurrence."""
    return sys.getsizeof(value) + (sum(map(footprint, value)) if isinstance(value, (list, tuple)) else 0)


def flood(rng: random.Random, serial: int) -> bytes:
    """Return a hostile frame that differs from all earlier ones."""
    ids = tuple(message_id(rng.randrange(2_000, 2_050), serial * 20 + n) for n in range(20))
    topics = tuple(f"t{rng.randrange(10_000)}" for _ in range(5))
    return encode_rpc(
        rng.choice(
            (
                Rpc(tuple(Subscription(subscribe=rng.random() < 0.5, topic=topic) for topic in topics)),
                Rpc(ihave=(Ihave(TOPIC, ids),)),
                Rpc(iwant=ids),
                Rpc(graft=(TOPIC, *topics)),
                Rpc(prune=(Prune(TOPIC, ids[:16], rng.getrandbits(64)), Prune(topics[0], ids[:16], 1))),
                Rpc(publish=(sign_message(node(2_000 + serial % 50), serial, TOPIC, b"spam", lambda _: bytes(64)),)),
            )
        )
    )


@pytest.mark.component
def test_memory_stays_bounded_under_100_000_hostile_frames() -> None:
    limits = GossipLimits(seen_max=2_000, cache_messages_max=500, promises_max=1_000, backoffs_max=200)
    scores = ScoreLimits(graylist=-1e9, gossip=-1e9)  # no graylisting, so every frame is processed
    gossip = Gossip(ME, partial(sign, 0), random.Random(1), lambda *_: True, {TOPIC: accept}, limits, scores)
    gossip.start(START)
    gossip.on_command(START, 1, Subscribe(TOPIC))
    rng, peers, now = random.Random(3), [node(index) for index in range(1, 9)], START
    for peer in peers:
        gossip.on_peer_up(now, peer, dialled=False)
    sizes = []
    base = [flood(rng, serial) for serial in range(10_000)]
    for serial in range(100_000):
        now = Millis(now + 3)
        gossip.on_frame(now, peers[serial % 8], base[(serial * 7919 + serial // 10_000) % 10_000])
        if serial % 300 == 0:
            gossip.on_timer(now, HEARTBEAT)
        if serial % 50 == 0:
            gossip.on_timer(now, FLUSH)
        if serial % 20_000 == 19_999:
            sizes.append(footprint(state(gossip)))
    assert max(sizes) < 3_000_000
    assert sizes[-1] < sizes[1] * 1.5
    assert len(gossip._seen.ids) <= limits.seen_max
    assert len(gossip._cache) <= limits.cache_messages_max
    assert len(gossip._lazy._due) <= limits.promises_max
    assert len(gossip._meshes._backoff) <= limits.backoffs_max
    assert all(len(each.topics) <= limits.topics_per_peer_max for each in gossip._meshes.peers.values())


# ---------------------------------------------------------------------- simulations


def publish_round_robin(world: World, messages: int) -> list[bytes]:
    """Publish two messages a second from the nodes in turn, then let the network settle."""
    ids = []
    for index in range(messages):
        ids.append(world.publish(node(index % len(world.nodes)), b"%200d" % index))
        world.run(500)
    world.run(20_000)
    return ids


@pytest.mark.parametrize("seed", range(3))
def test_every_message_is_delivered_once_with_20_percent_frame_loss(seed: int) -> None:
    """A node misses a message if all its mesh links lose it (0.2^4 at D_low) and six requests fail (0.49^6): 2e-5.

    Over this test's 3,600 deliveries that is 0.08 at worst, and 0.0006 with the usual mesh of seven.
    """
    world = World(30, 14, seed)
    world.run(20_000)
    world.loss_percent = 20
    ids = publish_round_robin(world, 40)
    assert world.lost > 500
    assert world.missing(ids) == 0
    assert not world.rejected
    assert all(router.score(world.now, peer) >= 0 for router in world.nodes.values() for peer in world.nodes)


@settings(max_examples=examples(5))
@given(st.integers(0, 1 << 32), st.integers(1, 30))
def test_no_honest_node_is_graylisted_with_up_to_30_percent_loss(seed: int, loss: int) -> None:
    world = World(12, 8, seed)
    world.run(10_000)
    world.loss_percent = loss
    publish_round_robin(world, 40)
    assert world.lost > 10
    assert not world.graylisted
    lowest = min(router.score(world.now, peer) for router in world.nodes.values() for peer in world.nodes)
    assert lowest > ScoreLimits().gossip  # not even excluded from gossip


def test_ihave_and_iwant_repair_losses() -> None:
    missing = []
    for told in (0, 3):
        world = World(30, 14, 0, GossipLimits(history_advertised=told))
        world.run(20_000)
        world.loss_percent = 60
        missing.append(world.missing(publish_round_robin(world, 60)))
    assert missing[0] > 2 * missing[1]


def test_burst_of_500_reaches_all_nodes_through_tor_sized_outboxes() -> None:
    world = World(30, 14, 1)
    world.run(20_000)
    ids = [world.publish(node(0), b"%200d" % index) for index in range(500)]
    world.run(6_000)
    assert world.missing(ids) == 0
    assert world.overflowed == 0


def test_idle_network_is_almost_silent() -> None:
    world = World(30, 14, 2)
    world.run(60_000)
    publish_round_robin(world, 3)
    before = world.events
    world.run(600_000)
    assert (world.events - before) / 30 <= 10 * 3  # a heartbeat every 30 s and a little opportunistic grafting


def test_run_is_determined_by_seed() -> None:
    def history(world: World) -> tuple[int, Sequence[tuple[NodeId, bytes]]]:
        world.run(10_000)
        world.loss_percent = 10
        publish_round_robin(world, 5)
        return world.events, list(world.delivered)

    assert history(World(12, 6, 4)) == history(World(12, 6, 4))

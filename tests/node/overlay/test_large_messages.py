"""Large messages are announced by IDONTWANT; very large ones are sent to few peers at a time to avoid duplicates."""

from collections import Counter

import pytest

from consensus.ids import Millis, NodeId
from node.net.limits import SwarmLimits
from node.overlay.machine import Action, Channel, Rejected, Send, SetTimer
from node.overlay.pubsub.gossip import TURN
from node.overlay.pubsub.topics import GossipLimits
from node.overlay.wire import Message, Rpc, encode_publish, encode_rpc
from tests.node.overlay import gossip_world
from tests.node.overlay.gossip_rig import AUTHOR, Rig, frames, message, published, reported
from tests.node.overlay.gossip_world import TOPIC, World, node

LIMITS = GossipLimits()
BLOCK = 300_000


def idontwants(actions: list[Action]) -> dict[NodeId, tuple[bytes, ...]]:
    """Return the IDONTWANT IDs sent to each peer."""
    return {peer: rpc.idontwant for peer, rpc in frames(actions) if rpc.idontwant}


def meshed(count: int) -> Rig:
    """Create a router with all its peers in the mesh."""
    rig = Rig(count)
    rig.meshed(*rig.peers)
    return rig


def send_idontwant(rig: Rig, peer: NodeId, one: Message) -> list[Action]:
    return rig.get(peer, Rpc(idontwant=(one.id,)))


# ---------------------------------------------------------------------- IDONTWANT


def test_idontwant_is_sent_to_mesh_before_large_message() -> None:
    rig = meshed(5)
    source, author, *others = rig.peers
    came = message(bytes(LIMITS.long_bytes), author=2)
    actions = rig.get(source, Rpc(publish=(came,)))
    told = encode_rpc(Rpc(idontwant=(came.id,)))
    assert actions[:5] == [Send(peer, Channel.GOSSIP, told) for peer in (source, author, *others)], (
        "or turns would last"
    )
    assert published(actions).keys() == {*others}
    assert not idontwants(rig.get(source, Rpc(publish=(came,))))
    assert not idontwants(rig.get(source, Rpc(publish=(message(bytes(LIMITS.long_bytes // 2), 2),))))


def test_forged_message_triggers_no_idontwant() -> None:
    rig = meshed(3)
    true = message(bytes(LIMITS.long_bytes))
    forged = message(bytes(LIMITS.long_bytes + 1))._replace(id=true.id)
    actions = rig.gossip.on_frame(rig.now, rig.peers[0], encode_publish([forged]).replace(forged.signature, bytes(64)))
    assert reported(actions) == [Rejected(rig.peers[0], "a message with an invalid signature")]
    assert not idontwants(actions)


@pytest.mark.parametrize("size", [LIMITS.long_bytes, LIMITS.turns_bytes])
def test_peer_that_sent_idontwant_gets_message_only_on_request(size: int) -> None:
    rig = meshed(4)
    came = message(bytes(size))
    send_idontwant(rig, rig.peers[1], came)
    assert published(rig.get(rig.peers[0], Rpc(publish=(came,)))).keys() == {*rig.peers[2:]}
    for peer in rig.peers[2:]:
        send_idontwant(rig, peer, came)
    assert published(rig.get(rig.peers[1], Rpc(iwant=(came.id,)))).keys() == {rig.peers[1]}


def test_idontwant_cache_is_bounded() -> None:
    rig = meshed(3)
    first, last = message(bytes(5_000)), message(bytes(5_000), 2)
    ids = tuple(b"%046d" % number for number in range(3 * LIMITS.unwanted_max))
    rig.get(rig.peers[1], Rpc(idontwant=(first.id, *ids)))
    send_idontwant(rig, rig.peers[1], last)
    assert len(rig.gossip._lazy._shares[rig.peers[1]].unwanted) == LIMITS.unwanted_max
    sent = rig.get(rig.peers[0], Rpc(publish=(first, last)))
    assert [len(published(sent)[peer]) for peer in rig.peers[1:]] == [1, 2]
    rig.now = Millis(rig.now + LIMITS.unwanted_ms)
    send_idontwant(rig, rig.peers[1], message(b"", 3))
    assert len(rig.gossip._lazy._shares[rig.peers[1]].unwanted) == 1


# ---------------------------------------------------------------------- staggered sending


def test_parallel_sends_decrease_as_more_peers_have_message() -> None:
    rig = meshed(9)
    came = message(bytes(LIMITS.turns_bytes))
    actions = rig.get(rig.peers[0], Rpc(publish=(came,)))
    sending = [*published(actions)]
    assert len(sending) == LIMITS.turns - 1, "its source has it"
    assert SetTimer(TURN, Millis(rig.now + LIMITS.turn_ms + len(came.raw) // LIMITS.turn_bytes_ms)) in actions
    waiting = {*rig.peers[1:]} - {*sending}
    assert not published(send_idontwant(rig, sending[0], came)), "two are being sent it, and two have it"
    assert not published(send_idontwant(rig, waiting.pop(), came)), "it waited, and has it from elsewhere"
    (fourth,) = published(send_idontwant(rig, sending[1], came)) or published(send_idontwant(rig, sending[2], came))
    assert fourth in waiting


def test_remaining_peers_get_only_ihave_once_two_thirds_have_message() -> None:
    rig = meshed(9)
    came = message(bytes(LIMITS.turns_bytes))
    sending = [*published(rig.get(rig.peers[0], Rpc(publish=(came,))))]
    waiting = [peer for peer in rig.peers[1:] if peer not in sending]
    assert not any(published(send_idontwant(rig, peer, came)) for peer in (*sending[1:], *waiting[:3]))
    assert not published(send_idontwant(rig, sending[0], came)), "seven of nine"
    assert not published(rig.gossip.on_timer(Millis(rig.now + 60_000), TURN))
    assert {peer for peer, rpc in frames(rig.beat()) if rpc.ihave} >= {*waiting[3:]}


def test_turn_ends_on_silence_or_disconnect_and_ihave_follows() -> None:
    rig = meshed(4)
    (sent,) = {each.frame for each in rig.publish(bytes(LIMITS.turns_bytes)) if isinstance(each, Send)}
    assert not [rpc for _, rpc in frames(rig.beat()) if rpc.ihave], "it is on its way"
    came = rig.peers[0], rig.peers[1]
    for peer in came:
        rig.gossip.on_peer_lost(rig.now, peer)
    rig.now = Millis(rig.now + 60_000)
    assert not published(rig.gossip.on_timer(rig.now, TURN))
    told = {rpc.ihave for _, rpc in frames(rig.beat()) if rpc.ihave}
    assert [len(one.ids) for (one,) in told] == [1]
    assert sent


def test_number_of_staggered_messages_is_bounded() -> None:
    rig = meshed(9)
    for number in range(LIMITS.turns_messages_max + 3):
        rig.get(rig.peers[0], Rpc(publish=(message(bytes(LIMITS.turns_bytes), 1, AUTHOR + number),)))
    assert len(rig.gossip._turns._queues) == LIMITS.turns_messages_max
    (told,) = {rpc.ihave for _, rpc in frames(rig.beat()) if rpc.ihave}
    assert [one.topic for one in told] == [TOPIC]
    assert len(told[0].ids) == 3


# ---------------------------------------------------------------------- simulations


@pytest.mark.parametrize(("loss", "copies"), [(0, 3), (20, 6)])
def test_block_reaches_all_nodes_with_few_duplicates(loss: int, copies: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """With meshes of nine peers, forwarding to all of them would deliver 8.9 copies per node."""
    monkeypatch.setattr(gossip_world, "OUTBOX_BYTES", SwarmLimits().queue_bytes)
    world = World(30, 12, seed=1)
    world.run(30_000)
    world.loss_percent = loss
    came: Counter[NodeId] = Counter()
    post = world._post

    def counted(me: NodeId, peer: NodeId, frame: bytes) -> None:
        came[peer] += len(frame) > BLOCK
        post(me, peer, frame)

    monkeypatch.setattr(world, "_post", counted)
    ids = [world.publish(node(3), bytes(BLOCK))]
    world.run(60_000)
    ids.append(world.publish(node(17), bytes(BLOCK)))
    world.run(120_000)
    assert world.missing(ids) == 0
    assert came.total() / len(ids) / len(world.nodes) < copies
    assert not world.rejected
    assert not world.graylisted


# ---------------------------------------------------------------------- small networks


def test_block_from_its_author_is_offered_in_a_club_and_sent_on_request() -> None:
    rig = meshed(2)
    author, other = rig.peers
    came = message(bytes(LIMITS.offered_bytes), author=1)
    actions = rig.get(author, Rpc(publish=(came,)))
    assert not published(actions)
    assert idontwants(actions).keys() == {author, other}
    for sent in (actions, rig.beat()):
        assert [peer for peer, rpc in frames(sent) if rpc.ihave] == [other]
    assert published(rig.get(other, Rpc(iwant=(came.id,)))).keys() == {other}
    send_idontwant(rig, other, came)
    assert not [peer for peer, rpc in frames(rig.beat()) if rpc.ihave]


@pytest.mark.parametrize(("peers", "author", "count"), [(4, 1, 1), (2, AUTHOR, 1), (2, 1, LIMITS.ihaves_max)])
def test_block_is_relayed_with_more_peers_from_another_source_or_in_a_burst(peers, author, count) -> None:
    rig = meshed(peers)
    came = tuple(message(bytes(LIMITS.offered_bytes), seqno + 1, author) for seqno in range(count))
    assert published(rig.get(rig.peers[0], Rpc(publish=came))).keys() == {*rig.peers[1:]}

"""One gossip router driven event by event, and filters for its actions."""

import random
from collections.abc import Iterable
from functools import partial
from typing import Final

from nacl.bindings import crypto_sign_open
from nacl.exceptions import BadSignatureError

from consensus.ids import Millis, NodeId
from consensus.reasons import Acceptance
from node.overlay.machine import Action, Noted, Send
from node.overlay.pubsub.gossip import HEARTBEAT, Gossip
from node.overlay.pubsub.scoring import AuthorLimits
from node.overlay.pubsub.topics import GossipLimits, Publish, Subscribe
from node.overlay.wire import Message, Prune, Rpc, Subscription, decode_rpc, encode_rpc, sign_message
from tests.node.overlay.gossip_world import START, TOPIC, node, sign

ME: Final = node(0)
OTHER: Final = "votes"
AUTHOR: Final = 900
BEAT: Final = GossipLimits().heartbeat_ms


def verify(public: bytes, signature: bytes, message: bytes) -> bool:
    try:
        crypto_sign_open(signature + message, public)
    except BadSignatureError:
        return False
    return True


def rules(_topic: str, _author: NodeId, data: bytes) -> Acceptance:
    """Decide by the first byte of the data: R rejects, I ignores, anything else accepts."""
    return {b"R": Acceptance.REJECT, b"I": Acceptance.IGNORE}.get(data[:1], Acceptance.ACCEPT)


class Rig:
    """A router and its peers (numbered from 1), all subscribed to TOPIC; `now` is the current time."""

    def __init__(
        self, peers: int = 8, *, limits: GossipLimits | None = None, authors: AuthorLimits | None = None
    ) -> None:
        self.now = START
        validators = {TOPIC: rules, OTHER: rules}
        self.gossip = Gossip(ME, partial(sign, 0), random.Random(7), verify, validators, limits, None, authors)
        self.gossip.start(self.now)
        self.order(Subscribe(TOPIC))
        self.peers = [node(index) for index in range(1, peers + 1)]
        for index, peer in enumerate(self.peers):
            self.gossip.on_peer_up(self.now, peer, dialled=index % 2 == 0)
            self.get(peer, Rpc((Subscription(subscribe=True, topic=TOPIC),)))

    def order(self, command: object) -> list[Action]:
        return self.gossip.on_command(self.now, 5, command)

    def get(self, peer: NodeId, rpc: Rpc) -> list[Action]:
        return self.gossip.on_frame(self.now, peer, encode_rpc(rpc))

    def publish(self, data: bytes) -> list[Action]:
        return self.order(Publish(TOPIC, data))

    def beat(self, count: int = 1) -> list[Action]:
        """Run heartbeats BEAT apart and return the actions of the last."""
        actions: list[Action] = []
        for _ in range(count):
            self.now = Millis(self.now + BEAT)
            actions = self.gossip.on_timer(self.now, HEARTBEAT)
        return actions

    def meshed(self, *peers: NodeId) -> None:
        """Make the mesh consist of exactly these peers."""
        for peer in self.gossip.mesh(TOPIC):
            if peer not in peers:
                self.get(peer, Rpc(prune=(Prune(TOPIC),)))
        for peer in peers:
            self.get(peer, Rpc(graft=(TOPIC,)))
        assert set(self.gossip.mesh(TOPIC)) == set(peers)

    def score(self, peer: NodeId) -> float:
        return self.gossip.score(self.now, peer)


def message(data: bytes, seqno: int = 1, author: int = AUTHOR, topic: str = TOPIC) -> Message:
    return sign_message(node(author), seqno, topic, data, partial(sign, author))


def frames(actions: Iterable[Action]) -> list[tuple[NodeId, Rpc]]:
    return [(each.peer, decode_rpc(each.frame)) for each in actions if isinstance(each, Send)]


def published(actions: Iterable[Action]) -> dict[NodeId, list[bytes]]:
    """Return the data of the messages sent to each peer."""
    sent: dict[NodeId, list[bytes]] = {}
    for peer, rpc in frames(actions):
        if rpc.publish:
            sent.setdefault(peer, []).extend(each.data for each in rpc.publish)
    return sent


def reported(actions: Iterable[Action]) -> list[object]:
    return [each.fact for each in actions if isinstance(each, Noted)]

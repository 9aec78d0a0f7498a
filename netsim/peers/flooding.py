"""Flooding, the baseline for gossip: every new message is sent to every connected peer.

It uses the same frames, signatures and connections as the gossip router, but no meshes, scores, IHAVE or blocklist. A
node cannot be eclipsed while it has one honest neighbour. The cost is that a message crosses nearly every link in both
directions.
"""

from collections.abc import Sequence

from consensus.encoding import MalformedError
from consensus.ids import Millis, NodeId
from consensus.signing import KeyPair
from netsim.engine.verify import CachedVerify
from node.overlay.machine import Action, Channel, Noted, PeerLost, PeerUp, Received, Send
from node.overlay.pubsub.topics import Delivered
from node.overlay.wire import Message, Rpc, decode_rpc, encode_rpc, sign_message, signed_bytes


class Flood:
    """A replacement for the gossip router that floods messages and reports their delivery."""

    def __init__(self, keys: KeyPair, verify: CachedVerify) -> None:
        self.me = NodeId(keys.public)
        self._keys = keys
        self._verify = verify
        self._up: dict[NodeId, None] = {}
        self._seen: set[bytes] = set()

    def on_peer(self, event: PeerUp | PeerLost) -> None:
        """Track the connected peers."""
        if isinstance(event, PeerUp):
            self._up[event.peer] = None
        else:
            self._up.pop(event.peer, None)

    def publish(self, now: Millis, topic: str, data: bytes) -> Sequence[Action]:
        """Sign a message and send it to all peers."""
        return self._spread(sign_message(self.me, now, topic, data, self._keys.sign_as_is), self.me)

    def on_frame(self, event: Received) -> Sequence[Action]:
        """Forward the new, validly signed messages in a frame."""
        try:
            messages = decode_rpc(event.frame).publish
        except MalformedError:
            return []
        new = [
            message
            for message in messages
            if message.id not in self._seen and self._verify(message.author, message.signature, signed_bytes(message))
        ]
        return [action for one in new for action in self._spread(one, event.peer)]

    def _spread(self, message: Message, source: NodeId) -> list[Action]:
        self._seen.add(message.id)
        frame = encode_rpc(Rpc(publish=(message,)))
        targets = [peer for peer in self._up if peer not in {source, message.author}]
        fact = Delivered(message.topic, message.author, message.id, source, message.data)
        return [Noted(fact), *(Send(peer, Channel.GOSSIP, frame) for peer in targets)]

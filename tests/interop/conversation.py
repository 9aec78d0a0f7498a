"""A conversation of a Go or Rust peer with a Lucid peer, which is recorded so that CI can replay it.

`python -m tests.interop.conversation` writes tests/interop/sent anew. A recording has the yamux frames of the streams
that the other peer opened, one per line in hexadecimal. The Rust peer has the library's default message IDs.
"""

import struct
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import patch

import trio

from consensus.ids import NodeId
from node.libp2p.yamux import DATA, HEAD_BYTES, Yamux
from node.net.clock import SteadyClock
from node.net.multiaddrs import format_multiaddr
from node.overlay.kademlia.values import key_of
from node.overlay.machine import Channel, Received
from node.overlay.peer import PeerLimits
from node.overlay.protobufs import RPC
from node.overlay.pubsub.topics import GossipLimits, Publish
from node.overlay.wire import format_peer_id
from pipeline.clock import uptime_ms
from tests.interop.compiled import LANGUAGES, compiled_peer, keys_in
from tests.interop.our_peer import ROOM, OurPeer
from tests.system.waiting import awaited

SENT = Path(__file__).with_name("sent")
MESSAGES = [b"short", bytes(1_500)]
VALUE = b"left here"
BEGAN_MS = 1_800_000_000_000
"""The Lucid peer's clock starts at this time, so that the recorded value never expires."""


class Listener(OurPeer):
    """A Lucid peer that keeps the frames that it receives. It has no mesh, so that others send it IHAVE."""

    def __init__(self) -> None:
        offset = BEGAN_MS - uptime_ms()
        no_mesh = GossipLimits(degree=0, degree_low=0, degree_high=0, degree_score=0, degree_out=0)
        super().__init__(1, {}, PeerLimits(gossip=no_mesh), SteadyClock(wall=lambda: uptime_ms() + offset))
        self.received: list[Received] = []
        deliver = self.host.deliver

        def keep(event):
            if isinstance(event, Received):
                self.received.append(event)
            deliver(event)

        self.host.deliver = keep

    def advertised_ids(self) -> list[bytes]:
        frames = [RPC.FromString(one.frame) for one in self.received if one.channel is Channel.GOSSIP]
        return [name for frame in frames for ihave in frame.control.ihave for name in ihave.ids]

    def check_treatment_of(self, peer: NodeId) -> None:
        """Assert that the peer's messages have arrived, and that nothing was held against it."""
        assert sorted(fact.data for fact in self.delivered if fact.author == peer) == sorted(MESSAGES)
        assert self.advertised_ids()
        assert self.rejected == []
        assert peer in self.peer.connected
        assert self.peer.gossip.score(self.clock.now(), peer) >= 0


async def converse(language: str) -> None:
    """Gossip in both directions, use the DHT and reset a stream."""
    ours, keys = Listener(), keys_in(language)
    async with trio.open_nursery() as nursery:
        await ours.start(nursery)
        with compiled_peer(language, topics=[ROOM], defaults=True) as theirs:

            async def state_has(field):
                return (await theirs.request("state"))[field].get(ROOM)

            await theirs.request("dial", to=[f"{format_multiaddr(ours.addresses[0])}/p2p/{format_peer_id(ours.id)}"])
            await awaited("subscriber", lambda: state_has("subscribers"))
            await theirs.request("send", topic=ROOM, messages=[message.hex() for message in MESSAGES])
            await awaited("IHAVE", ours.advertised_ids)
            await ours.host.request(Publish(ROOM, b"an answer"))
            await awaited("message from Lucid", lambda: state_has("heard"))
            await theirs.request("provide", name="a file")
            assert await theirs.request("fill") == 1
            name, value = key_of(theirs.id, b"name").hex(), ours.value(keys, VALUE).hex()
            await theirs.request("store", address=name, value=value)
            if language == "go":
                await theirs.request("reset")
            assert (await theirs.request("fetch", address=name))["value"] == value
            ours.check_treatment_of(theirs.id)
        nursery.cancel_scope.cancel()


def split_frames(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield each yamux frame with the number of its stream."""
    while data:
        _, kind, _, number, value = struct.unpack_from("!BBHII", data)
        end = HEAD_BYTES + (value if kind == DATA else 0)
        yield number, data[:end]
        data = data[end:]


def record(language: str) -> None:
    with patch.object(Yamux, "receive", autospec=True, side_effect=Yamux.receive) as receive:
        trio.run(converse, language)
    frames = split_frames(b"".join(call.args[1] for call in receive.call_args_list))
    (SENT / f"{language}.txt").write_text("".join(f"{frame.hex()}\n" for number, frame in frames if number % 2))


if __name__ == "__main__":
    for each in LANGUAGES:
        record(each)

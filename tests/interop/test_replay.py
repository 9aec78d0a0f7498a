"""What go-libp2p and rust-libp2p sent to a node is sent to it again, which needs neither compiler."""

from collections import defaultdict

import pytest
import trio

from consensus.ids import NodeId
from node.libp2p.framing import Frames
from node.overlay.kademlia.wire import KadType, decode_kad
from node.overlay.machine import Channel
from tests.interop.compiled import LANGUAGES, keys_in
from tests.interop.conversation import SENT, VALUE, Listener, split_frames
from tests.interop.our_peer import ROOM
from tests.node.libp2p.attacker import Attacker
from tests.node.libp2p.yamux_frames import ACK, PING, SYN, frame

pytestmark = pytest.mark.component


def dht_requests(sent):
    streams = defaultdict(lambda: Frames(1 << 20))
    for number, whole in sent:
        streams[number].feed(whole[12:])
    negotiated = [[*frames] for frames in streams.values()]
    return [request for frames in negotiated if frames[1:2] == [f"{Channel.DHT}\n".encode()] for request in frames[2:]]


@pytest.mark.parametrize("language", LANGUAGES)
async def test_node_serves_everything_that_the_peer_sent(language, nursery):
    sent = [*split_frames(bytes.fromhex((SENT / f"{language}.txt").read_text()))]
    ours, keys = Listener(), keys_in(language)
    await ours.start(nursery)
    async with await trio.open_tcp_stream("127.0.0.1", int.from_bytes(ours.addresses[0][-2:])) as stream:
        theirs = await Attacker.reaching(stream, ours.id, keys)
        for count, (_, whole) in enumerate(sent, 1):  # the peer waited for responses, and the ping stands in for that
            await theirs.send(whole, frame(PING, SYN, 0, count))
            await theirs.receives(frame(PING, ACK, 0, count))
        await theirs.receives(VALUE, 2)  # the receipt for storing it, and the response to reading it
        assert ROOM.encode() in theirs.said
        ours.check_treatment_of(NodeId(keys.public))
    served = [one.frame for one in ours.received if one.channel is Channel.DHT and one.exchange < 0]
    assert sorted(served) == sorted(dht_requests(sent))
    assert {decode_kad(request).type for request in served} >= {KadType.ADD_PROVIDER, KadType.FIND_NODE}

"""Interoperability of a stock js-libp2p node with three Lucid peers over loopback.

The js node dials one peer and discovers the others. It uses default settings except for the DHT protocol name
`/lucid/kad/1.0.0`, keeping loopback addresses, the rules of the `signed` namespace, and the message IDs of the
specification (tests/interop/peer.mjs).
"""

from collections.abc import AsyncIterator
from contextlib import suppress
from functools import partial
from typing import Final

import pytest
import trio

from consensus.ids import NodeId
from node.libp2p.channels import COMPRESSION, EXCHANGE_PROTOCOLS, FRAME_PROTOCOLS
from node.libp2p.identify import AGENT, PROTOCOL_VERSION
from node.libp2p.swarm import IDENTIFY, PING
from node.net.multiaddrs import format_multiaddr
from node.overlay.kademlia.queries import GetValue, PutValue, ValueFound, ValuePut
from node.overlay.kademlia.values import key_of
from node.overlay.pubsub.topics import Publish
from tests.interop.js import JsNode, JsNodeError, js_node, until
from tests.interop.our_peer import NETWORK, ROOM, OurPeer
from tests.node.net.swarms import keys_of

pytestmark = [pytest.mark.component, pytest.mark.extended]

JS: Final = keys_of(77)


class MixedNetwork:
    """Three Lucid peers that know each other, and the js node, which has dialled the first."""

    def __init__(self, ours: list[OurPeer], js: JsNode) -> None:
        self.ours, self.js = ours, js

    def rejected(self) -> set[str]:
        """Return the reasons for which any Lucid peer rejected a message from the js node."""
        return {fact.reason for one in self.ours for fact in one.rejected if fact.peer == self.js.id}

    async def settled(self) -> None:
        """Wait until every node is in every routing table and knows the topic's subscribers."""
        names = {one.id.hex() for one in self.ours}
        while (
            await self.js.request("contacts") < len(names)
            or set(await self.js.request("subscribers", topic=ROOM)) < names
        ):
            await trio.sleep(0.02)
        everybody = {*(one.id for one in self.ours), self.js.id}
        for one in self.ours:
            await until(lambda one=one: {one.id, *one.peer.connected} == everybody, "all are connected")  # type: ignore[misc]
            await until(lambda one=one: len(one.peer.dht.table) == len(self.ours), "all are in the table")  # type: ignore[misc]
            await until(lambda one=one: self.js.id in one.peer.gossip.mesh(ROOM), "js is in the mesh")  # type: ignore[misc]


@pytest.fixture
async def cluster(nursery: trio.Nursery) -> AsyncIterator[MixedNetwork]:
    book: dict[NodeId, tuple[bytes, ...]] = {}
    ours: list[OurPeer] = []
    for number in (1, 2, 3):
        one = OurPeer(number, book)
        await one.start(nursery)
        book[one.id] = one.addresses
        ours.append(one)
    async with js_node(JS, NETWORK, ROOM) as js:
        assert await js.request("dial", address=format_multiaddr(ours[0].addresses[0])) == {
            "encryption": "/noise",
            "multiplexer": "/yamux/1.0.0",
        }
        yield MixedNetwork(ours, js)
    nursery.cancel_scope.cancel()


async def test_identify_and_ping_work_from_js_node(cluster: MixedNetwork) -> None:
    first, js = cluster.ours[0], cluster.js
    received = await js.wait_for_event("identify", lambda event: event["peer"] == first.id.hex())
    where = [format_multiaddr(address) for address in first.addresses]
    assert (received["agent"], received["version"]) == (AGENT, PROTOCOL_VERSION)
    assert (received["addresses"], received["signed"]) == (where, where)
    assert set(received["protocols"]) == {*FRAME_PROTOCOLS, *EXCHANGE_PROTOCOLS, COMPRESSION, PING, IDENTIFY}
    answered = 0
    while answered < 3:  # js-libp2p allows one ping stream at a time, and the previous one must be closed at both ends
        with suppress(JsNodeError):
            assert await js.request("ping", peer=first.id.hex()) >= 0
            answered += 1


async def test_signed_gossip_is_delivered_in_both_directions(cluster: MixedNetwork) -> None:
    await cluster.settled()
    js = cluster.js
    for number, one in enumerate(cluster.ours):
        for turn in range(3):
            body = b"from ours %d %d" % (number, turn)
            name: bytes = await one.host.request(Publish(ROOM, body))
            heard = await js.wait_for_event("message", lambda event, body=body: event["data"] == body.hex())  # type: ignore[misc]
            assert (heard["type"], heard["topic"], heard["from"]) == ("signed", ROOM, one.id.hex())
            assert heard["name"] == name.hex(), "else it would ask us for what it has, and take us for liars"
    for turn in range(5):  # its sequence numbers must increase, or later messages would count as replays
        body = b"from js %d" % turn
        await js.request("publish", topic=ROOM, data=body.hex())
        for one in cluster.ours:
            await until(lambda one=one, body=body: body in [each.data for each in one.delivered])  # type: ignore[misc]
    for one in cluster.ours:
        received = [each for each in one.delivered if each.author == js.id]
        assert [each.data for each in received] == [b"from js %d" % turn for turn in range(5)]
    assert not cluster.rejected()


async def test_idontwant_from_js_node_suppresses_large_duplicates(cluster: MixedNetwork) -> None:
    """IDONTWANT is part of gossipsub 1.2, and js-libp2p sends it only to peers that accept `/meshsub/1.2.0`."""
    await cluster.settled()
    first, *others = cluster.ours
    name = await first.host.request(Publish(ROOM, bytes(300_000)))
    await cluster.js.wait_for_event("message", lambda event: event["data"] == 300_000)
    await until(
        lambda: sum(one.peer.gossip._lazy.wants(cluster.js.id, name) for one in cluster.ours) <= 1,
        "it has told all but the one from whom it had the message first, who may be any of them",
    )
    for one in others:
        await until(lambda one=one: name in [each.message_id for each in one.delivered])  # type: ignore[misc]
    assert not cluster.rejected()


async def test_dht_values_are_exchanged_in_both_directions(cluster: MixedNetwork) -> None:
    await cluster.settled()
    js, (first, second, third) = cluster.js, cluster.ours

    value = first.value(JS, b"written by js")
    key = key_of(js.id, b"name")
    put = await js.request("put", name=key.hex(), value=value.hex())
    assert (set(put["kept"]), put["errors"]) == ({one.id.hex() for one in cluster.ours}, [])
    reply: ValueFound = await third.host.request(GetValue(key))
    assert reply.value == value

    value = second.value(second.keys, b"written by ours")
    key = key_of(second.id, b"name")
    kept: ValuePut = await second.host.request(PutValue(key, value))
    assert (kept.stored, kept.contacted, kept.newer) == (4, 4, None), "all four keep it, the js node among them"
    got = await js.request("get", name=key.hex())
    assert {each["value"] for each in got} == {value.hex()}

    newer = second.value(second.keys, b"said again", sequence=2)
    await second.host.request(PutValue(key, newer))
    assert {each["value"] for each in await js.request("get", name=key.hex())} == {newer.hex()}
    assert not cluster.rejected()


async def test_forged_dht_value_is_rejected_by_all_peers(cluster: MixedNetwork, nursery: trio.Nursery) -> None:
    await cluster.settled()
    js, first = cluster.js, cluster.ours[0]
    key = key_of(first.id, b"name")
    forged = first.value(first.keys, b"truth").replace(b"truth", b"false")
    put = partial(js.request, "put", name=key.hex(), value=forged.hex(), forged=True)
    nursery.start_soon(put)  # it gets no response, and its timeout is long
    for one in cluster.ours:
        await until(lambda one=one: one.rejected)  # type: ignore[misc]
        assert not len(one.peer.dht._values)
    assert cluster.rejected() == {"a value that no validator accepts"}

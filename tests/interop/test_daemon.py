"""Stock js-libp2p nodes join two real daemons: their gossip reaches every node, and their DHT values outlive them."""

import tempfile
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any, Final

import pytest
import trio

from consensus.ids import Digest, Millis, Network, NodeId
from node.control.client import ask
from node.network_spec.network_file import Carrier
from node.overlay.feeds.advert import Advert, write_advert
from node.overlay.feeds.entries import LogEntry, LogName, sign_entry
from node.overlay.kademlia.values import NamedValue, key_of, write
from node.overlay.peer import DIRECTORY
from node.overlay.wire import format_peer_id
from node.testbed.devnet import Devnet, DevNode, devnet
from tests.interop.js import JsNode, js_node
from tests.node.net.swarms import keys_of
from tests.system.homes import connected, typed
from tests.system.waiting import awaited

pytestmark = pytest.mark.system

DAY_MS: Final = 86_400_000


async def status(node: DevNode) -> dict[str, Any]:
    return await trio.to_thread.run_sync(ask, node.home.path, "status")


async def until(node: DevNode, holds: Callable[[dict[str, Any]], object]) -> None:
    async def is_met() -> object:
        return holds(await status(node))

    await awaited("expected status", is_met)


@pytest.fixture
async def net() -> AsyncIterator[Devnet]:
    with tempfile.TemporaryDirectory(prefix="dj-") as folder:  # socket paths are limited to 107 bytes
        async with devnet(Path(folder), 2, Carrier.LOOPBACK) as net:
            await connected(net)
            yield net


async def join_network(js: JsNode, first: DevNode, all_of: list[DevNode]) -> None:
    """Dial one daemon from the js node, and wait until its own lookups have connected it to all of them."""
    await js.request("dial", address=(await status(first))["addresses"][0])
    for one in all_of:
        await js.wait_for_event("identify", lambda event, one=one: event["peer"] == one.node.hex())  # type: ignore[misc]
    while await js.request("contacts") < len(all_of):
        await trio.sleep(0.1)


async def test_js_nodes_gossip_and_store_values_through_daemons(net: Devnet) -> None:
    first, second = net.nodes
    network = Network(bytes.fromhex((await status(first))["network_id"]))
    expiry = Millis(time.time_ns() // 1_000_000 + DAY_MS)
    keys = keys_of(77)
    name = key_of(NodeId(keys.public), b"name")
    async with js_node(keys, network, DIRECTORY) as one, js_node(keys_of(78), network, DIRECTORY) as other:
        await join_network(one, first, net.nodes)
        await join_network(other, second, net.nodes)

        advert = write_advert(Advert((), 0, "js-libp2p"))
        entry = LogEntry(one.id, LogName.DIRECTORY, 1, 0, 0, 0, 0, Digest(bytes(32)), expiry, advert)
        signed = sign_entry(entry, keys, network).hex()
        while not await one.request("subscribers", topic=DIRECTORY):
            await trio.sleep(0.1)
        await one.request("publish", topic=DIRECTORY, data=signed)
        for daemon in net.nodes:
            await until(daemon, lambda status: status["directory"] == 3 and one.id.hex() in status["peers"])
        heard = await other.wait_for_event("message", lambda event: event["data"] == signed)
        assert (heard["type"], heard["from"]) == ("signed", one.id.hex())

        listed = await typed(second.home.path, "network", "peers", format_peer_id(other.id))
        assert [(row["node"], row["stranger"]) for row in listed["peers"]] == [(other.id.hex(), True)]
        assert other.id.hex() not in (await status(second))["peers"]

        value = write(keys, network, NamedValue(one.id, b"name", 1, expiry, b"left here")).hex()
        put = await one.request("put", name=name.hex(), value=value)
        assert {node.node.hex() for node in net.nodes} <= set(put["kept"])
    async with js_node(keys_of(79), network) as late:  # both js nodes have exited, so only the daemons have the value
        await join_network(late, second, net.nodes)
        reply = await late.request("get", name=name.hex())
        assert {each["value"] for each in reply} == {value}
        assert {each["from"] for each in reply} <= {node.node.hex() for node in net.nodes}

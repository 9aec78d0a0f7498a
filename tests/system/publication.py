"""Waits for the onion services of a node to be published and to respond."""

import trio

from node.tor.interface import SystemTor
from node.tor.onion import parse_onion
from node.tor.supervisor import open_tor
from tests.node.tor.conftest import PrivateTor
from tests.system.homes import typed
from tests.system.waiting import awaited, within


async def published(owner):
    async def is_published():
        await trio.sleep(1)
        return (await typed(owner, "access"))["published"]

    await awaited("published address", is_published)


async def check_onion_responds(net: PrivateTor, address: str) -> None:
    """Dial a node's onion address through an unrelated tor, and assert that it starts the libp2p handshake."""
    onion, port = address.removeprefix("/onion3/").split(":")
    async with open_tor(SystemTor(net.controls[2], net.socks[2], private=True)) as tor:
        with within(lambda: f"{address} does not begin to speak"):
            async with await tor.dial(parse_onion(onion), int(port), "stranger") as stream:
                await stream.send_all(b"\x13/multistream/1.0.0\n")
                assert bytes(await stream.receive_some(20)) == b"\x13/multistream/1.0.0\n"

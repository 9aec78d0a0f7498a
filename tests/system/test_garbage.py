"""Untrusted peers send garbage to a running daemon on every protocol that it advertises."""

from contextlib import AsyncExitStack
from pathlib import Path
from random import Random
from typing import Any, Final

import pytest
import trio

from consensus.ids import NodeId
from node.control.client import ask
from node.libp2p.channels import EXCHANGE_PROTOCOLS, FRAME_PROTOCOLS
from node.libp2p.framing import Frames, prefix_length
from node.libp2p.identify import _IDENTIFY
from node.libp2p.swarm import IDENTIFY, PING
from node.net.multiaddrs import encode_multiaddr
from node.net.transfer import PROTOCOL
from node.network_spec.network_file import Carrier
from node.testbed.devnet import DevNode, devnet
from tests.node.libp2p.attacker import Attacker
from tests.node.libp2p.yamux_frames import ACK, FIN, SYN, WINDOW, frame
from tests.node.libp2p.yamux_frames import PING as YAMUX_PING
from tests.node.net.swarms import keys_of
from tests.system.homes import connected

pytestmark = [pytest.mark.system, pytest.mark.real_start]

_RNG: Final = Random(5)
GROWTH_KB_MAX: Final = 64 * 1024


def nested(head: bytes, depth: int) -> bytes:
    """Return a protobuf message nested `depth` times in the field with the tag `head`."""
    body = b""
    for _ in range(depth):
        body = head + prefix_length(body)
    return body


GARBAGE: Final = {
    "noise": _RNG.randbytes(50_000),
    "frames of noise": b"".join(prefix_length(_RNG.randbytes(size)) for size in range(1, 300)),
    "empty frames": prefix_length(b"") * 5_000,
    "zeros": bytes(60_000),
    "a length without end": b"\xff" * 40,
    "a frame cut off": prefix_length(bytes(5_000))[:100],
    "arrays in arrays": prefix_length(b"\x81" * 5_000),
    "maps in maps": prefix_length(b"\xa1\x61v" * 5_000),
    "messages in messages": b"".join(prefix_length(nested(bytes([head]), 90)) for head in range(0x0A, 0x7B, 8)),
    "another protocol": b"GET / HTTP/1.1\r\nHost: example.org\r\n\r\n",
}


class UntrustedPeers:
    """Opens connections to one daemon, each with a new identity."""

    def __init__(self, node: NodeId, port: int) -> None:
        self._node, self._port = node, port
        self._number = 100

    async def one(self) -> Attacker:
        self._number += 1
        stream = await trio.open_tcp_stream("127.0.0.1", self._port)
        return await Attacker.reaching(stream, self._node, keys_of(self._number))


async def status(node: DevNode) -> dict[str, Any]:
    assert node.running.process.poll() is None, (node.home.path / "log").read_text()[-2000:]
    return await trio.to_thread.run_sync(ask, node.home.path, "status")


def memory_kb(node: DevNode) -> int:
    lines = Path(f"/proc/{node.running.pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("VmRSS"))


async def advertised_protocols(strangers: UntrustedPeers) -> list[str]:
    """Return the protocols that the daemon advertises through identify."""
    one = await strangers.one()
    await one.open(1, IDENTIFY)
    await one.receives(frame(WINDOW, FIN, 1, 0))
    await one.raw.aclose()
    answer = Frames(1 << 16)
    answer.feed(one.said.partition(prefix_length(IDENTIFY.encode() + b"\n"))[2])
    response = answer.pop()
    assert response is not None
    return [name.decode() for name in _IDENTIFY.FromString(response).protocols]


async def test_daemon_survives_garbage_on_every_advertised_protocol(folder: Path) -> None:
    async with devnet(folder, 2, Carrier.LOOPBACK) as net, AsyncExitStack() as until:
        await connected(net)
        victim, friend = net.nodes
        address = (await status(victim))["addresses"][0]
        strangers = UntrustedPeers(victim.node, int.from_bytes(encode_multiaddr(address)[-2:], "big"))
        protocols = await advertised_protocols(strangers)
        assert {*FRAME_PROTOCOLS, *EXCHANGE_PROTOCOLS, PING, IDENTIFY, PROTOCOL} <= set(protocols), (
            "what is served is what is named"
        )
        before = memory_kb(victim)

        silent = await strangers.one()  # opens a stream for each protocol and sends nothing
        until.push_async_callback(silent.raw.aclose)
        for index, protocol in enumerate(protocols):
            await silent.open(2 * index + 1, protocol)

        for protocol in protocols:
            for garbage in GARBAGE.values():
                one = await strangers.one()
                await one.open(1, protocol, garbage)
                await one.send(frame(WINDOW, FIN, 1, 0), frame(YAMUX_PING, SYN, 0, 7))
                await one.hears(frame(YAMUX_PING, ACK, 0, 7))  # or is disconnected
                await one.raw.aclose()
            response = await status(victim)
            assert friend.node.hex() in response["peers"], protocol

        assert await advertised_protocols(strangers) == protocols
        assert memory_kb(victim) - before < GROWTH_KB_MAX
        assert "Traceback" not in (victim.home.path / "log").read_text()

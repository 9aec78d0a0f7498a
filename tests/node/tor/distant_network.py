"""A private Tor network with the public network's parameters, and with distances between its machines.

Every tor reaches the relays through one proxy, with its machine's address as the user name. The proxy connects from
that address, which tor itself does not do on loopback, and delays each byte by the distance between the two machines.
The map is an assumption, not a measurement, and has no stalls or bandwidth limits.
"""

import base64
import math
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from random import Random
from typing import Final

import trio

from node.net.nursery import bare_nursery
from node.testbed.tor_network import OR_PORT, PUBLIC, TorNetwork, tor_network

EUROPE, US_EAST, US_WEST, ASIA = (0, 0), (-45, 0), (-78, 5), (60, 75)
"""Points on a map whose distances are one-way delays in milliseconds."""
REGIONS: Final = {2: US_EAST, 3: US_WEST, 4: ASIA}
"""The machines outside Europe, by the last byte of their address: three of the eight relays."""
SPREAD_MS: Final = 9
QUEUE_MS: Final = 4
IN_FLIGHT_READS: Final = 256
CONNECT: Final = re.compile(rf"CONNECT (127\.[\d.]+):{OR_PORT} .*Basic (\S+)", re.DOTALL)


def delay_s(seed: int, *addresses: str) -> float:
    """Return the one-way delay between two machines."""
    points = []
    for address in addresses:
        host = int(address.rpartition(".")[2])
        draw = Random(f"{seed} {host}")
        points.append([draw.gauss(centre, SPREAD_MS) for centre in REGIONS.get(host, EUROPE)])
    return (math.dist(*points) + QUEUE_MS) / 1000


class DistantNetwork:
    """A running network."""

    def __init__(self, net: TorNetwork, proxy_torrc: str) -> None:
        self.net = net
        self._proxy_torrc = proxy_torrc
        self._hosts = iter(range(200, 255))

    @property
    def torrc(self) -> str:
        """The torrc of one more machine. Each has its own address and position."""
        address = f"{self.net.authority.address.rpartition('.')[0]}.{next(self._hosts)}"
        return self.net.torrc + self._proxy_torrc.format(address=address)


@asynccontextmanager
async def distant_network(folder: Path, seed: int) -> AsyncIterator[DistantNetwork]:
    """Run the network. The seed fixes the map, but not tor's choice of relays."""
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    proxy_torrc = f"HTTPSProxy 127.0.0.1:{listener.socket.getsockname()[1]}\nHTTPSProxyAuthenticator {{address}}:\n"
    async with bare_nursery() as nursery:
        await nursery.start(trio.serve_listeners, partial(_serve, seed), [listener])
        async with tor_network(folder, lead_s=15, profile=replace(PUBLIC, node_torrc=proxy_torrc)) as net:
            yield DistantNetwork(net, proxy_torrc)
        nursery.cancel_scope.cancel()


async def _serve(seed: int, near: trio.SocketStream) -> None:
    with suppress(OSError, trio.BrokenResourceError), trio.socket.socket() as outgoing:
        head = b""
        while not head.endswith(b"\r\n\r\n"):
            if not (more := await near.receive_some()):
                return
            head += more
        request = CONNECT.match(head.decode())
        assert request, f"not a request for a relay of the private network: {head!r}"
        target, source = request[1], base64.b64decode(request[2]).decode().removesuffix(":")
        one_way_s = delay_s(seed, source, target)
        await outgoing.bind((source, 0))
        await outgoing.connect((target, OR_PORT))
        await trio.sleep(2 * one_way_s)  # TCP's handshake
        await near.send_all(b"HTTP/1.0 200 OK\r\n\r\n")
        far = trio.SocketStream(outgoing)
        async with bare_nursery() as nursery:
            nursery.start_soon(_carry, near, far, one_way_s)
            nursery.start_soon(_carry, far, near, one_way_s)


async def _carry(source: trio.SocketStream, sink: trio.SocketStream, one_way_s: float) -> None:
    send, receive = trio.open_memory_channel[tuple[float, bytes]](IN_FLIGHT_READS)

    async def read() -> None:
        with send:
            async for data in source:
                await send.send((trio.current_time() + one_way_s, bytes(data)))

    async with bare_nursery() as nursery:
        nursery.start_soon(read)
        async for due, data in receive:
            await trio.sleep_until(due)
            await sink.send_all(data)
    await sink.send_eof()

"""A private Tor network with the public network's parameters, and with distances, rates and stalls.

distance_proxy.py has the map and the rates. They are assumptions, not measurements.
"""

import socket
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import trio

from node.testbed.tor_network import PUBLIC, TorNetwork, tor_network
from pipeline.child import child


class DistantNetwork:
    """A running network."""

    def __init__(self, net: TorNetwork, proxy_torrc: str, proxy: trio.SocketStream) -> None:
        self.net = net
        self._proxy_torrc = proxy_torrc
        self._proxy = proxy
        self._sending = trio.Lock()
        self._hosts = iter(range(200, 255))

    @property
    def torrc(self) -> str:
        """The torrc of one more machine. Each has its own address and position."""
        address = f"{self.net.authority.address.rpartition('.')[0]}.{next(self._hosts)}"
        return self.net.torrc + self._proxy_torrc.format(address=address)

    async def stall(self, address: str, seconds: float) -> None:
        """Hold back everything that a machine sends and receives."""
        async with self._sending:
            await self._proxy.send_all(f"{address} {seconds}\n".encode())


@asynccontextmanager
async def distant_network(
    folder: Path, seed: int, relays: int = PUBLIC.relays, node_torrc: str = ""
) -> AsyncIterator[DistantNetwork]:
    """Run the network, with more lines for its own tors. The seed fixes the map, but not tor's choice of relays."""
    ours, theirs = socket.socketpair()
    command = [sys.executable, "-P", str(Path(__file__).with_name("distance_proxy.py")), str(seed)]
    async with (
        trio.SocketStream(trio.socket.from_stdlib_socket(ours)) as proxy,
        child([*command, str(theirs.fileno())], stderr=2, pass_fds=[theirs.fileno()]),
    ):
        theirs.close()
        torrc = f"HTTPSProxy 127.0.0.1:{int(await proxy.receive_some())}\nHTTPSProxyAuthenticator {{address}}:\n"
        profile = replace(PUBLIC, relays=relays, node_torrc=torrc + node_torrc)
        async with tor_network(folder, lead_s=max(15, relays), profile=profile) as net:
            yield DistantNetwork(net, torrc, proxy)

"""The wires of a distant Tor network: `python distance_proxy.py SEED FD`.

Every tor reaches the relays through this proxy, with its machine's address as the user name. The proxy connects from
that address, which tor itself does not do on loopback, and delays each byte by the distance between the two machines.

FD is a connected socket. The proxy writes its port to it, and then reads lines of the form `ADDRESS SECONDS`: that
machine receives and sends nothing for that long.

It is a process of its own, so that no other work delays it. A cell passes it seven times, so it uses asyncio's
callbacks, which cost a fraction of trio's tasks.
"""

import asyncio
import base64
import math
import re
import socket
import sys
from collections import defaultdict, deque
from contextlib import suppress
from dataclasses import dataclass
from random import Random
from typing import Final

EUROPE, US_EAST, US_WEST, ASIA = (0, 0), (-45, 0), (-78, 5), (60, 75)
"""Points on a map whose distances are one-way delays in milliseconds."""
REGIONS: Final = {2: US_EAST, 3: US_WEST, 4: ASIA, 10: US_EAST, 11: US_EAST, 12: US_WEST}
"""The machines outside Europe, by the last byte of their address: three of 8 relays, or six of 20."""
CLIENTS: Final = range(100, 200)
PLACES: Final = 10
"""The last bytes of the network's own clients. Those whose numbers are PLACES apart have the same position."""
SPREAD_MS: Final = 9
QUEUE_MS: Final = 4
MBIT: Final = 20
"""The rate of each machine: what a busy relay has to spare."""
BUFFER_BYTES: Final = 256 << 10
"""What one connection holds in each direction before its sender is blocked."""
CONNECT: Final = re.compile(r"CONNECT (127\.[\d.]+):(\d+) .*Basic (\S+)", re.DOTALL)


def delay_s(seed: int, *addresses: str) -> float:
    """Return the one-way delay between two machines."""
    points = []
    for address in addresses:
        host = int(address.rpartition(".")[2])
        host = CLIENTS[host % PLACES] if host in CLIENTS else host
        draw = Random(f"{seed} {host}")
        points.append([draw.gauss(centre, SPREAD_MS) for centre in REGIONS.get(host, EUROPE)])
    return (math.dist(*points) + QUEUE_MS) / 1000


@dataclass
class _Machine:
    """A machine's rate in bytes per second, and the times until which it is busy or stalled."""

    rate: float = MBIT * 125_000
    sending_until: float = 0.0
    receiving_until: float = 0.0
    stalled_until: float = 0.0


class _End(asyncio.Protocol):
    """One end of a wire. What it receives is written to the other end when it is due."""

    def __init__(self) -> None:
        self._queue = deque[tuple[float, bytes]]()
        self._queued = 0
        self._loop = asyncio.get_running_loop()

    def join(self, other: "_End", source: _Machine, target: _Machine, one_way_s: float) -> None:
        self._other, self._source, self._target, self._one_way_s = other, source, target, one_way_s

    def connection_made(self, transport: asyncio.Transport) -> None:
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        source, target, now = self._source, self._target, self._loop.time()
        source.sending_until = max(now, source.sending_until) + len(data) / source.rate
        target.receiving_until = max(now, target.receiving_until) + len(data) / target.rate
        due = max(source.sending_until, target.receiving_until) + self._one_way_s
        if not self._queue:
            self._loop.call_at(due, self._deliver)
        self._queue.append((due, data))
        self._queued += len(data)
        if self._queued > BUFFER_BYTES:
            self.transport.pause_reading()

    def connection_lost(self, _error: Exception | None) -> None:
        if hasattr(self, "_other"):
            self.data_received(b"")

    def _deliver(self) -> None:
        while self._queue:
            due = max(self._queue[0][0], self._source.stalled_until, self._target.stalled_until)
            if due > self._loop.time():
                self._loop.call_at(due, self._deliver)
                break
            data = self._queue.popleft()[1]
            self._queued -= len(data)
            if not data:
                self._other.transport.close()
            elif not self._other.transport.is_closing():
                self._other.transport.write(data)
        if self._queued <= BUFFER_BYTES:
            self.transport.resume_reading()


async def _serve(seed: int, commands: socket.socket) -> None:
    loop, machines = asyncio.get_running_loop(), defaultdict[str, _Machine](_Machine)
    kept = set[asyncio.StreamWriter]()  # a writer closes its transport when it is collected

    async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError, asyncio.IncompleteReadError):
            head = (await reader.readuntil(b"\r\n\r\n")).decode()
            request = CONNECT.match(head)
            assert request, f"not a request for a relay of the private network: {head!r}"
            target, source = request[1], base64.b64decode(request[3]).decode().removesuffix(":")
            one_way_s = delay_s(seed, source, target)
            await asyncio.sleep(2 * one_way_s)  # TCP's handshake
            near, far = _End(), _End()
            near.connection_made(writer.transport)
            near.join(far, machines[source], machines[target], one_way_s)
            far.join(near, machines[target], machines[source], one_way_s)
            await loop.create_connection(lambda: far, target, int(request[2]), local_addr=(source, 0))
            writer.write(b"HTTP/1.0 200 OK\r\n\r\n")
            writer.transport.set_protocol(near)
            kept.add(writer)
            return
        writer.close()

    server = await asyncio.start_server(connect, "127.0.0.1", 0, backlog=1024)
    reader, writer = await asyncio.open_connection(sock=commands)
    writer.write(b"%d\n" % server.sockets[0].getsockname()[1])
    async for line in reader:
        address, seconds = line.decode().split()
        machines[address].stalled_until = loop.time() + float(seconds)


if __name__ == "__main__":
    asyncio.run(_serve(int(sys.argv[1]), socket.socket(fileno=int(sys.argv[2]))))

"""Network partitions between the daemons of a devnet over loopback.

Run as a program, this module starts the ordinary daemon on a transport that follows a timetable of cuts. Only a devnet
starts it, so `lucid-node run` has no setting or option that could cut a node off.

A cut behaves as in the simulator (netsim.engine.links). A connection that crosses it falls silent in that direction
permanently, until a keepalive timeout closes it, and a dial in either direction times out. The dialler enforces both
directions, because only it knows its peer before the handshake.
"""

import json
import math
import runpy
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple
from unittest.mock import patch

import trio

from consensus.ids import NodeId
from node.net.loopback import Loopback
from node.net.swarm import PeerUnreachableError
from node.transport.setup import PRIVATE
from pipeline import durable
from pipeline.clock import wall_ms
from pipeline.programs import enter


class PlannedCut(NamedTuple):
    """A time during which nothing passes from some nodes to others. Times count from the start of slot 0."""

    sources: Sequence[int]
    targets: Sequence[int]
    at_ms: int
    until_ms: int


def write_timetable(file: Path, nodes: Sequence[NodeId], began: int, cuts: Sequence[PlannedCut]) -> None:
    """Write the cuts for the daemons. `began` is the start of slot 0 in Unix ms."""
    durable.replace(file, json.dumps({"nodes": [node.hex() for node in nodes], "began": began, "cuts": cuts}).encode())


class CutLoopback(Loopback):
    """The loopback transport of node `number`, under the cuts in a timetable."""

    def __init__(self, file: Path, number: int, port: int = 0) -> None:
        super().__init__(port)
        timetable = json.loads(file.read_bytes())
        self._number = number
        self._numbers = {bytes.fromhex(node): index for index, node in enumerate(timetable["nodes"])}
        self._began: int = timetable["began"]
        self._cuts = [PlannedCut(*cut) for cut in timetable["cuts"]]

    async def dial(self, address: bytes, isolation: bytes) -> trio.abc.Stream:
        """Connect to the peer whose ID is `isolation`. Raises PeerUnreachableError."""
        peer = self._numbers.get(isolation, -1)
        sends_until, receives_until = self._next_cut(self._number, peer), self._next_cut(peer, self._number)
        if min(sends_until, receives_until) <= wall_ms():
            await trio.sleep(PRIVATE.dial_s)
            raise PeerUnreachableError("the devnet has cut the connection")
        return _CutStream(await super().dial(address, isolation), sends_until, receives_until)

    def _next_cut(self, source: int, target: int) -> float:
        """Return the start of the current or next cut in one direction, in Unix ms."""
        now_ms = wall_ms() - self._began
        crossing = (cut for cut in self._cuts if source in cut.sources and target in cut.targets)
        return self._began + min((cut.at_ms for cut in crossing if cut.until_ms > now_ms), default=math.inf)


class _CutStream(trio.abc.Stream):
    """A stream that discards the data of each direction from a given time on."""

    def __init__(self, stream: trio.abc.Stream, sends_until: float, receives_until: float) -> None:
        self._stream = stream
        self._sends_until = sends_until
        self._receives_until = receives_until

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        await self._stream.send_all(data if wall_ms() < self._sends_until else b"")

    async def wait_send_all_might_not_block(self) -> None:
        await self._stream.wait_send_all_might_not_block()

    async def receive_some(self, max_bytes: int | None = None) -> bytes | bytearray:
        while True:
            data = await self._stream.receive_some(max_bytes)
            if not data or wall_ms() < self._receives_until:
                return data

    async def aclose(self) -> None:
        await self._stream.aclose()


def main(timetable: str, home: str) -> None:
    """Run the daemon of a devnet's data directory, whose name is the node's number."""
    sys.argv[1:] = ["run", "--home", home]
    with patch("node.transport.setup.Loopback", partial(CutLoopback, Path(timetable), int(Path(home).name))):
        runpy.run_module("node", run_name="__main__")


if __name__ == "__main__":
    enter(main, *sys.argv[1:])

"""Benchmark of a replica transfer between two processes on loopback, with node/net/transfer over Noise and yamux.

`memory` transfers from memory to memory. `disk` reads and writes replica files in worker threads, as the daemon does,
but without the final check and sync. `plain TCP` sends the same bytes between trio tasks of two processes, as a
baseline. The last column is the throughput to expect on an otherwise idle machine. `slow link` has the latency and
bandwidth of a Tor circuit.
"""

import os
import random
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import trio

from consensus.ids import Digest, NodeId
from consensus.signing import KeyPair
from node.libp2p.swarm import Libp2pSwarm
from node.net.loopback import HOST, Loopback
from node.net.swarm import PeerStream
from node.net.transfer import PROTOCOL, Readable, Replica, fetch, serve
from node.store.chunks.replicas import ReplicaFiles
from tests.bench.measure import spread, table
from tests.bench.netlatency import Latency

BYTES: Final = 16 << 20
"""The maximum chunk size. Each measurement fetches several chunks in sequence."""
SMALLEST: Final = {"replicas": 1, "far_replicas": 1}
HOLDER, ASKER = (KeyPair.from_seed(bytes([number]) * 32) for number in (1, 2))
MEMORY, DISK, PLAIN = "memory", "disk", "plain TCP"
CHUNKS: Final = {MEMORY: Digest(bytes(32)), DISK: Digest(bytes([1]) * 32)}
FAR_S, FAR_RATE = 0.6, 2.4 * (1 << 20)
"""The slow link's round-trip time and bytes per second."""
NAME: Final = Digest(bytes([2]) * 32)


async def _serve_replica(folder: Path) -> None:
    """Print the ports of both services, and serve the replica until killed."""
    replica = os.urandom(BYTES)
    files = ReplicaFiles(folder)
    files.append(NAME, 0, replica)
    (part,) = folder.rglob("*.part")
    part.rename(part.with_suffix(".replica"))

    async def from_memory(offset: int, most: int) -> bytes:
        await trio.lowlevel.checkpoint()
        return replica[offset : offset + most]

    async def from_disk(offset: int, most: int) -> bytes:
        return await trio.to_thread.run_sync(files.read, NAME, offset, most)

    async def handle(stream: PeerStream) -> None:
        await serve(
            stream, lambda _peer, chunk, _root: Readable(BYTES, from_memory if chunk == CHUNKS[MEMORY] else from_disk)
        )

    async def plain(stream: trio.SocketStream) -> None:
        async with stream:
            for at in range(0, BYTES, 1 << 16):
                await stream.send_all(replica[at : at + (1 << 16)])

    swarm = Libp2pSwarm(HOLDER, Loopback(), lambda _node: (), random.Random(1))
    swarm.serve_streams(PROTOCOL, handle, 8)
    async with trio.open_nursery() as nursery:
        (address,) = await nursery.start(swarm.run, lambda _event: None)
        (listener,) = await nursery.start(
            lambda task_status: trio.serve_tcp(plain, 0, host=HOST, task_status=task_status)
        )
        sys.stdout.write(f"{address.hex()} {listener.socket.getsockname()[1]}\n")
        sys.stdout.flush()


@contextmanager
def _holder(folder: Path) -> Iterator[tuple[bytes, int, int]]:
    """Run a storage node, and yield its address, its plain TCP port and its PID."""
    command = [
        "setpriv",
        "--pdeathsig",
        "KILL",
        "--",
        sys.executable,
        "-P",
        "-m",
        "tests.bench.nettransfer",
        str(folder),
    ]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            address, port = process.stdout.readline().split()
            yield bytes.fromhex(address), int(port), process.pid
        finally:
            process.kill()


def _cpu(pid: int) -> tuple[float, float]:
    """Return the CPU seconds of the storage node and of this process."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    own = resource.getrusage(resource.RUSAGE_SELF)
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK"), own.ru_utime + own.ru_stime


async def _measure(folder: Path, rounds: int, replicas: int) -> dict[str, list[tuple[float, ...]]]:
    samples: dict[str, list[tuple[float, ...]]] = {MEMORY: [], DISK: [], PLAIN: []}
    with _holder(folder / "holder") as (address, port, pid):
        async with trio.open_nursery() as nursery:
            swarm = Libp2pSwarm(ASKER, Loopback(), lambda _node: (address,), random.Random(2))
            await nursery.start(swarm.run, lambda _event: None)
            files = ReplicaFiles(folder / "asker")

            async def keep(_at: int, data: bytes) -> None:
                kept.append(data)
                await trio.lowlevel.checkpoint()

            async def write(at: int, data: bytes) -> None:
                await trio.to_thread.run_sync(files.append, NAME, at, data)

            async def over_swarm(kind: str, put: Callable[[int, bytes], Awaitable[None]]) -> None:
                what = Replica(CHUNKS[kind], NAME, BYTES)
                await fetch(swarm, NodeId(HOLDER.public), what, 0, put)

            async def plain() -> None:
                async with await trio.open_tcp_stream(HOST, port) as stream:
                    async for data in stream:
                        kept.append(bytes(data))

            kept: list[bytes] = []
            ways = {MEMORY: lambda: over_swarm(MEMORY, keep), DISK: lambda: over_swarm(DISK, write), PLAIN: plain}
            for number in range(rounds + 1):  # the first round is a warm-up
                for name in random.sample(sorted(ways), len(ways)):
                    cpu, began = _cpu(pid), time.perf_counter()
                    for _ in range(replicas):
                        kept.clear()
                        await ways[name]()
                        came = files.partial_size(NAME) if name == DISK else sum(map(len, kept))
                        if came != BYTES:
                            raise RuntimeError(f"received {came} bytes instead of {BYTES}")
                    wall = time.perf_counter() - began
                    gigabytes = replicas * BYTES / 1e9
                    spent = [(after - before) / gigabytes for before, after in zip(cpu, _cpu(pid), strict=True)]
                    if number:
                        samples[name].append((1000 * gigabytes / wall, *spent, 1000 / max(spent)))
            nursery.cancel_scope.cancel()
    return samples


async def _fetch_over_slow_link(folder: Path, far_replicas: int) -> float:
    """Return the seconds needed to fetch the replicas over the slow link, one at a time."""
    with _holder(folder) as (address, _port, _pid):
        async with trio.open_nursery() as nursery:
            line = Latency(Loopback(), FAR_S, lambda: nursery, FAR_RATE)
            swarm = Libp2pSwarm(ASKER, line, lambda _node: (address,), random.Random(3))
            await nursery.start(swarm.run, lambda _event: None)
            came = 0

            async def count(_at: int, data: bytes) -> None:
                nonlocal came
                came += len(data)
                await trio.lowlevel.checkpoint()

            began = trio.current_time()
            for _ in range(far_replicas):
                await fetch(swarm, NodeId(HOLDER.public), Replica(CHUNKS[MEMORY], NAME, BYTES), 0, count)
            took = trio.current_time() - began
            nursery.cancel_scope.cancel()
    if came != far_replicas * BYTES:
        raise RuntimeError(f"received {came} bytes instead of {far_replicas * BYTES}")
    return took


def main(folder: Path, rounds: int, *, replicas: int = 8, far_replicas: int = 4) -> None:
    """Run the benchmark and print its table."""
    with tempfile.TemporaryDirectory(dir=folder) as directory:
        samples = trio.run(_measure, Path(directory), rounds, replicas)
        far = [
            trio.run(_fetch_over_slow_link, Path(directory) / f"far-{number}", far_replicas) for number in range(rounds)
        ]
    print(f"  {replicas} × {BYTES >> 20} MiB per round, {rounds} rounds; median [lowest … highest]")
    rows = [(name, *(spread(one, "{:.1f}") for one in zip(*seen, strict=True))) for name, seen in samples.items()]
    table([("", "MB/s", "CPU-s/GB, sender", "CPU-s/GB, receiver", "MB per CPU-s, busier side"), *rows])
    ideal = far_replicas * BYTES / FAR_RATE
    print(
        f"  slow link: {far_replicas * BYTES >> 20} MiB at 600 ms and 2.4 MiB/s in {spread(far, '{:.1f}')} s; "
        f"the link alone needs {ideal:.1f} s"
    )


if __name__ == "__main__":
    trio.run(_serve_replica, Path(sys.argv[1]))

"""Benchmark of an idle daemon's CPU and memory use, and of the response time of commands.

It runs 21 daemons (`lucid-node run`) on loopback with mainnet's timing, and the first has the other twenty as peers.
Once they are connected it waits for a minute, measures CPU time for 150 s, and then reads the memory use.
"""

import os
import statistics
import sys
import tempfile
from pathlib import Path
from typing import Final

import trio

from node.network_spec.network_file import TIMINGS, Carrier, Mode
from node.testbed.devnet import Devnet, devnet
from tests.bench.measure import cpu_of, run, spread, table

JOIN_S: Final = 600
COMMANDS: Final = (("--help",), ("status",), ("sessions",))
SMALLEST: Final = {"nodes": 2, "quiet_s": 0, "watched_s": 2, "starts": 1}


async def _idle(
    folder: Path, nodes: int, quiet_s: int, watched_s: int, starts: int
) -> tuple[list[tuple[int, float, float]], dict[str, list[tuple[float, float]]]]:
    """Return each daemon's peer count, % of a core and MB, and each command's wall and CPU seconds."""
    async with devnet(folder, nodes, Carrier.LOOPBACK, TIMINGS[Mode.MAINNET]) as net:
        with trio.fail_after(JOIN_S):
            while not net.said or len(net.said) < nodes or len(net.said[0]["peers"]) < nodes - 1:
                await trio.sleep(2)
                await net.refresh()
        await trio.sleep(quiet_s)
        before, began = [cpu_of(one.running.pid) for one in net.nodes], trio.current_time()
        await trio.sleep(watched_s)
        watched = trio.current_time() - began
        cpu = [100 * (cpu_of(one.running.pid) - at) / watched for one, at in zip(net.nodes, before, strict=True)]
        await net.refresh()
        peers = [len(net.said[one.number]["peers"]) for one in net.nodes]
        memory = [_resident_mb(one.running.pid) for one in net.nodes]
        return list(zip(peers, cpu, memory, strict=True)), await trio.to_thread.run_sync(_starts, net, starts)


def _starts(net: Devnet, starts: int) -> dict[str, list[tuple[float, float]]]:
    samples: dict[str, list[tuple[float, float]]] = {" ".join(words): [] for words in COMMANDS}
    environment = {**os.environ, "LUCID_HOME": str(net.nodes[0].home.path)}
    for number in range(starts + 1):  # the first round is a warm-up
        for words in COMMANDS:
            cost = run(
                [str(Path(sys.executable).parent / "lucid-node"), *words], cwd=net.folder, environment=environment
            )
            if number:
                samples[" ".join(words)].append((cost.wall, cost.cpu))
    return samples


def _resident_mb(pid: int) -> float:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 1e6


def main(folder: Path, _: int, *, nodes: int = 21, quiet_s: int = 60, watched_s: int = 150, starts: int = 10) -> None:
    """Run the benchmark and print its table."""
    with tempfile.TemporaryDirectory(dir=folder) as directory:
        daemons, commands = trio.run(_idle, Path(directory), nodes, quiet_s, watched_s, starts)
    first, rest = daemons[0], daemons[1:]
    table([
        ("daemons", "peers", "% of a core", "MB"),
        ("the first", str(first[0]), f"{first[1]:.2f}", f"{first[2]:.0f}"),
        (
            "the others",
            f"{statistics.median(one[0] for one in rest):.0f}",
            spread([one[1] for one in rest]),
            spread([one[2] for one in rest], "{:.0f}"),
        ),
    ])  # fmt: skip
    rows = [
        (f"lucid-node {words}", *(spread(one) for one in zip(*costs, strict=True))) for words, costs in commands.items()
    ]
    table([(f"{starts} starts", "seconds", "CPU-s"), *rows])

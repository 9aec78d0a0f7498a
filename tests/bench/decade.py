"""Benchmark of a ten-year-old data directory: the idle daemon, receipt renewal, and everyday commands.

It uses the data directory that `./lucid decade` restores, so it takes at least as long and fails if that check fails.
"""

import os
import sys
import tempfile
from pathlib import Path

import trio

from consensus.replicas.deposits import read_receipt
from node.overlay.machine import Channel, Send
from node.overlay.replica_protocol import replica_frames
from tests.bench.measure import cpu_of, run, spread, table
from tests.decade.__main__ import progress
from tests.decade.history import Size
from tests.decade.scenario import FULL, Restored, decade

SETTLING_S = 300
IDLE_S = 3700
"""Longer than an epoch, so that it includes a round of challenges."""
RENEWED = 12_800
WEEK_S = 7 * 86_400
COMMANDS = (("status",), ("sessions", "--last", "20"))
SMALLEST = {"size": Size(sessions=20, chunks_each=2, nodes=5), "settling_s": 0, "idle_s": 10}


def resident_mb(pid: int) -> float:
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmRSS:")[2].split()[0]) / 1000


async def _idle(pid: int, idle_s: int) -> tuple[float, float]:
    """Return the idle daemon's CPU use in % of a core, including its health checks, and its peak resident memory."""
    before, most = cpu_of(pid, children=True), 0.0
    for _ in range(idle_s // 10):
        await trio.sleep(10)
        most = max(most, resident_mb(pid))
    return 100 * (cpu_of(pid, children=True) - before) / idle_s, most


async def _renewal_s(restored: Restored) -> float:
    """Return the owner's CPU seconds per renewed receipt, by making a storage node re-sign them for the current
    epoch.
    """
    holder = restored.holders[0]
    machine, before, count = holder.peer.replicate, cpu_of(restored.pid), 0
    held = [one for one in machine.inventory.held_replicas(RENEWED) if one.size == 64]
    for at in range(0, len(held), replica_frames.ITEMS_MAX):
        custodies = [machine._custodies.peek(one.chunk) for one in held[at : at + replica_frames.ITEMS_MAX]]
        machine._renewals.epoch = read_receipt(custodies[0].signed.packed, holder.network).since // 30 + 1
        receipts = tuple(machine._renewals._receipt(custody, custody.mine)[1] for custody in custodies)
        holder.swarm.post(Send(held[0].owner, Channel.REPLICAS, replica_frames.encode_receipts_notice(receipts)))
        count += len(receipts)
        await trio.sleep(0.5)
    return (cpu_of(restored.pid) - before) / count


def _commands(restored: Restored, rounds: int, state: str) -> list[tuple[str, ...]]:
    program, rows = str(Path(sys.executable).parent / "lucid-node"), []
    for words in COMMANDS:
        # `status` exits with 3 without a daemon.
        line = f"{program} --home {restored.home} {' '.join(words)} || [ $? = 3 ]"
        before = cpu_of(restored.pid) if state == "running" else 0.0
        costs = [run(line, cwd=restored.home, environment=dict(os.environ)).cpu for _ in range(rounds + 1)][1:]
        served = (cpu_of(restored.pid) - before) / (rounds + 1) if state == "running" else 0.0
        rows.append((f"{' '.join(words)}, daemon {state}: CPU-s", f"{spread(costs)}, and {served:.3f} in the daemon"))
    return rows


async def _measure(folder: Path, rounds: int, size: Size, settling_s: int, idle_s: int) -> None:
    async with decade(folder, size, progress()) as restored:
        await trio.sleep(settling_s)
        percent, most = await _idle(restored.pid, idle_s)
        rows = [("", "measured"), ("idle daemon: % of a core", f"{percent:.2f}"), ("idle daemon: MB", f"{most:.0f}")]
        rows += await trio.to_thread.run_sync(_commands, restored, rounds, "running")
        receipts = 3 * size.sessions * (size.chunks_each + 1)
        weekly = 100 * receipts * await _renewal_s(restored) / WEEK_S
        rows.append(("renewed receipts: % of a core over a week", f"{weekly:.2f}"))
        await restored.stop()
        rows += await trio.to_thread.run_sync(_commands, restored, rounds, "stopped")
        table(rows)


def main(folder: Path, rounds: int, *, size: Size = FULL, settling_s: int = SETTLING_S, idle_s: int = IDLE_S) -> None:
    """Run the benchmark and print its table."""
    with tempfile.TemporaryDirectory(dir=folder) as directory:
        trio.run(_measure, Path(directory), rounds, size, settling_s, idle_s)

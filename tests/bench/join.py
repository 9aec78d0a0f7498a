"""Benchmark of joining one chain of minting blocks from a checkpoint and by replay, with real daemons over loopback.

Each figure covers the new node's processes from their start until it has the newest block. The chain has mainnet's
slots and epochs, one voter, and eras of a day, so that minting starts early.

With `--checkpoint-mb`, the chain has only about 500 blocks, and the token has synthetic storage.
Memory is the largest sum of the resident sets of a node's processes, mapped files included, at ten samples a second.
"""

import os
import tempfile
import time
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path

import trio

from node.joining.sync.trusted_block import write_trusted_block
from node.network_spec.network_file import TIMINGS, Mode
from tests.bench.measure import cpu_of, table
from tests.system.old_network import OldNetwork

TIMING = replace(TIMINGS[Mode.MAINNET], era_hours=24)
FIVE_YEARS = 5 * 262_800
PATIENCE_S = 4 * 3600
SETTLING_S = 3
"""The time for the writes that a node defers."""
SMALLEST = {"blocks": 1}


def _cost(pid):
    """Return the CPU seconds and the bytes written by a process and by its running and ended children."""
    process = Path(f"/proc/{pid}")
    costs = [(cpu_of(pid, children=True), int((process / "io").read_text().split("\nwrite_bytes:")[1].split()[0]))]
    for children in process.glob("task/*/children"):
        with suppress(OSError):  # it has just ended
            costs += [_cost(int(child)) for child in children.read_text().split()]
    return tuple(map(sum, zip(*costs, strict=True)))


def _resident_mb(pid):
    """Return the resident memory of a process and of its children."""
    process = Path(f"/proc/{pid}")
    with suppress(OSError):  # it has just ended
        own = int((process / "statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 1e6
        children = [child for file in process.glob("task/*/children") for child in file.read_text().split()]
        return own + sum(map(_resident_mb, children))
    return 0


@asynccontextmanager
async def _sampling(pid):
    """Yield a list that receives a node's memory while the block runs."""
    samples = [_resident_mb(pid)]

    async def sample():
        while True:
            await trio.sleep(0.1)
            samples.append(_resident_mb(pid))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(sample)
        yield samples
        nursery.cancel_scope.cancel()


async def _join(network, number, replay_max, founder):
    home = await network.add(number, f"replay_max = {replay_max}")
    write_trusted_block(home, network.terms.network, replace(founder.final, voters=b""))  # as an invitation does
    began = time.monotonic()
    async with network.daemon(number) as daemon, _sampling(daemon.pid) as memory:
        # Frequent status calls would add to the node's CPU time.
        while (await network.until(number, bool))[-1]["chain"]["height"] < founder.participant.head().height:
            await trio.sleep(2 if replay_max else 10)
        wall_s = time.monotonic() - began
        await trio.sleep(SETTLING_S)
        cpu_s, written = _cost(daemon.pid)
    assert ("checkpoint.installed" in network.log(number)) == bool(replay_max), network.log(number)
    print(f"node {number} had at most {max(memory):.0f} MB of memory, and {memory[-1]:.0f} MB when idle afterwards")
    return cpu_s, written / 1e6, wall_s


async def _measure_synthetic(folder, checkpoint_mb):
    timing = replace(TIMING, era_hours=6)
    network = OldNetwork(folder, patience_s=PATIENCE_S)
    await network.create(17 * timing.hour_slots + timing.hour_slots // 2, timing)  # as many blocks follow as below
    founder = await network.write_chain(0, state_bytes=checkpoint_mb * 10**6)
    print(f"making the chain took {time.process_time():.0f} CPU-s; {founder.minted} blocks mint", flush=True)
    async with network.daemon(0) as server:
        await network.reaches(0, founder)
        before = _cost(server.pid)
        async with _sampling(server.pid) as memory:
            fetched = await _join(network, 1, 100, founder)
        cpu_s, written = (after - first for after, first in zip(_cost(server.pid), before, strict=True))
    size, stored = ((network.path(1) / name).stat().st_size / 1e6 for name in ("sync/offer", "chain/data.mdb"))
    print(f"the server had at most {max(memory):.0f} MB of memory, and {memory[0]:.0f} MB when idle before")
    print(f"the checkpoint has {size:.2f} MB, and the new node's chain database {stored:.0f} MB")
    rows = {"checkpoint": fetched, "its server": (cpu_s, written / 1e6, fetched[2])}
    table([["", "CPU s", "written MB", "wall s"], *([name, *map("{:.1f}".format, row)] for name, row in rows.items())])


async def _measure(folder, blocks):
    epochs = TIMING.era_hours + 1 + -(-blocks // TIMING.hour_slots)
    epochs += (5 - epochs) % 6  # half-way between two checkpoints
    network = OldNetwork(folder)
    await network.create(epochs * TIMING.hour_slots + TIMING.hour_slots // 2, TIMING)
    founder = await network.write_chain(0)
    assert founder.minted >= blocks
    async with network.daemon(0):
        await network.reaches(0, founder)
        fetched = await _join(network, 1, 500, founder)
        size = (network.path(0) / "sync/offer").stat().st_size
        print(f"the checkpoint took {fetched[0]:.1f} CPU-s and {fetched[1]:.1f} MB; replaying", flush=True)
        replayed = await _join(network, 2, 0, founder)
    height = founder.participant.head().height
    print(f"{height:,} blocks, of which {founder.minted:,} mint; the checkpoint has {size / 1e6:.2f} MB")
    ratios = [slow / max(fast, 1e-9) for slow, fast in zip(replayed, fetched, strict=True)]
    rows = {"checkpoint": fetched, "replay": replayed, "replay / checkpoint": ratios}
    table([["", "CPU s", "written MB", "wall s"], *([name, *map("{:.1f}".format, row)] for name, row in rows.items())])
    scale = FIVE_YEARS / founder.minted
    print("five years, in proportion to the minting blocks (which also multiplies the cost of starting):")
    print(f"  replay: {replayed[0] * scale / 3600:.1f} CPU-hours, {replayed[1] * scale / 1000:.0f} GB written")
    print(f"  checkpoint: {size * scale / 1e6:.0f} MB, {fetched[0] * scale / 60:.0f} CPU-minutes")


def main(folder: Path, _rounds: int, *, blocks: int = 20_000, checkpoint_mb: int = 0) -> None:
    """Run the benchmark once."""
    with tempfile.TemporaryDirectory(dir=folder) as name:
        if checkpoint_mb:
            trio.run(_measure_synthetic, Path(name), checkpoint_mb)
        else:
            trio.run(_measure, Path(name), blocks)

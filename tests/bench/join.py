"""Benchmark of joining one chain of minting blocks from a checkpoint and by replay, with real daemons over loopback.

Each figure covers the new node's processes from their start until it has the newest block. The chain has mainnet's
slots and epochs, one voter, and eras of a day, so that minting starts early.
"""

import tempfile
import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import trio

from node.joining.sync.trusted_block import write_trusted_block
from node.network_spec.network_file import TIMINGS, Mode
from tests.bench.measure import cpu_of, table
from tests.system.old_network import OldNetwork

TIMING = replace(TIMINGS[Mode.MAINNET], era_hours=24)
FIVE_YEARS = 5 * 262_800
SMALLEST = {"blocks": 1}


def _cost(pid):
    """Return the CPU seconds and the bytes written by a process and by its running and ended children."""
    process = Path(f"/proc/{pid}")
    costs = [(cpu_of(pid, children=True), int((process / "io").read_text().split("\nwrite_bytes:")[1].split()[0]))]
    for children in process.glob("task/*/children"):
        with suppress(OSError):  # it has just ended
            costs += [_cost(int(child)) for child in children.read_text().split()]
    return tuple(map(sum, zip(*costs, strict=True)))


async def _join(network, number, replay_max, founder):
    home = await network.add(number, f"replay_max = {replay_max}")
    write_trusted_block(home, network.terms.network, replace(founder.final, voters=b""))  # as an invitation does
    began = time.monotonic()
    async with network.daemon(number) as daemon:
        # Frequent status calls would add to the node's CPU time.
        while (await network.until(number, bool))[-1]["chain"]["height"] < founder.participant.head().height:
            await trio.sleep(2 if replay_max else 10)
        cpu_s, written = _cost(daemon.pid)
    assert ("checkpoint.installed" in network.log(number)) == bool(replay_max), network.log(number)
    return cpu_s, written / 1e6, time.monotonic() - began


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


def main(folder: Path, _rounds: int, *, blocks: int = 20_000) -> None:
    """Run the benchmark once."""
    with tempfile.TemporaryDirectory(dir=folder) as name:
        trio.run(_measure, Path(name), blocks)

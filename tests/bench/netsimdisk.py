"""Benchmark of the chain's disk use in real daemons, compared with the estimate of `lucid-netsim what-if`.

Five daemons run on loopback with 4 s slots and mainnet's 30 slots per epoch. They produce blocks and record nothing.
Blocks mint tokens only once their publishers have been granted coins, which happens with the first era. The measurement
starts 20 slots later, and watches one daemon's files for 100 slots.
"""

import tempfile
from pathlib import Path
from typing import Final

import trio

from netsim.blocks import BLOCK_BYTES
from netsim.consensus.scenarios import stage
from netsim.engine.checks import judge
from netsim.engine.faults import Plan
from netsim.scenarios import named, recipe
from node.network_spec.network_file import Carrier, Timing
from node.testbed.devnet import devnet
from tests.bench.measure import table

TIMING: Final = Timing(slot_s=4, hour_slots=30, era_hours=3, month_hours=12, rank_ms=400, vote_ms=2_600, window_days=30)
FROM: Final = TIMING.era_hours * TIMING.hour_slots + 20
A_YEAR: Final = 262_800
"""The number of mainnet slots in a year."""
DATABASES: Final = {"execution state": "chain/data.mdb", "consensus, with payloads": "store/data.mdb"}
SMALLEST: Final = {"nodes": 4, "first_slot": 8, "slots": 4}


def main(folder: Path, rounds: int, *, nodes: int = 5, first_slot: int = FROM, slots: int = 100) -> None:
    """Run the benchmark and print its results."""
    del folder, rounds
    with tempfile.TemporaryDirectory(prefix="bd-") as name:
        kept = trio.run(_measure_growth, Path(name), nodes, first_slot, slots)
    reckoned = BLOCK_BYTES + _consensus(nodes)
    rows = [("bytes per slot", "", "GB in a year of mainnet")]
    for what, size in (*kept.items(), ("together", sum(kept.values())), ("reckoned", reckoned)):
        rows.append((what, f"{size:,.0f}", f"{size * A_YEAR / 1e9:.2f}"))
    table(rows)


async def _measure_growth(folder: Path, nodes: int, first_slot: int, slots: int) -> dict[str, float]:
    """Return the growth of one daemon's databases per slot."""
    async with devnet(folder, nodes, Carrier.LOOPBACK, TIMING) as net:
        home = net.nodes[1].home.path
        await trio.sleep(first_slot * TIMING.slot_s)
        before = _sizes(home)
        await trio.sleep(slots * TIMING.slot_s)
        return {what: (size - before[what]) / slots for what, size in _sizes(home).items()}


def _sizes(home: Path) -> dict[str, int]:
    return {what: 512 * (home / file).stat().st_blocks for what, file in DATABASES.items()}


def _consensus(nodes: int) -> float:
    """Return the simulator's estimate of the consensus bytes that such a node stores per slot."""
    options = {"slot_ms": 1_000 * TIMING.slot_s, "era_hours": TIMING.era_hours, "month_hours": TIMING.month_hours}
    texts = {
        key: str(value) for key, value in (options | {"rank_ms": TIMING.rank_ms, "vote_ms": TIMING.vote_ms}).items()
    }
    what = recipe(named("agree-steady"), nodes, 1, 20, texts, Plan())
    made = stage(what)
    judge(made.world, made.world.now + what.duration_ms, made.checks)
    return float(made.measures.numbers()["disk_bytes_per_hour"] / TIMING.hour_slots)

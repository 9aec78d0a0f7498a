"""Benchmark of what an idle member of a club of three voters sends and stores.

Two clubs run on loopback. One has mainnet's timing. Blocks carry a mint only from the second era, which
is a week away there, so the other club has 3 s slots and short eras, and is measured in its second era and later.
"""

import signal
import subprocess
import sys
import tempfile
from collections import Counter
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Final
from unittest.mock import patch

import lmdb
import trio

from node.chain import pruning
from node.chain.execution.evm import Evm
from node.home.data_directory import Home
from node.network_spec.consensus_rules import chain_law_of
from node.network_spec.membership import load
from node.network_spec.network_file import TIMINGS, Carrier, Mode, Timing
from node.store.chainrows import open_rows
from node.testbed.devnet import create_nodes
from pipeline.child import child
from tests.bench.measure import table

MEMBERS: Final = 3
FAST: Final = Timing(slot_s=3, hour_slots=30, era_hours=3, month_hours=12, rank_ms=250, vote_ms=1_900, window_days=30)
CLUBS: Final = {"mainnet": TIMINGS[Mode.MAINNET], "minting": FAST}
WARM_UP_S: Final = 330
"""Long enough for FAST's first era, and between two mainnet blocks."""
SLOTS_A_YEAR: Final = 262_800
SMALLEST: Final = {"minutes": 1, "warm_up_s": 40, "clubs": {"minting": TIMINGS[Mode.DEVNET]}}


def _counts(folder: Path) -> Counter[str]:
    """Return the bytes that the members have sent and stored so far, and their number of blocks, added up."""
    counts = Counter[str]()
    for number in range(MEMBERS):
        for line in (folder / f"sent{number}").read_text().splitlines():
            name, size = line.split()
            counts["sent: all, as written" if name == "wire" else f"sent: {name} frames, uncompressed"] += int(size)
        for name in ("store", "chain"):
            with lmdb.open(str(folder / str(number) / name), readonly=True) as env, env.begin() as txn:
                stat = env.stat()
                pages = stat["branch_pages"] + stat["leaf_pages"] + stat["overflow_pages"]
                counts[f"{name}: all pages"] += pages * stat["psize"]
                for key, value in txn.cursor():
                    counts[f"{name}: {_table_of(name, key)} rows"] += len(key) + len(value)
                    counts["blocks"] += name == "chain" and key.startswith(b"number")
    return counts


def _table_of(database: str, key: bytes) -> str:
    if database == "store":
        return key.partition(b"\0")[0][1:].decode()
    kinds = ("payload", "receipts", "number", "tx")
    return next((kind for kind in kinds if key.startswith(kind.encode())), "header and state")


def pruned_bytes(home: Home, blocks: int) -> int:
    """Return the pages that the last `blocks` blocks occupy in a stopped node's chain database after pruning."""
    terms = load(home.network)[1]
    sizes = []
    with open_rows(home.chain) as rows, patch.object(pruning, "LEAST_BYTES", 0):
        evm = Evm(rows, chain_law_of(terms))
        height = evm.header(evm.head).block_number
        for first in (height - blocks, height):
            rows.commit([(pruning.SIZE, None)])
            pruner = pruning.ChainPruner(evm, rows)
            pruner.request(first, height, terms.rules_3_era == 0)
            while pruner.pause_s is not None:
                pruner.work()
            sizes.append(rows.size())
    return sizes[0] - sizes[1]


async def _measure(folder: Path, timing: Timing, warm_up_s: int, seconds: int) -> dict[str, float]:
    """Run one club, and return a member's average bytes per block."""
    folder.mkdir()
    create_nodes(folder, MEMBERS, Carrier.LOOPBACK, timing, founders=MEMBERS)
    start = trio.current_time() + warm_up_s
    async with AsyncExitStack() as stack:
        for number in range(MEMBERS):
            home = Home(folder / str(number))
            # Pruning would hide the growth, so it is measured afterwards.
            home.settings.write_text(home.settings.read_text().replace('# keep = "auto"', 'keep = ""'))
            script = Path(__file__).with_name("counted_daemon.py")
            command = [
                sys.executable,
                "-P",
                str(script),
                str(folder / f"sent{number}"),
                "run",
                "--home",
                str(home.path),
            ]
            log = stack.enter_context(home.log.open("ab")).fileno()
            await stack.enter_async_context(
                child(command, stdout=subprocess.DEVNULL, stderr=log, ending=signal.SIGTERM)
            )
        await trio.sleep_until(start)
        before = _counts(folder)
        await trio.sleep_until(start + seconds)
        grown = _counts(folder) - before
    if not (blocks := grown.pop("blocks", 0)):
        raise RuntimeError(f"the {folder.name} club produced no block in {seconds} s: raise --minutes")
    print(f"{folder.name}: {blocks / MEMBERS:.0f} blocks in {seconds // timing.slot_s} slots", flush=True)
    pruned = sum(pruned_bytes(Home(folder / str(number)), blocks // MEMBERS) for number in range(MEMBERS))
    grown["chain: pages after pruning"] = pruned
    grown["total kept"] = pruned + grown["store: all pages"]
    return {name: size / blocks for name, size in grown.items()}


def main(
    folder: Path, _: int, *, minutes: int = 60, warm_up_s: int = WARM_UP_S, clubs: dict[str, Timing] = CLUBS
) -> None:
    """Run the benchmark and print its table."""
    del folder  # the path of a control socket must be short
    results: dict[str, dict[str, float]] = {}

    async def measure_all(root: Path) -> None:
        async def measure(name: str, timing: Timing) -> None:
            results[name] = await _measure(root / name, timing, warm_up_s, 60 * minutes)

        async with trio.open_nursery() as nursery:
            for name, timing in clubs.items():
                nursery.start_soon(measure, name, timing)

    with tempfile.TemporaryDirectory(prefix="bc-") as name:
        trio.run(measure_all, Path(name))
    names = sorted({name for result in results.values() for name, size in result.items() if size >= 1})
    rows = [(name, *(f"{results[club].get(name, 0) * SLOTS_A_YEAR / 1e6:,.0f}" for club in clubs)) for name in names]
    table([("MB per member in 262,800 blocks", *clubs), *rows])

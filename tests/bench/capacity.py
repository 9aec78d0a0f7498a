"""The recorded hours a day that mainnet's blocks carry, beside members who commit and claim every chunk."""

import statistics
import sys
from pathlib import Path
from typing import Final

import trio

from node.chain.outbox import Outbox
from tests.bench.measure import table
from tests.node.chain.crowd import DAY_SLOTS, HOUR_SLOTS, Crowd, UnthinnedOutbox

SMALLEST: Final = {"hours": 200, "blocks": 10}


async def measure(hours: int, blocks: int, outbox_type: type[Outbox]) -> list[str]:
    """Let the load build up for an hour, and return the row for the following blocks."""
    print(f"  building {HOUR_SLOTS + blocks} blocks", file=sys.stderr, flush=True)
    crowd = Crowd(hours, outbox_type=outbox_type)
    await crowd.run(HOUR_SLOTS)
    crowd.counts.clear()
    await crowd.run(blocks)
    counts, delays = crowd.counts, crowd.anchor_delays()
    return [
        f"{counts['recorded slots'] * DAY_SLOTS / HOUR_SLOTS / blocks:,.0f}",
        f"{delays[1] + delays[2]:,} of {delays.total():,}",
        str(max(delays)),
        f"{counts['committed'] / counts['chunks']:.1%}",
        f"{counts['calls'] / blocks:.0f}",
        f"{statistics.mean(header.gas_used for header in crowd.headers[-blocks:]) / 1e6:.1f}",
        str(crowd.headers[-1].base_fee_per_gas),
        str(len(crowd.mempool)),
    ]


def main(_folder: Path, _rounds: int, *, hours: int = 11_000, blocks: int = 3 * HOUR_SLOTS) -> None:
    """Run each kind of member once: the results are counts, which the seed determines."""
    titles = ["hours a day", "anchors within 2 slots", "longest wait", "chunks committed", "calls a block"]
    table(
        [
            ["claims", *titles, "million gas", "base fee", "calls left waiting"],
            ["thinned out", *trio.run(measure, hours, blocks, Outbox)],
            ["all", *trio.run(measure, hours, min(blocks, HOUR_SLOTS // 3), UnthinnedOutbox)],
        ]
    )

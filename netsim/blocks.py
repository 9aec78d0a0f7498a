"""Estimates of what sessions cost on the chain: block space, and disk space on every node.

No simulation executes payloads, so these values are calculated for sessions of an hour. The chunks come from the
recorder's bounds, the calls from node.chain.block_space, and their gas from contracts/gas.json. Tests compare them
with the engine (tests/netsim/test_blocks.py) and with real daemons (tests/system/test_forecast_commands.py).
"""

import json
from collections.abc import Mapping
from functools import cache
from importlib.resources import files
from math import ceil
from typing import Final

from consensus.ids import MB
from consensus.members.report import REPORT_BYTES_MAX
from node.chain.block_space import HEAD_SLOTS, SUSTAINED_GAS, commitment_interval
from node.chain.contract_calls import CLOSE_GAS, HEAD_GAS, OPEN_GAS
from pipeline.sealing.chunk import Bounds

BLOCK_BYTES: Final = 20_000
"""The stored size of a block that only mints a reward, on a node that keeps past account states."""
CALL_BYTES: Final = 3_600
"""The mean number of bytes that one session call adds there."""
KEPT_BLOCK_BYTES: Final = 3_700
KEPT_CALL_BYTES: Final = 1_000
"""The same with the default settings, which delete past states and compress blocks."""
PAYLOAD_BYTES: Final = 360
"""The size of one call on the wire."""
SESSION_S: Final = 3_600
_NEW_SLOT_GAS: Final = 17_100
"""What the EVM charges more for a session's first commitment, which creates its counter (EIP-2200)."""
_COMMIT: Final = "LucidChunkStore.commit, 1 chunk"
_HOLD: Final = "LucidChunkStore.hold, 256 chunks"
_PROBE: Final = "LucidChunkStore.probe"
_ANCHOR_LIMITS: Final = {"LucidAnchors.open": OPEN_GAS, "LucidAnchors.head": HEAD_GAS, "LucidAnchors.close": CLOSE_GAS}


def chunks_of(session_mb: int) -> int:
    """Return the chunks of a session's video and audit trail, which the recorder cuts by age or by size."""
    bounds = Bounds()
    by_age = ceil(1_000 * SESSION_S / bounds.age_ms)
    return by_age + max(by_age, ceil(session_mb * MB / bounds.mean_target))


def calls_of(chunks: int, slot_s: float, copies: int = 3, simultaneous: float = 0) -> dict[str, float]:
    """Count a session's contract calls while so many others are recorded, keyed by the names in contracts/gas.json."""
    slots = SESSION_S / slot_s
    anchors = {"LucidAnchors.open": 1, "LucidAnchors.head": slots // HEAD_SLOTS, "LucidAnchors.close": 1}
    recent = simultaneous * HEAD_SLOTS / slots
    interval = commitment_interval(round(recent * sum(anchors.values())), round(recent * _reserved(anchors)), copies)
    committed = 0 if interval is None else min(chunks, slots / interval) if interval else chunks
    # Each chunk has its own storage nodes, so batches of receipts are rare.
    return {**anchors, _COMMIT: min(committed, slots), _HOLD: copies * committed, _PROBE: min(1, committed)}


def gas_of(calls: Mapping[str, float]) -> float:
    """Return the gas that the calls of one session use."""
    later_commits = max(0, calls.get(_COMMIT, 0) - 1)
    return sum(_gas()[name] * count for name, count in calls.items()) - later_commits * _NEW_SLOT_GAS


def share_of_block(calls: Mapping[str, float]) -> float:
    """Return the fraction of a block that the anchors among the calls take. The other calls give way to them."""
    return _reserved(calls) / SUSTAINED_GAS


def kept_bytes(blocks: float, calls: float, reports: float) -> float:
    """Return the disk space of a part of the chain with the default settings."""
    return blocks * KEPT_BLOCK_BYTES + calls * KEPT_CALL_BYTES + reports * REPORT_BYTES_MAX


def _reserved(calls: Mapping[str, float]) -> float:
    return sum(limit * calls.get(name, 0) for name, limit in _ANCHOR_LIMITS.items())


@cache
def _gas() -> Mapping[str, int]:
    read: Mapping[str, int] = json.loads(files("contracts").joinpath("gas.json").read_text(encoding="utf-8"))
    return read

"""Rebuilding of the rows that are derived from custody records, before the state machine starts."""

from collections.abc import Callable
from typing import Final

import trio

from consensus.ids import Network, NodeId
from node.net.staged_rows import StagedRows
from node.overlay.feeds.advert import read_advert
from node.overlay.feeds.entries import Chain, decode_item
from node.overlay.machine import Persist
from node.overlay.replicas.custody_index import HOLDINGS, TOTALS, read_totals, rebuild

BATCH: Final = 1024
ALWAYS_CHUNKS: Final = 2048
"""Up to this many custody records are recounted at every start."""


def follows_older_release(own_entries: Chain) -> bool:
    """Return whether the previous daemon's peer directory entry implies that the derived rows may be stale."""
    advert = read_advert(decode_item(own_entries[-1]).body) if own_entries else None
    return advert is None or not advert.is_current


async def recount(
    rows: StagedRows, me: NodeId, network: Network, *, is_stale: bool, on_progress: Callable[[], None]
) -> None:
    """Rebuild the derived rows unless they are many and can be trusted."""
    totals = read_totals(rows.get(HOLDINGS, TOTALS))
    if totals is not None and totals.chunks > ALWAYS_CHUNKS and not is_stale:
        return
    pending: list[Persist] = []
    for step, writes in enumerate(rebuild(rows, me, network), start=1):
        pending += writes
        if step % BATCH == 0:
            await rows.commit(pending)
            await trio.lowlevel.checkpoint()
            pending = []
            on_progress()
    await rows.commit(pending)

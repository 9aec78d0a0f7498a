"""Downloading a peer's checkpoint file, with the headers that link it to trusted blocks.

HOME/sync/download/DIGEST holds what has arrived. Any peer with the same file can continue it, also after a restart.
"""

import shutil
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import trio

from consensus.history.proof import HEADERS_MAX
from consensus.history.trusted_block import TrustedBlock
from consensus.ids import NodeId
from consensus.records import pack
from node.home.data_directory import Home
from node.joining.sync.install import DISK_PER_BYTE, WorkerOutcome, require_space, run_worker
from node.joining.sync.protocol import (
    PIECE_BYTES,
    CheckpointOffer,
    CheckpointPiece,
    HeaderPage,
    SyncRequest,
    Wanted,
    ask_peer,
)
from node.net.swarm import Swarm
from node.store.compaction import SPARE_BYTES

LINKED_BLOCKS: Final = 1 << 16
"""Beyond this distance, an earlier block whose voters are known is linked through them instead of through headers."""


def download_path(home: Home, offer: CheckpointOffer) -> Path:
    """Return the file in which an offer is collected."""
    return home.checkpoint_download / offer.digest.hex()


def discard_download(home: Home) -> None:
    """Delete what has been downloaded. Raises OSError."""
    if home.checkpoint_download.exists():
        shutil.rmtree(home.checkpoint_download)


async def download(
    home: Home, swarm: Swarm, peer: NodeId, offer: CheckpointOffer, on_progress: Callable[[int], None]
) -> bool:
    """Fetch the missing part of a file, and return whether it is complete. Raises OSError."""
    path = download_path(home, offer)
    if not path.exists():
        discard_download(home)
    missing = offer.size - (path.stat().st_size if path.exists() else 0)
    require_space(home.path, missing + DISK_PER_BYTE * offer.size + SPARE_BYTES)
    home.sync.mkdir(mode=0o700, exist_ok=True)
    path.parent.mkdir(mode=0o700, exist_ok=True)
    async with await trio.open_file(path, "ab") as file:
        while (offset := await file.tell()) < offer.size:
            on_progress(offset)
            request = SyncRequest(Wanted.PIECE, offset, digest=offer.digest)
            piece = await ask_peer(swarm, peer, request, CheckpointPiece)
            if piece is None or len(piece.data) != min(PIECE_BYTES, offer.size - offset):
                return False
            await file.write(piece.data)
    return True


async def verify_download(
    home: Home,
    swarm: Swarm,
    peers: Sequence[NodeId],
    offer: CheckpointOffer,
    trusted: Sequence[TrustedBlock],
    on_progress: Callable[[int], None] = lambda _percent: None,
) -> tuple[WorkerOutcome, str]:
    """Verify a complete file from the genesis and against each trusted block. Raises OSError."""
    path = download_path(home, offer)
    for number, block in enumerate(trusted):
        lower, upper = sorted((block.height, offer.height))
        limit = LINKED_BLOCKS if block.voters and block.height < offer.height else HEADERS_MAX
        await _fetch_headers(
            swarm, peers if upper - lower <= limit else (), lower, upper, path.with_suffix(f".{number}")
        )
    output = await run_worker(
        "verify",
        home,
        path,
        offer.height,
        *(pack(block).hex() for block in trusted),
        report=lambda _stage, done, total: on_progress(100 * done // total),
    )
    return (WorkerOutcome.DONE, "") if isinstance(output, bytes) else (WorkerOutcome(output.code), output.error)


async def _fetch_headers(swarm: Swarm, peers: Sequence[NodeId], lower: int, upper: int, path: Path) -> None:
    """Write as many of the headers above `lower` as the peers have, in pages that follow their u32 lengths."""
    async with await trio.open_file(path, "wb") as file:
        for peer in peers:
            while upper > lower:
                page = await ask_peer(swarm, peer, SyncRequest(Wanted.HEADERS, upper, upper - lower), HeaderPage)
                if page is None or not page.headers:
                    break
                data = pack(page)
                await file.write(len(data).to_bytes(4, "big") + data)
                upper -= len(page.headers)

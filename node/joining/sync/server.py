"""Serving this node's checkpoint and final blocks to peers, without delaying its own duties.

The checkpoint file is written by another process when a peer first asks for it. All responses share one rate.
"""

import math
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import trio

from consensus.blocks.block import Block, read_block
from consensus.encoding import MalformedError
from consensus.history.lineage import last_final
from consensus.history.snapshot import LAST, PROOF, SNAPSHOT_EPOCHS
from consensus.history.trusted_block import TrustedBlock
from consensus.records import pack, unpack
from consensus.time_units import DAY_S
from node.chain.execution.worker_protocol import Verbs
from node.chain.follower import Chain
from node.files.failures import FailureStreak
from node.home.data_directory import Home
from node.joining.sync.install import run_worker
from node.joining.sync.protocol import (
    EXCHANGE_S,
    PAGE_BLOCKS,
    PAGE_HEADERS,
    PIECE_BYTES,
    CheckpointOffer,
    CheckpointPiece,
    HeaderPage,
    HistoryPage,
    SyncRequest,
    Wanted,
    read_to_end,
)
from node.net.swarm import PeerStream
from node.runtime.log import EventLog
from node.store import Store

RATE_BYTES_PER_S: Final = 512 << 10
TRANSFERS_MAX: Final = 4
SLICE_BYTES: Final = 16 << 10
REQUEST_BYTES: Final = 256
PREPARING_S: Final = 60
"""How long a request waits for the checkpoint file to be written."""
UNUSED_S: Final = DAY_S
"""The file is deleted after this long without a request."""


class SyncServer:
    """The handler of the sync protocol. `is_saving_traffic` tells whether the monthly traffic limit is near."""

    def __init__(
        self, home: Home, store: Store, chain: Chain, is_saving_traffic: Callable[[], bool], log: EventLog
    ) -> None:
        self._home = home
        self._store = store
        self._chain = chain
        self._participant = chain.participant
        self._is_saving_traffic = is_saving_traffic
        self._log = log
        self._epoch_s = chain.participant.params.hour_slots * chain.participant.params.slot_ms / 1000
        self._transfers = trio.CapacityLimiter(TRANSFERS_MAX)
        self._next_send = -math.inf
        self._last_piece = -math.inf
        self._is_unfinished = False
        """Whether the last download stopped before the end of the file, as when its laptop sleeps."""
        self._offer: CheckpointOffer | None = None
        self._next_attempt = -math.inf
        self._wanted = trio.Event()
        self._prepared = trio.Event()
        self._failures = FailureStreak(home.path, "checkpoint.offer")

    def position(self) -> TrustedBlock:
        """Return this node's last final block."""
        return last_final(self._participant.finalised)

    async def run(self) -> None:
        """Keep a checkpoint file while peers ask for one. A failed attempt is repeated without a further request."""
        while True:
            with trio.move_on_at(self._next_attempt if self._failures.count else trio.current_time() + UNUSED_S):
                await self._wanted.wait()
            if self._wanted.is_set() or self._failures.count:
                if self._is_outdated():
                    await self._prepare()
                elif trio.current_time() >= self._next_attempt:  # the file that failed is no longer needed
                    self._failures.reset()
            elif self._store.peek(PROOF, (LAST,)) is not None:  # it can be written again
                self._offer = None
                self._home.offered_checkpoint.unlink(missing_ok=True)
            self._prepared.set()
            self._wanted, self._prepared = trio.Event(), trio.Event()

    def _is_outdated(self) -> bool:
        """Return whether to write a new file. One that is being downloaded stays for up to a day of mainnet."""
        snapshot = self._participant.finalised.snapshots.point
        if snapshot is None or trio.current_time() < self._next_attempt:
            return False
        if self._store.peek(PROOF, (LAST,)) is None:
            return self._offer is None and self._home.offered_checkpoint.exists()
        is_in_use = self._is_unfinished or trio.current_time() < self._last_piece + self._epoch_s
        return self._offer is None or snapshot.hour > self._offer.epoch + (4 * SNAPSHOT_EPOCHS if is_in_use else 0)

    async def _prepare(self) -> None:
        self._next_attempt = trio.current_time() + self._epoch_s / 4
        self._home.sync.mkdir(mode=0o700, exist_ok=True)
        output = await run_worker("save", self._home, self._home.offered_checkpoint)
        if isinstance(output, bytes):
            self._offer = unpack(CheckpointOffer, output)
            self._is_unfinished = False
            self._failures.reset()
        else:
            self._log.warning("checkpoint.unavailable", reason=output.error)
            self._failures.add(f"no checkpoint can be written for new and lagging nodes: {output.error}")

    async def serve(self, stream: PeerStream) -> None:
        """Answer one request."""
        with trio.move_on_after(EXCHANGE_S), suppress(MalformedError):
            request = unpack(SyncRequest, await read_to_end(stream, REQUEST_BYTES))
            if request.wanted is Wanted.POSITION:
                await stream.write(pack(self.position()))
            elif self._is_saving_traffic() or not self._chain.loaded.is_set():
                return
            elif request.wanted is Wanted.OFFER:
                self._wanted.set()
                with trio.move_on_after(PREPARING_S):
                    await self._prepared.wait()
                if self._offer is not None:
                    await stream.write(pack(self._offer))
            else:
                async with self._transfers:
                    await self._send(stream, pack(await self._respond(request)))

    async def _respond(self, request: SyncRequest) -> CheckpointPiece | HeaderPage | HistoryPage:
        if request.wanted is Wanted.PIECE:
            return CheckpointPiece(await self._piece(request.digest, request.start))
        if request.wanted is Wanted.HEADERS:
            return await self.headers(request.start, request.count)
        return await self.history(request.start, request.count)

    async def _send(self, stream: PeerStream, data: bytes) -> None:
        for start in range(0, len(data), SLICE_BYTES):
            due = max(self._next_send, trio.current_time())
            self._next_send = due + SLICE_BYTES / RATE_BYTES_PER_S
            await trio.sleep_until(due)
            await stream.write(data[start : start + SLICE_BYTES])

    async def _piece(self, digest: bytes, offset: int) -> bytes:
        if self._offer is None or self._offer.digest != digest or not 0 <= offset < self._offer.size:
            return b""
        self._last_piece = trio.current_time()
        self._is_unfinished = offset + PIECE_BYTES < self._offer.size
        try:
            with self._home.offered_checkpoint.open("rb") as file:
                file.seek(offset)
                return await trio.to_thread.run_sync(file.read, PIECE_BYTES)
        except OSError:
            self._offer = None  # the next request writes it again
            return b""

    async def headers(self, height: int, count: int) -> HeaderPage:
        """Return the stored headers from a height downwards."""
        blocks = await self._blocks(height, min(count, PAGE_HEADERS), 4 * PIECE_BYTES)
        return HeaderPage(tuple(block.header for block, _ in blocks))

    async def history(self, height: int, count: int) -> HistoryPage:
        """Return the stored blocks from a height downwards, as far as their receipts are stored too."""
        blocks = await self._blocks(height, min(count, PAGE_BLOCKS), PIECE_BYTES)
        payloads = [block.header.payload for block, _ in blocks]
        receipts = await self._chain.executor.ask(Verbs.OLD_RECEIPTS, payloads, PIECE_BYTES) if blocks else []
        return HistoryPage(tuple(data for _, data in blocks[: len(receipts)]), tuple(receipts))

    async def _blocks(self, top: int, count: int, budget: int) -> list[tuple[Block, bytes]]:
        blocks = []
        with suppress(MalformedError):
            for height in range(top, max(0, top - count), -1):
                name = self._participant.finalised.past.at(height)
                if budget <= 0 or name is None or (data := self._participant.block(name)) is None:
                    break
                blocks.append((read_block(data), data))
                budget -= len(data)
                await trio.lowlevel.checkpoint()
        return blocks

"""Fetching the blocks before a node's starting checkpoint, backwards, as far as a duty needs them.

Each block is verified by the hash in its child, and its receipts by the root in its payload. Nothing is executed.
"""

import math
from collections.abc import Callable, Iterable
from typing import Final

import trio

from consensus.backoff import RetryDelays
from consensus.blocks.block import block_id, read_block
from consensus.encoding import MalformedError
from consensus.history.ancestry import key_of
from consensus.history.catchup import without_signatures
from consensus.ids import Digest, NodeId
from node.chain.execution.worker_protocol import Verbs
from node.chain.executor import PayloadRefusedError
from node.chain.follower import Chain
from node.chain.outbox_rows import OPEN, OUTBOX, read_wanted
from node.joining.sync.protocol import PAGE_BLOCKS, HistoryPage, SyncRequest, Wanted, ask_peer
from node.joining.sync.server import SyncServer
from node.net.swarm import Swarm
from node.runtime.log import EventLog
from node.sessions.onchain.anchor_evidence import EVIDENCE
from node.store import Put, Store

RETRY_S: Final = 2.0
LONGEST_RETRY_S: Final = 3_600.0


class HistoryFetcher:
    """The source of old blocks for a node that started from a checkpoint. On any other node it does nothing."""

    def __init__(
        self,
        store: Store,
        chain: Chain,
        local: SyncServer,
        swarm: Swarm,
        peers: Callable[[], Iterable[NodeId]],
        log: EventLog,
    ) -> None:
        self._store = store
        self._chain = chain
        self._participant = chain.participant
        self._local = local
        self._swarm = swarm
        self._peers = peers
        self._log = log
        self._lock = trio.Lock()
        self._wanted_s = math.inf
        self._reached_s = math.inf
        self._wanted = trio.Event()
        self.restored = trio.Event()
        """Set once the node has the blocks that it had before, and those of its sessions."""
        self._missing = 0
        """The height of the block that no peer supplied at the last attempt."""

    async def run(self) -> None:
        """Fetch the blocks that this node had before, and those that prove its sessions, until a peer supplies them."""
        await self._chain.loaded.wait()
        height = await self._needed_height() if await self._chain.executor.ask(Verbs.HISTORY_START) > 1 else math.inf
        delays = RetryDelays(RETRY_S, LONGEST_RETRY_S)
        while True:
            self._wanted = trio.Event()
            since_s = self._wanted_s
            if await self.fetch(height=height, since_s=since_s):
                self._reached_s = since_s
                self.restored.set()
                await self._wanted.wait()
            else:
                await trio.sleep(delays.next())

    async def _needed_height(self) -> float:
        height = math.inf
        async for _, name in self._store.scan("chain", limit=1):
            if self._participant.block(Digest(name)) is not None:
                height = self._participant.finalised.past.height_of(Digest(name)) or height
        async for key, row in self._store.scan(OUTBOX):
            if key[1:2] == (OPEN,) and self._store.peek(EVIDENCE, key[:1]) is None:
                height = min(height, read_wanted(row).block or height)
        return height

    def is_pending(self, since_s: int) -> bool:
        """Request the blocks since a time in the background, and return whether they are still to come."""
        if since_s < self._wanted_s:
            self._wanted_s = since_s
            self._wanted.set()
        return since_s < self._reached_s

    async def fetch(self, *, height: float = math.inf, since_s: float = math.inf) -> bool:
        """Fetch the blocks from a height and since a time. Return False if no connected peer has them."""
        while await self._chain.executor.ask(Verbs.HISTORY_START):
            async with self._lock:
                first, first_s, parent = await self._oldest()
                if first <= 1 or (first <= height and (first_s < since_s or since_s == math.inf)):
                    break
                if parent is None or not await self._extend(first - 1, parent):
                    if self._missing != first - 1 and any(self._peers()):
                        self._missing = first - 1
                        remedy = "connect to a node that keeps the whole chain"
                        self._log.warning("history.unavailable", block=self._missing, mend=remedy)
                    return False
        return True

    async def _oldest(self) -> tuple[int, float, Digest | None]:
        """Return the height from which the store and the executor have every block, its time, and its parent."""
        *_, first = await self._chain.executor.ask(Verbs.BLOCKS_BETWEEN, 0, 0)
        past = self._participant.finalised.past
        async for _, oldest in self._store.scan("chain", limit=1):  # the store is pruned before the executor
            first = max(first, past.height_of(Digest(oldest)) or 0)
        name = past.at(first)
        if name is None:
            return first, math.inf, past.at(first - 1)
        if (data := self._participant.block(name)) is None:
            return first + 1, math.inf, name
        header = read_block(data).header
        return first, self._chain.executor.spec.time_of(header.slot), header.parent

    async def _extend(self, height: int, name: Digest) -> bool:
        """Store one page that ends with this block. A returning node still has the blocks below its gap."""
        if await self._import(await self._local.history(height, PAGE_BLOCKS), height, name):
            return True
        for peer in [*self._peers()]:
            page = await ask_peer(self._swarm, peer, SyncRequest(Wanted.BLOCKS, height, PAGE_BLOCKS), HistoryPage)
            if page is not None and await self._import(page, height, name):
                return True
        return False

    async def _import(self, page: HistoryPage, top: int, name: Digest) -> bool:
        if not page.blocks or len(page.blocks) != len(page.receipts):
            return False
        rows = []
        payloads = []
        try:
            for depth, data in enumerate(page.blocks):
                block = read_block(data)
                if block_id(block.header, self._participant.spec.network) != name:
                    return False
                rows += [Put("chain", (key_of(top - depth),), name), Put("heights", (name,), key_of(top - depth))]
                if self._participant.block(name) is None:
                    rows.append(Put("blocks", (name,), without_signatures(block)))
                payloads.append(block.body.payload)
                name = block.header.parent
                await trio.lowlevel.checkpoint()
            await self._store.commit(rows)
            await self._chain.executor.ask(Verbs.OLD_PAYLOADS, payloads, [*page.receipts])
        except (MalformedError, PayloadRefusedError):
            return False
        return True

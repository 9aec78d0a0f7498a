"""The transactions in which a node declares that it stores replicas of other owners' sessions.

    hold    this node stores these chunks, was selected for them, and is not yet listed for them
    probe   another storage node passed this node's challenge; sent once per session

The calls are derived whenever the head moves, from the sessions that the chain tracks and the local replicas, so a
restart derives them again. Only passed challenges are kept in memory until the next head. Calls are dropped once they
are final and their session is no longer tracked. While blocks are full, claims wait here, where later ones join them in
one call. See docs/internals/protocol.md §8.
"""

from collections.abc import Callable, Iterator
from typing import Final

from consensus.blocks.state import State
from consensus.ids import Address, Digest, NodeId, SessionId
from consensus.members.registry import Registry
from consensus.replicas.placement import REPLICAS
from consensus.replicas.session_events import BITS_BYTES, roots_digest
from consensus.replicas.storage import StoredChunk, StoredSession
from node.chain.contract_calls import hold_chunks, show_replica
from node.chain.follower import Chain
from node.chain.outbox import Outbox
from node.net.host import Host
from node.overlay.replica_protocol.host_messages import Challenged
from node.overlay.replicas.inventory import Inventory
from node.store import Key

HOLD = "hold"
PROBE = "probe"
SPAN: Final = 8 * BITS_BYTES
"""The number of chunks that one call may name."""


class StorageClaimer:
    """The task that submits one node's storage claims, through the outbox of its registered account."""

    def __init__(
        self, me: NodeId, host: Host, chain: Chain, inventory: Inventory, outbox_of: Callable[[Address], Outbox | None]
    ) -> None:
        self._me = me
        self._host = host
        self._chain = chain
        self._inventory = inventory
        self._outbox_of = outbox_of
        self._said: dict[SessionId, set[tuple[int, int]]] = {}
        """For each tracked session, the (chunk number, replica) pairs that this node has claimed."""
        self._shown: dict[Digest, set[NodeId]] = {}
        """For each chunk, the storage nodes that passed a challenge from this node."""
        host.on_fact(Challenged, self._on_challenged)

    def _on_challenged(self, fact: Challenged) -> None:
        if fact.passed:
            self._shown.setdefault(fact.chunk, set()).add(fact.holder)

    async def run(self) -> None:
        """Queue the due claims whenever the head moves, until cancelled."""
        while True:
            await self.queue_claims()
            await self._chain.moved()

    async def queue_claims(self) -> None:
        """Queue the transactions that declare stored replicas and are due at the newest block."""
        state = self._chain.participant.head()
        registry = state.checkpoint.registry
        sessions = state.storage.sessions
        followed_chunks = {chunk.chunk for session in sessions.values() for chunk in session.chunks}
        self._shown = {
            chunk: who
            for chunk, who in self._shown.items()
            if chunk in followed_chunks and self._inventory.deposit(chunk) is not None
        }
        member = registry.members.get(self._me)
        outbox = None if member is None else self._outbox_of(member.address)
        if outbox is None:
            return
        for session, followed in sessions.items():
            await self._claim(session, followed, outbox)
            await self._probe(session, followed, registry, outbox)
        await self._drop_untracked(state, outbox)

    async def _claim(self, session: SessionId, followed: StoredSession, outbox: Outbox) -> None:
        said = self._said.setdefault(session, set())
        for j in range(REPLICAS):
            numbers = [
                number
                for number, chunk in enumerate(followed.chunks)
                if (number, j) not in said and self._can_claim(chunk, j)
            ]
            while numbers and outbox.has_room_for_claim():
                first = numbers[0]
                named = [number for number in numbers if number < first + SPAN]
                bits = sum(1 << (number - first) for number in named)
                key: Key = (session, HOLD, first * REPLICAS + j)
                await outbox.want(key, hold_chunks(session, first, bits, j), self._host.clock.now())
                said.update((number, j) for number in named)
                numbers = numbers[len(named) :]

    def _can_claim(self, chunk: StoredChunk, j: int) -> bool:
        """Return whether this node can claim replica j of a chunk.

        It must store the replica as the owner committed it, under the chain's seed, and not be listed for the chunk
        yet.
        """
        if not chunk.seed or not chunk.size or self._me in dict(chunk.holders):
            return False
        deposit = self._inventory.deposit(chunk.chunk)
        return (
            deposit is not None
            and self._inventory.replica(chunk.chunk) == j
            and (deposit.size, deposit.seed, roots_digest(deposit.roots)) == (chunk.size, chunk.seed, chunk.roots)
        )

    async def _probe(self, session: SessionId, followed: StoredSession, registry: Registry, outbox: Outbox) -> None:
        """Report a storage node that passed our challenge, unless the chain has such a report for the session."""
        if followed.passed or not outbox.has_room_for_claim():
            return
        for number, holder, j in self._passed(followed):
            member = registry.members.get(holder)
            if member is not None:
                order = show_replica(session, number, j, member.address)
                await outbox.want((session, PROBE, number), order, self._host.clock.now())
                return

    def _passed(self, followed: StoredSession) -> Iterator[tuple[int, NodeId, int]]:
        """Yield (chunk number, node, replica) for each other storage node of our chunks that passed a challenge."""
        for number, chunk in enumerate(followed.chunks):
            holders = dict(chunk.holders)
            if self._me in holders:
                for holder in sorted(self._shown.get(chunk.chunk, ())):
                    j = self._inventory.replica_of(chunk.chunk, holder)
                    if holders.get(holder, holders[self._me]) != holders[self._me] and j is not None:
                        yield number, holder, j

    async def _drop_untracked(self, state: State, outbox: Outbox) -> None:
        """Drop the state and the calls of sessions that the chain no longer tracks."""
        followed = state.storage.sessions
        self._said = {session: said for session, said in self._said.items() if session in followed}
        for session in outbox.subjects():
            if isinstance(session, bytes) and session not in followed:
                for what in (HOLD, PROBE):
                    await outbox.delete_finished((session, what))

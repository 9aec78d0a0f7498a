"""Hundreds of members who record on one chain with mainnet's blocks.

The outbox, the committer, the claimer, the mempool, the EVM and the record of storage are the daemon's. Gossip is
instant, chunks are only names, and anchors are queued at the daemon's intervals.
"""

import random
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from types import SimpleNamespace

from consensus.ids import session_id
from consensus.members.registry import Member, registry_of
from consensus.replicas.deposits import Deposit
from consensus.replicas.placement import REPLICAS, is_selected, placement_key
from consensus.replicas.storage import NOTHING, PAID_RANKS, apply_events, apply_seed, payable_sessions, settle_sessions
from node.chain.block_space import HEAD_SLOTS
from node.chain.contract_calls import anchor_head, close_session, open_session
from node.chain.engine import events_of
from node.chain.execution.evm import Attributes, Evm
from node.chain.execution.genesis import BASE_FEE, ChainSpec
from node.chain.execution.rows import MemoryRows
from node.chain.execution.transactions import hash_of, read
from node.chain.executor import TransactionAt
from node.chain.mempool import Mempool
from node.chain.outbox import Outbox
from node.ethereum.secp256k1 import address_of
from node.runtime.log import EventLog
from node.sessions.onchain.chunk_commitments import ChunkCommitter
from node.sessions.onchain.storage_claims import StorageClaimer
from node.sessions.replicas.placement import NO_SEED, Placement
from node.testbed.doubles.memory_store import MemoryStore
from tests.consensus.worlds import NETWORK

SLOT_S, HOUR_SLOTS, DAY_SLOTS = 120, 30, 720
COPIES, HOUR_CHUNKS, CHUNK_BYTES = 5, 24, 2_500_000
JITTER_SLOTS = HOUR_SLOTS // 3
ROOTS = (bytes(32),) * REPLICAS


@dataclass
class Recording:
    owner: "CrowdMember"
    session: bytes
    began: int
    chunks: list = field(default_factory=list)
    manifest: bool | None = None

    @property
    def opening(self):
        return self


class UnthinnedOutbox(Outbox):
    """Commits and claims everything at once, like release 0.6.0."""

    def has_room_for_claim(self):
        return True

    def commitment_interval(self, _slot, _copies):
        return 0


class CrowdMember:
    """One node's senders of calls, and the host, replication and inventory that they ask."""

    def __init__(self, crowd, secret, outbox_type):
        store = MemoryStore()
        self.node, self.clock = secret, SimpleNamespace(now=lambda: 0)
        self.outbox = outbox_type(store, crowd, secret, crowd.spec.chain_id, EventLog(level="error"))
        self.placements, self.replicas, self.uncommitted = {}, {}, set()
        self.placement, self.replica, self.deposit = self.placements.get, self.replicas.get, crowd.deposits.get
        self.place_uncommitted = self.uncommitted.add
        self.committer = ChunkCommitter(store, self)
        self.claimer = StorageClaimer(self.node, self, SimpleNamespace(participant=self), self, lambda _: self.outbox)
        self.held_sessions = {}
        self._crowd = crowd

    def on_fact(self, _kind, hear):
        self.hear = hear

    def copies_wanted(self):
        return COPIES

    def awaits_commitment(self, chunk):
        return chunk not in self.uncommitted

    def replica_of(self, chunk, holder):
        return self._crowd.members[holder].replica(chunk)

    def head(self):
        """Return the chain's state with only the sessions that concern this member, which saves time."""
        tracked = self._crowd.storage.sessions
        sessions = {session: tracked[session] for session in self.held_sessions if session in tracked}
        return SimpleNamespace(checkpoint=self._crowd, storage=SimpleNamespace(sessions=sessions))


class Crowd:
    """Members who each record eight hours a day, in sessions of an hour that start at random moments."""

    def __init__(self, hours_a_day, *, seed=1, outbox_type=Outbox):
        self._random = random.Random(seed)
        self._rate = hours_a_day / DAY_SLOTS
        secrets = [self._random.randbytes(32) for _ in range(max(12, hours_a_day // 8))]
        self.spec = ChainSpec(1_280, 1_800_000_000, [*map(address_of, secrets)], SLOT_S)
        self.evm, self.mempool, self.storage = Evm(MemoryRows(), self.spec), Mempool(), NOTHING
        self.head, self.slot, self.final_number = self.evm.genesis, 0, 0
        self.deposits, self._locations, self._challenges = {}, {}, defaultdict(list)
        self.members = {secret: CrowdMember(self, secret, outbox_type) for secret in secrets}
        accounts = {node: member.outbox.address for node, member in self.members.items()}
        self.registry = registry_of(0, [Member(n, n, n, n, account, 1 << 40, 0) for n, account in accounts.items()], {})
        self._recordings, self._anchors = [], []
        self._next_start = self._random.expovariate(self._rate)
        self._accounts = {}
        self.counts = Counter()
        self.headers = []

    # What an outbox asks of the chain

    async def account_of(self, address):
        if address not in self._accounts:
            view = self.evm.at(self.head)
            self._accounts[address] = view.nonce(address), view.balance(address)
        return self._accounts[address]

    async def locations_of(self, transactions):
        return [*map(self._locations.get, transactions)]

    def waits(self, transaction):
        return self.mempool.is_circulating(transaction)

    async def submit(self, data):
        transaction = read(data, self.spec.chain_id)
        self.mempool.learn(transaction.sender, *await self.account_of(transaction.sender))
        self.mempool.add(transaction, data)

    # The run

    async def run(self, slots):
        for _ in range(slots):
            await self._record()
            self._store_chunks()
            for member in self.members.values():
                await member.claimer.queue_claims()
            await self._add_block()

    def anchor_delays(self):
        """Count the anchors by the slots that they waited. One that still waits gets the next slot."""
        return Counter((outbox.status(key).block or self.slot + 1) - slot for outbox, key, slot in self._anchors)

    async def _anchor(self, recording, kind, number, order):
        key = recording.session, kind, number
        self._anchors.append((recording.owner.outbox, key, self.slot))
        await recording.owner.outbox.want(key, order, 0)

    async def _record(self):
        for recording in self._recordings:
            age, session, digest = self.slot - recording.began, recording.session, self._random.randbytes(32)
            while len(recording.chunks) < age * HOUR_CHUNKS // HOUR_SLOTS:
                chunk = self._random.randbytes(32)
                recording.chunks.append(SimpleNamespace(file=chunk))
                recording.owner.placements[chunk] = Placement(session, 0, chunk, CHUNK_BYTES, self.slot, NO_SEED, ROOTS)
                self.counts["chunks"] += 1
            if age % HEAD_SLOTS == 0:
                await self._anchor(recording, "head", age, anchor_head(session, age, digest))
            recording.manifest = age == HOUR_SLOTS or None
            await recording.owner.committer.commit(recording, recording.owner.outbox, self.slot, 0)
            if recording.manifest:
                await self._anchor(recording, "close", 0, close_session(session, digest, digest, HOUR_CHUNKS, 120))
        self.counts["recorded slots"] += len(self._recordings)
        self._recordings = [recording for recording in self._recordings if not recording.manifest]
        while self._next_start < self.slot + 1:
            self._next_start += self._random.expovariate(self._rate)
            owner, key = self._random.choice([*self.members.values()]), self._random.randbytes(32)
            self._recordings.append(Recording(owner, session_id(owner.outbox.address, key[:16], key), self.slot))
            await self._anchor(self._recordings[-1], "open", 0, open_session(key[:16], key, key))

    def _store_chunks(self):
        """Give each chunk that has got its seed to selected members, who challenge each other within an epoch."""
        for session, tracked in self.storage.sessions.items():
            for chunk in tracked.chunks:
                if chunk.seed and chunk.chunk not in self.deposits:
                    self._store_chunk(session, tracked.owner, chunk)
        for member, challenged in self._challenges.pop(self.slot, ()):
            member.hear(challenged)

    def _store_chunk(self, session, owner, chunk):
        self.counts["committed"] += 1
        self.deposits[chunk.chunk] = Deposit(NETWORK, chunk.chunk, chunk.size, owner, chunk.slot, chunk.seed, ROOTS)
        others = iter(self._random.sample([node for node in self.members if node != owner], len(self.members) - 1))
        holders = []
        for copy in range(COPIES):
            key = placement_key(NETWORK, chunk.seed, chunk.chunk, copy % REPLICAS)
            if node := next((node for node in others if is_selected(key, node, len(self.members), PAID_RANKS)), None):
                holders.append(self.members[node])
                holders[-1].replicas[chunk.chunk] = copy % REPLICAS
                holders[-1].held_sessions[session] = None
        for at, holder in enumerate(holders):
            slot = self.slot - self.slot % HOUR_SLOTS + HOUR_SLOTS + self._random.randrange(JITTER_SLOTS)
            passed = SimpleNamespace(chunk=chunk.chunk, holder=holders[at - 1].node, passed=True)
            self._challenges[slot].append((holder, passed))

    async def _add_block(self):
        self.slot += 1
        seed = self._random.randbytes(32)
        attributes = Attributes(self.spec.time_of(self.slot), seed, bytes(20), seed, ())
        chosen = self.mempool.best(BASE_FEE)
        name, payload = self.evm.build(self.head, attributes, chosen)
        events = events_of(self.evm.get_built(name), 3)
        self.evm.execute(self.head, attributes, payload)
        self.evm.follow(name)
        self.head, self.final_number, self._accounts = name, self.slot, {}
        self.headers.append(self.evm.header(name))
        assert [receipt.ok for receipt in self.evm.receipts(name)] == [True] * len(chosen)
        self._locations |= {hash_of(data): TransactionAt(name, self.slot, 1, True) for data in chosen}
        paid = payable_sessions(self.storage, self.slot, HOUR_SLOTS)
        storage = apply_seed(settle_sessions(self.storage, self.slot, HOUR_SLOTS, paid), self.slot, seed)
        self.storage = apply_events(storage, events, self.slot, self.registry, NETWORK)
        self.counts.update(calls=len(chosen), rewarded=len(paid))
        self.mempool.settle({sender: await self.account_of(sender) for sender in self.mempool.watched}, self.slot)
        for member in self.members.values():
            if member.outbox._calls:
                await member.outbox.settle()

"""The lease simulation: owners record for years and depart without deleting, on disks too small for it all.

Every node runs the daemon's replication (netsim.replicas.holder), with epochs of a day to keep years affordable.
Each owner records one chunk a quarter. It keeps the newest, and its first, which outlives any lease. Owners
and storage nodes leave at even intervals, the longest-serving first, and are replaced by new identities. The first
owner never leaves, but is away for three quarters of a lease at a time.
"""

from collections import Counter, deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Any, Final

from blake3 import blake3

from consensus.ids import Digest, NodeId
from consensus.merkle import segment_root
from consensus.replicas.placement import REPLICAS, REVEALED, Registrant
from consensus.replicas.terms import COPIES_MAX, StorageTerms
from consensus.time_units import DAY_MS
from netsim.engine.checks import Broken, Check, Report
from netsim.engine.fault_types import Hours
from netsim.engine.faults import hours_by_node, keep_hours
from netsim.engine.nodes import Node
from netsim.engine.replay import Recipe
from netsim.engine.seeds import derive
from netsim.engine.world import Started, World
from netsim.replicas import holder
from netsim.replicas.durability import InvalidOptionsError
from netsim.replicas.population import AT_ONCE
from node.overlay.machine import Command, Machine
from node.overlay.replica_protocol.host_messages import Fetch, Place, StoragePolicy, Stored, WithdrawChunk
from node.overlay.replica_protocol.limits import ReplicateLimits
from node.overlay.replicas.reclaim import ReplicaReclaimed
from node.overlay.replicas.register import ERAS_KEPT

MONTH_DAYS: Final = 30
QUARTER_DAYS: Final = 90
LISTED_DAYS: Final = 7
"""The lifetime of a peer directory entry."""
PLACING_DAYS: Final = 10
"""The time by which a recording must have all its copies."""
REPLICA_BYTES: Final = len(holder.replica(Digest(b""), 0))


@dataclass(frozen=True, slots=True)
class DiskUse:
    """The replicas on all disks on one day, by the state of their owner's lease."""

    day: int
    present: int
    absent: int
    lapsed: int


class LeaseNetwork:
    """The nodes of a lease simulation, and the true state of their leases."""

    def __init__(self, seed: int, limits: ReplicateLimits, recorded: Iterable[int] = ()) -> None:
        self.seed = seed
        self.limits = limits
        self.world = World(seed, self._make, AT_ONCE, recorded=recorded)
        self.begun = self.world.now
        self.is_halted = False
        """Whether the chain has stopped becoming final."""
        self.chain_days = 0
        """The days on which the chain was running."""
        self.disks: dict[NodeId, holder.Disk] = {}
        self.holders = deque[Node]()
        self._seen: dict[NodeId, tuple[int, int]] = {}
        """The last day on which each node ran, by the calendar and by `chain_days`."""
        self._owner_of: dict[Digest, NodeId] = {}
        self._registries: dict[int, holder.Enter] = {}
        self.world.on_fact(Started, lambda _now, index, _fact: self._greet(self.world.nodes[index]))
        self.world.on_fact(Fetch, lambda _now, index, fact: self._fetch(self.world.nodes[index], fact))
        self.world.every(DAY_MS, self._start_day)

    @property
    def day(self) -> int:
        """The days since the start, which is also the current epoch."""
        return (self.world.now - self.begun) // DAY_MS

    def add_node(self, *, is_holder: bool) -> Node:
        """Add an owner or a storage node."""
        me = NodeId(derive(self.seed, "member", len(self.world.nodes)).randbytes(32))
        self.disks[me] = holder.Disk()
        node = self.world.add(me)
        if is_holder:
            self.holders.append(node)
        return node

    def depart(self, node: Node) -> None:
        """Remove a node and its disk permanently."""
        self.world.stop_node(node.index, "departed")
        self.world.affect("departures", node.index)
        node.gone = True
        self.disks[node.id].clear()
        if node in self.holders:
            self.holders.remove(node)

    def record(self, owner: Node) -> Digest:
        """Create a chunk and start placing it."""
        chunk = Digest(blake3(f"{self.seed}/chunk {len(self._owner_of)}".encode()).digest())
        replicas = _replicas(chunk)
        self.disks[owner.id].update(replicas)
        self._owner_of |= dict.fromkeys(replicas, owner.id)
        opened = self.day * self.limits.hour_slots
        self.world.command(
            owner.index, Place(chunk, REPLICA_BYTES, (*replicas,), opened, self._seed(opened + REVEALED))
        )
        return chunk

    def count_copies(self, chunk: Digest) -> int:
        """Count the storage nodes that have a replica of a chunk on their disk."""
        roots = _replicas(chunk).keys()
        return sum(not roots.isdisjoint(self.disks[node.id]) for node in self.holders)

    def is_lapsed(self, owner: NodeId) -> bool:
        """Return whether the chain has really run for a whole lease without this owner."""
        lease = self.limits.initial_terms.lease_epochs
        return lease is not None and self.chain_days - self._seen[owner][1] >= lease

    def measure_use(self) -> DiskUse:
        """Count the replicas on all disks."""
        owners = [self._owner_of[root] for node in self.holders for root in self.disks[node.id]]
        present = sum(self.world.by_id[owner].up for owner in owners)
        lapsed = sum(map(self.is_lapsed, owners))
        return DiskUse(self.day, present, len(owners) - present - lapsed, lapsed)

    def _make(self, me: NodeId, rng: Random, records: Mapping[Any, bytes]) -> Machine:
        return holder.SimulatedStorageNode(
            holder.FakeKey(me), me, rng, self.limits, holder.verify_fake_signature, self._seed, self.disks[me], records
        )

    def _seed(self, slot: int) -> Digest:
        return Digest(blake3(f"{self.seed}/{slot}".encode()).digest())

    def _post(self, node: Node, *orders: object) -> None:
        for order in orders:
            self.world.agenda.push(self.world.now, (node, Command(0, order), node.life))

    def _fetch(self, node: Node, fact: Fetch) -> None:
        is_served = self.world.by_id[fact.peer].up
        self._post(node, holder.Arrive(fact.ref, self.disks[fact.peer].served(fact.root) if is_served else None))

    def _todays_orders(self) -> list[object]:
        """Note the nodes that are running, and return the day's peer directory, registry and seed."""
        day = self.day
        self._seen |= {node.id: (day, self.chain_days) for node in self.world.nodes if node.up}
        listed = frozenset(node for node, (last, _) in self._seen.items() if day - last < LISTED_DAYS)
        era = day // self.limits.era_hours
        registry = sorted(Registrant(node.id, node.id, self.limits.quota_bytes) for node in self.holders)
        self._registries[era] = holder.Enter(era, (*registry,))
        self._registries.pop(era - ERAS_KEPT, None)
        policy = StoragePolicy(listed=listed, keeps_time=not self.is_halted)
        return [policy, self._registries[era], holder.Strike(day, self._seed(day * self.limits.hour_slots))]

    def _greet(self, node: Node) -> None:
        self._post(node, *self._registries.values())
        self._post(node, *self._todays_orders())

    def _start_day(self) -> None:
        self.chain_days += not self.is_halted
        orders = self._todays_orders()
        for node in self.world.nodes:
            if node.up:
                self._post(node, *orders)


def _replicas(chunk: Digest) -> dict[Digest, bytes]:
    return {segment_root(data): data for data in (holder.replica(chunk, j) for j in range(REPLICAS))}


def _departures_by(day: int, members: int, monthly_percent: float) -> int:
    return int(day * members * monthly_percent // (100 * MONTH_DAYS))


def daily_limits(terms: StorageTerms, disk_chunks: int, challenge_days: int) -> ReplicateLimits:
    """Return the replication limits for epochs of a day, and disks that hold `disk_chunks` replicas."""
    return ReplicateLimits(
        epoch_ms=DAY_MS,
        era_hours=MONTH_DAYS,
        overlap_hours=7,
        challenge_hours=challenge_days,
        sync_hours=2 * challenge_days,
        repair_ms=2 * challenge_days * DAY_MS,
        space_retry_ms=DAY_MS,  # full disks stay full for years here
        quota_bytes=disk_chunks * REPLICA_BYTES,
        initial_terms=terms,
    )


class LeaseStage:
    """A lease simulation that is ready to run: the members' behaviour, with its metrics and checks."""

    def __init__(
        self, network: LeaseNetwork, nodes: int, options: Mapping[str, int], hours: Mapping[int, Hours]
    ) -> None:
        self.measures = network
        self.world = network.world
        self.options = options
        self.counts = Counter[str]()
        self.samples: list[DiskUse] = []
        self.checks = [LeasesHonoured(network), RecordingsPlaced(self.counts)]
        self.broken: Broken | None = None
        self._hours: dict[int, Hours] = {}
        for number in range(nodes):
            self._add_holder(hours.get(number))
        self._traveller = network.add_node(is_holder=False)
        self._owners = deque(network.add_node(is_holder=False) for _ in range(options["owners"]))
        self._recordings: dict[NodeId, list[Digest]] = {}
        self._reclaimed: set[Digest] = set()
        self.world.on_fact(ReplicaReclaimed, self._on_reclaimed)
        self.world.on_fact(Stored, self._on_stored)
        self.world.every(DAY_MS, self._live_day, network.begun + DAY_MS // 2)

    def used_percent(self) -> float | None:
        """Return the share of all disks that is in use."""
        if not self.samples:
            return None
        last = self.samples[-1]
        capacity = len(self.measures.holders) * self.options["disk_chunks"]
        return round(100 * (last.present + last.absent + last.lapsed) / capacity, 1)

    def _live_day(self) -> None:
        network, options, day = self.measures, self.options, self.measures.day
        network.is_halted = 365 <= day < 365 + options["halt_d"]
        if day % 7 == 0:
            self.samples.append(network.measure_use())
        for owner in (self._traveller, *self._owners):
            if owner.up and (day + 7 * owner.index) % QUARTER_DAYS == 0:
                self._record(owner)
        self._travel()
        while self.counts["owners_departed"] < _departures_by(day, len(self._owners), options["owners_leaving"]):
            self.counts["owners_departed"] += 1
            network.depart(self._owners.popleft())
            self._owners.append(network.add_node(is_holder=False))
        while self.counts["holders_departed"] < _departures_by(day, len(network.holders), options["departures"]):
            self.counts["holders_departed"] += 1
            departing = network.holders[0]
            network.depart(departing)
            self._add_holder(self._hours.pop(departing.index, None))

    def _add_holder(self, hours: Hours | None) -> None:
        index = self.measures.add_node(is_holder=True).index
        if hours is not None:
            self._hours[index] = hours
            keep_hours(self.world, self.measures.begun, index, hours)

    def _travel(self) -> None:
        period = self.options["lease_d"] or 2 * 365
        if self.measures.day % period <= period // 4:
            self.world.start(self._traveller)
        elif self._traveller.up:
            self.world.stop_node(self._traveller.index, "away")

    def _record(self, owner: Node) -> None:
        chunks = self._recordings.setdefault(owner.id, [])
        if len(chunks) > 1:
            self.world.command(owner.index, WithdrawChunk(chunks.pop()))
        chunks.append(self.measures.record(owner))
        self._await_copies(owner, chunks[-1], PLACING_DAYS)

    def _await_copies(self, owner: Node, chunk: Digest, days: int) -> None:
        if self.measures.count_copies(chunk) >= self.options["copies"]:
            self.counts["placed"] += 1
        elif days:
            self.world.at(self.world.now + DAY_MS, partial(self._await_copies, owner, chunk, days - 1))
        elif owner.up:
            self.counts["unplaced"] += 1

    def _on_reclaimed(self, _now: int, _index: int, fact: ReplicaReclaimed) -> None:
        self.counts["reclaimed" if self.measures.is_lapsed(fact.owner) else "reclaimed_early"] += 1
        self.counts["last_copies_reclaimed"] += fact.copies == 1
        self._reclaimed.add(fact.chunk)

    def _on_stored(self, _now: int, _index: int, fact: Stored) -> None:
        self.counts["copied_again"] += fact.chunk in self._reclaimed


class LeasesHonoured(Check):
    """Checks that no replica is removed to make space while its lease is current."""

    def __init__(self, network: LeaseNetwork) -> None:
        self.network = network

    def watch(self, world: World, report: Report) -> None:
        """Compare each removal with the owner's real absence."""

        def reclaimed(_now: int, index: int, fact: ReplicaReclaimed) -> None:
            if not self.network.is_lapsed(fact.owner):
                report(index, f"it removed a replica of {fact.chunk.hex()[:8]}, whose lease is current")

        world.on_fact(ReplicaReclaimed, reclaimed)


class RecordingsPlaced(Check):
    """Checks that every recording of an active owner gets all its copies."""

    def __init__(self, counts: Counter[str]) -> None:
        self.counts = counts

    def end(self, world: World, report: Report) -> None:
        """Report the recordings that did not."""
        del world
        if unplaced := self.counts["unplaced"]:
            total = unplaced + self.counts["placed"]
            report(-1, f"{unplaced} of {total} recordings did not get all their copies within {PLACING_DAYS} days")


def stage(recipe: Recipe, recorded: Iterable[int] = ()) -> LeaseStage:
    """Build a lease simulation from a run's settings. Raise InvalidOptionsError for invalid options."""
    options = recipe.option_values()
    copies = options["copies"]
    if not REPLICAS <= copies <= COPIES_MAX:
        raise InvalidOptionsError(f"copies is {copies}: must be from {REPLICAS} to {COPIES_MAX}")
    if recipe.nodes < copies:
        raise InvalidOptionsError(f"{recipe.nodes} nodes cannot store {copies} copies: add nodes, or lower copies")
    if not options["disk_chunks"] or max(options["departures"], options["owners_leaving"]) >= 100:
        raise InvalidOptionsError("disk_chunks must be at least 1, and departures and owners_leaving below 100")
    if not all(isinstance(fault, Hours) for fault in recipe.plan.faults):
        raise InvalidOptionsError("leases supports no faults other than hours: use the options departures and halt_d")
    limits = daily_limits(StorageTerms(copies, options["lease_d"] or None), options["disk_chunks"], challenge_days=10)
    hours = hours_by_node(recipe.plan, recipe.nodes)
    return LeaseStage(LeaseNetwork(recipe.seed, limits, recorded), recipe.nodes, options, hours)

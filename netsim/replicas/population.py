"""The population of the durability simulation: storage nodes, owners, the registry, slot seeds and transfers.

A storage node has an exponential lifetime. A node with a new identity joins `replace_d` days after it departs, and
the registry reflects both at the next era. Owners store no replicas for others and never depart. They place their
chunks and then stay online or go offline. Of all storage nodes ever created, `liars` and `withholders` per cent have
dishonest disks (netsim.replicas.adversaries). The liars are split evenly between the two kinds that challenges detect.

Storage nodes are offline for `away` per cent of the time, for two hours on average. Each year, `disks` per cent of
their disks fail and are replaced by empty ones, and `rot` per 10,000 replicas are damaged. A fault plan applies in
addition. A node that it stops and never restarts counts as departed and is not replaced. A replacement
keeps the hours of the node that it replaces.

A shock makes each storage node depart with a probability of `shock_share` per cent. There are `shocks` of them a year.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from decimal import Decimal, localcontext
from functools import partial
from random import Random
from typing import Any, Final, Protocol

from blake3 import blake3

from consensus.ids import Digest, NodeId
from consensus.merkle import segment_root
from consensus.replicas.placement import REPLICAS, REVEALED, Registrant
from consensus.time_units import DAY_MS, HOUR_MS, YEAR_MS
from netsim.engine import fault_injection
from netsim.engine.fault_types import Crash, Hours
from netsim.engine.faults import Plan, apply, hours_by_node, keep_hours, restarts
from netsim.engine.links import LinkModel
from netsim.engine.nodes import Node
from netsim.engine.seeds import derive
from netsim.engine.verify import CachedVerify
from netsim.engine.world import Started, Stopped, World
from netsim.replicas import holder
from netsim.replicas.adversaries import Fickle, Forgetful, LyingDisk, Withholder, lot
from netsim.replicas.census import DISK, ROT, Census
from node.overlay.machine import Command, Machine, Verify
from node.overlay.replica_protocol.host_messages import Fetch, Place, StoragePolicy
from node.overlay.replicas.custody import ReplicateLimits, Signs
from node.overlay.replicas.register import ERAS_KEPT

MONTH_MS: Final = YEAR_MS // 12
PLACING_MS: Final = 24 * HOUR_MS
"""The time from the start by which every chunk must be placed."""

OWNERS: Final = 10
AWAY_MS: Final = 2 * HOUR_MS
"""The assumed mean duration of a storage node's downtime."""
SEGMENT_BYTES: Final = 16_384

AT_ONCE: Final = LinkModel(
    latency_ms=50,
    spread=0,
    jitter=0,
    dial_ms=1000,
    dial_spread=0,
    dial_failures=0,
    bytes_per_s=50_000_000,
    life_ms=0,
    silent=0,
    outbox_frames=4096,
)
"""Connections that are established within a second and never expire."""


class KeySource(Protocol):
    """A source of real key pairs, such as netsim.scenarios.keys_of."""

    def __call__(self, seed: int, number: int) -> Any:
        """Return the key pair of a node in a run."""


class Population:
    """All storage nodes and owners, and their simulation."""

    def __init__(
        self, seed: int, options: Mapping[str, Any], limits: ReplicateLimits, keys: KeySource | None = None
    ) -> None:
        """Create a population. `keys` supplies real key pairs. If it is None, hashes stand in for signatures."""
        self.seed = seed
        self.options = options
        self.limits = limits
        self.keys = keys
        self.disks: dict[NodeId, holder.Disk] = {}
        self.settled_ms = PLACING_MS * (2 if options["liars"] else 1)
        """The time at which departures start and owners may go offline.

        With dishonest nodes it is a day later, because only the owner notices if all storage nodes of a chunk
        cheat.
        """
        self.replace_ms = round(options["replace_d"] * DAY_MS)
        self.phase = derive(seed, "liars").randrange(100)
        self.taken_in = 0  # the number of storage nodes ever created
        self.pens: dict[NodeId, Signs] = {}
        self.registry: tuple[Registrant, ...] = ()
        self.registries: list[holder.Enter] = []  # the registries of the last eras, oldest first
        self.registered = 0  # when the registry was last built
        self.holders: dict[int, None] = {}
        self.returns: dict[int, list[int]] = {}
        """The scheduled restart times of each storage node."""
        self._hours: dict[int, Hours] = {}
        self.offers: dict[int, int] = {}
        """The bytes that each storage node offers, if `share_disks` has limited them."""
        self.owners_repair = True
        """Whether owners still have their chunks, from which they can encode any replica."""
        self.policy: StoragePolicy | None = None
        """What each node is told when it starts."""
        self._are_owners_holders = False
        self.nodes: int  # the number of storage nodes while none is waiting to be replaced
        self.world: World
        self.census: Census

    def share_disks(self, offers_gb: Sequence[int], bytes_per_gb: float) -> None:
        """Make the storage nodes a club's members: each offers limited space, and none stores its own chunks."""
        self.offers = {index: round(gb * bytes_per_gb) for index, gb in enumerate(offers_gb)}
        self.limits = replace(self.limits, owner_bytes=round(self.limits.owner_bytes / 1e9 * bytes_per_gb))
        self._are_owners_holders = True

    def create_world(self, nodes: int, recorded: Iterable[int]) -> None:
        """Create the simulation and its initial storage nodes."""
        verify: Verify = holder.verify_fake_signature if self.keys is None else CachedVerify()

        def make(me: NodeId, rng: Random, records: Mapping[Any, bytes]) -> Machine:
            quota = self.offers.get(world.by_id[me].index, self.limits.quota_bytes)
            return holder.SimulatedStorageNode(
                self.pens[me],
                me,
                rng,
                replace(self.limits, quota_bytes=quota),
                verify,
                self.seed_at,
                self.disks[me],
                records,
                disk_of=partial(self._reachable_disk, me),
                chunk_bytes=self.options["chunk_mb"] * 1_000_000,
                is_here=lambda _chunk: self.owners_repair,
            )

        world = self.world = World(self.seed, make, AT_ONCE, recorded=recorded)
        self.nodes = nodes
        self.census = Census(world, world.now, min(self._count_candidates(range(nodes)), self.options["copies"]))
        world.on_fact(Started, lambda _now, node, _fact: self._greet(world.nodes[node]))
        world.on_fact(Fetch, lambda _now, node, fact: self._fetch(world.nodes[node], fact))
        for kind in (Started, Stopped, fault_injection.Crashed, fault_injection.ReachChanged):
            world.on_fact(kind, lambda _now, node, _fact: self._reach_changed(node))
        world.on_fact(fault_injection.DiskMissing, lambda _now, node, fact: self._disk_missing(node, fact))
        world.on_fact(fault_injection.DiskRots, lambda _now, node, fact: self._disk_rots(node, fact.share))
        for _ in range(nodes):
            self._add_holder()
        self._register()
        world.every(self.limits.epoch_ms, self._start_epoch)
        world.at(world.now + self.settled_ms, self._start_departures)

    def _add_holder(self) -> int:
        """Add an honest or dishonest storage node and return its index."""
        node = self._create_node()
        disk = self._disk()
        self.disks[node.id] = disk
        self.holders[node.index] = None
        if isinstance(disk, LyingDisk):
            self.census.distrust(node.index, is_found_out=disk.is_found_out)
        return node.index

    def _disk(self) -> holder.Disk:
        number = self.taken_in
        self.taken_in = self.taken_in + 1
        liars = self.options["liars"]
        withholders = self.options["withholders"]
        untrue = liars + withholders
        if not lot(number, untrue, self.phase):
            return holder.Disk()
        counts = self.world.counts
        turn = (number * untrue + self.phase) // 100
        if lot(turn, 100 * withholders // untrue, 0):
            return Withholder(counts)
        return Fickle(counts) if turn % 2 else Forgetful(counts)

    def _create_node(self) -> Node:
        number = len(self.world.nodes)
        if self.keys is None:
            me = NodeId(derive(self.seed, "keeper", number).randbytes(32))
            self.pens[me] = holder.FakeKey(me)
        else:
            pair = self.keys(self.seed, number)
            me = NodeId(pair.public)
            self.pens[me] = pair
        self.disks[me] = holder.Disk()
        return self.world.add(me)

    # Seeds and the registry

    def seed_at(self, slot: int) -> Digest | None:
        """Return the seed of a slot."""
        return Digest(blake3(f"{self.seed}/{slot}".encode()).digest())

    def _post(self, node: Node, order: object) -> None:
        """Send a node a command that has no response."""
        self.world.agenda.push(self.world.now, (node, Command(0, order), node.life))

    def _epoch(self) -> holder.Strike:
        epoch = self.world.now // self.limits.epoch_ms
        seed = self.seed_at(epoch * self.limits.hour_slots)
        assert seed is not None
        return holder.Strike(epoch, seed)

    def _greet(self, node: Node) -> None:
        if self.policy is not None:
            self._post(node, self.policy)
        for enter in self.registries:
            self._post(node, enter)
        self._post(node, self._epoch())

    def living(self) -> int:
        """Return the number of registered nodes that are reachable and could take a copy."""
        there = (self.world.by_id[member.node].index for member in self.registry)
        return sum(index in self.holders and index not in self.census.hidden for index in there)

    def _count_usable(self) -> None:
        registered = (self.world.by_id[member.node].index for member in self.registry)
        self.census.note_usable(self._count_candidates(index for index in registered if index in self.holders))

    def _count_candidates(self, indexes: Iterable[int]) -> int:
        """Return how many of these storage nodes could store one chunk."""
        return sum(self.offers.get(index, 1) > 0 for index in indexes) - self._are_owners_holders

    def _register(self) -> None:
        self.registered = self.world.now
        offers = {self.world.nodes[index].id: self.offers.get(index, 1 << 40) for index in self.holders}
        self.registry = tuple(sorted(Registrant(node, node, offer) for node, offer in offers.items()))
        era = self.world.now // self.limits.epoch_ms // self.limits.era_hours
        self.registries = [*self.registries[1 - ERAS_KEPT :], holder.Enter(era, self.registry)]
        self._count_usable()

    def _start_epoch(self) -> None:
        epoch = self._epoch()
        change = epoch.epoch % self.limits.era_hours == 0
        if change:
            self._register()
        for node in self.world.nodes:
            if node.up:
                if change:
                    self._post(node, self.registries[-1])
                self._post(node, epoch)

    # Departures, downtime and disk failures

    def _start_departures(self) -> None:
        for index in self.holders:
            self._schedule_failures(index)
        if self.options["rot"]:
            self.world.every(24 * HOUR_MS, self._rot)
        if self.options["shocks"]:
            self._schedule_shock(derive(self.seed, "shocks"))

    def _schedule_shock(self, rng: Random) -> None:
        def strike() -> None:
            self.world.counts["shocks"] += 1
            for index in [index for index in self.holders if rng.randrange(100) < self.options["shock_share"]]:
                self._replace(index)
            self._schedule_shock(rng)

        self.world.at(self.world.now + exponential(rng, round(YEAR_MS / self.options["shocks"])), strike)

    def _schedule_failures(self, index: int) -> None:
        """Schedule a storage node's departure, downtime and disk failures."""
        world = self.world
        away = self.options["away"]
        if (mean := lifetime_ms(self.options["departures"])) is not None:
            world.at(world.now + exponential(derive(self.seed, "life", index), mean), lambda: self._replace(index))
        if away:
            self._go_away(index, derive(self.seed, "away", index), int(AWAY_MS * (100 - away) // away))
        if (mean := mean_until(self.options["disks"], YEAR_MS)) is not None:
            self._fail_disk(index, derive(self.seed, "disk", index), mean)

    def _replace(self, index: int) -> None:
        if index not in self.holders:
            return
        self.depart(index)
        if self.replace_ms:
            self.world.at(self.world.now + self.replace_ms, partial(self._add_replacement, index))
        else:
            self._add_replacement(index)

    def _add_replacement(self, departed: int) -> None:
        index = self._add_holder()
        self._schedule_failures(index)
        if departed in self._hours:
            self._hours[index] = self._hours.pop(departed)
            keep_hours(self.world, self.census.begun, index, self._hours[index])

    def depart(self, index: int) -> None:
        """Remove a storage node permanently."""
        node = self.world.nodes[index]
        self.holders.pop(index, None)
        self.world.stop_node(index, "departed")
        node.gone = True
        self.world.affect("departures", index)
        self.disks[node.id].clear()
        self.census.depart(index)
        self._count_usable()

    def _go_away(self, index: int, rng: Random, up_ms: int) -> None:
        """Schedule a storage node's next downtime, which repeats after each return."""
        begin = self.world.now + exponential(rng, up_ms)
        end = begin + max(1, exponential(rng, AWAY_MS))

        def leave() -> None:
            self.returns.setdefault(index, []).append(end)
            fault_injection.crash(self.world, index)

        def come_back() -> None:
            fault_injection.restart(self.world, index)
            if index in self.holders:
                self._go_away(index, rng, up_ms)

        self.world.at(begin, leave)
        self.world.at(end, come_back)

    def _fail_disk(self, index: int, rng: Random, mean: int) -> None:
        def fail() -> None:
            if index in self.holders:
                self._lose_disk(index)
                self._fail_disk(index, rng, mean)

        self.world.at(self.world.now + exponential(rng, mean), fail)

    def _lose_disk(self, index: int) -> None:
        """Erase a storage node's disk. The node notices when it is challenged."""
        self.world.counts["disks lost"] += 1
        self.world.affect("disks lost", index)
        self.disks[self.world.nodes[index].id].clear()
        for chunk in list(self.census.held.get(index, ())):
            self.census.spoil(index, chunk, DISK)

    def _rot(self) -> None:
        """Damage one day's share of all replicas."""
        rng = derive(self.seed, "rot", self.world.now)
        share, scale = Decimal(str(self.options["rot"])).as_integer_ratio()
        for index in self.holders:
            self._damage(index, rng, share, scale * 10_000 * YEAR_MS // DAY_MS)

    def _damage(self, index: int, rng: Random, share: int, of: int) -> None:
        disk = self.disks[self.world.nodes[index].id]
        for chunk in list(self.census.held.get(index, ())):
            if rng.randrange(of) < share:
                for root in (segment_root(holder.replica(chunk, j)) for j in range(REPLICAS)):
                    if root in disk:
                        disk.rotten[root] = max(1, self.options["chunk_mb"] * 1_000_000 // SEGMENT_BYTES)
                self.world.counts["replicas damaged"] += 1
                self.world.affect("replicas damaged", index)
                self.census.spoil(index, chunk, ROT)

    # Planned faults

    def apply_plan(self, plan: Plan, nodes: int) -> None:
        """Schedule a fault plan for the initial storage nodes. Raise InvalidPlanError if it is invalid."""
        world = self.world
        expanded = apply(self.world, plan, nodes)
        self._hours = hours_by_node(plan, nodes)
        for index, times in restarts(expanded).items():
            self.returns[index] = [world.now + at for at in times]
        for fault in expanded.faults:  # a node that is offline at the time of its permanent departure must not return
            if isinstance(fault, Crash) and max(self.returns.get(fault.node, [0])) <= world.now + fault.at:
                world.at(world.now + fault.at, partial(self._leave, fault.node))

    def _leave(self, index: int) -> None:
        if index in self.holders:
            self.depart(index)

    def _reach_changed(self, index: int) -> None:
        """Recount reachable replicas after a node stopped, started, hung or resumed, or (-1) a partition changed."""
        for one in [index] if index >= 0 else list(self.holders):
            if one not in self.holders:
                continue
            node = self.world.nodes[one]
            is_due_back = node.resumes or any(at > self.world.now for at in self.returns.get(one, ()))
            if not node.up and not is_due_back:
                self.depart(one)
            else:
                self.census.hide(one, is_hidden=not self._is_readable(node))

    def _is_readable(self, node: Node) -> bool:
        """Return whether any running node can download from this node."""
        if node.handle is None or self.disks[node.id].is_missing:
            return False
        reachable = self.world.circuits.reachable
        return not self.world.circuits.cuts or any(
            other.handle is not None and other is not node and reachable(other, node) for other in self.world.nodes
        )

    def _disk_missing(self, index: int, fact: fault_injection.DiskMissing) -> None:
        if index not in self.holders:
            return
        self.disks[self.world.nodes[index].id].is_missing = fact.is_missing
        if fact.is_missing:
            self.world.counts["missing disks"] += 1
            self.world.affect("missing disks", index)
            if fact.is_lost:
                self._lose_disk(index)
        self._reach_changed(index)

    def _disk_rots(self, index: int, share: int) -> None:
        if index in self.holders:
            self.world.counts["rotten disks"] += 1
            self._damage(index, derive(self.seed, "rotten", index, self.world.now), share, 1000)

    # Transfers

    def _reachable_disk(self, me: NodeId, peer: NodeId) -> holder.Disk | None:
        """Return the disk of a peer, or None if a node cannot download from that peer now."""
        source = self.world.by_id.get(peer)
        if source is None or source.handle is None or not self.world.circuits.reachable(self.world.by_id[me], source):
            return None
        return self.disks[peer]

    def _fetch(self, node: Node, fact: Fetch) -> None:
        took = self.options["chunk_mb"] * 1_000_000 // max(1, self.options["kb_s"])  # size divided by rate, in ms
        life = node.life

        def done() -> None:
            if node.up and node.life == life:
                disk = self._reachable_disk(node.id, fact.peer)
                self._post(node, holder.Arrive(fact.ref, None if disk is None else disk.served(fact.root)))

        self.world.at(self.world.now + took, done)

    # Owners and their chunks

    def add_owners(self) -> None:
        """Add the owners. They place their chunks in the first half of the placement day, and most then go offline."""
        world = self.world
        chunks = self.options["chunks"]
        count = min(OWNERS, chunks)
        staying = count * self.options["owners_online"] // 100
        owners = [self._create_node() for _ in range(count)]
        for number in range(chunks):
            at = world.now + 60_000 + PLACING_MS * number // (2 * chunks)
            self.record(owners[number % count].index, number, at, is_guarded=number % count < staying)
        for owner in owners[staying:]:
            world.at(world.now + self.settled_ms, lambda owner=owner: world.stop_node(owner.index, "away"))  # type: ignore[misc]
        world.at(world.now + self.settled_ms, self.census.observe)

    def record(self, owner: int, number: int, at: int, *, is_guarded: bool = False) -> None:
        """Create the chunk with this number, which its owner starts to place at a given time."""
        chunk = Digest(blake3(f"{self.seed}/chunk {number}".encode()).digest())
        replicas = [holder.replica(chunk, j) for j in range(REPLICAS)]
        self.disks[self.world.nodes[owner].id].update((segment_root(data), data) for data in replicas)
        self.census.chunk(chunk, guarded=is_guarded)
        self.world.at(at, partial(self.request_placement, owner, chunk))

    def request_placement(self, owner: int, chunk: Digest) -> None:
        """Have an owner place a chunk with the current epoch's seed."""
        opened = self.world.now // self.limits.epoch_ms * self.limits.hour_slots
        seed = self.seed_at(opened + REVEALED)
        assert seed is not None
        replicas = [holder.replica(chunk, j) for j in range(REPLICAS)]
        self.world.command(owner, Place(chunk, len(replicas[0]), tuple(map(segment_root, replicas)), opened, seed))


def exponential(rng: Random, mean: int) -> int:
    """Sample an exponential variable with the given mean exactly, using only comparisons (von Neumann, 1951).

    No maths library is involved, so the platform cannot change a run.
    """
    whole = 0
    while True:
        first = last = rng.getrandbits(62)
        falling = 1
        while (draw := rng.getrandbits(62)) < last:
            last = draw
            falling = falling + 1
        if falling % 2:
            return whole * mean + (first * mean >> 62)
        whole += 1


def lifetime_ms(departures: float) -> int | None:
    """Return the mean lifetime for a monthly departure percentage, or None if it is 0."""
    return mean_until(departures, MONTH_MS)


def mean_until(percent: float, span_ms: int) -> int | None:
    """Return the mean time to a memoryless event that affects `percent` per cent within a span, or None if it is 0."""
    if not percent:
        return None
    with localcontext() as context:
        context.prec = 20
        return int(-span_ms / (1 - Decimal(percent) / 100).ln())

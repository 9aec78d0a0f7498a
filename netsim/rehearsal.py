"""Rehearsals: real hosts on virtual time, which test timers, cancellation, slow disks, crashes and restarts.

    MockClock ── trio, scheduled from the seed ──→ 5 to 50 × (Host ─ Peer ─ MemoryStore ─ MemorySwarm)
                                                              ↑ crash · restart · cut · silence · stalled disk

The host (node.net.host) and the state machine are the daemon's own. The in-memory store and swarm pass the same test
suites as the real ones. trio runs ready tasks in random order. Here that order comes from the seed, so a rehearsal is
exactly reproducible and each seed tests another schedule. Source: trio issue 3089, on determinism.
"""

import math
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

import trio
from blake3 import blake3
from trio.testing import MockClock

from consensus.ids import Millis, Network, NodeId
from consensus.signing import KeyPair, verify_as_is
from consensus.time_units import MINUTE_MS
from netsim.catalogue import UnknownScenarioError, keys_of
from netsim.engine.seeds import derive
from netsim.engine.world import EPOCH
from node.net.clock import SteadyClock
from node.net.host import Host, load
from node.overlay.feeds.entries import LogName
from node.overlay.feeds.logs import Learned
from node.overlay.feeds.own_log import Append
from node.overlay.kademlia.queries import FindNode
from node.overlay.peer import Peer, PeerDependencies, PeerLimits
from node.store import Delete, Put
from node.testbed.doubles.memory_store import MemoryStore
from node.testbed.doubles.memory_swarm import MemoryNetwork

NODES: Final = (5, 50)
SEEDS: Final = 2
STALL_S: Final = 4.0
"""The duration of a stalled commit. Later actions queue behind it."""
STOP_S: Final = 5.0
"""The time within which a host must stop when asked to."""
SETTLE_MIN: Final = 5
TROUBLES: Final = ("crash", "stop", "cut", "silence", "stall")


NETWORK: Final = Network(bytes(32))


class RehearsalResult(NamedTuple):
    """The result of a rehearsal, a test of the daemon's real network hosts on virtual time."""

    digest: str
    """The digest of every reported event with its time and node. Equal seeds give equal digests."""
    virtual_s: float
    steps: int
    commits: int
    troubles: dict[str, int]
    written: int
    found: int
    look_ups: int
    slowest_stop_s: float
    most_waiting: int
    """The largest number of actions that waited for a disk."""
    complaints: tuple[str, ...]


class StallingStore(MemoryStore):
    """An in-memory store that counts commits and can stall for a while."""

    def __init__(self) -> None:
        super().__init__()
        self.stalls_until = -math.inf
        self.commit_count = 0

    async def commit(self, changes: Sequence[Put | Delete]) -> Any:
        """Commit the changes, after waiting if the store is stalled."""
        if (left := self.stalls_until - trio.current_time()) > 0:
            await trio.sleep(min(left, STALL_S))
        self.commit_count += 1
        return await super().commit(changes)


class Actor:
    """A node in a rehearsal: its persistent state and its current process."""

    def __init__(self, number: int, keys: KeyPair) -> None:
        self.number = number
        self.keys = keys
        self.me = NodeId(keys.public)
        self.store = StallingStore()
        self.host: Host | None = None
        self.peer: Peer | None = None
        self.scope: trio.CancelScope | None = None
        self.over = trio.Event()
        self.address = b""
        self.steps = 0


class Rehearsal:
    """A test of the daemon's real network hosts on virtual time: its nodes, workload and faults."""

    def __init__(self, seed: int, nodes: int, minutes: int, on_progress: Callable[[float], None]) -> None:
        self._on_progress = on_progress
        self.seed = seed
        self.minutes = minutes
        self.actors = [Actor(number, keys_of(seed, number)) for number in range(nodes)]
        self.meeting = MemoryNetwork()
        self.rng = derive(seed, "rehearsal")
        self.troubles: Counter[str] = Counter()
        self.complaints: list[str] = []
        self.written = self.found = self.look_ups = self.most_waiting = 0
        self.slowest_stop = 0.0
        self._trace = blake3()
        self._lives = 0

    def _now(self) -> int:
        return int(trio.current_time() * 1_000)

    async def run(self) -> None:
        """Run the rehearsal to its end."""
        async with trio.open_nursery() as nursery:
            for actor in self.actors:
                await nursery.start(self._live, actor)
            with trio.move_on_after(60 * (self.minutes - SETTLE_MIN)):
                async with trio.open_nursery() as work:
                    work.start_soon(self._write)
                    work.start_soon(self._look_up)
                    work.start_soon(self._trouble, nursery)
            for actor in self.actors:
                actor.store.stalls_until = -math.inf
                if actor.host is None:
                    await nursery.start(self._live, actor)
            await trio.sleep(60 * SETTLE_MIN)
            self._compare()
            for actor in self.actors:
                await self._end(actor)

    # Node lifecycle

    async def _live(self, actor: Actor, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run a node from its stored state until it is stopped."""
        self._lives += 1
        rng = derive(self.seed, "life", actor.number, self._lives)
        seeds = tuple(one.me for one in self.actors[:SEEDS] if one is not actor)
        around = PeerDependencies(NETWORK, verify_as_is, seeds, first_epoch=self._now() // 1_000)
        actor.peer = Peer(actor.keys, rng, around, PeerLimits(), await load(actor.store))
        swarm = self.meeting.swarm(actor.me, self._located, derive(self.seed, "swarm", actor.number, self._lives))
        clock = SteadyClock(self._now, lambda: EPOCH + self._now())
        host = Host(actor.peer, swarm, actor.store, clock)
        host.on_fact(Learned, lambda fact: self._note(actor, fact))
        actor.over = trio.Event()
        with trio.CancelScope() as actor.scope:
            async with trio.open_nursery() as own:
                addresses = await own.start(host.run)
                actor.host, actor.address = host, addresses[0]
                task_status.started()
                await trio.sleep_forever()
        actor.steps += host.steps
        actor.host = actor.peer = None
        actor.address = b""
        actor.over.set()

    def _located(self, node: NodeId) -> tuple[bytes, ...]:
        return next(((actor.address,) for actor in self.actors if actor.me == node and actor.address), ())

    async def _end(self, actor: Actor) -> None:
        """Stop a node and wait until it has stopped."""
        began = trio.current_time()
        assert actor.scope is not None
        actor.scope.cancel()
        await actor.over.wait()
        took = trio.current_time() - began
        self.slowest_stop = max(self.slowest_stop, took)
        if took > STOP_S:
            self.complaints.append(f"node {actor.number} took {took:.1f} s to stop, but the limit is {STOP_S:g} s")

    def _note(self, actor: Actor, fact: Learned) -> None:
        self._trace.update(f"{self._now()} {actor.number} ".encode() + fact.item.digest)
        self._on_progress(self._now() / (self.minutes * MINUTE_MS))  # a task of its own would change the schedule

    # Workload and faults

    @property
    def _up(self) -> list[Actor]:
        return [actor for actor in self.actors if actor.host is not None]

    async def _write(self) -> None:
        """Write entries from random nodes at random intervals."""
        while True:
            await trio.sleep(self.rng.expovariate(1 / 20))
            actor = self.rng.choice(self._up)
            if actor.host is not None and actor.host.running:
                expiry = Millis(EPOCH + self._now() + 24 * 60 * MINUTE_MS)
                self.written += 1
                actor.host.submit(Append(LogName.DIRECTORY, b"%d" % self.written, expiry))
                self.most_waiting = max(self.most_waiting, actor.host.waiting)

    async def _look_up(self) -> None:
        """Start random lookups, some of which are cancelled while in progress."""
        async with trio.open_nursery() as asking:
            while True:
                await trio.sleep(self.rng.expovariate(1 / 15))
                asker = self.rng.choice(self._up)
                sought = self.rng.choice(self.actors)
                patience = self.rng.choice((0.001, 60.0, 60.0))
                asking.start_soon(self._ask, asker, sought.me, patience)

    async def _ask(self, asker: Actor, sought: NodeId, patience: float) -> None:
        host = asker.host
        if host is None or not host.running:
            return
        with trio.move_on_after(patience):
            reply = await host.request(FindNode(sought))
            self.look_ups += 1
            self.found += reply.found or asker.me == sought

    async def _trouble(self, nursery: trio.Nursery) -> None:
        """Inject faults at random intervals. Most of them are temporary."""
        while True:
            await trio.sleep(self.rng.expovariate(1 / 30))
            what = self.rng.choice(TROUBLES)
            actor = self.rng.choice(self.actors[SEEDS:])
            if actor.host is None:
                await nursery.start(self._live, actor)
                self.troubles["restart"] += 1
                continue
            self.troubles[what] += 1
            other = self.rng.choice([one for one in self.actors if one is not actor])
            match what:
                case "crash":  # everything uncommitted is lost
                    rows = dict(actor.store._values), list(actor.store._keys), actor.store._sequence
                    await self._end(actor)
                    actor.store._values, actor.store._keys, actor.store._sequence = rows
                case "stop":
                    await self._end(actor)
                case "cut":
                    self.meeting.cut(actor.me, other.me)
                case "silence":
                    self.meeting.silence(actor.me, other.me)
                case _:
                    actor.store.stalls_until = trio.current_time() + self.rng.uniform(1, 60)

    # Results

    def _compare(self) -> None:
        """Check that all peer directories have the same root at the end."""
        roots = Counter(
            actor.peer.logs.directory.root(Millis(EPOCH + self._now()))
            for actor in self.actors
            if actor.peer is not None
        )
        if len(roots) != 1:
            self.complaints.append(f"{len(roots)} different directories at the end: {sorted(roots.values())}")
        if not (self.troubles and self.written):
            self.complaints.append("INCONCLUSIVE: no fault happened or no entry was written: increase --minutes")

    def result(self, virtual_s: float) -> RehearsalResult:
        """Return the counters, trace digest and violations of the finished run."""
        return RehearsalResult(
            self._trace.hexdigest(),
            virtual_s,
            sum(actor.steps for actor in self.actors),
            sum(actor.store.commit_count for actor in self.actors),
            dict(sorted(self.troubles.items())),
            self.written,
            self.found,
            self.look_ups,
            round(self.slowest_stop, 3),
            self.most_waiting,
            tuple(self.complaints),
        )


def rehearse(
    seed: int, nodes: int, minutes: int, on_progress: Callable[[float], None] = lambda _share: None
) -> RehearsalResult:
    """Test the daemon's real network hosts on virtual time, with faults determined by the seed.

    `on_progress` gets the share that is done. Raise UnknownScenarioError for an invalid size or duration.
    """
    if not NODES[0] <= nodes <= NODES[1]:
        raise UnknownScenarioError(f"a rehearsal requires {NODES[0]} to {NODES[1]} nodes, not {nodes}")
    if minutes <= SETTLE_MIN:
        raise UnknownScenarioError(
            f"a rehearsal must be longer than its {SETTLE_MIN} minutes of settling time: increase --minutes"
        )
    made = Rehearsal(seed, nodes, minutes, on_progress)

    async def main() -> float:
        await made.run()
        return trio.current_time()

    running: Any = trio._core._run  # trio has no public API for this; its own Hypothesis plugin does the same
    before = running._ALLOW_DETERMINISTIC_SCHEDULING, running._r.getstate()
    running._ALLOW_DETERMINISTIC_SCHEDULING = True
    running._r.seed(seed)
    stopped = False
    virtual_s = 0.0
    try:
        virtual_s = trio.run(main, clock=MockClock(autojump_threshold=0))
    except* KeyboardInterrupt:  # trio may wrap it in exception groups
        stopped = True
    finally:
        running._ALLOW_DETERMINISTIC_SCHEDULING = before[0]
        running._r.setstate(before[1])
    if stopped:
        raise KeyboardInterrupt
    return made.result(virtual_s)


def format_summary(seed: int, nodes: int, outcome: RehearsalResult) -> list[str]:
    """Return the summary lines for the terminal."""
    troubles = ", ".join(f"{count} {name}" for name, count in outcome.troubles.items())
    return [
        f"rehearsal of {nodes} hosts, seed {seed}: {'; '.join(outcome.complaints) or 'every invariant held'}",
        f"  {outcome.virtual_s:.0f} virtual seconds, {outcome.steps:,} steps, {outcome.commits:,} commits; {troubles}",
        f"  {outcome.written} entries written, {outcome.found} of {outcome.look_ups} lookups found their node",
        (
            f"  the slowest stop took {outcome.slowest_stop_s:g} s; "
            f"at most {outcome.most_waiting} actions waited for a disk"
        ),
        f"  trace {outcome.digest}",
    ]

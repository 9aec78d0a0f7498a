"""The simulation loop: runs state machines on virtual time, determined by the seed, link model and fault plan.

For each state machine, the simulation does what the daemon's host does, in the same order. It applies a step's actions
one by one, makes `Persist` durable before releasing a `Send`, manages named timers, sends without blocking, dials
unconnected peers and numbers exchanges on both sides. `now` is the simulation time in Unix milliseconds, as seen
through the node's own clock (netsim.engine.clocks).

Events within one millisecond are handled in the order in which they were scheduled. The trace digest is BLAKE3 over the
time, node, event type, sender and frame of every event handled. Two runs are identical if their digests match.

A full disk stops a node in the step that persists, before any of that step's frames are sent (`Stopped`). An exception
from a state machine ends the whole run (`StateMachineError`). All other faults are in netsim.engine.fault_injection.
"""

import gc
from array import array
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from heapq import heappop
from typing import Any, Final, NamedTuple

from blake3 import blake3

from consensus.errors import LucidError
from consensus.ids import Millis, NodeId
from netsim.engine.circuits import Circuits
from netsim.engine.event_queue import Entry, SimulationQueue
from netsim.engine.links import TOR, LinkModel
from netsim.engine.nodes import Call, Life, Make, Node, Pipe, Step
from netsim.engine.seeds import derive
from node.overlay import machine

EPOCH: Final = 1_767_225_600_000
"""The start time of every simulation: 2026-01-01, 00:00 UTC."""

TRACE_EVENTS: Final = 1_024
"""The number of events hashed at a time, small enough for their frames to still be in the CPU cache."""

STALE_MAX: Final = 500_000
"""The number of replaced timers that may accumulate in the event queue before it is pruned."""

GC_THRESHOLDS: Final = (100_000, 50, 50)
"""Garbage collector thresholds during a run. Frames in flight outlive the default of 700 allocations, and repeatedly
scanning thousands of state machines would cost as much as running them.
"""

_KINDS: Final = {machine.PeerUp: 1, machine.PeerLost: 2, machine.Failed: 3, machine.ClockStepped: 4, machine.Command: 5}
_STARTED: Final = 6
_new: Final = tuple.__new__


class Stopped(NamedTuple):
    """Event: a node stopped itself."""

    reason: str


class Started(NamedTuple):
    """Event: a node was started or restarted."""

    life: int


class StateMachineError(LucidError):
    """A state machine raised an exception, which no input may cause. `__cause__` is the original exception.

    Node -1 stands for the simulator itself: the loop, a check or a metric.
    """

    def __init__(self, now: int, node: int, event: str, cause: BaseException) -> None:
        who = "the simulation" if node < 0 else f"node {node}"
        super().__init__(f"{who} raised {type(cause).__name__} in {event}: {cause}")
        self.now = now
        self.node = node


class World:
    """A simulation: all nodes, the network between them, and virtual time.

    `make` builds every state machine unless `add` is given another factory. `cpu_ns` is a clock such as
    netsim.engine.cpu_clock's. If it is given, each node's CPU time is measured. `recorded` lists the nodes whose steps
    are recorded in full.
    """

    def __init__(
        self,
        seed: int,
        make: Make,
        links: LinkModel = TOR,
        *,
        now: int = EPOCH,
        cpu_ns: Callable[[], int] | None = None,
        recorded: Iterable[int] = (),
    ) -> None:
        if wrong := links.validate():
            raise ValueError("; ".join(wrong))
        self.seed = seed
        self.make = make
        self.links = links
        self.agenda = SimulationQueue(now)
        self.nodes: list[Node] = []
        self.by_id: dict[NodeId, Node] = {}
        self.counts: Counter[str] = Counter()
        self._struck: dict[str, dict[int, float]] = {}
        """For each fault counter and node, the number of handled events beyond which the fault has affected it."""
        self.facts: Counter[type] = Counter()
        self.stopping = False
        self._last_entry: Entry = (None, None, None)
        self.handled: Entry = (None, None, None)
        """The entry being handled, or the last one handled, so that an event's subscribers can see its cause."""
        self.circuits = Circuits(self.agenda, links, self.by_id, self.counts)
        self.recorded = frozenset(recorded)
        self._cpu_ns = cpu_ns
        self._watchers: dict[type, tuple[Callable[[int, int, Any], None], ...]] = {}
        self.stale = 0  # the number of replaced timers still in the event queue
        self._codes_hash = blake3()  # two hashes, so that batching does not affect the digest
        self._frames_hash = blake3()
        self._codes: list[int] = []
        self._frames: list[bytes] = []
        self._acting = -1  # the node being started
        self._others: Final[dict[type, Callable[[Node, Any], None]]] = {
            machine.CancelTimer: self._cancel_timer,
            machine.Drop: self._drop,
            machine.Finished: self._finished,
            machine.Persist: self._persist,
            machine.Noted: self._noted,
        }

    # Queries

    @property
    def now(self) -> int:
        """The current time in Unix milliseconds."""
        return self.agenda.now

    @property
    def events(self) -> int:
        """The number of events that all nodes have handled."""
        return sum(node.events for node in self.nodes)

    def rate(self, begun: int, count: Callable[[Node], int]) -> float:
        """Return a node counter's mean rate per node and second since `begun`. A stopped node counts until its stop."""
        there_ms = sum(self.there_ms(node, begun) for node in self.nodes)
        return 1000 * sum(map(count, self.nodes)) / max(1, there_ms)

    def there_ms(self, node: Node, begun: int) -> int:
        """Return the ms for which a node has been in the simulation since `begun`, including temporary downtime."""
        return max(0, (self.now if node.ended is None else node.ended) - begun)

    def digest(self) -> str:
        """Return the hex digest of the trace so far."""
        codes = self._codes_hash.copy()
        frames = self._frames_hash.copy()
        codes.update(array("q", self._codes).tobytes())
        frames.update(b"".join(self._frames))
        return blake3(codes.digest() + frames.digest()).hexdigest()

    def affected(self, *counters: str) -> set[int]:
        """Return the nodes on which a fault had an effect: one with these counters, or else any."""
        struck = (self._struck.get(counter, {}) for counter in counters or self._struck)
        return {index for nodes in struck for index, events in nodes.items() if self.nodes[index].events > events}

    def effective(self, counter: str) -> int:
        """Return a fault counter, or 0 if none of its faults affected a node."""
        return self.counts[counter] if counter not in self._struck or self.affected(counter) else 0

    def affect(self, counter: str, index: int, after_events: float = -1) -> None:
        """Record that a fault affects a node, once the node has handled more than `after_events` events."""
        nodes = self._struck.setdefault(counter, {})
        nodes[index] = min(after_events, nodes.get(index, after_events))

    # Setup

    def add(self, node_id: NodeId, make: Make | None = None, at: int | None = None) -> Node:
        """Add a node that starts at time `at` (default: now)."""
        if node_id in self.by_id:
            raise ValueError(f"node {node_id.hex()[:8]} is already in the simulation: give each node its own ID")
        node = Node(len(self.nodes), node_id, make or self.make, derive(self.seed, "net", node_id))
        self.nodes.append(node)
        self.by_id[node_id] = node
        if node.index in self.recorded:
            node.lives = []
        self.at(self.now if at is None else at, partial(self.start, node))
        return node

    def at(self, when: int, what: Callable[[], object]) -> None:
        """Schedule a callback after everything already scheduled for that time. A time in the past means now."""
        self.agenda.push(when, (None, what, None))

    def every(self, period: int, what: Callable[[], object], start: int | None = None) -> None:
        """Schedule a periodic callback, first called at `start` or after one period."""
        if period <= 0:
            raise ValueError("the period of a repeating callback must be at least one millisecond")

        def again() -> None:
            what()
            self.at(self.now + period, again)

        self.at(self.now + period if start is None else start, again)

    def on_fact(self, kind: type, what: Callable[[int, int, Any], None]) -> None:
        """Call `what(now, node index, event)` for each event of a type that a state machine or the simulation emits."""
        self._watchers[kind] = (*self._watchers.get(kind, ()), what)

    def command(self, index: int, order: object, then: Callable[[Call], None] | None = None) -> Call:
        """Send a command to a node. The returned Call receives the result, and is then passed to `then`."""
        node = self.nodes[index]
        call = Call(index, self.now, then)
        if not node.up:
            self._lose(call)
            return call
        node.call += 1
        node.calls[node.call] = call
        self.agenda.push(self.now, (node, machine.Command(node.call, order), node.life))
        return call

    def stop(self) -> None:
        """Make `run` return after the current millisecond."""
        self.stopping = True

    # Running

    def run(self, until: int) -> None:
        """Process all events up to and including time `until`. Raise StateMachineError if a state machine fails."""
        self.stopping = False
        thresholds = gc.get_threshold()
        gc.set_threshold(*GC_THRESHOLDS)
        try:
            self._process(until)
        except Exception as error:
            raise self._raised(error, self._last_entry) from error
        finally:
            gc.set_threshold(*thresholds)
        if not self.stopping:
            self.agenda.now = max(self.agenda.now, until)

    def _process(self, until: int) -> None:
        """Hand each due entry to its node.

        This is one long loop because it is the hot path: a function call costs as much as all the work for one event. A
        millisecond's bucket stays in the queue while it is processed, so entries added for the current time are handled
        too.
        """
        agenda = self.agenda
        codes = self._codes
        frames = self._frames
        apply = self._apply
        times = agenda.times
        buckets = agenda.buckets
        entry: Entry = (None, None, None)
        try:
            while times and (now := times[0]) <= until and not self.stopping:
                agenda.now = now
                codes.append(-now)
                marked = len(codes)
                for entry in buckets[now]:
                    node, event, guard = entry
                    if node is None:
                        event()
                        continue
                    handle = node.handle
                    if handle is None:
                        self._miss(node, entry)
                        continue
                    kind = type(event)
                    if kind is machine.Received:
                        if guard.fate:
                            self.counts["frames lost to a " + guard.fate] += 1
                            continue
                        if event[3] > 0 and not guard.twin.close_exchange(event[3]):
                            self.counts["answers that nobody waits for"] += 1
                            continue
                        frame = event[2]
                        node.bytes_in += len(frame)
                        frames.append(frame)
                        codes.append(guard.code)
                    elif kind is machine.TimerFired:
                        armed = node.armed
                        if armed.get(event[0]) is not entry:
                            continue
                        del armed[event[0]]
                        codes.append(node.code)
                    elif guard != node.life and not self._accepts(guard):
                        continue
                    else:
                        codes.append(node.code + _KINDS[kind])
                    node.events += 1
                    self.handled = entry
                    clock = node.clock
                    actions = handle(now if clock is None else clock.read(now), event)
                    if node.lives is not None:
                        node.lives[-1].steps.append(Step(node.now(now), event, tuple(actions)))
                    if actions:
                        apply(node, actions)
                del buckets[heappop(times)]
                # only callbacks ran, perhaps those of a check, and observing must not change the trace
                if len(codes) == marked:
                    codes.pop()
                elif len(codes) >= TRACE_EVENTS:
                    self._hash_codes()
                    self.stale = agenda.prune(self.stale, STALE_MAX)
        finally:
            self._last_entry = entry

    def _accepts(self, guard: object) -> bool:
        """Return whether an entry that is not bound to its node's current life opens a circuit."""
        return type(guard) is Pipe and self.circuits.accept(guard)

    def _apply(self, node: Node, actions: Sequence[machine.Action]) -> None:
        if node.disk_full and any(type(action) is machine.Persist for action in actions):
            self.affect("full disks", node.index)
            self.stop_node(node.index, "the disk is full")
            return
        pipes = node.pipes
        post = self.circuits.post
        action: Any  # dispatch on the exact type is faster than isinstance, but mypy cannot follow it
        for action in actions:
            kind = type(action)
            if kind is machine.Send:
                pipe = pipes.get(action[0])
                if pipe is None:
                    self.circuits.dial_for(node, action)
                else:
                    post(pipe, action)
            elif kind is machine.SetTimer:
                key, at = action
                entry = (node, _new(machine.TimerFired, (key,)), at)
                armed = node.armed
                if key in armed:
                    self.stale += 1
                armed[key] = entry
                self.agenda.push(at if node.clock is None else node.clock.when(at), entry)
            else:
                self._others[kind](node, action)

    def _miss(self, node: Node, entry: Entry) -> None:
        """Queue an event for a frozen node, or drop an event for a stopped node."""
        if node.frozen:
            node.backlog.append(entry)
        elif type(entry[1]) is machine.Received:
            self.counts["frames lost to a crashed node"] += 1
        elif type(entry[2]) is Pipe:
            self.circuits.accept(entry[2])  # this fails, and the dialler is notified

    def _raised(self, error: Exception, entry: Entry) -> StateMachineError:
        node, event, _ = entry
        if node is None:  # a callback: a node's start, the simulator's own or a check's
            name = getattr(getattr(event, "func", event), "__qualname__", "a call")
            return StateMachineError(self.now, self._acting, name, error)
        return StateMachineError(self.now, node.index, type(event).__name__, error)

    def _hash_codes(self) -> None:
        self._codes_hash.update(array("q", self._codes).tobytes())
        self._frames_hash.update(b"".join(self._frames))
        self._codes.clear()
        self._frames.clear()

    # Other actions

    def _cancel_timer(self, node: Node, action: machine.CancelTimer) -> None:
        if node.armed.pop(action.key, None) is not None:
            self.stale += 1

    def _drop(self, node: Node, action: machine.Drop) -> None:
        self.counts["connections dropped"] += 1
        self.circuits.drop(node, action.peer)

    def _finished(self, node: Node, action: machine.Finished) -> None:
        call = node.calls.pop(action.call, None)
        if call is None:
            self.counts["answers to no command"] += 1
            return
        call.answered = self.now
        call.result = action.result
        if call.then is not None:
            call.then(call)

    def _persist(self, node: Node, action: machine.Persist) -> None:
        key = (action.table, action.key)
        node.last_write = (key, node.records.get(key))
        if action.value is None:
            node.records.pop(key, None)
        else:
            node.records[key] = action.value

    def _noted(self, node: Node, action: machine.Noted) -> None:
        self.note(node.index, action.fact)

    def note(self, index: int, fact: object) -> None:
        """Count an event about a node and notify the subscribers of its type."""
        self.facts[type(fact)] += 1
        for watcher in self._watchers.get(type(fact), ()):
            watcher(self.now, index, fact)

    def _lose(self, call: Call) -> None:
        call.lost = True
        if call.then is not None:
            call.then(call)

    # Node lifecycle

    def start(self, node: Node) -> None:
        """Start a stopped node from its records, unless it has left permanently. Outside its hours, it starts later."""
        if node.up or node.gone:
            return
        node.resumes = node.is_asleep
        if node.is_asleep:
            return
        node.ended = None
        node.life += 1
        if node.clock is not None:
            node.clock.boot(self.now)
        if node.lives is not None:
            node.lives.append(Life(node.life, dict(node.records), []))
        self._acting = node.index
        node.machine = node.make(node.id, derive(self.seed, "node", node.id, node.life), dict(node.records))
        self.attach(node)
        actions = node.machine.start(node.now(self.now))
        self._codes.append(node.code + _STARTED)
        if node.lives is not None:
            node.lives[-1].steps.append(Step(node.now(self.now), None, tuple(actions)))
        self._apply(node, actions)
        self._acting = -1
        self.note(node.index, Started(node.life))

    def stop_node(self, index: int, reason: str) -> None:
        """Stop a node and report the reason, as a host does when it cannot continue."""
        self.nodes[index].resumes = False
        if self.nodes[index].up:
            self.end(self.nodes[index])
            self.counts["nodes that stopped"] += 1
            self.note(index, Stopped(reason))

    def end(self, node: Node) -> None:
        """Terminate a node's process, discarding all its state except its persisted records and its clock."""
        node.ended = self.now
        self.circuits.crash(node)
        node.machine = node.handle = None
        node.frozen = False
        node.backlog = []
        node.armed = {}
        lost = node.calls
        node.calls = {}
        for call in lost.values():
            self._lose(call)

    def attach(self, node: Node) -> None:
        """Resume delivering events to a node's state machine."""
        assert node.machine is not None
        handle = node.machine.handle
        node.handle = handle if self._cpu_ns is None else partial(self._timed, node, handle, self._cpu_ns)

    @staticmethod
    def _timed(
        node: Node,
        handle: Callable[[Millis, machine.Event], Any],
        cpu_ns: Callable[[], int],
        now: Millis,
        event: machine.Event,
    ) -> Any:
        begun = cpu_ns()
        actions = handle(now, event)
        node.cpu_ns += cpu_ns() - begun
        return actions


# Names of earlier releases.
MachineRaised = StateMachineError

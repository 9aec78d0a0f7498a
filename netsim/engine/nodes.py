"""The simulator's data for one node: its state machine, disk, clock, connections and counters."""

from collections import deque
from collections.abc import Callable, Mapping
from random import Random
from typing import Any, NamedTuple, Protocol, TypeAlias

from consensus.ids import Millis, NodeId
from netsim.engine.clocks import Clock
from node.overlay.machine import Action, Channel, Event, Machine, Send

Records: TypeAlias = dict[tuple[str, tuple[int | str | bytes, ...]], bytes]
"""A node's persisted rows, by (table, key)."""


class Make(Protocol):
    """A factory that builds a node's state machine at every start."""

    def __call__(
        self, me: NodeId, rng: Random, records: Mapping[tuple[str, tuple[int | str | bytes, ...]], bytes]
    ) -> Machine:
        """Build a state machine from persisted records. `rng` is a new generator at each start."""


class Step(NamedTuple):
    """The input and output of one state machine step. `event` is None for `start`."""

    now: int
    event: Event | None
    actions: tuple[Action, ...]


class Life(NamedTuple):
    """The full recording of one run of a node's state machine, from start to stop."""

    number: int
    records: Records
    steps: list[Step]


class Call:
    """A command sent to a node, and its eventual result."""

    __slots__ = ("answered", "asked", "lost", "node", "result", "then")

    def __init__(self, node: int, asked: int, then: "Callable[[Call], None] | None") -> None:
        self.node = node
        self.asked = asked
        self.answered: int | None = None
        self.result: object = None
        self.lost = False  # the node was down, or stopped before it responded
        self.then = then


class Node:
    """A simulated node. Other code may read its fields, but only the simulation changes them."""

    __slots__ = (
        "armed",
        "backlog",
        "bytes_in",
        "bytes_out",
        "call",
        "calls",
        "clock",
        "code",
        "cpu_ns",
        "dialling",
        "disk_full",
        "ended",
        "events",
        "exchange",
        "frozen",
        "gone",
        "handle",
        "id",
        "index",
        "is_asleep",
        "lag_ms",
        "last_write",
        "life",
        "lives",
        "machine",
        "make",
        "net",
        "pipes",
        "records",
        "refused",
        "resumes",
    )

    def __init__(self, index: int, node_id: NodeId, make: Make, net: Random) -> None:
        self.index = index
        self.code = index << 4  # identifies the node in the trace
        self.id = node_id
        self.make = make
        self.net = net  # randomness for its dials and sends
        self.machine: Machine | None = None  # None while it is down
        self.handle: Callable[[Millis, Event], Any] | None = None  # None while it is down or frozen
        self.life = 0  # the number of times it was started
        self.ended: int | None = None  # when it last stopped; None while it is running
        self.gone = False  # it has left permanently and cannot be restarted
        self.is_asleep = False  # its hours keep it off
        self.resumes = False  # it would be running if it were not asleep
        self.frozen = False
        self.backlog: list[Any] = []
        self.clock: Clock | None = None  # None while it matches the simulation time
        self.lag_ms = 0  # extra one-way latency of its connections
        self.pipes: dict[NodeId, Pipe] = {}
        self.dialling: dict[NodeId, deque[Send]] = {}
        self.armed: dict[Any, Any] = {}
        self.exchange = 0
        self.refused: frozenset[Channel] = frozenset()
        self.call = 0
        self.calls: dict[int, Call] = {}
        self.records: Records = {}
        self.last_write: tuple[tuple[str, tuple[int | str | bytes, ...]], bytes | None] | None = None
        self.disk_full = False
        self.events = self.bytes_in = self.bytes_out = self.cpu_ns = 0
        self.lives: list[Life] | None = None  # its steps are recorded unless this is None

    @property
    def up(self) -> bool:
        """Whether the state machine is running. A frozen node counts as running."""
        return self.machine is not None

    def now(self, now: int) -> Millis:
        """Convert a simulation time to the time that the state machine sees."""
        return Millis(now if self.clock is None else self.clock.read(now))


class Pipe:
    """One direction of a connection. It delivers frames until `fate` is set to the reason why it broke."""

    __slots__ = (
        "answering",
        "asked",
        "code",
        "draw",
        "dst",
        "fate",
        "free",
        "last",
        "latency",
        "part",
        "src",
        "twin",
        "up",
    )

    twin: "Pipe"

    def __init__(self, src: Node, dst: Node, latency: int, draw: int) -> None:
        self.src = src
        self.dst = dst
        self.code = (src.index + 1) << 32 | dst.code  # identifies its frames in the trace
        self.latency = latency
        self.draw = draw  # the state of its jitter generator
        self.up = False  # whether src's state machine knows of the connection
        self.fate = ""  # the reason why it no longer delivers
        self.free = 0  # the millisecond in which the last queued byte leaves
        self.part = 0  # the offset within that millisecond, in microseconds
        self.last = 0  # when the last frame arrives
        self.asked: dict[int, Channel] | None = None  # src's open exchanges
        self.answering: dict[int, int] | None = None  # requests from dst: maps src's exchange number to dst's

    def close_exchange(self, exchange: int) -> bool:
        """Stop waiting for a response, and return whether the exchange was open."""
        return self.asked is not None and self.asked.pop(exchange, None) is not None

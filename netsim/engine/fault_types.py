"""What can go wrong, one class for each kind; a plan of them is in netsim.engine.faults, what they do in netsim.engine.fault_injection.

Times are milliseconds from the world's beginning, nodes are given by index.
"""

from dataclasses import dataclass
from typing import Final, TypeAlias


@dataclass(frozen=True, slots=True)
class Crash:
    """A node is killed; started again after down_ms, or by a Restart when that is 0."""

    node: int
    at: int
    down_ms: int = 0
    torn: str = ""  # what becomes of its last write: "" kept, "lost" undone, "half" cut in half


@dataclass(frozen=True, slots=True)
class Restart:
    """A node that was killed, or stopped by itself, is started again."""

    node: int
    at: int


@dataclass(frozen=True, slots=True)
class Freeze:
    """A node handles nothing for a while, then everything that came meanwhile."""

    node: int
    at: int
    for_ms: int


@dataclass(frozen=True, slots=True)
class FullDisk:
    """Nothing more can be persisted until for_ms later (0: for good): a node that tries stops."""

    node: int
    at: int
    for_ms: int = 0


@dataclass(frozen=True, slots=True)
class MissingDisk:
    """The disk with a node's chunks is missing until for_ms later (0: for good), and the node runs on; durability alone."""

    node: int
    at: int
    for_ms: int = 0


@dataclass(frozen=True, slots=True)
class RottenDisk:
    """Of 1,000 chunks on a node's disk so many (share) are damaged, a segment each; durability alone."""

    node: int
    at: int
    share: int


@dataclass(frozen=True, slots=True)
class StepClock:
    """A node's wall clock is set."""

    node: int
    at: int
    delta_ms: int


@dataclass(frozen=True, slots=True)
class DriftClock:
    """A node's clock runs wrong by millionths from then on."""

    node: int
    at: int
    ppm: int


@dataclass(frozen=True, slots=True)
class Slow:
    """The connections of some nodes take latency_ms longer, one way, until for_ms later (0: to the end)."""

    nodes: tuple[int, ...]
    at: int
    latency_ms: int
    for_ms: int = 0


@dataclass(frozen=True, slots=True)
class MassRestart:
    """A share of all nodes (in thousandths) is killed within spread_ms, each for down_ms."""

    at: int
    share: int
    down_ms: int
    spread_ms: int = 0


@dataclass(frozen=True, slots=True)
class Gone:
    """Nodes leave for good."""

    nodes: tuple[int, ...]
    at: int


@dataclass(frozen=True, slots=True)
class Churn:
    """Nodes come and go between two times: each stays up for session_ms and down for down_ms in the mean, both exponential."""

    at: int
    until: int
    session_ms: int
    down_ms: int
    nodes: tuple[int, ...] = ()  # none named: all


@dataclass(frozen=True, slots=True)
class Cut:
    """Nothing passes from sources to targets, in that direction, for a while or until a Heal of that name."""

    name: str
    at: int
    sources: tuple[int, ...]
    targets: tuple[int, ...]
    for_ms: int = 0


@dataclass(frozen=True, slots=True)
class Heal:
    """A cut ends."""

    name: str
    at: int


Fault: TypeAlias = (
    Crash
    | Restart
    | Freeze
    | FullDisk
    | MissingDisk
    | RottenDisk
    | Slow
    | StepClock
    | DriftClock
    | MassRestart
    | Gone
    | Churn
    | Cut
    | Heal
)

KINDS: Final[dict[str, type[Fault]]] = {
    "crash": Crash,
    "restart": Restart,
    "freeze": Freeze,
    "full_disk": FullDisk,
    "missing_disk": MissingDisk,
    "rotten_disk": RottenDisk,
    "slow": Slow,
    "step_clock": StepClock,
    "drift_clock": DriftClock,
    "mass_restart": MassRestart,
    "gone": Gone,
    "churn": Churn,
    "cut": Cut,
    "heal": Heal,
}
"""The tables of a plan in TOML."""

EVIDENCE: Final[dict[type, str]] = {
    Crash: "crashes",
    Restart: "restarts",
    Freeze: "freezes",
    FullDisk: "full disks",
    MissingDisk: "missing disks",
    RottenDisk: "rotten disks",
    Slow: "slow links",
    StepClock: "clock steps",
    DriftClock: "clock drifts",
    MassRestart: "crashes",
    Gone: "crashes",
    Churn: "crashes",
    Cut: "cuts",
    Heal: "heals",
}
"""The world's counter that moves when a fault of a kind happens."""
OF_CHUNKS: Final = (MissingDisk, RottenDisk)
"""Faults of disks of chunks, which only the durability world has."""

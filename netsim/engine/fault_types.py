"""The fault types. netsim.engine.faults combines them into plans, and netsim.engine.fault_injection applies them.

Times are milliseconds from the start of the simulation, and nodes are given by index. The first line of each docstring
is printed by `lucid-netsim run --example`.
"""

from dataclasses import dataclass
from typing import Final, TypeAlias


@dataclass(frozen=True, slots=True)
class Crash:
    """A node is killed. It restarts after down_ms or, if that is 0, when a restart fault occurs."""

    node: int
    at: int
    down_ms: int = 0
    torn: str = ""  # the fate of its last write: "" kept, "lost" undone, "half" truncated


@dataclass(frozen=True, slots=True)
class Restart:
    """A node that was killed or has stopped is started again."""

    node: int
    at: int


@dataclass(frozen=True, slots=True)
class Restore:
    """A node loses its disk and restarts after down_ms with its keys and last backup. Consensus scenarios only."""

    node: int
    at: int
    down_ms: int


@dataclass(frozen=True, slots=True)
class Freeze:
    """A node is suspended for for_ms, then handles everything that arrived in the meantime."""

    node: int
    at: int
    for_ms: int


@dataclass(frozen=True, slots=True)
class FullDisk:
    """A node's disk is full for for_ms (0: permanently). The node stops if it tries to write."""

    node: int
    at: int
    for_ms: int = 0


@dataclass(frozen=True, slots=True)
class MissingDisk:
    """A running node's chunk disk is missing for for_ms (0: permanently). Durability scenario only."""

    node: int
    at: int
    for_ms: int = 0


@dataclass(frozen=True, slots=True)
class RottenDisk:
    """One segment is damaged in `share` per 1,000 chunks on a node's disk. Durability scenario only."""

    node: int
    at: int
    share: int


@dataclass(frozen=True, slots=True)
class StepClock:
    """A node's wall clock jumps by delta_ms."""

    node: int
    at: int
    delta_ms: int


@dataclass(frozen=True, slots=True)
class DriftClock:
    """A node's clock starts to drift by ppm parts per million."""

    node: int
    at: int
    ppm: int


@dataclass(frozen=True, slots=True)
class Slow:
    """The one-way latency of some nodes increases by latency_ms for for_ms (0: until the end)."""

    nodes: tuple[int, ...]
    at: int
    latency_ms: int
    for_ms: int = 0


@dataclass(frozen=True, slots=True)
class MassRestart:
    """Within spread_ms, `share` per 1,000 nodes, and at least one, are killed, each for down_ms."""

    at: int
    share: int
    down_ms: int
    spread_ms: int = 0


@dataclass(frozen=True, slots=True)
class Gone:
    """Nodes leave permanently, whether or not they are online at that time."""

    nodes: tuple[int, ...]
    at: int


@dataclass(frozen=True, slots=True)
class Churn:
    """Nodes alternate between online and offline, for exponential times with the means session_ms and down_ms."""

    at: int
    until: int
    session_ms: int
    down_ms: int
    nodes: tuple[int, ...] = ()  # empty means all nodes


@dataclass(frozen=True, slots=True)
class Hours:
    """Nodes are on only in these daily or weekly hours. Without `until`, that lasts as long as the run allows."""

    hours: str
    nodes: tuple[int, ...] = ()  # empty means all nodes
    time_zone: str = "UTC"
    at: int = 0
    until: int = 0  # netsim.scenarios.recipe replaces 0


@dataclass(frozen=True, slots=True)
class Cut:
    """Traffic from sources to targets is blocked for for_ms, or until a heal fault with the same name."""

    name: str
    at: int
    sources: tuple[int, ...]
    targets: tuple[int, ...]
    for_ms: int = 0


@dataclass(frozen=True, slots=True)
class Heal:
    """The cut with this name ends."""

    name: str
    at: int


@dataclass(frozen=True, slots=True)
class WrongClock:
    """A node restarts with a clock error of delta_ms, which is corrected after for_ms. Consensus scenarios only."""

    node: int
    at: int
    delta_ms: int
    for_ms: int


@dataclass(frozen=True, slots=True)
class Backup:
    """A node backs up its chain, but not its signing journal, for later restores. Consensus scenarios only."""

    node: int
    at: int


@dataclass(frozen=True, slots=True)
class Join:
    """A node starts for the first time. Consensus scenarios only."""

    node: int
    at: int


@dataclass(frozen=True, slots=True)
class Admit:
    """The voters start to endorse the admission of a node. Consensus scenarios only."""

    node: int
    at: int


@dataclass(frozen=True, slots=True)
class Dismiss:
    """The voters start to endorse the dismissal of a node. Consensus scenarios only."""

    node: int
    at: int


@dataclass(frozen=True, slots=True)
class Leave:
    """A node gives up its vote, and is switched off once that is final. Consensus scenarios only."""

    node: int
    at: int


@dataclass(frozen=True, slots=True)
class Repair:
    """A node rebuilds its store in down_ms, without the signatures of the last forgets_ms. Consensus scenarios only."""

    node: int
    at: int
    down_ms: int
    forgets_ms: int = 0  # above 0, the redo log is damaged too, so the voting record is in doubt
    keeps_chain: int = 0  # 1 if the chain can be copied out of the damaged store


@dataclass(frozen=True, slots=True)
class FetchCheckpoint:
    """A node asks its peers for a checkpoint until it can restart from one. Consensus scenarios only."""

    node: int
    at: int
    pruned: int = 0  # 1 if the peers send no headers
    forged: int = 0  # 1 if the first offer is from another history, which the founders' first keys have signed


Fault: TypeAlias = (
    Crash
    | Restart
    | Restore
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
    | Hours
    | Cut
    | Heal
    | WrongClock
    | Backup
    | Join
    | Admit
    | Dismiss
    | Leave
    | Repair
    | FetchCheckpoint
)

KINDS: Final[dict[str, type[Fault]]] = {
    "crash": Crash,
    "restart": Restart,
    "restore": Restore,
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
    "hours": Hours,
    "cut": Cut,
    "heal": Heal,
    "wrong_clock": WrongClock,
    "backup": Backup,
    "join": Join,
    "admit": Admit,
    "dismiss": Dismiss,
    "leave": Leave,
    "repair": Repair,
    "fetch_checkpoint": FetchCheckpoint,
}
"""The fault type for each TOML table name."""

EVIDENCE: Final[dict[type, str]] = {
    Crash: "crashes",
    Restart: "restarts",
    Restore: "restores",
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
    Hours: "crashes",
    Cut: "cuts",
    Heal: "heals",
    WrongClock: "starts with a wrong clock",
    Backup: "backups",
    Join: "joins",
    Admit: "requests to admit",
    Dismiss: "requests to dismiss",
    Leave: "requests to leave",
    Repair: "store repairs",
    FetchCheckpoint: "requests for a checkpoint",
}
"""For each kind of fault, the name of the counter in `World.counts` that shows that it happened."""
OF_CONSENSUS: Final = (Restore, WrongClock, Backup, Join, Admit, Dismiss, Leave, Repair, FetchCheckpoint)
"""The events that only consensus scenarios simulate."""
OF_CHUNKS: Final = (MissingDisk, RottenDisk)
"""Faults of chunk disks, which exist only in the durability simulation."""

"""The declaration of a job of upkeep. A feature declares its jobs in its module `upkeep`.

Every host imports all declarations and runs for months, so a job's function imports the code that does the work.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Generic, NotRequired, TypedDict, TypeVar

from consensus.ids import Millis
from consensus.time_units import DAY_MS, MINUTE_MS
from node.files.state_file import FileChecks
from node.home.data_directory import Home
from node.home.settings import Config
from pipeline.clock import wall_ms

if TYPE_CHECKING:
    from node.wallet.vault import Secrets

_Disks = TypeVar("_Disks")
STORE_LANE: Final = "store"
"""The lane of the jobs that write to the store. A daemon runs them itself, because no other process can."""


class SessionCounts(TypedDict):
    """The figures of the store on which jobs depend."""

    open: int
    closed: int
    deleted: int
    expiring: int
    """The sessions whose deletion is announced."""
    is_deleting: bool
    edits: NotRequired[int]
    """The stored updates of the session index, whose number changes with a label."""


@dataclass(frozen=True, slots=True)
class DiskProbe(Generic[_Disks]):
    """A search for the disks that jobs depend on. It runs in a thread, because a disk or a network share can hang."""

    title: str
    activity: str
    """The name under which its failure is reported."""
    find: Callable[[Home, Config, int], _Disks]
    no_disks: _Disks


@dataclass(frozen=True, slots=True)
class TriggerInputs:
    """What a trigger may use. It is read every few seconds, so it needs no keys and does not open the store."""

    home: Home
    config: Config
    sessions: SessionCounts
    probed: Mapping[DiskProbe[Any], Any]

    def disks(self, probe: DiskProbe[_Disks]) -> _Disks:
        """Return what a probe has last found."""
        disks: _Disks = self.probed.get(probe, probe.no_disks)
        return disks


@dataclass(frozen=True, slots=True)
class JobContext:
    """What a job works with."""

    home: Home
    keys: Callable[[], "Secrets"]
    file_checks: Callable[[], FileChecks]
    check_health: Callable[[Home, Millis], None]
    now: Callable[[], Millis] = wall_ms
    progress: Callable[[int, int], None] = lambda _done, _total: None
    has_own_process: bool = False


@dataclass(frozen=True, slots=True)
class UpkeepOutcome:
    """How one run of a job ended."""

    problem: str = ""
    """Why it failed."""
    waiting: dict[str, str] = field(default_factory=dict)
    """A message for each disk or server that it needs and cannot reach. For a while, that is no failure."""
    result: Any = None
    """JSON data for the scheduler or a caller."""

    @property
    def obstacle(self) -> str:
        """Why the work is not done, or an empty string."""
        return self.problem or "; ".join(self.waiting.values())


@dataclass(frozen=True, slots=True, eq=False)
class UpkeepJob:
    """A job of upkeep. Intervals count from the end of its last run."""

    name: str
    """Its name in the stored state, in the log and on the command line of its process."""
    title: str
    lane: str
    """The jobs of one lane need the same lock, so they take turns. Lanes never wait for each other."""
    run: Callable[[JobContext], UpkeepOutcome]
    trigger: Callable[[TriggerInputs], object]
    """Returns a value whose text changes when there is new work, or None while the job runs only on request."""
    needs_keys: bool = True
    probe: DiskProbe[Any] | None = None
    """The job waits for its first result, and has it repeated after each run."""
    missed_disks: Callable[[Any, UpkeepOutcome], dict[str, str]] = lambda _disks, _outcome: {}
    """Returns a message for each disk that the probe had found, but the run did not. The job waits for these."""
    interval_ms: int = DAY_MS
    """When it runs again although nothing has changed."""
    daemon_interval_ms: int | None = None
    """The interval in a daemon, if that differs."""
    gap_ms: int = 30_000
    """When it may run again after a change, so that one run covers a series of changes."""
    retry_ms: int = MINUTE_MS
    """The first delay after a run that left work undone. It doubles up to an hour."""
    delay_s: float = 0
    """How long it stays due before it starts."""
    silence_s: float = 3600.0
    """How long it may report no progress before it is ended."""
    patience_ms: int | None = 2 * DAY_MS
    """How long it may wait for a disk or a server before it is overdue. With None, it is never overdue."""
    urgent_trigger: str | None = None
    """A trigger that ends a run which started with another one."""
    is_done_between: Callable[[Home, int, int], bool] = lambda _home, _after, _until: False
    """Returns whether a command has done the work between two times."""
    is_survey: bool = False
    """Whether its result is the SessionCounts, for which the other jobs wait. A daemon counts without it."""
    is_monitor: bool = False
    """Whether it alerts for the other jobs. It then waits neither for them nor for a daemon's store."""


@dataclass(frozen=True, slots=True)
class UpkeepCatalog:
    """All jobs, and what they need from above the features."""

    jobs: tuple[UpkeepJob, ...]
    """In the order of precedence."""
    program: str
    """The module that passes this catalogue to `run_job` (node/upkeep/job_child) when it is run."""
    file_checks: Callable[[], FileChecks]
    check_health: Callable[[Home, Millis], None]


def modified(path: Path) -> int:
    """Return the modification time of a file for a trigger, or 0 if there is none."""
    with suppress(OSError):
        return path.stat().st_mtime_ns
    return 0

"""Every job of upkeep, including the health check.

The monitor reports on these jobs, so it is not imported here: the catalogue passes it to its job.
"""

from typing import Final

from consensus.time_units import MINUTE_MS
from node.backup.upkeep import BACKUP, DRILL, ERASURE, FULL_DRILL, READ_BACK
from node.files.failures import clear_failure
from node.search.upkeep import INDEX
from node.sessions.archive.upkeep import COLLECTION, DELIVERY
from node.sessions.upkeep import RECOVERY, RETENTION, STAMPING, SURVEY
from node.upkeep.declaration import JobContext, UpkeepJob, UpkeepOutcome


def _check_health(context: JobContext) -> UpkeepOutcome:
    context.check_health(context.home, context.now())
    clear_failure(context.home.path, "health")
    return UpkeepOutcome()


HEALTH: Final = UpkeepJob(
    "health",
    "the health check",
    "health",
    _check_health,
    lambda inputs: inputs.sessions["closed"],
    needs_keys=False,
    interval_ms=30 * MINUTE_MS,
    daemon_interval_ms=5 * MINUTE_MS,  # it has a network to watch and charts to fill
    gap_ms=5 * MINUTE_MS,
    silence_s=600.0,
    patience_ms=None,
    is_monitor=True,
)
JOBS: Final = (
    SURVEY,
    RECOVERY,
    RETENTION,
    STAMPING,
    BACKUP,
    ERASURE,
    DRILL,
    FULL_DRILL,
    READ_BACK,
    DELIVERY,
    COLLECTION,
    INDEX,
    HEALTH,
)
"""In the order of precedence."""

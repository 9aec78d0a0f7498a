"""The job of upkeep that runs the health monitor."""

from typing import Final

from node.alerts.rules import MINUTE_MS
from node.files.failures import clear_failure
from node.upkeep.declaration import JobContext, UpkeepJob, UpkeepOutcome


def _check_health(context: JobContext) -> UpkeepOutcome:
    from node.health.monitor import check_once

    check_once(context.home, context.now())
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

"""The node's traffic in the current calendar month (UTC), and what it sheds to keep to the monthly limit.

The count covers both directions of all peer connections, as the daemon hands them to tor. It is saved as the line
`YYYY-MM RECEIVED SENT`: every hour, after much traffic, and when the daemon stops. Saving more often wears an SD card.
"""

import re
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final, NamedTuple

import trio

from node.files.failures import reporting_failure
from node.files.state_file import OnDamage, StateFile
from node.overlay.expected_traffic import MONTH_MS
from node.overlay.replica_protocol.limits import Shedding
from node.runtime.log import EventLog
from pipeline import durable

POLL_S: Final = 5
SAVED_POLLS: Final = 12
"""The polls between two decisions whether to save."""
SAVE_INTERVAL_S: Final = 3600
UNSAVED_BYTES: Final = 50_000_000
"""The traffic after which the count is saved early, so that a crash loses little of it."""
REMEDY: Final = (
    "raise traffic_gb_per_month under [network] in config.toml and restart the node, or offer less disk space"
)


class MonthlyTraffic(NamedTuple):
    """The bytes received and sent in one month."""

    month: str
    received: int = 0
    sent: int = 0


def _parse(data: bytes) -> MonthlyTraffic:
    if not (match := re.fullmatch(rb"(\d{4}-\d\d) (\d{1,20}) (\d{1,20})\n", data)):
        raise ValueError("not a month and two counts")
    return MonthlyTraffic(match[1].decode(), int(match[2]), int(match[3]))


TRAFFIC: Final = StateFile("traffic", _parse, OnDamage.REBUILD, "this month's traffic is counted from zero")


class TrafficMeter:
    """Counts the month's traffic across restarts.

    `limit` is in bytes, or 0 for none. `carried` returns the bytes received and sent by this process, `steady` the
    bytes per month that continue when no replicas are accepted, and `now` the time in ms.
    """

    def __init__(
        self,
        file: Path,
        limit: int,
        carried: Callable[[], tuple[int, int]],
        steady: Callable[[], int],
        now: Callable[[], int],
        log: EventLog,
    ) -> None:
        self._file = file
        self.limit = limit
        self._carried = carried
        self._steady = steady
        self._now = now
        self._log = log
        self._counted = carried()
        self._used = self._saved = TRAFFIC.read(file) or MonthlyTraffic("")
        self.shedding = Shedding.NONE
        self._warned = "", Shedding.NONE

    def poll(self) -> MonthlyTraffic:
        """Return the month's traffic so far, and update `shedding`."""
        now = datetime.fromtimestamp(self._now() / 1000, UTC)
        month = f"{now:%Y-%m}"
        next_month = _next_month(now)
        # A computer without a clock battery boots in the past, which must not reset the count. A count from further
        # ahead was made with a wrong clock, and would otherwise never end.
        if not month <= self._used.month <= f"{next_month:%Y-%m}":
            self._used = MonthlyTraffic(month)
        (received, sent), before = self._carried(), self._counted
        self._counted = received, sent
        used = self._used = self._used._replace(
            received=self._used.received + received - before[0], sent=self._used.sent + sent - before[1]
        )
        level = self._level(used.received + used.sent, (next_month - now) / timedelta(milliseconds=MONTH_MS))
        if level and self._warned < (month, level):  # near the threshold, the level changes often
            self._warned = month, level
            self._log.warning("traffic.limited", used=used.received + used.sent, limit=self.limit, mend=REMEDY)
        self.shedding = level
        return used

    def _level(self, used: int, months_left: float) -> Shedding:
        """Shed early enough that the traffic which cannot stop still fits into the limit."""
        if not self.limit:
            return Shedding.NONE
        if used >= self.limit:
            return Shedding.PROOFS
        return Shedding.INTAKE if used + months_left * self._steady() >= self.limit else Shedding.NONE

    async def run(self) -> None:
        """Count and save until cancelled."""
        due = trio.current_time()
        try:
            while True:
                for _ in range(SAVED_POLLS):
                    self.poll()
                    await trio.sleep(POLL_S)
                used, saved = self.poll(), self._saved
                unsaved = used.received + used.sent - saved.received - saved.sent
                if trio.current_time() >= due or unsaved >= UNSAVED_BYTES or used.month != saved.month:
                    await trio.to_thread.run_sync(self._save, used)
                    if self._saved == used:
                        due = trio.current_time() + SAVE_INTERVAL_S
        finally:
            self._save(self.poll())

    def _save(self, used: MonthlyTraffic) -> None:
        if used != self._saved:
            with reporting_failure(self._file.parent, "traffic", "this month's traffic cannot be saved"):
                durable.replace(self._file, f"{used.month} {used.received} {used.sent}\n".encode())
                self._saved = used


def _next_month(now: datetime) -> datetime:
    return datetime(now.year + now.month // 12, now.month % 12 + 1, 1, tzinfo=UTC)

"""Alerts for a node's owner. Each is queued in the data directory until every configured channel has accepted it.

Any process can queue an alert, whether or not the daemon runs. A pending alert is the file
HOME/alerts/kept/TIME-NUMBER.json, which also lists the channels that have accepted it. Once delivered, it is renamed to
TIME-NUMBER.told; the newest hundred of those are kept.

Source: docs/internals/formats.md, "Alerts".
"""

import json
import os
import time
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from enum import StrEnum
from pathlib import Path
from typing import Any, Final

from consensus.ids import Millis
from node.exits import reason
from node.files.failures import clear_failure, report_failure
from node.files.state_file import OnDamage, StateFile
from node.home.data_directory import Home
from node.home.ownership import as_owner
from pipeline import durable

SAYS_MAX: Final = 2_000
KEPT_MAX: Final = 100
WAITING_MAX: Final = 1_000
"""If more alerts than this are pending, the oldest are dropped, and one alert reports that."""
DROPPED: Final = "AlertsDropped"


class Severity(StrEnum):
    """How urgent an alert is."""

    CRITICAL = "critical"
    WARNING = "warning"
    INFO = "info"


class AlertState(StrEnum):
    """Whether the problem that an alert reports is still present (firing) or has ended (resolved)."""

    FIRING = "firing"
    RESOLVED = "resolved"


@dataclass(frozen=True, slots=True)
class Alert:
    """One notification. An alert about a single event is firing and is never resolved."""

    alert: str
    """The name of this kind of alert, such as BackupLate."""
    says: str
    """The message, with cause and fix."""
    severity: Severity = Severity.WARNING
    state: AlertState = AlertState.FIRING
    since: Millis = Millis(0)  # noqa: RUF009 - no more than an integer
    """When the condition started, in Unix ms; 0 means now."""
    until: Millis = Millis(0)  # noqa: RUF009
    """When the condition ended, for a resolved alert."""


@dataclass(frozen=True, slots=True)
class StoredAlert:
    """An alert and its delivery state, as stored in its file."""

    file: Path
    alert: Alert
    told: Millis
    """When the last channel accepted it; 0 while it is pending."""
    taken: tuple[str, ...]
    """The channels that have accepted it."""


def queue_alert(home: Home, alert: Alert) -> bool:
    """Queue an alert for the running or next daemon to deliver.

    Returns False if it cannot be written: a failed alert must not stop the caller's work. `status` reports the failure.
    """
    now = time.time_ns()
    alert = replace(alert, since=alert.since or Millis(now // 1_000_000), says=alert.says[:SAYS_MAX])
    file = _folder(home) / f"{now:020}-{os.urandom(4).hex()}.json"
    try:
        with as_owner(home.path):
            file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            store_alert(StoredAlert(file, alert, Millis(0), ()))
    except OSError as error:
        report_failure(home.path, "alerts.queue", f"cannot store an alert in {file.parent}: {reason(error)}")
        return False
    clear_failure(home.path, "alerts.queue")
    return True


def load_alerts(home: Home, which: str = "*") -> list[StoredAlert]:
    """Return the pending ("json") or delivered ("told") alerts, or both, oldest first. `doctor` names damaged ones."""
    files = sorted(_folder(home).glob(f"[0-9]*.{which}"))
    return [StoredAlert(file, *content) for file in files if (content := ALERT.read(file)) is not None]


def store_alert(stored: StoredAlert) -> None:
    """Store an alert's delivery state. Raises OSError."""
    record = {**asdict(stored.alert), "told": stored.told, "taken": stored.taken}
    file = stored.file.with_suffix(".told") if stored.told else stored.file
    durable.replace(file, json.dumps(record, ensure_ascii=False).encode("utf-8", "replace"))
    if stored.told:
        stored.file.unlink(missing_ok=True)


def prune_alerts(alerts: Sequence[StoredAlert]) -> None:
    """Delete old delivered alerts, and the oldest pending ones if there are too many. Raises OSError."""
    done, waiting = (
        [stored for stored in alerts if bool(stored.told) is is_delivered] for is_delivered in (True, False)
    )
    over = waiting[:-WAITING_MAX]
    if over:  # the notice takes the oldest one's place, so it is sent first and there is only one
        first = over.pop(0)
        message = (
            f"more than {WAITING_MAX:,} alerts were waiting for a channel, and the oldest were dropped: "
            "`lucid-node alerts` shows what is wrong now"
        )
        notice = Alert(DROPPED, message, since=first.alert.since)
        store_alert(StoredAlert(first.file, notice, Millis(0), ()))
    for stored in (*done[:-KEPT_MAX], *over):
        stored.file.unlink(missing_ok=True)


def _folder(home: Home) -> Path:
    return home.alerts / "kept"


def _parse(data: bytes) -> tuple[Alert, Millis, tuple[str, ...]]:
    record: Mapping[str, Any] = json.loads(data)
    severity = Severity(record["severity"])
    state = AlertState(record["state"])
    since, until = (Millis(int(record[name])) for name in ("since", "until"))
    alert = Alert(str(record["alert"]), str(record["says"]), severity, state, since, until)
    return alert, Millis(int(record["told"])), tuple(map(str, record["taken"]))


ALERT: Final = StateFile("alerts/kept/[0-9]*", _parse, OnDamage.IGNORE, "one alert is neither shown nor sent")

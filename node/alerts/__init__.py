"""Alerts for a node's owner. Each is queued in the data directory until every configured channel has accepted it.

Any process can queue an alert, whether or not the daemon runs. A pending alert is the file
HOME/alerts/kept/TIME-NUMBER.json, which also lists the channels that have accepted it. Once delivered, it is renamed to
TIME-NUMBER.told; the newest hundred of those are kept. Files that the disk refuses wait in memory (see `overflow`).

Source: docs/internals/formats.md, "Alerts".
"""

import json
import os
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from enum import StrEnum
from pathlib import Path
from typing import Any, Final, NamedTuple

from consensus.ids import Millis
from node.alerts import overflow
from node.exits import reason
from node.files.failures import clear_failure, report_failure
from node.files.state_file import OnDamage, StateFile
from node.home.data_directory import Home
from node.runtime.ownership import as_owner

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


class AlertCause(NamedTuple):
    """The identity of a problem. Its message cannot serve as one, because that has changing numbers."""

    code: str
    subject: str = ""
    destination: str = ""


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
    causes: tuple[AlertCause, ...] = ()
    """The findings that it reports. Most events have none."""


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
    """Queue an alert for the process that runs upkeep, now or later, to deliver.

    Returns False if it cannot be written: a failed alert must not stop the caller's work. `status` reports the failure.
    """
    now = time.time_ns()
    alert = replace(alert, since=alert.since or Millis(now // 1_000_000), says=alert.says[:SAYS_MAX])
    file = _folder(home) / f"{now:020}-{os.urandom(4).hex()}.json"
    try:
        with as_owner(home.path):
            disk_error = store_alert(home, StoredAlert(file, alert, Millis(0), ()))
    except OSError as error:
        _report_storage(home, error)
        return False
    _report_storage(home, disk_error)
    return True


def _report_storage(home: Home, error: OSError | None) -> None:
    if error is None:
        clear_failure(home.path, "alerts.queue")
    else:
        report_failure(home.path, "alerts.queue", f"cannot store an alert in {_folder(home)}: {reason(error)}")


def alert_names(home: Home) -> list[str]:
    """Return the file name of each stored alert, oldest first, without reading any."""
    names = [file.name for file in _in_memory(home)]
    with suppress(OSError):  # `doctor` reports a directory that cannot be listed
        names += os.listdir(_folder(home))
    # A read-only disk keeps the pending file of a delivered alert, and "told" sorts after "json".
    return [*{name.partition(".")[0]: name for name in sorted(names) if name[0].isdigit()}.values()]


def load_alerts(home: Home, which: str = "") -> list[StoredAlert]:
    """Return the pending ("json") or delivered ("told") alerts, or both, oldest first. `doctor` names damaged ones."""
    files = [_folder(home) / name for name in alert_names(home) if name.endswith(which)]
    copies = _in_memory(home) if files else {}
    return [StoredAlert(file, *content) for file in files if (content := ALERT.read(copies.get(file, file)))]


def store_alert(home: Home, stored: StoredAlert) -> OSError | None:
    """Store an alert's delivery state. Return the disk's error if it is only in memory. Raises OSError."""
    record = {**asdict(stored.alert), "told": stored.told, "taken": stored.taken}
    file = stored.file.with_suffix(".told") if stored.told else stored.file
    disk_error = overflow.write(home, file, json.dumps(record, ensure_ascii=False).encode("utf-8", "replace"))
    if stored.told:
        try:
            overflow.remove(home, file.with_suffix(".json"))
        except OSError:
            if disk_error is None:
                raise
    return disk_error


def move_alerts_to_disk(home: Home) -> None:
    """Store the alerts that wait in memory on the disk, if it accepts them again. Raises OSError."""
    for file, copy in _in_memory(home).items():
        if (content := ALERT.read(copy)) and store_alert(home, StoredAlert(file, *content)):
            return
        _report_storage(home, None)


def prune_alerts(home: Home, alerts: Sequence[StoredAlert]) -> None:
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
        store_alert(home, StoredAlert(first.file, notice, Millis(0), ()))
    for stored in (*done[:-KEPT_MAX], *over):
        overflow.remove(home, stored.file.with_suffix(".json"))  # a leftover would be pending again
        overflow.remove(home, stored.file)


def _in_memory(home: Home) -> dict[Path, Path]:
    return {file: copy for file, copy in overflow.copies(home).items() if file.parent == _folder(home)}


def _folder(home: Home) -> Path:
    return home.alerts / "kept"


def parse_cause(fields: Sequence[object]) -> AlertCause:
    """Read a stored cause. Raises ValueError or TypeError."""
    code, subject, destination = map(str, fields)
    return AlertCause(code, subject, destination)


def _parse(data: bytes) -> tuple[Alert, Millis, tuple[str, ...]]:
    record: Mapping[str, Any] = json.loads(data)
    severity = Severity(record["severity"])
    state = AlertState(record["state"])
    since, until = (Millis(int(record[name])) for name in ("since", "until"))
    causes = tuple(map(parse_cause, record["causes"])) if "causes" in record else ()
    alert = Alert(str(record["alert"]), str(record["says"]), severity, state, since, until, causes)
    return alert, Millis(int(record["told"])), tuple(map(str, record["taken"]))


ALERT: Final = StateFile(
    "alerts/kept/[0-9]*", _parse, OnDamage.IGNORE, "one alert is neither shown nor sent", is_transient=True
)

"""What a node's owner should hear of without looking: each alert waits in the home until every channel of his has taken it.

    told(home, Alert("HomeRestored", "this home came back from …"))        from any program, whether the daemon runs or not

    HOME/alerts/kept/TIME-NUMBER.json     one alert, with the channels that have it; told it is TIME-NUMBER.told, and the newest hundred stay

Source: docs/formats.md, "Alerts".
"""

import json
import os
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from enum import StrEnum
from pathlib import Path
from typing import Any, Final

from consensus.ids import Millis
from node.config import Home
from node.ownership import in_name_of
from pipeline import durable

SAYS_MAX: Final = 2_000
KEPT_MAX: Final = 100
UNREADABLE: Final = (ValueError, TypeError, KeyError, AttributeError, OverflowError, RecursionError)
"""What JSON of somebody else's can end in."""
WAITING_MAX: Final = 1_000
"""Where nothing takes them for so long, the oldest go, and one alert says so."""
DROPPED: Final = "AlertsDropped"


class Severity(StrEnum):
    """How soon somebody should look."""

    CRITICAL = "critical"
    WARNING = "warning"
    INFO = "info"


class AlertState(StrEnum):
    """Whether it is so, or no longer."""

    FIRING = "firing"
    RESOLVED = "resolved"


@dataclass(frozen=True, slots=True)
class Alert:
    """One thing to tell; what has just happened is firing, and nothing resolves it."""

    alert: str
    """What it is called, as BackupLate: the same for each alert of this kind."""
    says: str
    """One sentence, with cause and mend."""
    severity: Severity = Severity.WARNING
    state: AlertState = AlertState.FIRING
    since: Millis = Millis(0)  # noqa: RUF009 - no more than an integer
    """Unix ms; 0 is now."""
    until: Millis = Millis(0)  # noqa: RUF009
    """When it had ended, of a resolved one."""


@dataclass(frozen=True, slots=True)
class KeptAlert:
    """An alert in its file."""

    file: Path
    alert: Alert
    told: Millis
    """When the last channel took it; 0 while one has not."""
    taken: tuple[str, ...]
    """The channels that have it."""


def told(home: Home, alert: Alert) -> bool:
    """Have an alert sent by the running daemon, or the next one; False where the disk takes no file, which keeps nobody from his work."""
    now = time.time_ns()
    alert = replace(alert, since=alert.since or Millis(now // 1_000_000), says=alert.says[:SAYS_MAX])
    with suppress(OSError), in_name_of(home.path):
        _folder(home).mkdir(mode=0o700, parents=True, exist_ok=True)
        keep(KeptAlert(_folder(home) / f"{now:020}-{os.urandom(4).hex()}.json", alert, Millis(0), ()))
        return True
    return False


def kept(home: Home, which: str = "*") -> list[KeptAlert]:
    """The alerts that wait ("json") and the newest that were told ("told"), the oldest first. What is no alert is passed over."""
    found = []
    for file in sorted(_folder(home).glob(f"[0-9]*.{which}")):
        with suppress(OSError, *UNREADABLE):
            found.append(_read(file))
    return found


def keep(one: KeptAlert) -> None:
    """Keep what has become of an alert; raises OSError."""
    facts = {**asdict(one.alert), "told": one.told, "taken": one.taken}
    file = one.file.with_suffix(".told") if one.told else one.file
    durable.replace(file, json.dumps(facts, ensure_ascii=False).encode("utf-8", "replace"))
    if one.told:
        one.file.unlink(missing_ok=True)


def forget_old(found: Sequence[KeptAlert]) -> None:
    """Let go of what is shown no longer, and of the oldest that wait if too many do; raises OSError."""
    done, waiting = ([one for one in found if bool(one.told) is is_told] for is_told in (True, False))
    over = waiting[:-WAITING_MAX]
    if over:  # the notice takes the oldest one's place, so it is sent first and there is only one
        first = over.pop(0)
        says = (
            f"more than {WAITING_MAX:,} alerts were waiting for a channel, and the oldest were dropped: "
            "`lucid-node alerts` shows what is wrong now"
        )
        notice = Alert(DROPPED, says, since=first.alert.since)
        keep(KeptAlert(first.file, notice, Millis(0), ()))
    for one in (*done[:-KEPT_MAX], *over):
        one.file.unlink(missing_ok=True)


def _folder(home: Home) -> Path:
    return home.alerts / "kept"


def _read(file: Path) -> KeptAlert:
    facts: Mapping[str, Any] = json.loads(file.read_bytes())
    severity, state = Severity(facts["severity"]), AlertState(facts["state"])
    since, until = (Millis(int(facts[name])) for name in ("since", "until"))
    alert = Alert(str(facts["alert"]), str(facts["says"]), severity, state, since, until)
    return KeptAlert(file, alert, Millis(int(facts["told"])), tuple(map(str, facts["taken"])))

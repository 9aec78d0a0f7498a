"""Shows alerts as desktop notifications.

Many machines have no desktop, so an alert is never pending for it. The alerts that were raised while nobody was logged
in are shown after the next login, unless they have been resolved.
"""

import json
import math
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from typing import Final

import trio

from node.alerts import Alert, AlertState, Severity, StoredAlert, alert_names, load_alerts, overflow
from node.alerts.rules import HOUR_MS, RULES
from node.alerts.weekly_report import WEEKLY
from node.control.schema import json_as
from node.files.failures import reporting_failure
from node.files.state_file import OnDamage, StateFile
from node.home.data_directory import Home, may_notify_desktop, session_bus
from node.text.console import format_count, span
from node.text.ordinary_text import clean_line
from pipeline.clock import wall_ms

NOTIFICATIONS_MAX: Final = 3
"""How many alerts are shown together. One more notification counts the rest."""
RETRY_S: Final = 60.0
LOGIN_NOT_RECORDED: Final = "LoginNotRecorded"
"""The recorder shows this alert itself, on the desktop that it concerns."""
SHOWN_ALERTS: Final = StateFile(
    "alerts/shown", json_as(list[str]), OnDamage.REBUILD, "recent alerts appear on the desktop again"
)


class DesktopAlerts:
    """Shows each stored alert of one data directory once."""

    def __init__(self, home: Home, now: Callable[[], float] = time.monotonic) -> None:
        self._home = home
        self._now = now
        self._names = list[str]()
        self._stored = list[StoredAlert]()
        self._retry_at = math.inf

    def show_new(self) -> None:
        """Show the alerts that the owner has not seen. Blocks, but only lists a directory if nothing has changed."""
        home, file = self._home, self._home.alerts / "shown"
        if (names := alert_names(home)) != self._names:
            self._names, self._stored = names, load_alerts(home)
        elif self._now() < self._retry_at:
            return
        self._retry_at = math.inf
        if not (alerts := _unseen(self._stored, set(SHOWN_ALERTS.read(overflow.current(home, file)) or ()))):
            return
        if not show_on_desktop(_most_important(alerts)):
            self._retry_at = self._now() + RETRY_S
            return
        with reporting_failure(home.path, "alerts.shown", "cannot note which alerts were shown"):
            overflow.write(home, file, json.dumps([stored.file.stem for stored in self._stored]).encode())


def _unseen(history: Sequence[StoredAlert], shown: Collection[str]) -> list[Alert]:
    """Return the new alerts. The end of a problem is news only to someone who has seen it begin."""
    unseen = list[Alert]()
    known_problems = set[str]()
    for stored in history:
        alert, is_new = stored.alert, stored.file.stem not in shown
        if alert.state is AlertState.RESOLVED:
            unseen = [other for other in unseen if other.alert != alert.alert or other.state is AlertState.RESOLVED]
            if is_new and alert.alert in known_problems:
                unseen.append(alert)
            known_problems.discard(alert.alert)
        elif not is_new:
            known_problems.add(alert.alert)
        elif alert.alert not in {WEEKLY, LOGIN_NOT_RECORDED}:
            unseen.append(alert)
    return unseen


def _most_important(alerts: list[Alert]) -> list[Alert]:
    if len(alerts) <= NOTIFICATIONS_MAX:
        return alerts
    ranked = sorted(
        alerts, key=lambda alert: (alert.state is AlertState.RESOLVED, [*Severity].index(alert.severity), -alert.since)
    )
    rest = format_count(len(alerts) - NOTIFICATIONS_MAX, "more alert")
    return [*ranked[:NOTIFICATIONS_MAX], Alert("More", f"{rest}: open Lucid, or run `lucid-node alerts`")]


def show_on_desktop(alerts: Sequence[Alert]) -> bool:
    """Show one notification for each alert, and return whether a notification server took them. Blocks."""
    return may_notify_desktop() and trio.run(_show, alerts)


async def _show(alerts: Sequence[Alert]) -> bool:
    # A waiting process without alerts does not need D-Bus in its memory.
    from node.alerts.notification_bus import BUS_FAILURES, call_bus, connect_bus, notify_call, server_capabilities

    if (bus := await connect_bus(session_bus())) is None:
        return False
    with suppress(*BUS_FAILURES):
        async with bus:
            capabilities = await server_capabilities(bus)
            for alert in alerts:
                stays = alert.state is AlertState.FIRING and alert.severity is not Severity.INFO
                is_urgent = stays and alert.severity is Severity.CRITICAL
                await call_bus(
                    bus, notify_call(_title(alert), _text(alert), capabilities, is_urgent=is_urgent, stays=stays)
                )
            return True
    return False


def _title(alert: Alert) -> str:
    summary = next((rule.says for rule in RULES if rule.alert == alert.alert), "")
    return f"Lucid: {summary}" if summary and alert.state is AlertState.FIRING else "Lucid"


def _text(alert: Alert) -> str:
    age = wall_ms() - (alert.until or alert.since)
    return clean_line(alert.says) + (f" (noticed {span(age)} ago)" if alert.since and age > HOUR_MS else "")

"""Shows alerts as desktop notifications.

Many machines have no desktop, so an alert is never pending for it. The alerts that were raised while nobody was logged
in are shown after the next login, unless they have been resolved.
"""

import json
import math
import subprocess
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from threading import BoundedSemaphore, Thread
from typing import Final

import trio

from node.alerts import Alert, AlertState, StoredAlert, alert_names, load_alerts, overflow
from node.alerts.notifications import Notification, notifications_for
from node.alerts.weekly_report import WEEKLY
from node.control.schema import json_as
from node.files.failures import reporting_failure
from node.files.state_file import OnDamage, StateFile
from node.home.data_directory import Home, may_notify_desktop, session_bus
from node.text.console import format_count
from pipeline.programs import python_command

NOTIFICATIONS_MAX: Final = 3
"""How many alerts are shown together. One more notification counts the rest."""
RETRY_S: Final = 60.0
CLICKABLE_S: Final = 7 * 86_400.0
"""How long a thread waits for a click on a notification that stays open."""
LISTENERS_MAX: Final = 32
"""How many threads may wait for clicks. Further notifications have no button."""
_LISTENERS: Final = BoundedSemaphore(LISTENERS_MAX)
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
        if not show_on_desktop(_most_important(alerts), partial(open_page, home)):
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


def _most_important(alerts: list[Alert]) -> list[Notification]:
    notifications = [*dict.fromkeys(each for alert in alerts for each in notifications_for(alert))]
    if len(notifications) <= NOTIFICATIONS_MAX:
        return notifications
    notifications.reverse()  # among equals, the newest comes first
    ranked = sorted(notifications, key=lambda notification: notification.rank)
    rest = format_count(len(notifications) - NOTIFICATIONS_MAX, "more alert")
    return [*ranked[:NOTIFICATIONS_MAX], Notification("Lucid", f"{rest}: open Lucid for details.", page="/")]


def open_page(home: Home, page: str) -> None:
    """Start the launcher, which signs the browser in. The notification server thus never sees a secret."""
    command = python_command("node", "--home", home.path, "open", page)
    nowhere = subprocess.DEVNULL
    with reporting_failure(home.path, "alerts.open", "a notification cannot open Lucid"):
        launcher = subprocess.Popen(command, stdin=nowhere, stdout=nowhere, stderr=nowhere, start_new_session=True)
        Thread(target=launcher.wait, daemon=True).start()


def show_on_desktop(notifications: Sequence[Notification], on_click: Callable[[str], None] | None = None) -> bool:
    """Return whether a notification server took these. Blocks. A thread then passes clicked pages to `on_click`."""
    if not may_notify_desktop():
        return False
    outcome = SimpleQueue[bool]()
    may_listen = _LISTENERS.acquire(blocking=False)

    def run() -> None:
        try:
            trio.run(_show, notifications, on_click if may_listen else None, partial(outcome.put, True))
        finally:
            if may_listen:
                _LISTENERS.release()
            outcome.put(False)

    Thread(target=run, name="notifications", daemon=True).start()
    return outcome.get()


async def _show(
    notifications: Sequence[Notification], on_click: Callable[[str], None] | None, on_shown: Callable[[], None]
) -> None:
    # A waiting process without alerts does not need D-Bus in its memory.
    from node.alerts.notification_bus import BUS_FAILURES, ClickableNotifications, connect_bus

    if (bus := await connect_bus(session_bus())) is None:
        return
    with suppress(*BUS_FAILURES):
        async with bus:
            shown = await ClickableNotifications.on(bus)
            for each in notifications:
                action = partial(on_click, each.page) if on_click and each.page else None
                await shown.add(each.title, each.text, action, is_urgent=each.is_urgent, stays=each.stays)
            on_shown()
            with trio.move_on_after(CLICKABLE_S):
                await shown.wait()

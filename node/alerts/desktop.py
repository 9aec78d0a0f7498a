"""Shows alerts as desktop notifications.

Many machines have no desktop, so an alert is never pending for it. The alerts that were raised while nobody was logged
in are shown after the next login, unless they have been resolved.
"""

import json
import math
import subprocess
import time
from collections.abc import Callable, Collection, Sequence
from functools import cache, partial
from queue import SimpleQueue
from threading import Thread
from typing import Final

import trio

from node.alerts import Alert, AlertState, StoredAlert, alert_names, load_alerts, overflow
from node.alerts.notifications import Notification, notifications_for
from node.alerts.weekly_report import WEEKLY
from node.control.schema import json_as
from node.files.failures import reporting_failure
from node.files.state_file import OnDamage, StateFile
from node.home.data_directory import Home, may_notify_desktop, session_bus
from pipeline.programs import python_command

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
        notifications = [each for alert in alerts for each in notifications_for(alert)]
        if not show_on_desktop(notifications, partial(open_page, home)):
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
    _start_tray()((notifications, on_click, outcome))
    return outcome.get()


_Request = tuple[Sequence[Notification], Callable[[str], None] | None, SimpleQueue[bool]]


@cache
def _start_tray() -> Callable[[_Request], None]:
    """Start the thread that owns this process's notifications, and return the function that sends it a request."""
    from node.alerts.notification_bus import NotificationTray  # a process without alerts does not need D-Bus in memory

    send, requests = trio.open_memory_channel[_Request](math.inf)
    started = SimpleQueue[trio.lowlevel.TrioToken]()

    async def serve() -> None:
        started.put(trio.lowlevel.current_trio_token())
        tray, outcome = NotificationTray(), SimpleQueue[bool]()
        try:
            while True:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(tray.listen)
                    notifications, on_click, outcome = await requests.receive()
                    nursery.cancel_scope.cancel()
                outcome.put(await tray.show(session_bus(), notifications, on_click))
        finally:  # after an unexpected error, the next request gets a new thread
            _start_tray.cache_clear()
            outcome.put(False)

    Thread(target=trio.run, args=(serve,), name="notifications", daemon=True).start()
    token = started.get()
    return lambda request: token.run_sync_soon(send.send_nowait, request)

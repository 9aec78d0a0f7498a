"""What must hold for alerts on every notification server."""

from collections.abc import Awaitable, Callable
from pathlib import Path

import trio

from node.alerts import Alert, AlertState, Severity, queue_alert
from node.alerts.desktop import DesktopAlerts
from node.home.data_directory import Home
from tests.system.waiting import POLL_S, within


async def check_worst_alert_stays_until_solved(folder: Path, open_texts: Callable[[], Awaitable[list[str]]]) -> None:
    home = Home(folder)

    async def expect(alerts: list[Alert], *texts: str) -> None:
        for alert in alerts:
            queue_alert(home, alert)
        await trio.to_thread.run_sync(DesktopAlerts(home).show_new)
        shown = None
        with within(lambda: f"the desktop shows {shown} instead of {texts}"):
            while (shown := sorted(await open_texts())) != sorted(texts):
                await trio.sleep(POLL_S)

    more = "more alerts: open Lucid for details. Among them:"
    warnings = [Alert(f"Lesser{number}", f"warning {number}") for number in range(3)]
    await expect([Alert("DiskFull", "full", Severity.CRITICAL), *warnings], "full", "warning 2", f"2 {more} warning 1")
    await expect([Alert("DeviceVisit", "visit", Severity.INFO)], "full", "warning 2", f"3 {more} visit")
    await expect([Alert("DiskFull", "freed", state=AlertState.RESOLVED)], "warning 2", "warning 1", f"3 {more} freed")

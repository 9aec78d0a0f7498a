"""What the absent owner learns about unattended access: entries in the administrative log, and alerts."""

from collections.abc import Callable
from contextlib import suppress

import trio

from consensus.signing import KeyPair
from node.access.devices import AccessDevice, Factor, current_device
from node.admin_log.details import loggable
from node.admin_log.entries import FAILED, REFUSED, SUCCEEDED, AdminEvent
from node.admin_log.writer import AdminLog
from node.alerts import Alert, Severity, queue_alert
from node.home.data_directory import Home
from node.runtime.log import EventLog
from node.text.console import format_count, shell_word


def unlocked_alert(device: AccessDevice) -> Alert:
    """Return the alert about a desktop that a visit has left unlocked."""
    message = f"the desktop could not be locked again after the visit of “{device.name}”: lock it yourself"
    return Alert("DesktopUnlocked", message, Severity.CRITICAL)


def unprotected_warning(name: str) -> str:
    """Return what the owner must know about a device's desktop that is still in the sandbox of 0.7.0 or earlier."""
    return (
        f"the desktop of “{name}” was started by an earlier version, whose sandbox can show your screen and your "
        f"secrets: protect it with `lucid-node access restart {shell_word(name)}`, which closes its programs"
    )


def alert_unprotected(home: Home, device_id: str) -> None:
    """Send that warning as an alert. Blocks."""
    if (device := current_device(home, device_id)) is not None:
        with suppress(OSError):  # `access` and `doctor` show the warning too
            queue_alert(home, Alert("DesktopUnprotected", unprotected_warning(device.name)))


class AccessReports:
    """Reports the events of one listener. `on_alert` is called whenever an alert has been queued."""

    def __init__(self, home: Home, identity: KeyPair, log: EventLog) -> None:
        self._home = home
        self._admin_log = AdminLog(home.admin_log, identity)
        self._log = log
        self.on_alert: Callable[[], None] = lambda: None

    async def failed_attempt(self, device: AccessDevice, failures: int, *, is_alerted: bool) -> None:
        """Report a wrong second factor."""
        clock = ", or this machine's clock is wrong" if device.factor is Factor.TOTP else ""
        message = (
            f"“{device.name}” has failed to sign in {format_count(failures, 'time')} in a row, so someone may have its "
            f"link{clock}: if that was not you, run `lucid-node access revoke NAME --new-address`"
        )
        alert = Alert("DeviceSignInFailed", message) if is_alerted else None
        await self._report(device, "device sign in", REFUSED, alert, reason="wrong second factor")

    async def refused(self, device: AccessDevice, reason: str) -> None:
        """Report a device that has proven its second factor, but may not come in."""
        alert = Alert("DeviceRefused", f"“{device.name}” has signed in, but was told: {reason}")
        await self._report(device, "device sign in", REFUSED, alert, reason=reason)

    async def started(self, device: AccessDevice, session: str, *, is_virtual: bool, rescue: str = "") -> None:
        """Report a visit that is being recorded. `rescue` is why it is a rescue visit."""
        desktop = "its virtual desktop" if is_virtual else "the logged-in desktop"
        message = f"“{device.name}” has signed in to {desktop}. The visit is recorded as session {session[:12]}."
        alert = Alert("DeviceVisit", message, Severity.INFO)
        if rescue:
            alert = Alert("RescueVisit", f"{message} It is a rescue visit, because {rescue}.")
        await self._report(device, "device visit", SUCCEEDED, alert, session=session)

    async def waiting(self, device: AccessDevice, session: str, guest: str) -> None:
        """Ask the owner to admit a device."""
        command = f"lucid-node shares admit {guest[:12]} --session {session[:12]}"
        message = f"“{device.name}” waits for ten minutes to be admitted: answer in the web UI, or run `{command}`"
        await self._alert(Alert("DeviceWaiting", message))

    async def left_unlocked(self, device: AccessDevice) -> None:
        """Report a desktop that was locked before a visit, and is not afterwards."""
        await self._alert(unlocked_alert(device))

    async def failed(self, device: AccessDevice, reason: str) -> None:
        """Report a visit that could not be recorded, or not to its end."""
        alert = Alert("DeviceRefused", f"the visit of “{device.name}” has failed: {reason}")
        await self._report(device, "device visit", FAILED, alert, reason=reason)

    async def _report(
        self, device: AccessDevice, action: str, outcome: str, alert: Alert | None, **details: str
    ) -> None:
        event = AdminEvent(f"device:{device.name}", "access", action, outcome, loggable(details))
        self._log.info(action.replace(" ", "."), device=device.name, outcome=outcome, **details)
        await trio.to_thread.run_sync(self._admin_log.try_append, event)
        if alert is not None:
            await self._alert(alert)

    async def _alert(self, alert: Alert) -> None:
        if await trio.to_thread.run_sync(queue_alert, self._home, alert):
            self.on_alert()

"""Checks the whole path of unattended access: the service, the address, each device's desktop, the disk and alerts."""

from collections.abc import Iterator

from node.access.calls import PROBE
from node.access.desktops.login_desktop import NOBODY_LOGGED_IN, PORTAL_CONSENT, find_login
from node.access.devices import CONFIRM_REMEDY, RESTORE_REMEDY, AccessDevice, DesktopChoice, DeviceState, load_record
from node.access.machine.sleep import suspend_warning
from node.access.machine.trial import desktop_problems
from node.access.managing.overview import AccessOverview, access_overview
from node.access.reports import unprotected_warning
from node.alerts.findings import Finding
from node.appliance.access_units import has_outdated_units
from node.control.client import ask
from node.exits import CommandError
from node.home.data_directory import Home
from node.sessions.local import LocalSessions
from node.sessions.recording.disk_space import check_space
from node.sessions.recording.portal_access import token_file
from node.text.console import shell_word


def check_unattended_access(home: Home, *, is_offline: bool = False) -> Iterator[Finding]:
    """Yield what would keep a device out. Unless `is_offline`, the listener fetches its own page through Tor."""
    home = home.with_last_valid_settings()
    try:
        overview = access_overview(home)
        if overview["address"] is None and home.access_on.exists():
            restore = RESTORE_REMEDY.format(file=shell_word(home.access))
            remedy = f"{restore}; or run `lucid-node access off`, and set up access again"
            yield Finding("access.unavailable", f"{home.access} is missing, so no device can come in: {remedy}")
        yield from _devices(overview)
        if overview["on"] and (record := load_record(home)):
            yield from _listener(home, overview, is_offline=is_offline)
            yield from check_machine(home)
            for problem in desktop_problems(home, record.devices).values():
                yield Finding("access.desktop", problem)
            for device in record.devices:
                yield from _login(home, device)
            if not (home.config().alerts_file or home.config().alerts_webhook):
                yield Finding("access.unreported", "nobody is notified of visits: set alerts.webhook in config.toml")
            check_space(LocalSessions.of(home).open_chunks_with_quota())
    except CommandError as error:
        yield Finding("access.unavailable", f"no device can come in: {error}")


def check_machine(home: Home) -> Iterator[Finding]:
    """Yield what the owner should change on this machine before leaving it alone."""
    if warning := suspend_warning():
        yield Finding("access.suspends", warning)
    if has_outdated_units(home):
        problem = "a restart of the service closes the desktops, and locked accounts are not refused"
        yield Finding("access.outdated", f"{problem}: run `sudo lucid-node access on`")


def _devices(overview: AccessOverview) -> Iterator[Finding]:
    states = {row["name"]: row["state"] for row in overview["devices"]}
    if suspended := [name for name, state in states.items() if state is DeviceState.SUSPENDED]:
        names = ", ".join(suspended)
        yield Finding("access.suspended", f"devices are suspended after a restore ({names}): {CONFIRM_REMEDY}")
    for row in overview["devices"]:
        if row["desktop_unprotected"]:
            yield Finding("access.display_exposed", unprotected_warning(row["name"]))
    if DeviceState.CLOCK_WRONG in states.values():
        yield Finding("access.clock", "the clock is behind, so devices with an expiry are refused: set the clock")
    if overview["on"] and not states:
        yield Finding("access.unused", "access is on, but has no device: add one with `lucid-node access add NAME`")


def _listener(home: Home, overview: AccessOverview, *, is_offline: bool) -> Iterator[Finding]:
    if not overview["at_boot"]:
        yield Finding("access.not_at_boot", "access does not start after a reboot: run `sudo lucid-node access on`")
    if not overview["running"]:
        remedy = "see `journalctl -u lucid-access -e`" if overview["at_boot"] else "run `lucid-node access serve`"
        yield Finding("access.stopped", f"access is on, but nothing is waiting for devices: {remedy}")
    elif not overview["published"]:
        yield Finding(
            "access.unpublished", f"the address is not published ({overview['problem']}): try again in a minute"
        )
    elif overview["problem"]:
        yield Finding("access.degraded", f"devices may be unable to come in: {overview['problem']}")
    elif not is_offline:
        try:
            ask(home.access_local, PROBE)
        except CommandError as error:
            remedy = "check this machine's clock and network connection"
            yield Finding("access.unreachable", f"the address cannot be reached through Tor ({error}): {remedy}")


def _login(home: Home, device: AccessDevice) -> Iterator[Finding]:
    if device.desktop.choice is DesktopChoice.VIRTUAL:
        return
    login = find_login()
    if login is None and device.desktop.choice is DesktopChoice.LOGIN:
        remedy = "turn on automatic login, or add the device again with `--desktop either`"
        yield Finding("access.no_login", f"“{device.name}” is refused while {NOBODY_LOGGED_IN}: {remedy}")
    elif login and _asks_for_consent(login) and not PORTAL_CONSENT.read(token_file(home, is_shared=True)):
        remedy = "run `lucid-node share` there once, allow remote interaction, and let it remember your choice"
        yield Finding("access.no_consent", f"the desktop would wait for your consent to “{device.name}”: {remedy}")


def _asks_for_consent(login: dict[str, str]) -> bool:
    return "WAYLAND_DISPLAY" in login and bool({"GNOME", "KDE"} & {*login.get("XDG_CURRENT_DESKTOP", "").split(":")})

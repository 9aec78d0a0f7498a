"""Keeps a copy of the last valid config.toml, so that a mistake in that file does not lock the absent owner out."""

from contextlib import suppress

from node.alerts import Alert, AlertState, queue_alert
from node.exits import CommandError
from node.files.failures import reporting_failure
from node.home.data_directory import Home, read_settings
from pipeline import durable
from pipeline.clock import wall_ms


def settings_warning(home: Home) -> str:
    """Return what is wrong with config.toml, and what that means for visits; empty if it is valid."""
    try:
        read_settings(home.settings)
    except CommandError as error:
        with suppress(CommandError):
            home.with_last_valid_settings().config()
            return f"visits use the last valid settings, because {error}"
        return f"no device can come in, because {error}"
    return ""


class SettingsKeeper:
    """Follows config.toml for one listener."""

    def __init__(self, home: Home) -> None:
        self._home = home
        self._warning = ""

    def check(self) -> bool:
        """Copy valid settings, or raise an alert once for each error. Return whether an alert was queued. Blocks."""
        try:
            text, _ = read_settings(self._home.settings)
        except CommandError:
            return self._report(settings_warning(self._home))
        self._copy(text)
        return self._report("")

    def _copy(self, text: str) -> None:
        file = self._home.access_settings
        with reporting_failure(self._home.path, "access-settings", "the valid settings cannot be copied for visits"):
            if not file.exists() or file.read_bytes() != text.encode():
                durable.replace(file, text.encode())

    def _report(self, warning: str) -> bool:
        if warning == self._warning:
            return False
        resolved = Alert("SettingsInvalid", self._warning, state=AlertState.RESOLVED, until=wall_ms())
        self._warning = warning
        return queue_alert(self._home, Alert("SettingsInvalid", warning) if warning else resolved)

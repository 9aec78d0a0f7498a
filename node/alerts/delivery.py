"""Delivers each pending alert to every channel, and retries a failing channel with exponential backoff."""

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from consensus.backoff import RetryDelays
from consensus.ids import Millis
from node.alerts import StoredAlert, alert_names, load_alerts, move_alerts_to_disk, prune_alerts, store_alert
from node.alerts.channels import AlertChannel, AlertsRefusedError, channels_of
from node.alerts.desktop import DesktopAlerts
from node.exits import CommandError
from node.files.failures import clear_failure, report_failure, reporting_failure
from node.home.data_directory import Home
from node.home.settings import Config
from node.home.settings_file import SettingsFollower
from node.net.endpoints import Endpoint
from node.runtime.log import EventLog
from pipeline.clock import uptime_ms, wall_ms

AT_ONCE_MAX: Final = 100
PAUSE_S: Final = 15.0
PAUSE_MOST_S: Final = 6 * 3600.0


class AlertSender:
    """Delivers the pending alerts of one data directory."""

    def __init__(
        self,
        home: Home,
        node: str,
        channels: Mapping[str, AlertChannel],
        log: EventLog,
        now: Callable[[], float] = lambda: uptime_ms() / 1000,
    ) -> None:
        self._home = home
        self._node = node
        self._channels = channels
        self._log = log
        self._now = now
        self._pauses = dict[str, RetryDelays]()
        self._next = dict[str, float]()
        self._errors = dict[str, str]()
        self._sent = set[tuple[Path, str]]()
        """Deliveries that may not be recorded on disk yet, so that a full disk causes no duplicates."""
        self._refused = defaultdict[str, list[Path]](list)
        """The alerts that each channel has refused on their own, in the order in which they are retried."""
        self._unreachable = set[str]()
        """The channels whose backoff also holds back new alerts."""
        self._names = list[str]()
        self._has_progress = False

    def flush(self) -> None:
        """Send the pending alerts to each channel that is not backing off. Blocks."""
        with reporting_failure(self._home.path, "alerts.memory", "cannot move alerts from memory to the disk"):
            move_alerts_to_disk(self._home)
        if self._errors and not self._has_work():
            return  # reading a thousand waiting alerts every few seconds would keep an idle node busy
        waiting = load_alerts(self._home, "json")
        for name in self._channels:
            self._deliver(
                name,
                [stored for stored in waiting if name not in stored.taken and (stored.file, name) not in self._sent],
            )
        if waiting and (errors := [self._errors[name] for name in self._channels if name in self._errors]):
            report_failure(self._home.path, "alerts.send", "; ".join(errors))
        else:
            clear_failure(self._home.path, "alerts.send")
        with reporting_failure(self._home.path, "alerts.sent", "cannot note which alerts were sent"):
            self._record_deliveries(waiting)

    def _has_work(self) -> bool:
        """Return whether the alerts have changed, a backoff has ended, or a backlog is being sent."""
        before, self._names = self._names, alert_names(self._home)
        has_progress, self._has_progress = self._has_progress, False
        return has_progress or before != self._names or any(self._next[name] <= self._now() for name in self._errors)

    def _deliver(self, name: str, lacking: Sequence[StoredAlert]) -> None:
        """Send one batch to a channel. Refused alerts are retried singly and in turn, so they hold back no others."""
        is_paused = self._next.get(name, 0) > self._now()
        if is_paused and name in self._unreachable:
            return
        self._unreachable.discard(name)
        unsent = {stored.file: stored for stored in lacking}
        retries = [unsent.pop(file) for file in self._refused[name] if file in unsent]
        self._refused[name] = [stored.file for stored in retries]
        try:
            for stored in () if is_paused else retries[:AT_ONCE_MAX]:
                if not self._send(name, [stored]):
                    break
            if unsent:
                self._send(name, [*unsent.values()][:AT_ONCE_MAX])
        except CommandError as error:
            self._unreachable.add(name)
            if is_paused:  # the long pause of a refused alert must not become that of the others
                self._pauses.pop(name)
                self._next.pop(name)
            self._back_off(name, error, len(lacking))
        else:
            if all((file, name) in self._sent for file in self._refused[name]):
                self._pauses.pop(name, None)
                self._next.pop(name, None)
                self._errors.pop(name, None)

    def _send(self, name: str, batch: Sequence[StoredAlert]) -> bool:
        """Send a batch, or else its halves, and return whether it was accepted whole. Raises CommandError."""
        try:
            self._channels[name].send([stored.alert for stored in batch], self._node)
        except AlertsRefusedError as error:
            if half := len(batch) // 2:
                self._send(name, batch[:half])
                self._send(name, batch[half:])
            else:
                self._refused[name] = [*(file for file in self._refused[name] if file != batch[0].file), batch[0].file]
                self._has_progress = True
                self._back_off(name, error, len(self._refused[name]))
            return False
        self._sent |= {(stored.file, name) for stored in batch}
        self._has_progress = True
        return True

    def _back_off(self, name: str, error: CommandError, count: int) -> None:
        self._errors[name] = f"alerts cannot be sent to the {name}: {error}"
        if self._next.get(name, 0) <= self._now():
            pause = self._pauses.setdefault(name, RetryDelays(PAUSE_S, PAUSE_MOST_S)).next()
            self._next[name] = self._now() + pause
            self._log.warning("alerts.wait", channel=name, count=count, reason=str(error), again_s=int(pause))

    def _record_deliveries(self, waiting: Sequence[StoredAlert]) -> None:
        now = wall_ms()
        for stored in waiting:
            taken = (*stored.taken, *[name for name in self._channels if (stored.file, name) in self._sent])
            is_delivered = self._channels.keys() <= set(taken)
            if is_delivered or taken != stored.taken:
                store_alert(self._home, replace(stored, taken=taken, told=now if is_delivered else Millis(0)))
                self._sent -= {(stored.file, name) for name in taken}
        prune_alerts(self._home, load_alerts(self._home) if waiting else ())


class ConfiguredAlertSender(AlertSender):
    """A sender whose channels and notifications follow config.toml. `socks` is passed to `channels_of`."""

    def __init__(
        self, home: Home, node: str, settings: SettingsFollower, socks: Callable[[], Endpoint], log: EventLog
    ) -> None:
        super().__init__(home, node, {}, log)
        self._settings = settings
        self._socks = socks
        self._config: Config | None = None
        self._desktop = DesktopAlerts(home)

    def flush(self) -> None:
        """Send the pending alerts. A change of the settings ends every backoff, because it may be the fix."""
        if (config := self._settings.current()) != self._config:
            self._config = config
            self._channels = channels_of(config, self._socks)
            self._pauses.clear()
            self._next.clear()
            self._errors.clear()
            self._refused.clear()
        if config.alerts_desktop:
            self._desktop.show_new()
        super().flush()

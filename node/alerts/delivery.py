"""Delivers each pending alert to every channel, and retries a failing channel with exponential backoff."""

import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

import trio

from consensus.backoff import RetryDelays
from consensus.ids import Millis
from node.alerts import StoredAlert, load_alerts, prune_alerts, store_alert
from node.alerts.channels import AlertChannel, channels_of
from node.exits import CommandError
from node.files.failures import clear_failure, report_failure, reporting_failure
from node.home.data_directory import Home
from node.home.settings import Config
from node.home.settings_file import SettingsFollower
from node.log import EventLog
from node.net.endpoints import Endpoint
from pipeline.clock import wall_ms

POLL_S: Final = 5.0
AT_ONCE_MAX: Final = 100
PAUSE_S: Final = 15.0
PAUSE_MOST_S: Final = 6 * 3600.0


class AlertSender:
    """The task that delivers the pending alerts of one data directory."""

    def __init__(
        self,
        home: Home,
        node: str,
        channels: Mapping[str, AlertChannel],
        log: EventLog,
        now: Callable[[], float] = time.monotonic,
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

    async def run(self) -> None:
        """Poll for pending alerts until cancelled."""
        while True:
            await trio.to_thread.run_sync(self.flush, abandon_on_cancel=True)
            await trio.sleep(POLL_S)

    def flush(self) -> None:
        """Send the pending alerts to each channel that is not backing off. Blocks."""
        if self._channels and all(self._next.get(name, 0) > self._now() for name in self._channels):
            return  # reading a thousand waiting alerts every few seconds would keep an idle node busy
        waiting = load_alerts(self._home, "json")
        for name, channel in self._channels.items():
            lacking = [
                stored for stored in waiting if name not in stored.taken and (stored.file, name) not in self._sent
            ]
            if not lacking or self._next.get(name, 0) > self._now():
                continue
            part = lacking[:AT_ONCE_MAX]
            try:
                channel.send([stored.alert for stored in part], self._node)
            except CommandError as error:
                self._errors[name] = f"alerts cannot be sent to the {name}: {error}"
                pause = self._pauses.setdefault(name, RetryDelays(PAUSE_S, PAUSE_MOST_S)).next()
                self._next[name] = self._now() + pause
                self._log.warning(
                    "alerts.wait", channel=name, count=len(lacking), reason=str(error), again_s=int(pause)
                )
            else:
                self._pauses.pop(name, None)
                self._errors.pop(name, None)
                self._sent |= {(stored.file, name) for stored in part}
        if waiting and (errors := [self._errors[name] for name in self._channels if name in self._errors]):
            report_failure(self._home.path, "alerts.send", "; ".join(errors))
        else:
            clear_failure(self._home.path, "alerts.send")
        with reporting_failure(self._home.path, "alerts.sent", "cannot note which alerts were sent"):
            self._record_deliveries(waiting)

    def _record_deliveries(self, waiting: Sequence[StoredAlert]) -> None:
        now = wall_ms()
        for stored in waiting:
            taken = (*stored.taken, *[name for name in self._channels if (stored.file, name) in self._sent])
            is_delivered = self._channels.keys() <= set(taken)
            if is_delivered or taken != stored.taken:
                store_alert(replace(stored, taken=taken, told=now if is_delivered else Millis(0)))
                self._sent -= {(stored.file, name) for name in taken}
        prune_alerts(load_alerts(self._home) if waiting else ())


class ConfiguredAlertSender(AlertSender):
    """An alert sender whose channels follow config.toml. `socks` is passed to `channels_of`."""

    def __init__(
        self, home: Home, node: str, settings: SettingsFollower, socks: Callable[[], Endpoint], log: EventLog
    ) -> None:
        super().__init__(home, node, {}, log)
        self._settings = settings
        self._socks = socks
        self._config: Config | None = None

    def flush(self) -> None:
        """Send the pending alerts. A change of the settings ends every backoff, because it may be the fix."""
        if (config := self._settings.current()) != self._config:
            self._config = config
            self._channels = channels_of(config, self._socks)
            self._pauses.clear()
            self._next.clear()
        super().flush()

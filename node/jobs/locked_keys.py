"""Tells the owner that upkeep is waiting, because a process that would run it cannot unlock the keys."""

import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from functools import cache
from typing import Final

from consensus.time_units import DAY_MS
from node.alerts import Alert, AlertState, load_alerts, queue_alert
from node.alerts.channels import channels_of
from node.alerts.delivery import AlertSender
from node.alerts.desktop import DesktopAlerts
from node.control.client import answers
from node.exits import CommandError
from node.files.failures import clear_failure, report_failure
from node.home.data_directory import Home
from node.runtime.log import EventLog
from node.transport.setup import open_exit_socks
from node.upkeep.hosting import is_hosted
from node.wallet.passphrases import public_node_id
from pipeline.clock import wall_ms

UPKEEP_WAITING: Final = "UpkeepWaiting"
LOCKED_KEYS: Final = "locked-keys"
"""The activity under which `status` and `doctor` report it."""
_WAITING: Final = (
    "backups and other upkeep are waiting, because the keys are locked: open Lucid or run `lucid-node open` to unlock "
    "them. To unlock them at each login, have the desktop's keyring remember the passphrase on the Keys page, or run "
    "`lucid-node keys seal-tpm`"
)


@contextmanager
def reporting_locked_keys(home: Home, *, may_prompt: bool = True) -> Iterator[None]:
    """Alert the owner if the block cannot unlock the keys, unless they are at its terminal. Use it outside trio."""
    try:
        yield
    except CommandError:
        if home.vault.exists() and not (may_prompt and sys.stdin.isatty()):
            alert_locked_keys(home, on_desktop=True)
        raise
    clear_failure(home.path, LOCKED_KEYS)
    if alert := _firing_alert(home):
        queue_alert(
            home, replace(alert, says="resolved: the keys are unlocked", state=AlertState.RESOLVED, until=wall_ms())
        )


def is_upkeep_running(home: Home) -> bool:
    """Return whether another process has the keys and runs upkeep."""
    return is_hosted(home) or answers(home.path)


def note_locked_keys(home: Home) -> None:
    """Have `status` say that upkeep is waiting, until a process that runs it unlocks the keys."""
    report_failure(home.path, LOCKED_KEYS, _WAITING)


def alert_locked_keys(home: Home, *, on_desktop: bool) -> None:
    """Raise the alert and deliver it, which no other process would. A service that keeps restarting does so daily."""
    if is_upkeep_running(home):
        return
    note_locked_keys(home)
    last = _firing_alert(home)
    if is_new := last is None or abs(wall_ms() - last.since) >= DAY_MS:
        queue_alert(home, Alert(UPKEEP_WAITING, _WAITING))
    with suppress(CommandError), ExitStack() as tor:  # invalid settings, which `status` reports
        config = home.config()
        if on_desktop and config.alerts_desktop:
            DesktopAlerts(home).show_new()
        if is_new:
            socks = cache(lambda: tor.enter_context(open_exit_socks(home, config, lambda _progress: None)))
            AlertSender(home, (public_node_id(home) or b"").hex(), channels_of(config, socks), EventLog()).flush()


def _firing_alert(home: Home) -> Alert | None:
    alerts = [stored.alert for stored in load_alerts(home) if stored.alert.alert == UPKEEP_WAITING]
    return alerts[-1] if alerts and alerts[-1].state is AlertState.FIRING else None

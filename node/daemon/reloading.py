"""Restarting a node with new settings inside its process, so that its keys stay unlocked.

restart ──→ everything stops ──→ start with the new settings ── fails or hangs ──→ start with the previous ones
"""

import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import trio

from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.control.settings_calls import PENDING_SETTINGS, RESTART, PendingSettings
from node.exits import CommandError
from node.home.data_directory import Home
from node.home.settings import SETTINGS, Config, check_onion_services, needing_restart
from node.home.settings_file import SettingsEdit, SettingsFollower, settings_version
from node.runtime.log import EventLog
from node.transport.setup import settings_needing_tor
from pipeline import durable
from pipeline.session import cause

ANSWER_S: Final = 2.0
"""The time a browser gets to load its last page before the node, and with it the web UI, starts or restarts."""
TRIAL_S: Final = 300
"""The time in which a node must be up with changed settings. With unusable bridges, for example, it never is."""


class SettingsReloader:
    """The settings that a node runs with, and the loop that restarts it with others."""

    def __init__(self, home: Home, config: Config, log: EventLog) -> None:
        self._home = home
        self._log = log
        self.config = config
        """The settings of the current start."""
        self.saved = SettingsFollower(home, config)
        self._working: Config | None = None
        """The settings with which the node was last up."""
        self._next = config
        self._may_fall_back = True
        self._requested = trio.Event()
        self._is_restarting = False
        self._trial = trio.CancelScope()
        self._failure = ""

    def register(self, control: ControlServer) -> None:
        """Register the handlers with a new daemon."""
        control.register(PENDING_SETTINGS, self._pending_settings)
        control.register(RESTART, self._restart)

    def on_up(self) -> None:
        """Record that the node works with the current settings."""
        self._working = self.config
        self._trial.deadline = math.inf

    def may_retry(self) -> bool:
        """Return whether the node was up with these settings before, so that a failure is worth a retry."""
        return self._working is not None and not self._on_trial()

    def has_backups(self) -> bool:
        """Return whether a backup destination is set, and can be reached without a restart."""
        saved = self.saved.current()
        return bool(saved.backup_to) and "backup_to" not in self._differences(self.config, saved)

    async def restart(self, *, may_fall_back: bool = True) -> PendingSettings:
        """Schedule a restart with the settings in config.toml. Raises CommandError if they are invalid.

        A node that has just joined a network must not fall back: it is the network that delays its start.
        """
        self._next = await trio.to_thread.run_sync(self._load)
        self._may_fall_back = may_fall_back
        self._failure = ""
        result = self._compare(self._next)
        self._log.info("node.restarting", changed=",".join(result["pending"]))
        self._requested.set()
        return result

    async def cancel_on_restart(self, work: trio.CancelScope) -> None:
        """Wait for a restart, then cancel the work. Run this inside `work`, so that a shutdown takes precedence."""
        await self._requested.wait()
        await trio.sleep(ANSWER_S)
        self._is_restarting = True
        work.cancel()

    async def run(self, run_with: Callable[[Config], Awaitable[None]]) -> None:
        """Call `run_with` once for each start, until it returns for another reason than a restart."""
        while True:
            self._requested = trio.Event()
            self._is_restarting = False
            failure = await self._run_once(run_with)
            if failure is not None:
                self._fall_back(failure)
            elif self._is_restarting:
                self.config = self._next
                self._working = self._working if self._may_fall_back else self._next
            else:
                return

    async def _run_once(self, run_with: Callable[[Config], Awaitable[None]]) -> str | None:
        """Run the node, and return the reason if it did not come up with changed settings."""
        self._trial = trio.move_on_after(TRIAL_S if self._on_trial() else math.inf)
        try:
            with self._trial:
                await run_with(self.config)
        except Exception as error:
            if self._on_trial():
                return str(cause(error) if isinstance(error, ExceptionGroup) else error)
            raise
        return f"it was not up after {TRIAL_S // 60} minutes" if self._trial.cancelled_caught else None

    def _on_trial(self) -> list[str]:
        """Return the settings with which the node has not been up yet. At its first start there are none."""
        return [] if self._working is None else self._differences(self._working, self.config)

    def _differences(self, running: Config, saved: Config) -> list[str]:
        """Return the changed settings that need a restart. So do those for which a standalone node must start tor."""
        has_tor = self._home.network.exists() or settings_needing_tor(running)
        return list(
            dict.fromkeys([*needing_restart(running, saved), *([] if has_tor else settings_needing_tor(saved))])
        )

    def _fall_back(self, why: str) -> None:
        """Return to the previous settings, also in the file: the next boot would fail too, and leave no web UI."""
        assert self._working is not None, "only a node that was up tries new settings"
        home = self._home
        previous = {key: getattr(self._working, key) for key in self._on_trial()}
        outcome = f"correct {home.settings} before the next start"
        with suppress(CommandError, OSError):
            edit = SettingsEdit.prepare(home, previous, settings_version(home))
            durable.replace(home.rejected_settings, home.settings.read_bytes())
            edit.save()
            outcome = f"the rejected file is kept as {home.rejected_settings}"
        names = ", ".join(SETTINGS[key].path for key in previous)
        self._failure = f"the node did not start with the new {names} ({why}) and uses the previous settings: {outcome}"
        self._log.error("settings.rejected", reason=self._failure)
        self.config = self._working

    def _load(self) -> Config:
        config = self._home.config()
        check_onion_services(config)
        return config

    def _compare(self, saved: Config) -> PendingSettings:
        pending = [SETTINGS[key].path for key in self._differences(self.config, saved)]
        return {"pending": pending, "invalid": "", "failure": self._failure}

    async def _pending_settings(self, _request: Request[NoFields]) -> PendingSettings:
        try:
            return self._compare(await trio.to_thread.run_sync(self._load))
        except CommandError as error:
            return {"pending": [], "invalid": str(error), "failure": self._failure}

    async def _restart(self, _request: Request[NoFields]) -> PendingSettings:
        return await self.restart()

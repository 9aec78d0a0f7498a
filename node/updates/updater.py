"""One run of the updater: check for releases, then do nothing, wait, or switch versions."""

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from itertools import takewhile
from typing import Final

from consensus.ids import Millis
from consensus.time_units import HOUR_MS
from node.alerts import Alert, Severity, queue_alert
from node.appliance.installed_versions import SOURCE_LOST, Switch, UpdateState, Versions
from node.appliance.release_info import Release, current_platform
from node.exits import CheckFailedError, CommandError, UnavailableError
from node.home.data_directory import Home
from node.net.endpoints import Endpoint
from node.sessions.recording.journal_lock import is_recording
from node.text.console import format_time
from node.updates.preferences import UpdatePreferences, load_preferences
from node.updates.rollback import CheckedNode, settle, switch
from node.updates.tuf_client import ReleaseSource

PATIENCE_MS: Final = 72 * HOUR_MS
"""How long an update waits for recordings to end, because a shared desktop does not survive the restart."""
PAUSE_MS: Final = 24 * HOUR_MS
"""The delay before retrying an update whose failure was not attributed to the version."""

DownloadProgress = Callable[[int, int], None]


def choose(state: UpdateState, wish: UpdatePreferences, releases: Sequence[Release], now: Millis) -> Release | None:
    """Return the release that this node should switch to, or None if it already runs the right one."""
    running = state.proven[0] if state.proven else ""
    forced = wish.now > state.asked or not state.proven
    good = [release for release in releases if forced or release.version not in state.bad]
    if wish.pinned:
        return next((release for release in good if release.version == wish.pinned != running), None)
    newer = [
        release
        for release in good
        if release.number > state.number and release.version not in state.bad and release.wheels(current_platform())
    ]
    if not forced:
        newer = [release for release in newer if (turn := release.turn(state.node)) is not None and turn <= now]
    return max(newer, key=lambda release: release.number, default=None)


def _since(history: Sequence[Switch], known: Sequence[Switch]) -> list[Switch]:
    """Return the version switches in `history` that happened after those in `known`, most recent first."""
    return list(takewhile(lambda switch: switch not in known[:1], history))


def _alert(switch: Switch) -> Alert:
    if switch.why:
        failed = f"{', '.join(switch.failed)} failed its health check, and " if switch.failed else ""
        return Alert("ReleaseFailed", f"{failed}the node runs {switch.after}: {switch.why}")
    return Alert(
        "ReleaseRuns",
        f"the node was updated to {switch.after} (previous version: {switch.before or 'none'})",
        Severity.INFO,
    )


@dataclass(frozen=True, slots=True)
class NodeUpdater:
    """The updater of one node."""

    home: Home
    versions: Versions
    node: CheckedNode
    socks: Endpoint | None
    """The SOCKS endpoint of the node's tor."""
    name: Callable[[], bytes]
    """Returns the node ID; empty while it is unknown."""
    run_at_boot: Callable[[bool], None] = lambda _is_needed: None
    """Sets whether the updater runs at the next boot, which may start a version that crashes."""

    def check(self, now: Millis) -> tuple[Release, ...]:
        """Check for releases and record the result. Raises CommandError, which is also recorded."""
        with self._record_outcome(now):
            return self._fetch_releases()

    def run(self, now: Millis, progress: DownloadProgress = lambda _done, _all: None) -> bool:
        """Finish an interrupted switch, check for releases and apply the one that is due.

        Returns whether the version changed. Raises CommandError.
        """
        before = self.versions.running
        known = self.versions.state().history
        try:
            self._run(now, progress)
        finally:
            self.run_at_boot(self.versions.state().trial is not None)
            for made in reversed(_since(self.versions.state().history, known)):
                queue_alert(self.home, _alert(made))
        return self.versions.running != before

    def _run(self, now: Millis, progress: DownloadProgress) -> None:
        before = self.versions.running
        with self._record_outcome(now):
            settle(self.versions, self.node, now)
            releases = self._fetch_releases()
            wish = load_preferences(self.home.updates)
            state = self.versions.state()
            wanted = choose(state, wish, releases, now)
            if wanted is not None:
                self._install(wanted, progress)
                if waits := self._reason_to_wait(wanted.version, now, at_once=wish.now > state.asked):
                    self.versions.store_state(
                        replace(state, waits=waits, waits_since=min(state.waits_since or now, now))
                    )
                    return
                self.run_at_boot(True)
                switch(self.versions, self.node, wanted.version, wanted.number, now)
                self._forget(releases)
            elif wish.pinned and all(
                wish.pinned != version for version in (before, *(release.version for release in releases))
            ):
                raise CheckFailedError(
                    f"{wish.pinned} is pinned, but there is no such release: run `lucid-node update unpin`"
                )
            self.versions.store_state(replace(self.versions.state(), asked=wish.now))

    @contextmanager
    def _record_outcome(self, now: Millis) -> Iterator[None]:
        """Record the time of a check and any error in the state, where a user without root can read them."""
        state = self.versions.state()
        self.versions.store_state(replace(state, looked=now, waits="", trouble=""))
        try:
            yield
        except CommandError as error:
            self.versions.store_state(replace(self.versions.state(), trouble=str(error)[:1000]))
            raise

    def _fetch_releases(self) -> tuple[Release, ...]:
        state = self.versions.state()
        node = self.name() or state.node or os.urandom(32)
        releases = self._source(state).releases()
        newest = max(
            (release for release in releases if release.wheels(current_platform())),
            key=lambda release: release.number,
            default=None,
        )
        turn = None if newest is None else newest.turn(node)
        self.versions.store_state(replace(state, node=node, newest="" if newest is None else newest.version, turn=turn))
        return releases

    def _install(self, wanted: Release, progress: DownloadProgress) -> None:
        names = wanted.wheels(current_platform())
        if not names:
            raise CheckFailedError(
                f"{wanted.version} is not available for {current_platform()}: ask its publishers to add that platform"
            )
        if not self.versions.has(wanted.version):
            wheels = self._source(self.versions.state()).wheels(names, progress)
            self.versions.install(wanted.version, wheels)

    def _reason_to_wait(self, wanted: str, now: Millis, *, at_once: bool) -> str:
        """Return why the switch to a new version must wait, or an empty string."""
        state = self.versions.state()
        last = state.history[0] if state.history else None
        is_again = last is not None and (wanted in last.failed or not last.failed)
        if last and last.why and is_again and 0 <= now - last.at < PAUSE_MS and not at_once:
            return f"{last.why}; the update will be retried after {format_time(last.at + PAUSE_MS)}"
        session = next(
            (directory.name for directory in self.home.journals.directories() if is_recording(directory)), None
        )
        end = (state.waits_since or now) + PATIENCE_MS
        if session is None or now >= end:
            return ""
        return (
            f"session {session[:12]} is being recorded: waiting for it to end, until {format_time(end)} at the latest"
        )

    def _source(self, state: UpdateState) -> ReleaseSource:
        if not state.source and self.versions.running:
            raise UnavailableError(SOURCE_LOST)
        if not state.source:
            raise UnavailableError(
                "automatic updates are off: turn them on with `sudo lucid-node update follow SOURCE --root FILE`"
            )
        return ReleaseSource(state.source, self.versions.trusted, self.versions.root.read_bytes(), self.socks)

    def _forget(self, releases: Sequence[Release]) -> None:
        """Free disk space: keep only the wheels of versions that are still installed."""
        self.versions.prune()
        kept = frozenset(
            name
            for release in releases
            if self.versions.has(release.version)
            for name in release.wheels(current_platform())
        )
        self._source(self.versions.state()).forget(kept)

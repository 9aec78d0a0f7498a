"""The scheduler: while its process is the host, it starts the jobs that are due and delivers the alerts."""

import math
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from copy import deepcopy
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Final

import trio

from consensus.backoff import doubled
from node.alerts.delivery import ConfiguredAlertSender
from node.alerts.desktop import DesktopAlerts
from node.exits import CommandError
from node.files.failures import clear_failure, report_failure
from node.home.data_directory import Home
from node.home.settings import Config
from node.home.settings_file import SettingsFollower
from node.net.endpoints import Endpoint
from node.runtime.entrypoint import explain
from node.runtime.log import EventLog
from node.runtime.nursery import bare_nursery
from node.text.console import span
from node.transport.setup import open_exit_socks
from node.upkeep.declaration import (
    STORE_LANE,
    DiskProbe,
    SessionCounts,
    TriggerInputs,
    UpkeepCatalog,
    UpkeepJob,
    UpkeepOutcome,
)
from node.upkeep.hosting import HostLock
from node.upkeep.job_process import run_in_child
from node.upkeep.schedule import UpkeepHost, due_jobs, has_missed_turn, read_triggers
from node.upkeep.state import forget_other_jobs, load_upkeep, note_end, note_start, save_upkeep
from node.upkeep.supervisor import SupervisedTasks, TaskSupervisor
from node.wallet.passphrases import public_node_id
from node.wallet.vault import Secrets
from pipeline.clock import wall_ms

POLL_S: Final = {UpkeepHost.DAEMON: 5.0, UpkeepHost.ACCESS: 20.0, UpkeepHost.LOGIN: 20.0}
DISK_POLL_S: Final = 40.0
HANDOVER_S: Final = 60.0
"""How long a daemon waits for the previous host. One that is frozen lets go as soon as it continues."""
FIRST_CHECK_S: Final = 300.0
"""The delay of the monitor's first run, in which tor connects and the other jobs catch up."""
MISSED_CHECK_S: Final = 20.0
"""That delay on a machine that was last switched off before it had passed."""


@dataclass(slots=True)
class OwnStore:
    """The store of a daemon. No child can write to it, so the jobs that do run in the daemon itself."""

    count: Callable[[], SessionCounts]
    may_start: Callable[[UpkeepJob], bool]
    jobs: Mapping[UpkeepJob, Callable[[], Awaitable[UpkeepOutcome]]] = field(default_factory=dict)


@dataclass(slots=True)
class JobRun:
    """A job that is running."""

    trigger: str
    disks: Any = None
    """The result of the job's probe on which the trigger is based."""
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    ended: trio.Event = field(default_factory=trio.Event)
    progress: tuple[int, int] = (0, 0)


class UpkeepScheduler:
    """The scheduler of one process.

    `keys` returns the current keys, or raises CommandError. `socks` returns the SOCKS port of the host's tor for the
    alerts. Without it, a tor is started whenever they need one.
    """

    def __init__(
        self,
        home: Home,
        catalog: UpkeepCatalog,
        host: UpkeepHost,
        keys: Callable[[], Awaitable[Secrets]],
        log: EventLog,
        socks: Callable[[], Endpoint] | None = None,
        now: Callable[[], int] = wall_ms,
    ) -> None:
        self._home = home
        self._program = catalog.program
        self._jobs = [job for job in catalog.jobs if not (job.is_survey and host is UpkeepHost.DAEMON)]
        self._host = host
        self._keys = keys
        self._log = log
        self._socks = socks
        self._now = now
        self._settings = SettingsFollower(home, Config())
        self._state = load_upkeep(home)
        self._store: OwnStore | None = None
        self._probed = dict[DiskProbe[Any], Any]()
        self._not_before = dict[UpkeepJob, float]()
        self._is_host = False
        self._woken = trio.Event()
        self._polled = trio.Event()
        self._disks_changed = {job.probe: trio.Event() for job in self._jobs if job.probe}
        self.requested = list[UpkeepJob]()
        self.running = dict[UpkeepJob, JobRun]()
        self.outcomes = dict[UpkeepJob, UpkeepOutcome]()
        """How each job last ended in this process."""

    def wake(self) -> None:
        """Look for due jobs and pending alerts now."""
        self._woken.set()

    def request(self, job: UpkeepJob) -> None:
        """Run a job as soon as its lane is free, whether or not it is due."""
        if job not in self.requested:
            self.requested.append(job)
        self.wake()

    async def complete(self, job: UpkeepJob) -> None:
        """Request a job and wait for its end, unless another process is the host."""
        self.request(job)
        while self._is_host and (job in self.requested or job in self.running):
            await self._polled.wait()

    @asynccontextmanager
    async def using(self, store: OwnStore) -> AsyncIterator[None]:
        """Let a daemon's jobs run during the block. Outside it, only the monitor runs."""
        self._store = store
        self.wake()
        try:
            yield
        finally:
            self._store = None
            await self.interrupt(*(job for job in self.running if not job.is_monitor))

    async def interrupt(self, *jobs: UpkeepJob) -> None:
        """End the current runs of these jobs, which stay due."""
        runs = [self.running[job] for job in jobs if job in self.running]
        for run in runs:
            run.scope.cancel()
        with trio.CancelScope(shield=True):
            for run in runs:
                await run.ended.wait()

    async def run(self, supervisor: TaskSupervisor | None = None) -> None:
        """Run upkeep whenever it is this process's turn, until cancelled. No failure reaches the caller."""
        supervisor = supervisor or TaskSupervisor(self._log, self._home.path)
        while True:
            await supervisor.supervise("upkeep", partial(self._take_turn, supervisor))

    async def _take_turn(self, supervisor: TaskSupervisor) -> None:
        with closing(HostLock(self._home, self._host)) as lock:
            await self._wait_for_turn(lock)
            self._log.info("upkeep.started", host=self._host.value)
            self._state = load_upkeep(self._home)
            self._probed = {}
            self._not_before |= {job: self._first_check_at(job) for job in self._jobs if job.is_monitor}
            self._is_host = True
            try:
                async with bare_nursery() as nursery:
                    tasks = SupervisedTasks(nursery, supervisor)
                    tasks.keep("alerts", self._deliver_alerts)
                    for probe in self._disks_changed:
                        tasks.keep(probe.title, partial(self._watch_disks, probe))
                    await supervisor.supervise("upkeep", partial(self._schedule, lock, nursery))
                    nursery.cancel_scope.cancel()
            finally:
                self._is_host = False
                self._polled.set()
            self._log.info("upkeep.handed_over")

    def _first_check_at(self, monitor: UpkeepJob) -> float:
        is_late = has_missed_turn(monitor, self._state["jobs"], self._now())
        return trio.current_time() + (min(MISSED_CHECK_S, FIRST_CHECK_S) if is_late else FIRST_CHECK_S)

    async def _wait_for_turn(self, lock: HostLock) -> None:
        if self._host is UpkeepHost.DAEMON:
            with trio.move_on_after(HANDOVER_S):
                while not lock.claim():  # noqa: ASYNC110 - another process has it
                    await trio.sleep(1)
            return
        desktop = DesktopAlerts(self._home)
        while not lock.claim():
            await trio.sleep(POLL_S[self._host])
            if self._settings.current().alerts_desktop:  # the sandbox of the node's service hides the desktop
                await trio.to_thread.run_sync(desktop.show_new, abandon_on_cancel=True)

    async def _schedule(self, lock: HostLock, nursery: trio.Nursery) -> None:
        saved = deepcopy(self._state)
        while lock.claim() or self._host is UpkeepHost.DAEMON:
            self._woken = trio.Event()
            self._polled.set()
            self._polled = trio.Event()
            self._start_due_jobs(nursery)
            if self._state != saved:
                saved = deepcopy(self._state)
                await trio.to_thread.run_sync(save_upkeep, self._home, saved)
            has_store = any(job.lane == STORE_LANE for job in self.running)  # a starting daemon needs it soon
            with trio.move_on_after(1 if has_store else POLL_S[self._host]):
                await self._woken.wait()

    def _start_due_jobs(self, nursery: trio.Nursery) -> None:
        triggers = self._triggers()
        for job, run in self.running.items():
            if job.urgent_trigger and triggers.get(job) == job.urgent_trigger != run.trigger:
                run.scope.cancel()
        due = due_jobs(self._state["jobs"], triggers, self._host, self._now())
        for job in self._jobs:
            if job.delay_s and job in due:
                self._not_before.setdefault(job, trio.current_time() + job.delay_s)
            elif job.delay_s:
                self._not_before.pop(job, None)
        for job in (*self.requested, *due):
            if self._may_start(job):
                with suppress(ValueError):
                    self.requested.remove(job)
                note_start(self._state, job, self._now())
                self.running[job] = JobRun(triggers.get(job, ""), job.probe and self._probed[job.probe])
                nursery.start_soon(self._run_and_note, job)

    def _triggers(self) -> dict[UpkeepJob, str]:
        if self._store is not None:
            try:
                self._state["sessions"] = self._store.count()
            except Exception as error:  # the monitor must still run, to report the store
                self._log.error("upkeep.failed", job="survey", reason=repr(error))
        inputs = TriggerInputs(self._home, self._settings.current(), self._state["sessions"], self._probed)
        triggers = read_triggers(self._jobs, inputs)
        if self._probed.keys() == self._disks_changed.keys():
            forget_other_jobs(self._state, {*triggers, *self.running})
        return triggers

    def _may_start(self, job: UpkeepJob) -> bool:
        if any(other.lane == job.lane for other in self.running):
            return False
        if trio.current_time() < self._not_before.get(job, -math.inf):
            return False
        if job.probe and job.probe not in self._probed:
            return False
        if self._host is not UpkeepHost.DAEMON or job.is_monitor:
            return True
        if self._store is None or (job.lane == STORE_LANE and job not in self._store.jobs):
            return False
        return self._store.may_start(job)

    async def _run_and_note(self, job: UpkeepJob) -> None:
        run = self.running[job]
        try:
            with run.scope:
                await trio.lowlevel.checkpoint_if_cancelled()
                outcome = self.outcomes[job] = await self.run_now(job, run)
                # A disk that is back before the next probe leaves the trigger as it was.
                outcome = replace(outcome, waiting=job.missed_disks(run.disks, outcome) | outcome.waiting)
                note_end(self._home, self._state, job, run.trigger, outcome, self._now())
                if outcome.problem:
                    self._log.warning("upkeep.failed", job=job.name, reason=outcome.problem)
                if job.probe:
                    self._disks_changed[job.probe].set()
                if job.probe and not outcome.problem:  # a backup counts as safe only after a health check
                    self._not_before = {other: at for other, at in self._not_before.items() if not other.is_monitor}
        finally:
            del self.running[job]
            run.ended.set()
            self.wake()

    async def run_now(self, job: UpkeepJob, run: JobRun | None = None) -> UpkeepOutcome:
        """Run a job without waiting for its lane, and end it if it hangs."""
        last = self._state["jobs"].get(job.name)
        failures = max(0, last["retries"]) if last and last["problem"] else 0
        silence_s = doubled(job.silence_s, 8 * job.silence_s, failures)  # it may only be slow

        def on_progress(done: int, total: int) -> None:
            watchdog.deadline = trio.current_time() + silence_s
            if run is not None:
                run.progress = done, total

        with trio.move_on_after(silence_s) as watchdog:
            try:
                if self._store is not None and job in self._store.jobs:
                    return await self._store.jobs[job]()
                secrets = await self._keys() if job.needs_keys else None
                return await run_in_child(self._program, self._home, job, secrets, on_progress)
            except Exception as error:
                return UpkeepOutcome(explain(error, [self._home.path])[0] or repr(error))
        return UpkeepOutcome(f"it made no progress for {span(int(silence_s * 1000))}: check the disks and the network")

    async def _watch_disks(self, probe: DiskProbe[Any]) -> None:
        thread = trio.CapacityLimiter(1)
        while True:
            changed = self._disks_changed[probe] = trio.Event()
            reachable = self._probed.get(probe, probe.no_disks)
            problem = "a disk does not respond: reconnect or unmount it"
            with trio.move_on_after(DISK_POLL_S):
                find = partial(probe.find, self._home, self._settings.current(), self._now())
                try:
                    reachable, problem = await trio.to_thread.run_sync(find, abandon_on_cancel=True, limiter=thread), ""
                except Exception as error:  # the jobs must still be tried
                    problem = explain(error, [self._home.path])[0]
            if problem:
                report_failure(self._home.path, probe.activity, f"{probe.title} cannot be detected: {problem}")
            else:
                clear_failure(self._home.path, probe.activity)
            if reachable != self._probed.get(probe):
                self._probed[probe] = reachable
                self.wake()
            with trio.move_on_after(DISK_POLL_S):
                await changed.wait()

    async def _deliver_alerts(self) -> None:
        """Deliver in a thread, so that alerts go out even when no process can be started."""
        tor = ExitStack()
        ports = list[Endpoint]()

        def any_socks() -> Endpoint:
            if not ports:
                ports.append(tor.enter_context(open_exit_socks(self._home, self._settings.current(), lambda _: None)))
                tor.callback(ports.clear)
            return ports[0]

        def flush() -> None:
            with tor:
                sender.flush()

        node = public_node_id(self._home) or b""
        with suppress(CommandError):
            node = node or (await self._keys()).identity.public
        sender = ConfiguredAlertSender(self._home, node.hex(), self._settings, self._socks or any_socks, self._log)
        while True:
            polled = self._polled
            await trio.to_thread.run_sync(flush, abandon_on_cancel=True)
            await polled.wait()

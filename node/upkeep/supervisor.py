"""Supervision of the daemon's tasks: an unexpected error is logged and counted, and the task is restarted.

    task fails ──→ part.failed in the log, traceback in HOME/crash.txt ──→ delay ──→ task restarts

A task that keeps failing is also reported to `doctor` and the alerts (node/files/failures). One that catches its own
failures must report them there itself, which tests/node/test_lasting_failures.py checks.

This is for tasks that can restart from any state. The peer's state machine, the chain and the store cannot: an error in
one of them stops all of the daemon's components, and `lucid-node run` rebuilds them from disk. If a peer's frame caused
the error, that peer is refused from then on. Recorders are separate processes and keep running.
"""

from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import trio

from consensus.backoff import RetryDelays
from node.files.failures import LASTING_ATTEMPTS, PART, activity_for, clear_failure, report_failure
from node.runtime.entrypoint import explain
from node.runtime.log import EventLog, error_location
from pipeline.stores import NoSpaceError

PAUSE_S: Final = 1.0
PAUSE_MAX_S: Final = 60.0
"""The longest delay before a restart. A task that ran for this long restarts with the shortest delay again."""
LASTING_S: Final = 300.0
RECOVERED_S: Final = 3 * 3600.0
"""A task has recovered once it runs twice as long as before its last failure, or this long. Some work only hourly."""


class _Relapses:
    """The failures of one task since it last recovered."""

    def __init__(self, home: Path, part: str) -> None:
        self._home = home
        self._part = part
        self._activity = activity_for(PART, part.replace(" ", "-"))
        self._since = self._recovered_s = 0.0
        self.reset()

    def reset(self) -> None:
        self._count = 0
        clear_failure(self._home, self._activity)

    def add(self, reason: str, ran_s: float) -> None:
        if not self._count:
            self._since = trio.current_time()
        self._count += 1
        self._recovered_s = min(max(2 * ran_s, PAUSE_MAX_S), RECOVERED_S)
        if self._count >= LASTING_ATTEMPTS and trio.current_time() - self._since >= LASTING_S:
            report_failure(self._home, self._activity, f"the task “{self._part}” keeps failing: {reason}")

    async def watch(self, run: Callable[[], Awaitable[object]]) -> None:
        """Run the task once, and notice when it has recovered."""
        if not self._count:
            await run()
            return
        failure: Exception | None = None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._reset_later)
            try:
                await run()
            except Exception as error:  # the nursery would wrap it in a group
                failure = error
            nursery.cancel_scope.cancel()
        if failure is not None:
            raise failure

    async def _reset_later(self) -> None:
        await trio.sleep(self._recovered_s)
        self.reset()


class TaskSupervisor:
    """A supervisor that restarts failed tasks and counts their failures."""

    def __init__(self, log: EventLog, home: Path) -> None:
        self._log = log
        self._home = home
        self.failures = Counter[str]()

    async def supervise(
        self, part: str, run: Callable[[], Awaitable[object]], is_up: Callable[[], bool] = lambda: True
    ) -> None:
        """Run a task until it returns or is cancelled, and restart it after a failure.

        An error before `is_up` returns true is raised instead, because a restart would fail in the same way.
        """
        relapses = _Relapses(self._home, part)
        try:
            await self._restart(part, run, is_up, relapses)
        finally:
            relapses.reset()

    async def _restart(
        self, part: str, run: Callable[[], Awaitable[object]], is_up: Callable[[], bool], relapses: _Relapses
    ) -> None:
        delays = RetryDelays(PAUSE_S, PAUSE_MAX_S)
        while True:
            began = trio.current_time()
            try:
                await relapses.watch(run)
            except Exception as error:
                if not is_up():
                    raise
                relapses.add(self._record_failure(part, error), trio.current_time() - began)
            except BaseExceptionGroup as group:
                cancelled, errors = group.split(trio.Cancelled)
                if cancelled is None or not isinstance(errors, ExceptionGroup):
                    raise
                self._record_failure(part, errors)  # it failed while it was being cancelled
                raise cancelled from None
            else:
                return
            await trio.sleep(delays.next(restart=trio.current_time() - began > PAUSE_MAX_S))

    def _record_failure(self, part: str, error: Exception) -> str:
        self.failures[part] += 1
        first: BaseException = error
        while isinstance(first, BaseExceptionGroup):
            first = first.exceptions[0]
        reason = str(first) if isinstance(first, NoSpaceError) else explain(error, (self._home,))[0]
        fields = {"part": part, "error": repr(first), "where": error_location(error), "reason": reason}
        self._log.error("part.failed", **fields, next="restarting")
        return reason


@dataclass(frozen=True, slots=True)
class SupervisedTasks:
    """The nursery in which features start their tasks, and the supervisor that restarts them."""

    nursery: trio.Nursery
    supervision: TaskSupervisor

    def keep(self, part: str, run: Callable[[], Awaitable[None]]) -> None:
        """Start a task that is restarted on its own if it fails. `part` names it in the log and in `status`."""
        self.nursery.start_soon(self.supervision.supervise, part, run)

"""The backoff with which failed placements and unconfirmed deletions are retried between epochs."""

from typing import Final, Generic, TypeVar

from consensus.backoff import doubled
from consensus.ids import Millis
from node.overlay.replica_protocol.limits import ReplicateLimits

NEVER: Final = Millis(1 << 62)
RETRIED_MAX: Final = 128
"""The tasks that back off at a time. Their ten retries an hour stay far below a peer's limit on frames."""

_Task = TypeVar("_Task")


class RetrySchedule(Generic[_Task]):
    """When to retry each failed task. The delay doubles until it reaches an epoch, whose regular work takes over."""

    def __init__(self, limits: ReplicateLimits) -> None:
        self._limits = limits
        self._failures: dict[_Task, int] = {}
        self._failed_in_epoch: dict[_Task, None] = {}
        self._due: dict[_Task, Millis] = {}

    def __contains__(self, task: _Task) -> bool:
        return task in self._failures

    def add(self, now: Millis, task: _Task) -> bool:
        """Record a failure, unless its retry is pending. Return False if too many other tasks are backing off."""
        if task not in self._failures and len(self._failures) >= RETRIED_MAX:
            return False
        self._failed_in_epoch[task] = None
        if task not in self._due:
            failures = self._failures.get(task, 0)
            self._failures[task] = failures + 1
            if (delay := doubled(self._limits.retry_ms, self._limits.epoch_ms, failures)) < self._limits.epoch_ms:
                self._due[task] = Millis(now + delay)
        return True

    def forget(self, task: _Task) -> None:
        """Cancel a task's retry, so that its next delay is the shortest."""
        for tasks in (self._failures, self._failed_in_epoch, self._due):
            tasks.pop(task, None)

    def new_epoch(self) -> None:
        """Forget the tasks that have not failed for a whole epoch."""
        for task in self._failures.keys() - self._failed_in_epoch.keys() - self._due.keys():
            self.forget(task)
        self._failed_in_epoch.clear()

    def deadline(self) -> Millis:
        """Return when the next retry is due, or NEVER."""
        return min(self._due.values(), default=NEVER)

    def take_due(self, now: Millis) -> list[_Task]:
        """Return the tasks to retry now."""
        due = [task for task, at in self._due.items() if at <= now]
        self._due = {task: at for task, at in self._due.items() if at > now}
        return due

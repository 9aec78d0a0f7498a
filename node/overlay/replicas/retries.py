"""When failed or refused placements and unconfirmed deletions are retried between epochs."""

from collections.abc import Callable
from typing import Final, Generic, TypeVar

from consensus.backoff import doubled
from consensus.ids import Digest, Millis, NodeId
from node.overlay.replica_protocol.limits import ReplicateLimits

NEVER: Final = Millis(1 << 62)
RETRIED_MAX: Final = 128
"""The tasks that back off at a time. Their ten retries an hour stay far below a peer's limit on frames."""
PROBED_MAX: Final = 8
"""The full members that are asked again at a time. Any others take turns with them."""
_RELEASED: Final = 2
"""The waiting chunks that follow each one that a full member has stored after all."""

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


class SpaceRetries:
    """The chunks that wait for members which had no space for them in this epoch.

    Nothing announces that space was freed: an advert ignores small changes, and names the offer rather than what is
    left of it. So each such member is offered its smallest waiting chunk every few minutes. The others follow only as
    fast as it stores them, and a member that stays full costs one offer each time, whatever the backlog.
    """

    def __init__(self, limits: ReplicateLimits, is_needed: Callable[[NodeId, Digest], bool]) -> None:
        self._limits = limits
        self._is_needed = is_needed
        self._waiting: dict[NodeId, dict[Digest, int]] = {}
        """The size of each chunk by member. The member that was asked longest ago comes first."""
        self._tried = set[tuple[NodeId, Digest]]()
        self._accepting = list[NodeId]()
        self._probe_at = self._release_at = NEVER

    def add(self, now: Millis, node: NodeId, chunk: Digest, size: int) -> None:
        """Record that a chunk found no holder, and that this member had no space for it."""
        self._tried.discard((node, chunk))
        chunks = self._waiting.setdefault(node, {})
        if len(chunks) < self._limits.watched_max:  # the sweep brings the others once these are stored
            chunks[chunk] = size
        self._probe_at = Millis(min(self._probe_at, now + self._limits.space_retry_ms))

    def on_stored(self, now: Millis, node: NodeId, chunk: Digest) -> None:
        """Let further chunks follow one that had waited for this member."""
        if (node, chunk) in self._tried:
            self._tried.remove((node, chunk))
            self._accepting += [node] * _RELEASED
            self._release_at = Millis(min(self._release_at, now))

    def deadline(self) -> Millis:
        """Return when the next retry is due, or NEVER."""
        return min(self._probe_at, self._release_at)

    def take_due(self, now: Millis) -> list[tuple[NodeId, Digest]]:
        """Return the chunks to offer again now, each with the member that it waits for."""
        nodes, self._accepting, self._release_at = self._accepting, [], NEVER
        if now >= self._probe_at:
            nodes += [*self._waiting][:PROBED_MAX]
            self._probe_at = Millis(now + self._limits.space_retry_ms) if self._waiting else NEVER
        due = [(node, chunk) for node in nodes if (chunk := self._take_smallest(node)) is not None]
        self._tried.update(due)
        return due

    def _take_smallest(self, node: NodeId) -> Digest | None:
        chunks = self._waiting.pop(node, {})
        for chunk in sorted(chunks, key=chunks.__getitem__):
            del chunks[chunk]
            if self._is_needed(node, chunk):
                self._waiting[node] = chunks
                return chunk
        return None

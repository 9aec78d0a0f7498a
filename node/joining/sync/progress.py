"""The progress of a download or a replay, and an estimate of the time left."""

import trio

from node.text.console import span


class SyncProgress:
    """The measured speed of work that started at `done` units."""

    def __init__(self, done: int) -> None:
        self._first = self._done = done
        self._began = self._advanced = trio.current_time()

    def advance(self, done: int) -> None:
        """Record that the work has reached `done` units."""
        if done > self._done:
            self._done = done
            self._advanced = trio.current_time()

    @property
    def idle_s(self) -> float:
        """The time since the work last advanced."""
        return trio.current_time() - self._advanced

    def estimate(self, total: int, *, start: int) -> tuple[int, int | None]:
        """Return the percentage that is done since `start`, and the seconds left if known."""
        percent = min(99, 100 * (self._done - start) // max(1, total - start))
        if self._done == self._first:
            return percent, None
        elapsed_s = trio.current_time() - self._began
        return percent, round(max(0, total - self._done) * elapsed_s / (self._done - self._first))


def describe_progress(percent: int, left_s: int | None) -> str:
    """Format the result of `SyncProgress.estimate`."""
    return f"{percent} % done" + ("" if left_s is None else f", about {span(1000 * left_s)} left")

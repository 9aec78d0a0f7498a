"""Makes many calls in parallel, each in a child process, through a concurrent.futures executor.

The executor is a pool of threads on this computer, or Dask's for a cluster (netsim.runs.cluster). Either way a thread
starts the child and waits for it, so the results are the same.
"""

import os
import pickle
import shlex
import sys
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from importlib.util import find_spec
from queue import Empty, SimpleQueue
from typing import Any, NamedTuple, Protocol

from netsim.results.live import RunProgress
from netsim.runs.child import POLL_S, ChildOutput, call_in_child
from node.exits import UnavailableError
from node.text.console import Console
from pipeline.programs import python_command


class Workers(NamedTuple):
    """Where calls are made: `jobs` at a time on this computer, or on the cluster whose scheduler has this address."""

    jobs: int | None = None
    cluster: str | None = None


class TaskValue(NamedTuple):
    """The value of a call, and the version of the code that computed it."""

    code: str
    value: Any


class TaskFailure(NamedTuple):
    """Why a call has no value."""

    reason: str


class RunPool(Protocol):
    """An executor of pickled calls."""

    shares: dict[int, float]
    """The progress of the calls that have started, by their number."""

    def submit(self, number: int, call: bytes) -> Future[ChildOutput]:
        """Queue a call."""

    def check(self, code: str = "", worker: str = "") -> None:
        """Raise UnavailableError if the pool cannot go on, or if a value from this code must not be used."""

    def close(self) -> None:
        """Drop the queued calls, and stop the running ones."""


class LocalPool:
    """A RunPool on this computer."""

    def __init__(self, jobs: int) -> None:
        self.shares: dict[int, float] = {}
        self._executor = ThreadPoolExecutor(jobs)
        self._closed = threading.Event()

    def submit(self, number: int, call: bytes) -> Future[ChildOutput]:
        """Queue a call."""
        on_share = partial(self.shares.__setitem__, number)
        return self._executor.submit(call_in_child, call, on_share, lambda: not self._closed.is_set())

    def check(self, code: str = "", worker: str = "") -> None:
        """Do nothing: this computer is always there, and a developer may edit its code during a sweep."""

    def close(self) -> None:
        """Drop the queued calls, and stop the running ones."""
        self._executor.shutdown(wait=False, cancel_futures=True)
        self._closed.set()
        self._executor.shutdown()


def cores() -> int:
    """Return the number of CPU cores available to this process."""
    return len(os.sched_getaffinity(0))


def pip_install_command(requirement: str) -> str:
    """Return the shell command that adds a Python package to this environment. Those of uv have no pip."""
    if find_spec("pip"):
        return shlex.join(python_command("pip", "install", requirement))
    return shlex.join(["uv", "pip", "install", "--python", sys.executable, requirement])


def _open_pool(workers: Workers) -> RunPool:
    if workers.cluster is None:
        return LocalPool(workers.jobs or cores())
    try:
        from netsim.runs.cluster import ClusterPool
    except ImportError as error:
        install = pip_install_command("dask[distributed]")
        raise UnavailableError(f"--cluster requires Dask, from Lucid's extra `cluster`: run {install}") from error
    return ClusterPool(workers.cluster)


def run_all(
    calls: Sequence[tuple[Callable[[], object], float]],
    workers: Workers,
    on_outcome: Callable[[int, TaskValue | TaskFailure], None],
    describe: Callable[[], str],
    *,
    as_lines: bool = False,
) -> bool:
    """Make picklable calls, each given with its relative cost, and pass on each one's index and outcome as it ends.

    `describe` says what is done, for the progress display. Ctrl-C or an unusable cluster stops the remaining calls.
    Return False then, or raise KeyboardInterrupt or UnavailableError if no call has ended yet.
    """
    if not calls:
        return True
    ended = SimpleQueue[int]()
    total = sum(cost for _, cost in calls)
    done = 0.0

    def submit(pool: RunPool, number: int) -> Future[ChildOutput]:
        future = pool.submit(number, pickle.dumps(calls[number][0]))
        future.add_done_callback(lambda _: ended.put(number))
        return future

    try:
        with closing(_open_pool(workers)) as pool, RunProgress(as_lines=as_lines) as progress:
            # Nothing else may keep a future, or Dask would compute it again when its worker leaves.
            pending = {number: submit(pool, number) for number in range(len(calls))}
            while pending:
                pool.check()
                running = sum(pool.shares.get(number, 0) * calls[number][1] for number in pending)
                progress.report((done + running) / total, describe())
                with suppress(Empty):
                    number = ended.get(timeout=POLL_S)
                    outcome = _outcome(pending.pop(number), pool)
                    progress.erase()
                    on_outcome(number, outcome)
                    done += calls[number][1]
    except (KeyboardInterrupt, UnavailableError) as error:
        if not done:
            raise
        if isinstance(error, UnavailableError):
            Console().warn(f"lucid-netsim: {error}")
        return False
    return True


def _outcome(future: Future[ChildOutput], pool: RunPool) -> TaskValue | TaskFailure:
    if future.cancelled() or future.exception() is not None:
        pool.check()  # a lost scheduler or an unsuitable worker is the better explanation
        return TaskFailure("it was cancelled" if future.cancelled() else str(future.exception()))
    output = future.result()
    if output.failure:
        return TaskFailure(output.failure + (f" (on worker {output.worker})" if output.worker else ""))
    pool.check(output.code, output.worker)
    return TaskValue(output.code, pickle.loads(output.pickled))  # noqa: S301 (a cluster is trusted)

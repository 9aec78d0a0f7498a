"""A pool on a Dask cluster. Dask places the calls, and repeats those of a worker that is lost.

A cluster is trusted, and is reached without Tor. Only `--cluster` imports this module, and with it Dask.
"""

import logging
import time
import uuid
from concurrent.futures import CancelledError, Future
from functools import partial
from typing import Any, Final

import dask.config
from dask.utils import parse_timedelta
from distributed import Client, Reschedule, Status, get_worker

from netsim.runs.child import ChildOutput, call_in_child, code_version
from node.exits import UnavailableError
from node.text.console import Console

_CALL_BY_NAME: Final = "__import__('pkgutil').resolve_name(name)(*arguments)"
_NOISY_LOGGERS: Final = ("distributed", "distributed.client")
"""They log tracebacks for the failures that the pool reports. Dask gives each a level of its own."""


def _by_name(name: str, *arguments: object) -> partial[Any]:
    """Return a call of a function that is imported only when it is made.

    So the scheduler needs no Lucid, and a worker without it answers with an error instead of failing on the message.
    """
    return partial(eval, _CALL_BY_NAME, {"name": name, "arguments": arguments})


def call_on_worker(topic: str, number: int, call: bytes) -> ChildOutput:
    """Make a call in a child of this worker, until it ends, its client goes away or the worker stops."""
    worker = get_worker()
    task = worker.state.tasks[worker.get_current_task()]

    def is_wanted() -> bool:
        return task.state != "cancelled" and worker.status not in {Status.closing, Status.closed}

    try:
        output = call_in_child(call, lambda share: worker.log_event(topic, [number, share]), is_wanted)
    except CancelledError:
        raise Reschedule from None  # another worker takes it, if it is still wanted
    return output._replace(worker=str(worker.name))


class ClusterPool:
    """A RunPool on the cluster of a scheduler."""

    def __init__(self, address: str) -> None:
        """Connect to the scheduler, and check its workers. Raise UnavailableError."""
        self.shares: dict[int, float] = {}
        self._address = address
        self._code = code_version()
        self._accepted = set[str]()
        self._topic = f"lucid-progress-{uuid.uuid4()}"
        self._wait_s = parse_timedelta(dask.config.get("distributed.comm.timeouts.connect"))
        for name in _NOISY_LOGGERS:
            logging.getLogger(name).setLevel(logging.CRITICAL)
        Console().warn(f"lucid-netsim: connecting to the cluster at {address}, without Tor")
        try:
            self._client = Client(address, set_as_default=False)
        except (OSError, ValueError, RuntimeError) as error:
            raise UnavailableError(
                f"no Dask scheduler answers at {address} ({error}): start `dask scheduler`, "
                "and pass the address that it prints, such as tcp://10.0.0.1:8786"
            ) from error
        self._had_workers_at = time.monotonic()
        try:
            self.check()
        except BaseException:
            self.close()
            raise
        self._client.subscribe_topic(self._topic, lambda event: self.shares.update([event[1]]))
        self._executor = self._client.get_executor(pure=False)

    def submit(self, number: int, call: bytes) -> Future[ChildOutput]:
        """Queue a call."""
        future: Future[ChildOutput] = self._executor.submit(
            _by_name(f"{__name__}:call_on_worker", self._topic, number, call)
        )
        return future

    def check(self, code: str = "", worker: str = "") -> None:
        """Raise UnavailableError if the scheduler or all workers are gone, or if a worker has other code."""
        if code and code != self._code:  # its installation has changed since it started
            raise self._refusal(worker, code)
        try:
            if self._client.status != "running":
                raise ConnectionError
            self._check_workers()
        except (OSError, CancelledError) as error:
            raise UnavailableError(
                f"the connection to the scheduler at {self._address} was lost: check `dask scheduler` and the network"
            ) from error

    def _check_workers(self) -> None:
        workers = self._client.nthreads()
        if workers:
            self._had_workers_at = time.monotonic()
        elif time.monotonic() - self._had_workers_at > self._wait_s:
            raise UnavailableError(
                f"the cluster has had no workers for {self._wait_s:g} s: "
                f"run `dask worker {self._address}` on a computer that has Lucid"
            )
        if unchecked := [*workers.keys() - self._accepted]:
            ask = _by_name("netsim.runs.child:code_version")
            for address, code in self._client.run(ask, workers=unchecked, on_error="return").items():
                if code == self._code:
                    self._accepted.add(address)
                elif not isinstance(code, OSError):  # a worker that has just left is no reason to stop
                    details = self._client.scheduler_info(n_workers=-1)["workers"].get(address, {})
                    raise self._refusal(details.get("name", address), code)

    def _refusal(self, worker: str, code: object) -> UnavailableError:
        has = f"Lucid {code}" if isinstance(code, str) else f"no Lucid that can join a cluster ({code})"
        return UnavailableError(
            f"worker {worker} is refused, because it has {has}, and this is Lucid {self._code}: "
            "install the same version there and restart that worker, or stop it"
        )

    def close(self) -> None:
        """Disconnect, at which the scheduler cancels the remaining calls."""
        self._client.close()

"""Remote procedure calls to a worker process that is restarted when it dies.

Every call is safe to retry, so a crash costs only the time of the calls in progress.
"""

import signal
import sys
from collections.abc import Sequence
from typing import Any, Final

import trio

from node.exits import UnavailableError
from node.runtime.worker_frames import READY, VerbFault, WorkerCall, WorkerReply
from pipeline.child import Child
from pipeline.child_channel import CHANNEL_FD, connected_child
from pipeline.child_messages import dump_message
from pipeline.programs import python_command

LIVES_MAX: Final = 3
"""The number of consecutive workers that may die without sending a response."""
STOPPED_S: Final = 10.0
"""The longest time for which a worker stays suspended after SIGSTOP."""


class WorkerClient:
    """A client that runs one worker at a time, as `python -P -m MODULE FD ARGUMENTS …`."""

    def __init__(self, module: str, words: Sequence[str], purpose: str, remedy: str) -> None:
        self._module = module
        self._words = words
        self._purpose = purpose
        self._remedy = remedy
        self.greeting: object = None
        """A message that each worker receives first. Unlike its arguments, other users cannot see it."""
        self._number = 0
        self._waiting: dict[int, tuple[bytes, trio.Event]] = {}
        self._answers: dict[int, WorkerReply] = {}
        self._send, self._receive = trio.open_memory_channel[bytes](float("inf"))
        self.worker: Child | None = None
        self.deaths = 0
        self._is_up = False
        """Whether the current or most recent worker became ready."""

    @property
    def answered(self) -> int:
        """The number of calls that are no longer pending."""
        return self._number - len(self._waiting)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Keep a worker running until cancelled. Raise UnavailableError if no worker starts successfully.

        A call that repeatedly crashes the worker fails with `VerbFault.CRASHED`.
        """
        task_status.started()
        lives = 0
        while True:
            before = self.answered
            status = await self._run_worker()
            self.deaths += 1
            lives = 0 if self.answered > before else lives + 1
            if lives >= LIVES_MAX and self._is_up and self._waiting:
                lives = 0
                number = next(iter(self._waiting))
                reason = (
                    f"the process that {self._purpose} exited {LIVES_MAX} times while handling this request (status "
                    f"{status})"
                )
                self._handle_response(WorkerReply(number, VerbFault.CRASHED, reason))
            if lives >= LIVES_MAX:
                raise UnavailableError(
                    f"the process that {self._purpose} exited {lives} times before it was ready (status {status}): "
                    f"{self._remedy}"
                )

    async def _run_worker(self) -> int:
        """Run one worker until it exits, and return its exit status."""
        command = python_command(self._module, CHANNEL_FD, *self._words)
        self._is_up = False
        async with connected_child(command, is_binary=True, stderr=sys.stderr.fileno()) as (running, channel):
            self.worker = running
            self._send, self._receive = trio.open_memory_channel[bytes](float("inf"))
            if self.greeting:
                self._send.send_nowait(dump_message(self.greeting, is_binary=True))
            for data, _ in self._waiting.values():
                self._send.send_nowait(data)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._write, channel.stream, self._receive)
                nursery.start_soon(self._wake, running)
                while reply := await channel.receive(WorkerReply):
                    self._handle_response(reply)
                nursery.cancel_scope.cancel()
            with trio.move_on_after(1):
                return await running.wait()
            return 0

    async def _wake(self, worker: Child) -> None:
        """Send SIGCONT periodically. A suspended worker would neither respond nor exit; a running one ignores it."""
        while True:
            await trio.sleep(STOPPED_S)
            worker.signal(signal.SIGCONT)

    async def _write(self, stream: trio.SocketStream, frames: "trio.MemoryReceiveChannel[bytes]") -> None:
        try:
            async for data in frames:
                await stream.send_all(data)
        except trio.BrokenResourceError:
            return  # the worker died, which the reader also detects

    def _handle_response(self, reply: WorkerReply) -> None:
        self._is_up |= reply.number == READY.number
        waiting = self._waiting.pop(reply.number, None)
        if waiting is not None:
            self._answers[reply.number] = reply
            waiting[1].set()

    async def put(self, verb: str, *arguments: Any) -> tuple[VerbFault, Any]:
        """Call the worker, retrying if it dies. Return `VerbFault.NONE` and the result, or a fault and its message."""
        self._number += 1
        number = self._number
        data = dump_message(WorkerCall(number, verb, arguments), is_binary=True)
        answered = trio.Event()
        self._waiting[number] = data, answered
        self._send.send_nowait(data)
        try:
            await answered.wait()
        finally:
            self._waiting.pop(number, None)
        _, fault, result = self._answers.pop(number)
        return fault, result

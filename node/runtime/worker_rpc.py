"""Remote procedure calls to a worker process that is restarted when it dies.

Every call is safe to retry, so a crash costs only the time of the calls in progress.
"""

import signal
import socket
import sys
from collections.abc import Sequence
from typing import Any, Final

import trio

from node.exits import UnavailableError
from node.runtime.worker_frames import LENGTH_BYTES, READY, VerbFault, frame, length_of, read
from pipeline.child import Child, child
from pipeline.programs import python_command

LIVES_MAX: Final = 3
"""The number of consecutive workers that may die without sending a response."""
STOPPED_S: Final = 10.0
"""The longest time for which a worker stays suspended after SIGSTOP."""
READ_BYTES: Final = 1 << 16


class MessageReader:
    """An asynchronous iterator over the messages of a stream."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self._stream = stream
        self._data = bytearray()

    def __aiter__(self) -> "MessageReader":
        return self

    async def __anext__(self) -> list[Any]:
        data = self._data
        while len(data) < LENGTH_BYTES or len(data) < (end := LENGTH_BYTES + length_of(bytes(data[:LENGTH_BYTES]))):
            try:
                part = await self._stream.receive_some(READ_BYTES)
            except trio.BrokenResourceError:
                part = b""
            if not part:
                raise StopAsyncIteration
            data += part
        message = read(bytes(data[LENGTH_BYTES:end]))
        del data[:end]
        return message


class WorkerClient:
    """A client that runs one worker at a time, as `python -P -m MODULE FD ARGUMENTS …`."""

    def __init__(self, module: str, words: Sequence[str], purpose: str, remedy: str) -> None:
        self._module = module
        self._words = words
        self._purpose = purpose
        self._remedy = remedy
        self.greeting: Sequence[Any] = ()
        """A message that each worker receives first. Unlike its arguments, other users cannot see it."""
        self._number = 0
        self._waiting: dict[int, tuple[bytes, trio.Event]] = {}
        self._answers: dict[int, list[Any]] = {}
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
                self._handle_response([number, VerbFault.CRASHED, reason])
            if lives >= LIVES_MAX:
                raise UnavailableError(
                    f"the process that {self._purpose} exited {lives} times before it was ready (status {status}): "
                    f"{self._remedy}"
                )

    async def _run_worker(self) -> int:
        """Run one worker until it exits, and return its exit status."""
        ours, theirs = socket.socketpair()
        command = python_command(self._module, theirs.fileno(), *self._words)
        self._is_up = False
        stream = trio.SocketStream(trio.socket.from_stdlib_socket(ours))
        async with stream, child(command, pass_fds=(theirs.fileno(),), stderr=sys.stderr.fileno()) as running:
            theirs.close()
            self.worker = running
            self._send, self._receive = trio.open_memory_channel[bytes](float("inf"))
            if self.greeting:
                self._send.send_nowait(frame(self.greeting))
            for data, _ in self._waiting.values():
                self._send.send_nowait(data)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._write, stream, self._receive)
                nursery.start_soon(self._wake, running)
                async for answer in MessageReader(stream):
                    self._handle_response(answer)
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

    def _handle_response(self, answer: list[Any]) -> None:
        self._is_up |= answer[0] == READY
        waiting = self._waiting.pop(answer[0], None)
        if waiting is not None:
            self._answers[answer[0]] = answer
            waiting[1].set()

    async def put(self, verb: str, *arguments: Any) -> tuple[VerbFault, Any]:
        """Call the worker, retrying if it dies. Return `VerbFault.NONE` and the result, or a fault and its message."""
        self._number += 1
        number = self._number
        data = frame([self._number, verb, *arguments])
        answered = trio.Event()
        self._waiting[number] = data, answered
        self._send.send_nowait(data)
        try:
            await answered.wait()
        finally:
            self._waiting.pop(number, None)
        _, fault, result = self._answers.pop(number)
        return VerbFault(fault), result

"""Questions to a process of its own, which is started anew when it dies. Both ends write u32 length ‖ CBOR:

    [number, verb, arguments …] ──→          ←── [number, 0, result]  or  [number, fault, sentence]

Every verb may be asked again: a death costs the time of what was under way. Both ends are of one release and one machine: the
words may change with it. Source: docs/architecture.md, "A node's processes".
"""

import signal
import socket
import sys
from collections.abc import Sequence
from enum import IntEnum
from typing import Any, Final

import trio

from consensus.encoding import MalformedError, decode, encode
from node.exits import UnavailableError
from pipeline.child import Child, child

FRAME_BYTES_MAX: Final = 64 << 20
LENGTH_BYTES: Final = 4
READY: Final = 0
"""The number of what a worker says when it can answer, unasked."""
LIVES_MAX: Final = 3
"""Workers in a row that may die without an answer."""
STOPPED_S: Final = 10.0
"""So long a stopped worker stands still at the most."""
READ_BYTES: Final = 1 << 16


class VerbFault(IntEnum):
    """Why there is no result."""

    NONE = 0
    INVALID = 1
    """What was asked breaks a rule."""
    UNKNOWN = 2
    """Something it names is not known."""
    DISK = 3
    """The disk does not take it."""
    UNAVAILABLE = 4
    """Others that were asked for it do not answer, or contradict one another."""


def frame(value: Sequence[Any]) -> bytes:
    """A message as it is written."""
    data = encode(list(value))
    return len(data).to_bytes(LENGTH_BYTES, "big") + data


def length_of(head: bytes) -> int:
    """How long the message is whose first bytes these are; raises Malformed for what no end of ours writes."""
    size = int.from_bytes(head, "big")
    if size > FRAME_BYTES_MAX:
        raise MalformedError("a message that is too long")
    return size


def read(data: bytes) -> list[Any]:
    """What a message says."""
    found = decode(data)
    if not isinstance(found, list) or len(found) < 2:
        raise MalformedError("a message without a verb")
    return found


class Messages:
    """The messages of a stream, until it ends."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self._stream, self._data = stream, bytearray()

    def __aiter__(self) -> "Messages":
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
        found = read(bytes(data[LENGTH_BYTES:end]))
        del data[:end]
        return found


class Questions:
    """One worker at a time: `python -P -m MODULE FD WORDS …`."""

    def __init__(self, module: str, words: Sequence[str], purpose: str, mend: str) -> None:
        self._module, self._words, self._purpose, self._mend = module, words, purpose, mend
        self._number = 0
        self._waiting: dict[int, tuple[bytes, trio.Event]] = {}
        self._answers: dict[int, list[Any]] = {}
        self._send, self._receive = trio.open_memory_channel[bytes](float("inf"))
        self.worker: Child | None = None
        self.deaths = 0
        self._is_up = False
        """Whether the worker of now, or the last one, could answer."""

    @property
    def answered(self) -> int:
        """How many questions were."""
        return self._number - len(self._waiting)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Keep a worker until cancelled; raises Unavailable when none comes up.

        A question over which it dies again and again is answered in its place: as one that breaks a rule.
        """
        task_status.started()
        lives = 0
        while True:
            before = self.answered
            status = await self._live()
            self.deaths += 1
            lives = 0 if self.answered > before else lives + 1
            if lives >= LIVES_MAX and self._is_up and self._waiting:
                lives = 0
                number = next(iter(self._waiting))
                said = f"the process that {self._purpose} ended {LIVES_MAX} times over this question (status {status})"
                self._take([number, VerbFault.INVALID, said])
            if lives >= LIVES_MAX:
                raise UnavailableError(
                    f"the process that {self._purpose} ended {lives} times before it was up (status {status}): {self._mend}"
                )

    async def _live(self) -> int:
        """One worker's life; its exit status."""
        ours, theirs = socket.socketpair()
        command = [sys.executable, "-P", "-m", self._module, str(theirs.fileno()), *self._words]
        self._is_up = False
        stream = trio.SocketStream(trio.socket.from_stdlib_socket(ours))
        async with stream, child(command, pass_fds=(theirs.fileno(),), stderr=sys.stderr.fileno()) as running:
            theirs.close()
            self.worker = running
            self._send, self._receive = trio.open_memory_channel[bytes](float("inf"))
            for data, _ in self._waiting.values():
                self._send.send_nowait(data)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._write, stream, self._receive)
                nursery.start_soon(self._wake, running)
                async for answer in Messages(stream):
                    self._take(answer)
                nursery.cancel_scope.cancel()
            with trio.move_on_after(1):
                return await running.wait()
            return 0

    async def _wake(self, worker: Child) -> None:
        """One that somebody has stopped would neither answer nor end; to any other the signal is nothing."""
        while True:
            await trio.sleep(STOPPED_S)
            worker.signal(signal.SIGCONT)

    async def _write(self, stream: trio.SocketStream, frames: "trio.MemoryReceiveChannel[bytes]") -> None:
        try:
            async for data in frames:
                await stream.send_all(data)
        except trio.BrokenResourceError:
            return  # it died: whoever reads sees it, too

    def _take(self, answer: list[Any]) -> None:
        self._is_up |= answer[0] == READY
        waiting = self._waiting.pop(answer[0], None)
        if waiting is not None:
            self._answers[answer[0]] = answer
            waiting[1].set()

    async def put(self, verb: str, *arguments: Any) -> tuple[VerbFault, Any]:
        """What the worker answers, however often it dies meanwhile: no fault and a result, or a fault and a sentence."""
        self._number += 1
        number, data, answered = self._number, frame([self._number, verb, *arguments]), trio.Event()
        self._waiting[number] = data, answered
        self._send.send_nowait(data)
        try:
            await answered.wait()
        finally:
            self._waiting.pop(number, None)
        _, fault, result = self._answers.pop(number)
        return VerbFault(fault), result

"""A file on its way between a guest's node and a desktop, on a stream of its own.

    giver ── piece, piece, … BLAKE3 ──→ taker          ←── so many bytes are there … the same BLAKE3

A file gives way to keys, pictures and sound, which share the line with it: as soon as its pieces take longer than they have
to, fewer are under way. Source: RFC 6817 (LEDBAT); Wei, Jin, Low, Hegde: FAST TCP, 2006.
"""

import json
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final, Protocol

import trio

from consensus.errors import LucidError
from node.net.nursery import bare_nursery
from node.sharing.protocol import PIECE_BYTES, BadMessageError, DeskMessage, DeskMessages, Said

UNDER_WAY_MAX: Final = 4 << 20
"""Carries 6 MB/s over a round trip of 700 ms."""
QUEUE_S: Final = 0.2
"""So much longer than at best may a piece take."""
UNEVEN_S: Final = 0.6
"""What is slow for a shorter time than this is the line's own doing: over Tor nothing takes the same time twice."""
LOOK_S: Final = 30.0
"""So often fewer are under way for a moment, to see how quick the line is by itself."""
QUIET_S: Final = 60.0
"""A stream on which nothing moves for so long is broken: Tor hides dead ends."""
LAST_WORD_S: Final = 2.0
"""So long may the other side take to hear why it ends."""


class FileRefusedError(LucidError):
    """The other side does not want it, or no longer; the sentence is its own."""


class ConnectionLostError(LucidError):
    """The line broke before the end: it can be tried again."""


class Giving(Protocol):
    """What is given: read in order, and a part of it again after a line broke."""

    async def read(self, at: int) -> bytes:
        """Some bytes from there, none at the end."""

    def taken(self, end: int) -> None:
        """All before that is on the other side."""

    def digest(self) -> str:
        """BLAKE3 of all that was read, as hex."""


class Courtesy:
    """How many bytes may be under way: as many as a line carries at once, and few that wait before it."""

    def __init__(self, at: int) -> None:
        self.room = 2.0 * PIECE_BYTES
        self._at, self._begins = at, True
        self._sent = deque[tuple[int, float]]()
        self._last, self._lately = deque[float](maxlen=4), deque[tuple[float, float]]()
        """How long pieces took: the last ones, and of the last moment when and how long, each shorter than all after it."""
        self._best, self._next_best, self._looked = 9e9, 9e9, trio.current_time()

    @property
    def under_way(self) -> int:
        """Bytes that went and are not there yet."""
        return self._sent[-1][0] - self._at if self._sent else 0

    def went(self, end: int) -> None:
        """A piece is on its way; it ends there."""
        self._sent.append((end, trio.current_time()))

    def came(self, end: int) -> None:
        """All before that has come; raises Nonsense where so much never went."""
        if not self._sent or not self._at <= end <= self._sent[-1][0]:
            raise BadMessageError("more has come than went")
        now, is_full = trio.current_time(), self.under_way + PIECE_BYTES > self.room
        took, come, self._at = 0.0, end - self._at, end
        while self._sent and self._sent[0][0] <= end:
            took = now - self._sent.popleft()[1]
        self._last.append(took)
        while self._lately and self._lately[-1][1] >= took:
            self._lately.pop()
        self._lately.append((now, took))
        while self._lately[0][0] < now - UNEVEN_S:
            self._lately.popleft()
        if now - self._looked > LOOK_S:  # what waits by our own doing hides how quick the line is
            self._best, self._next_best, self._looked, self.room = self._next_best, took, now, self.room / 2
        self._next_best = min(self._next_best, took)
        best = min(self._best, self._next_best)
        waits = self._lately[0][1] - best
        self._begins &= min(self._last) - best < QUEUE_S / 4
        grows = 1.5 if self._begins else min(1.2, (best + QUEUE_S) / (best + waits))
        if is_full or grows < 1:
            self.room = max(2.0 * PIECE_BYTES, min(self.room + (grows - 1) * come, float(UNDER_WAY_MAX)))


def facts(message: DeskMessage, **kinds: type) -> dict[str, Any]:
    """What a message says, with these fields of these types at least; raises Nonsense."""
    try:
        found = json.loads(message.content)
    except (ValueError, RecursionError):
        found = None
    if not isinstance(found, dict) or any(type(found.get(name)) is not kind for name, kind in kinds.items()):
        raise BadMessageError(f"{message.kind.name.lower()} says {', '.join(kinds)}")
    return found


class Line:
    """One stream, on which both sides may say at any moment that it ends, and why."""

    def __init__(self, stream: trio.abc.Stream, said: DeskMessages) -> None:
        self._stream, self._said = stream, said
        self._telling = trio.Lock()

    async def say(self, kind: Said, content: bytes) -> None:
        """Send a message; raises LineBroke."""
        try:
            with trio.fail_after(QUIET_S):
                async with self._telling:
                    await self._stream.send_all(DeskMessage(kind, content).pack())
        except (trio.BrokenResourceError, trio.ClosedResourceError, trio.TooSlowError) as error:
            raise ConnectionLostError("the line broke") from error

    async def tell(self, kind: Said, facts: Any) -> None:
        """Say something as JSON; raises LineBroke."""
        await self.say(kind, json.dumps(facts).encode())

    async def next(self) -> DeskMessage:
        """What the other side says; raises FileRefused, LineBroke, Nonsense."""
        try:
            with trio.fail_after(QUIET_S):
                message = await self._said.next()
        except (trio.BrokenResourceError, trio.ClosedResourceError, trio.TooSlowError) as error:
            raise ConnectionLostError("the line broke") from error
        if message.kind is not Said.NO:
            return message
        if not message.content:
            raise ConnectionLostError("the line broke")
        try:
            raise FileRefusedError(str(json.loads(message.content)))
        except ValueError as error:
            raise BadMessageError("no says why") from error

    async def hear(self, kind: Said, **kinds: type) -> dict[str, Any]:
        """The facts that the other side says next; raises as `next`."""
        message = await self.next()
        if message.kind is not kind:
            raise BadMessageError(f"{kind.name.lower()} was to come")
        return facts(message, **kinds)

    async def refuse(self, why: str) -> None:
        """Say that it ends, and wait a moment until that was heard."""
        with (
            trio.move_on_after(LAST_WORD_S) as waiting,
            suppress(ConnectionLostError, FileRefusedError, BadMessageError),
        ):
            waiting.shield = True
            await self.tell(Said.NO, why)
            while True:
                await self.next()


async def give(line: Line, what: Giving, at: int) -> dict[str, Any]:
    """Send everything from there on, and hear what became of it; raises FileRefused, LineBroke, Nonsense."""
    pace, moved, answer = Courtesy(at), trio.Event(), dict[str, Any]()

    async def send() -> None:
        nonlocal moved
        end = at
        while piece := await what.read(end):
            while pace.under_way >= pace.room:
                moved = trio.Event()
                await moved.wait()
            end += len(piece)
            pace.went(end)
            await line.say(Said.DATA, piece)
        await line.tell(Said.WHOLE, {"digest": what.digest()})

    async with bare_nursery() as nursery:
        nursery.start_soon(send)
        while not answer:
            message = await line.next()
            match message.kind:
                case Said.TOOK:
                    come = int.from_bytes(message.content, "big")
                    pace.came(come)
                    what.taken(come)
                    moved.set()
                case Said.WHOLE:
                    answer = facts(message, digest=str)
                case _:
                    raise BadMessageError("a file is on its way, and nothing else")
        nursery.cancel_scope.cancel()
    return answer


async def take(line: Line, put: Callable[[bytes], Awaitable[None]], at: int) -> str:
    """Put every piece in its order, and the BLAKE3 that the giver names; raises FileRefused, LineBroke, Nonsense."""
    while (message := await line.next()).kind is Said.DATA:
        await put(message.content)
        at += len(message.content)
        await line.say(Said.TOOK, at.to_bytes(8, "big"))
    if message.kind is not Said.WHOLE:
        raise BadMessageError("a file is on its way, and nothing else")
    return str(facts(message, digest=str)["digest"])

"""Ordered, non-reentrant delivery of events from the peer connections (the swarm) to the state machine's host.

An event from a swarm task is delivered immediately. While the host is inside `post`, `drop` or another delivery, events
are queued for the swarm's own task instead. No event overtakes a queued one.
"""

from collections import deque
from types import TracebackType

import trio

from consensus.ids import NodeId
from node.net.swarm import Deliver
from node.overlay.machine import Event, PeerLost, PeerUp, Received


class HostEventQueue:
    """The only path for events to the host. Wrap every method that the host calls in this context manager."""

    def __init__(self) -> None:
        self._deliver: Deliver | None = None
        self._depth = 0
        self._later: deque[Event] = deque()
        self._wakened = trio.Event()

    def __enter__(self) -> None:
        self._depth += 1

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._depth -= 1

    def deliver(self, event: Event) -> None:
        """Deliver an event, or queue it if necessary. Events are discarded unless `run` is active."""
        if self._depth or self._later or self._deliver is None:
            if self._deliver is not None:
                self._later.append(event)
                self._wakened.set()
            return
        with self:
            self._deliver(event)

    async def run(self, deliver: Deliver, *, task_status: "trio.TaskStatus[None]" = trio.TASK_STATUS_IGNORED) -> None:
        """Deliver queued events until cancelled."""
        self._deliver = deliver
        task_status.started()
        try:
            while True:
                while self._later:
                    event = self._later.popleft()
                    with self:
                        deliver(event)
                self._wakened = trio.Event()
                await self._wakened.wait()
        finally:
            self._deliver = None
            self._later.clear()

    def discard_peer(self, peer: NodeId) -> bool:
        """Discard a peer's queued messages and PeerUp, keeping Failed. Return whether the host never saw it connect."""
        kept: deque[Event] = deque()
        up = False
        for event in self._later:
            match event:
                case Received(peer=of) if of == peer:
                    continue
                case PeerUp(peer=of) if of == peer:
                    up = True
                    continue
                case PeerLost(peer=of) if of == peer and up:
                    up = False
                    continue
                case _:
                    kept.append(event)
        self._later = kept
        return up

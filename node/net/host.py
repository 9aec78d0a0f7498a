"""The trio host for a state machine: it delivers events, performs actions and returns results to callers.

    swarm ── event ─→ ┐                          ┌─→ timers (immediately)
    timer ──────────→ ├─ machine.handle(now, …) ─┤
    commands ───────→ ┘                          └─→ release queue: Persist committed, then Send, Finished, Noted

A step is atomic: it runs between two trio checkpoints, in the task that brought the event. Its effects are released in
step order, and only after its writes and those of all earlier steps are durable. While one commit is in progress, later
steps accumulate for the next (group commit). A step without writes is released immediately if the queue is empty. A
crash therefore always falls before or after a step, never within one.

A state machine that raises may be in any state, so the exception stops the host and the surrounding components restart
from the journal (node/upkeep/supervisor). A failed disk write has the same effect.

Source: docs/internals/architecture.md.
"""

from collections import deque
from collections.abc import Callable, Sequence
from heapq import heappop, heappush
from typing import Any, Final

import trio

from consensus.errors import LucidError
from consensus.ids import Millis
from node.net.clock import SteadyClock
from node.net.staged_rows import StagedRows
from node.net.swarm import Swarm
from node.overlay.machine import (
    JUMP_MS,
    Action,
    CancelTimer,
    Channel,
    ClockStepped,
    Command,
    Drop,
    Event,
    Finished,
    Machine,
    Noted,
    PeerUp,
    Persist,
    Received,
    Rejected,
    Send,
    SetTimer,
    TimerFired,
    TimerKey,
)
from node.store import Key, Store

TABLES: Final = ("branches", "claims", "dht", "journal", "statements")
"""The tables loaded completely at startup. The chain, logs and custody records are read on demand."""

CLOCK_MS: Final = 2_000
"""How often the wall clock is checked. This also bounds how late a timer fires after a suspend."""

WAITING_MAX: Final = 1 << 16
"""How many actions may wait for the disk before the host fails."""

BACKLOG: Final = 2048

FactHandler = Callable[[Any], None]


class WriteBacklogError(LucidError):
    """The disk is so slow that the queue of pending actions has exceeded its limit."""


async def load(store: Store, tables: Sequence[str] = (*TABLES, "logs", "replicas")) -> dict[tuple[str, Key], bytes]:
    """Load the rows persisted by earlier runs. A state machine that uses `StagedRows` needs only TABLES."""
    rows = {(table, key): value for table in tables async for key, value in store.scan(table)}
    has_order = [key async for key, _ in store.scan("chain", limit=1)]
    if all(table != "branches" for table, _ in rows) and not has_order:
        # The node either has no blocks or is from an earlier release that did not index them in order.
        rows |= {("blocks", key): value async for key, value in store.scan("blocks")}
    return rows


class Host:
    """Runs one state machine, and dispatches its `Noted` events to handlers by type."""

    def __init__(
        self, machine: Machine, swarm: Swarm, store: Store, clock: SteadyClock, rows: StagedRows | None = None
    ) -> None:
        """Create a host. Pass `rows` if the state machine reads the store on demand through it."""
        self.machine = machine
        self._swarm = swarm
        self._rows = rows or StagedRows(store)
        self.clock = clock
        self._handlers: dict[type, tuple[FactHandler, ...]] = {}
        self._timers: list[tuple[Millis, int, TimerKey]] = []
        self._armed: dict[TimerKey, int] = {}
        self._serial = 0
        self._sooner = trio.Event()
        self._next = Millis(0)
        self._queue: deque[Action] = deque()
        self._unsaved = 0  # number of Persist actions in the queue
        self._busy = False  # committing to the store or releasing actions
        self._queued = trio.Event()
        self._call = 0
        self._answers: dict[int, Callable[[object], None]] = {}
        self.running = False
        self.on_clock_jump: Callable[[int], None] = lambda _ms: None
        """Called when the wall clock was set by more than `clock` can slew in reasonable time."""
        self._largest_step = 0
        self.steps = 0
        self.handling: Event | None = None
        """The event being handled. After a failure, this is the event that caused it."""

    def on_fact(self, kind: type, hear: FactHandler) -> None:
        """Register a handler for state machine events of exactly this type. It runs once related writes are durable."""
        self._handlers[kind] = (*self._handlers.get(kind, ()), hear)

    async def run(self, *, task_status: trio.TaskStatus[tuple[bytes, ...]] = trio.TASK_STATUS_IGNORED) -> None:
        """Run until cancelled. Pass our addresses to `task_status` once the state machine has started.

        Pending writes are committed even on cancellation. Exceptions from the state machine, store and swarm propagate.
        """
        try:
            async with trio.open_nursery() as nursery:
                self.running = True
                nursery.start_soon(self._release)
                addresses = await nursery.start(self._carry)
                nursery.start_soon(self._watch_timers)
                nursery.start_soon(self._watch_clock)
                self.step(self.machine.start)
                task_status.started(addresses)
        finally:
            self.running = False
            with trio.CancelScope(shield=True), trio.move_on_after(2):
                await self._save()

    @property
    def waiting(self) -> int:
        """The number of the state machine's actions that are waiting for a database commit."""
        return len(self._queue)

    async def wait_for_backlog(self) -> None:
        """Wait until few actions await a database commit. This is backpressure for tasks that submit many commands."""
        await trio.lowlevel.checkpoint()
        while len(self._queue) > BACKLOG:  # noqa: ASYNC110 - it is rare, and a commit takes about this long
            await trio.sleep(0.01)

    # Steps

    def deliver(self, event: Event) -> None:
        """Pass an event to the state machine immediately. A `PeerUp` then also goes to the handlers of `on_fact`."""
        if self.running and self.handling is None:  # a failed state machine receives no further events
            self.handling = event
            actions = self.machine.handle(self.clock.now(), event)
            self.handling = None
            self._apply([*actions, Noted(event)] if type(event) is PeerUp else actions)
            if type(event) is Received and event.exchange < 0:
                self._end_if_unanswered(event, actions)

    def _end_if_unanswered(self, request: Received, actions: Sequence[Action]) -> None:
        """Keep a peer from waiting for a response that will never come. Only the DHT always answers in one step."""
        if any(type(action) is Send and action.exchange == request.exchange for action in actions):
            return
        is_refused = any(type(action) is Noted and type(action.fact) is Rejected for action in actions)
        if is_refused or request.channel is Channel.DHT:
            self._swarm.decline(request, is_refused=is_refused)

    def step(self, call: Callable[[Millis], Sequence[Action]]) -> None:
        """Call a state machine method other than `handle`, such as `start`, and perform its actions."""
        self._apply(call(self.clock.now()))

    def submit(self, order: object) -> None:
        """Submit a command without waiting for a result."""
        self._call += 1
        self.deliver(Command(self._call, order))

    async def request(self, order: object) -> Any:
        """Submit a command and return its result once that is durable."""
        if not self.running:
            raise trio.ClosedResourceError("cannot submit a command: the peer protocol is not running")
        self._call += 1
        call = self._call
        replies: list[object] = []
        answered = trio.Event()

        def take(result: object) -> None:
            replies.append(result)
            answered.set()

        self._answers[call] = take
        try:
            self.deliver(Command(call, order))
            await answered.wait()
        finally:
            self._answers.pop(call, None)
        return replies[0]

    def _apply(self, actions: Sequence[Action]) -> None:
        self.steps += 1
        if not actions and not self._queue:  # such as a second copy of a gossip message
            return
        # One step can finalise months of blocks, which says nothing about the disk.
        self._largest_step = max(len(actions), self._largest_step if self._queue else 0)
        for action in actions:
            if type(action) is SetTimer:
                self._set_timer(action.key, action.at)
            elif type(action) is CancelTimer:
                self._armed.pop(action.key, None)
            else:
                self._unsaved += type(action) is Persist
                self._queue.append(action)
        if self._busy:
            if len(self._queue) > WAITING_MAX + self._largest_step:
                raise WriteBacklogError(
                    "too many writes are waiting because the disk is too slow: check the disk and any other load on it"
                )
        elif self._unsaved:
            self._queued.set()
        else:
            self._drain(len(self._queue))

    def _do(self, action: Action) -> None:
        match action:
            case Send():
                self._swarm.post(action)
            case Drop(peer, reason):
                self._swarm.drop(peer, reason)
            case Noted(fact):
                for hear in self._handlers.get(type(fact), ()):
                    hear(fact)
            case Finished(call, result):
                take = self._answers.pop(call, None)
                if take is not None:
                    take(result)
            case Persist() | SetTimer() | CancelTimer():
                raise AssertionError(
                    f"internal error: the action {action!r} must run immediately, "
                    "but was queued behind a database commit"
                )

    # Releasing actions, after their writes

    async def _release(self) -> None:
        while True:
            await self._queued.wait()
            self._queued = trio.Event()
            await self._save()

    async def _save(self) -> None:
        """Commit pending writes, then release the actions that were waiting for them, in order."""
        while self._queue:
            count = len(self._queue)
            if writes := [action for action in self._queue if type(action) is Persist]:
                self._busy = True
                try:
                    await self._rows.commit(writes)
                finally:
                    self._busy = False
            self._drain(count)

    def _drain(self, count: int) -> None:
        """Perform the first `count` queued actions. Any actions that their handlers cause are queued behind them."""
        self._busy = True
        try:
            for _ in range(count):
                action = self._queue.popleft()
                if type(action) is Persist:
                    self._unsaved -= 1
                else:
                    self._do(action)
        finally:
            self._busy = False
        if self._queue:
            self._queued.set()

    # Timers

    def _set_timer(self, key: TimerKey, at: Millis) -> None:
        self._serial += 1
        self._armed[key] = self._serial
        heappush(self._timers, (at, self._serial, key))
        if at < self._next:
            self._sooner.set()
        if len(self._timers) > 4096 and len(self._timers) > 4 * len(self._armed):
            self._timers = [timer for timer in self._timers if self._armed.get(timer[2]) == timer[1]]
            self._timers.sort()

    async def _watch_timers(self) -> None:
        while True:
            await trio.lowlevel.checkpoint()
            now = self.clock.now()
            while self._timers and self._timers[0][0] <= now:
                _, serial, key = heappop(self._timers)
                if self._armed.get(key) == serial:
                    del self._armed[key]
                    self.deliver(TimerFired(key))
            self._sooner = trio.Event()
            wait_ms = CLOCK_MS
            if self._timers:
                wait_ms = min(wait_ms, max(1, self._timers[0][0] - now))
            self._next = Millis(now + wait_ms)
            with trio.move_on_after(wait_ms / 1000):
                await self._sooner.wait()

    async def _watch_clock(self) -> None:
        while True:
            await trio.sleep(CLOCK_MS / 1000)
            if delta := self.clock.detect_step():
                self.deliver(ClockStepped(delta))
                if abs(delta) > JUMP_MS:
                    self.on_clock_jump(delta)

    async def _carry(self, *, task_status: trio.TaskStatus[tuple[bytes, ...]]) -> None:
        await self._swarm.run(self.deliver, task_status=task_status)

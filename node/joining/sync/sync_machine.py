"""The state machine that decides when a node looks for a checkpoint, and whether it replays old blocks meanwhile.

    FOLLOWING ── an old block, or a gap ──→ GATHERING ── enough peers, or timer ──→ COMPARING ── offer ──→ FETCHING
        ↑                                                                            ↑     │ no offer        │    │
        └──── timer: caught up ──── PAUSED ── timer: still behind ───────────────────┘     │          failed │    │
                                      ↑────────────────────────────────────────────────────┴─────────────────┘    ↓
                                                                                                        INSTALLING

It performs no I/O and reads no clock. Times are in seconds.

Source: docs/internals/protocol.md §11.
"""

import math
from enum import Enum, auto

from consensus.backoff import RetryDelays


class SyncPhase(Enum):
    """What a node is doing about a checkpoint. One attempt consists of COMPARING and perhaps FETCHING."""

    FOLLOWING = auto()
    GATHERING = auto()
    COMPARING = auto()
    FETCHING = auto()
    PAUSED = auto()
    INSTALLING = auto()


class AttemptResult(Enum):
    """How an attempt ended."""

    ACCEPTED = auto()
    REPLAY = auto()
    """There is no usable checkpoint, so old blocks are executed meanwhile."""
    UNSAFE = auto()
    """There is no usable checkpoint, and a replay could follow another history."""
    CONFLICT = auto()
    """The peers' final blocks contradict each other or the trusted block. Only their answers can end this."""


class SyncMachine:
    """The caller makes an attempt in the phase COMPARING, and calls `on_timer` at `deadline`."""

    def __init__(self, slot_s: float) -> None:
        self.phase = SyncPhase.FOLLOWING
        self.deadline = math.inf
        self.last_result: AttemptResult | None = None
        self._gathering_s = min(60, 5 * slot_s)
        self._pauses_s = min(5, slot_s), 2 * slot_s
        self._delays = RetryDelays(*self._pauses_s)
        self._earliest_retry = -math.inf
        self._holds_block = False

    @property
    def may_replay(self) -> bool:
        """Whether blocks far in the past may be executed."""
        return self.last_result is AttemptResult.REPLAY and self.phase is not SyncPhase.FETCHING

    def on_old_block(self, now: float) -> None:
        """Handle a block far in the past, or a long rebuild of the accounts, which waits until `may_replay`."""
        if not self.may_replay:
            self._holds_block = True
            self.on_gap(now)

    def on_gap(self, now: float) -> None:
        """Handle the news that no peer can send the next blocks."""
        if self.phase is SyncPhase.FOLLOWING:
            self._delays = RetryDelays(*self._pauses_s)
            self._enter(SyncPhase.GATHERING, now + self._gathering_s)

    def on_enough_peers(self) -> None:
        """Handle the news that the connected peers suffice for a comparison."""
        if self.phase is SyncPhase.GATHERING:
            self._enter(SyncPhase.COMPARING)

    def on_peer_connected(self) -> None:
        """Shorten the pause of a node that cannot replay, since the new peer may have what it needs."""
        if self.phase is SyncPhase.PAUSED and not self.may_replay:
            self.deadline = self._earliest_retry

    def on_offer(self) -> None:
        """Handle an offer that is worth downloading."""
        self._enter(SyncPhase.FETCHING)

    def on_result(self, now: float, result: AttemptResult) -> None:
        """Handle the end of an attempt."""
        self.last_result = result
        self._holds_block = self._holds_block and result is not AttemptResult.REPLAY
        self._earliest_retry = now + self._pauses_s[0]
        if result is AttemptResult.ACCEPTED:
            self._enter(SyncPhase.INSTALLING)
        else:
            self._enter(SyncPhase.PAUSED, now + self._delays.next())

    def on_timer(self, *, is_behind: bool) -> None:
        """Handle the deadline. `is_behind` tells whether a checkpoint could still help."""
        if is_behind or self._holds_block:
            self._enter(SyncPhase.COMPARING)
        else:
            self.last_result = None  # after the next long stop, a checkpoint comes first again
            self._enter(SyncPhase.FOLLOWING)

    def _enter(self, phase: SyncPhase, deadline: float = math.inf) -> None:
        self.phase = phase
        self.deadline = deadline

"""Measuring this node's clock offset against its peers, because NTP needs UDP and would bypass Tor.

    each round, to at most 16 admitted peers:   "" ──→   ←── their time, u64 ms     offset = theirs − ours − RTT/2

The host slews its clock by the median offset. With fewer than three responses, only the fallback proposer's counts. If
that is missing too, or the median exceeds five seconds, this node neither proposes nor votes. Slow responses are
ignored.

Source: docs/protocol.md §6.
"""

from collections.abc import Callable, Mapping
from statistics import median_low
from typing import TYPE_CHECKING, Final, NamedTuple

from consensus.ids import Millis, NodeId
from consensus.machine.participant import ConsensusParticipant
from consensus.members.registry import Member
from node.overlay.consensus.agreement import Agreement
from node.overlay.feeds.logs import Out
from node.overlay.machine import Channel, Noted, Rejected, Send, SetTimer, TimerKey

if TYPE_CHECKING:
    from random import Random

FRAME_BYTES: Final = 8
ROUND_MS: Final = 600_000
"""The interval between rounds, or one epoch if that is shorter."""
ASKED: Final = 16
RTT_MS_MAX: Final = 4_000
ENOUGH: Final = 3
OFFSET_MS_MAX: Final = 5_000
ASK: Final[TimerKey] = ("clocks", "ask")
WEIGH: Final[TimerKey] = ("clocks", "weigh")


class ClockOffset(NamedTuple):
    """Event: how many ms the peers' clocks are ahead of ours (None with too few responses), and the sample count."""

    offset: Millis | None
    samples: int


class Clocks:
    """One node's estimate of its clock offset. `offset` is None until it is known."""

    def __init__(self, me: NodeId, rng: "Random", agreement: Agreement, next_exchange: Callable[[], int]) -> None:
        self._me = me
        self._rng = rng
        self._agreement = agreement
        self._next_exchange = next_exchange
        self._up: dict[NodeId, None] = {}
        self._asked: dict[int, tuple[NodeId, Millis]] = {}
        self._samples: dict[NodeId, int] = {}
        self.offset: Millis | None = None
        self.samples = 0
        """The number of peers that the offset is based on."""
        self._update_participant()

    @property
    def _participant(self) -> ConsensusParticipant:
        return self._agreement.participant

    def start(self, now: Millis) -> list[Out]:
        """Return the initial actions. Call this once, before anything else."""
        return self._again(now)

    def on_peer_up(self, now: Millis, peer: NodeId) -> list[Out]:
        """Handle a new connection, querying the peer immediately if there are too few samples."""
        self._up[peer] = None
        if self.samples >= ENOUGH or peer not in self._admitted():
            return []
        return [self._ask(now, peer), _weigh_later(now)]

    def on_peer_lost(self, peer: NodeId) -> None:
        """Forget a disconnected peer."""
        self._up.pop(peer, None)

    def on_failed(self, exchange: int) -> None:
        """Forget a failed request."""
        self._asked.pop(exchange, None)

    def on_timer(self, now: Millis, key: TimerKey) -> list[Out]:
        """Start a round of asking peers for their time, or evaluate its responses."""
        return self._round(now) if key == ASK else self._weigh()

    def on_frame(self, now: Millis, peer: NodeId, frame: bytes, exchange: int) -> list[Out]:
        """Handle a request for our time, or a response to ours."""
        if exchange < 0 and not frame:
            return [Send(peer, Channel.CLOCK, now.to_bytes(FRAME_BYTES, "big"), exchange)]
        known = self._asked.get(exchange)
        if known is None or known[0] != peer or len(frame) != FRAME_BYTES:
            return [Noted(Rejected(peer, "an unsolicited or malformed time"))]
        del self._asked[exchange]
        sent = known[1]
        if now - sent <= RTT_MS_MAX:
            self._samples[peer] = int.from_bytes(frame, "big") - (sent + now) // 2
        return []

    def _again(self, now: Millis) -> list[Out]:
        params = self._participant.params
        # Responses must be evaluated before the next round discards them, however short the epochs are.
        return [SetTimer(ASK, Millis(now + max(3 * RTT_MS_MAX, min(ROUND_MS, params.slot_ms * params.hour_slots))))]

    def _round(self, now: Millis) -> list[Out]:
        """Start asking peers for their time. Earlier samples are discarded because our clock has been adjusted
        since.
        """
        self._samples = {}
        self._asked = {}
        admitted = self._admitted()
        server = self._participant.law.server
        there = [peer for peer in self._up if peer in admitted]
        chosen = {server, *self._rng.sample(there, min(ASKED, len(there)))}
        return [*self._again(now), _weigh_later(now), *(self._ask(now, peer) for peer in there if peer in chosen)]

    def _ask(self, now: Millis, peer: NodeId) -> Out:
        exchange = self._next_exchange()
        self._asked[exchange] = peer, now
        return Send(peer, Channel.CLOCK, b"", exchange)

    def _admitted(self) -> Mapping[NodeId, Member]:
        return self._participant.next()[0].checkpoint.registry.members

    def _weigh(self) -> list[Out]:
        """Compute our clock offset from the times that peers reported in this round."""
        offsets = self._samples
        server = self._participant.law.server
        if len(offsets) < ENOUGH:
            offsets = {node: offset for node, offset in offsets.items() if node == server}
        self.samples = len(offsets)
        self.offset = Millis(median_low(offsets.values())) if offsets else None
        self._update_participant()
        return [Noted(ClockOffset(self.offset, self.samples))]

    def _update_participant(self) -> None:
        """Notify the consensus whether the clock is accurate enough to propose and vote."""
        is_server = self._me == self._participant.law.server
        is_on_time = is_server if self.offset is None else abs(self.offset) <= OFFSET_MS_MAX
        self._participant.set_clock_status(is_on_time=is_on_time)


def _weigh_later(now: Millis) -> Out:
    """Return a timer for when all timely responses will have arrived."""
    return SetTimer(WEIGH, Millis(now + RTT_MS_MAX + 1))

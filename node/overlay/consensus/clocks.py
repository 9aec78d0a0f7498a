"""Comparing this node's clock with those of the other members, because NTP needs UDP and would bypass Tor.

    on connecting, and each round to at most 16 members:   "" ──→   ←── their time, u64 ms

A node signs no blocks or votes while most of the members that it reaches, itself included, disagree with its clock.
No node is exempt. Where there is no majority, the rule is stricter for a clock that may be ahead: a signature for a
future slot stays in the signing journal and silences the node until then, whereas one for a past slot has no effect.

A founder's chain may not list the friends who have just joined. If its clock has leapt ahead of its newest block and no
member responds, any peer's time therefore counts. Strangers cannot stop a node whose chain is advancing.

Source: docs/internals/protocol.md §6.
"""

from collections.abc import Callable, Collection
from enum import Enum
from statistics import median_low
from typing import TYPE_CHECKING, Final, NamedTuple

from consensus.blocks.state import State
from consensus.ids import Millis, NodeId
from consensus.machine.participant import ConsensusParticipant
from consensus.time_units import DAY_MS
from node.overlay.consensus.agreement import Agreement
from node.overlay.feeds.logs import Out
from node.overlay.machine import Channel, Noted, Persist, Rejected, Send, SetTimer, TimerKey

if TYPE_CHECKING:
    from random import Random

FRAME_BYTES: Final = 8
ROUND_MS: Final = 600_000
"""The interval between rounds, or one epoch if that is shorter."""
RETRY_MS: Final = 30_000
"""The interval between rounds while this node does not sign."""
ASKED: Final = 16
RTT_MS_MAX: Final = 4_000
"""A slower response is too imprecise to adjust the clock by, and disagrees only if the delay cannot explain it."""
KEPT_ROUNDS: Final = 3
"""The number of rounds for which a connected member's last response counts."""
OFFSET_MS_MAX: Final = 5_000
UNCONFIRMED_LEAD_MS: Final = DAY_MS
"""How far a clock that no member has confirmed may be ahead of the newest block."""
LEAP_SLOTS: Final = 30
"""A clock that is further ahead of the newest block has leapt: the node was off, or the clock is wrong."""
ASK: Final[TimerKey] = ("clocks", "ask")
WEIGH: Final[TimerKey] = ("clocks", "weigh")


class ClockVerdict(Enum):
    """The result of comparing this node's clock with those of the members that it reaches."""

    AGREED = "agreed"
    OUTVOTED = "outvoted"
    TIED = "tied"
    ALONE = "alone"
    """No member has responded."""


class ClockOffset(NamedTuple):
    """Event after each round: the ms to add to our clock (None without a precise response), and the sample count."""

    offset: Millis | None
    samples: int


class _Sample(NamedTuple):
    offset: int
    round: int
    is_precise: bool


def timekeepers(head: State) -> set[NodeId]:
    """Return the members whose time counts, as of the newest block, which is independent of the clock's reading.

    Those of the last final checkpoint count too: members with correct clocks cannot register on a branch that has
    run ahead, so it soon lists only the nodes that share the error.
    """
    members = set(head.happened.registrations)  # the registry lists a node only from the era after it has registered
    for at in (head.checkpoint, head.at_final):
        members.update(at.registry.members, at.key_of, at.joining)
    return members


class Clocks:
    """One node's comparison of its clock with other members', which decides whether it may propose and vote."""

    def __init__(self, me: NodeId, rng: "Random", agreement: Agreement, next_exchange: Callable[[], int]) -> None:
        self._me = me
        self._rng = rng
        self._agreement = agreement
        self._next_exchange = next_exchange
        self._up: dict[NodeId, None] = {}
        self._asked: dict[int, tuple[NodeId, Millis]] = {}
        self._samples: dict[NodeId, _Sample] = {}
        self._rounds = 0
        self._set_at = Millis(0)
        """When this process started or its clock was last set."""
        self._is_confirmed = False
        """Whether the last majority since the clock was set agreed with it."""
        self._is_known_ahead = False
        """Whether the last members that responded were behind: a majority, or by more than UNCONFIRMED_LEAD_MS."""
        self.verdict = ClockVerdict.ALONE
        self.offset: Millis | None = None
        """How far the members are ahead: those that agree if they are the majority, and otherwise the others."""
        self.samples = 0
        """The number of members whose time is known."""
        self.dissenters: dict[NodeId, int] = {}
        """The members that disagree with our clock, each with the ms by which it is ahead."""
        self._participant.set_clock_status(is_on_time=False)

    @property
    def _participant(self) -> ConsensusParticipant:
        return self._agreement.participant

    def start(self, now: Millis) -> list[Out]:
        """Return the initial actions. Call this once, after the consensus has started and before anything else."""
        self._doubt(now)
        self._judge(now)
        return [self._next_round(now, ROUND_MS)]

    def on_peer_up(self, now: Millis, peer: NodeId) -> list[Out]:
        """Ask a newly connected member for its time. It may have restarted because its clock was set."""
        self._up[peer] = None
        return [self._ask(now, peer)] if peer in self._members() or self._has_leapt(now) else []

    def on_peer_lost(self, peer: NodeId) -> None:
        """Forget a disconnected peer. The verdict changes with the next response or round."""
        self._up.pop(peer, None)
        self._samples.pop(peer, None)

    def on_failed(self, exchange: int) -> None:
        """Forget a failed request. The member's previous response still counts."""
        self._asked.pop(exchange, None)

    def on_clock_stepped(self, now: Millis) -> list[Out]:
        """Start a round, because the system clock was set."""
        self._doubt(now)
        return self._round(now)

    def on_timer(self, now: Millis, key: TimerKey) -> list[Out]:
        """Start a round of asking members for their time, or evaluate its responses."""
        return self._round(now) if key == ASK else self._weigh(now)

    def on_frame(self, now: Millis, peer: NodeId, frame: bytes, exchange: int) -> list[Out]:
        """Handle a request for our time, or a response to ours."""
        if exchange < 0 and not frame:
            return [Send(peer, Channel.CLOCK, now.to_bytes(FRAME_BYTES, "big"), exchange)]
        known = self._asked.get(exchange)
        if known is None or known[0] != peer or len(frame) != FRAME_BYTES:
            return [Noted(Rejected(peer, "an unsolicited or malformed time"))]
        del self._asked[exchange]
        sent = known[1]
        theirs = int.from_bytes(frame, "big")
        is_precise = now - sent <= RTT_MS_MAX
        ours = (sent + now) // 2 if is_precise else min(max(theirs, sent), now)
        if peer in self._up:
            self._samples[peer] = _Sample(theirs - ours, self._rounds, is_precise)
        was_on_time = self._participant.is_on_time
        self._judge(now)
        if was_on_time and not self._participant.is_on_time:
            return [self._next_round(now, RETRY_MS)]
        signatory = self._participant.signatory
        if signatory is None or self.verdict is not ClockVerdict.AGREED or abs(theirs - ours) > OFFSET_MS_MAX:
            return []
        return [Persist(*row) for row in signatory.confirm_clock(self._participant.slot_at(self._set_at))]

    def _doubt(self, now: Millis) -> None:
        """Keep a restored node from voting until the members have confirmed the clock as it runs from now on."""
        self._set_at = now
        if self._participant.signatory is not None:
            self._participant.signatory.is_clock_confirmed = False

    def _next_round(self, now: Millis, after_ms: int) -> Out:
        params = self._participant.params
        # A round must be evaluated before the next one starts, however short the epochs are.
        return SetTimer(ASK, Millis(now + max(3 * RTT_MS_MAX, min(after_ms, params.slot_ms * params.hour_slots))))

    def _round(self, now: Millis) -> list[Out]:
        """Ask a random sample of the connected members for their time."""
        self._rounds += 1
        self._asked = {exchange: asked for exchange, asked in self._asked.items() if now - asked[1] < RETRY_MS}
        members = self._members()
        if self._has_leapt(now) and not any(peer in members for peer in self._up):
            members = self._up.keys()
        self._samples = {
            peer: sample
            for peer, sample in self._samples.items()
            if peer in members and self._rounds - sample.round < KEPT_ROUNDS
        }
        there = [peer for peer in self._up if peer in members]
        return [
            self._next_round(now, ROUND_MS if self._participant.is_on_time else RETRY_MS),
            SetTimer(WEIGH, Millis(now + RTT_MS_MAX + 1)),
            *(self._ask(now, peer) for peer in self._rng.sample(there, min(ASKED, len(there)))),
        ]

    def _ask(self, now: Millis, peer: NodeId) -> Out:
        exchange = self._next_exchange()
        self._asked[exchange] = peer, now
        return Send(peer, Channel.CLOCK, b"", exchange)

    def _members(self) -> Collection[NodeId]:
        return timekeepers(self._participant.head()) - {self._me}

    def _has_leapt(self, now: Millis) -> bool:
        return self._participant.slot_at(now) > self._participant.head().slot + LEAP_SLOTS

    def _weigh(self, now: Millis) -> list[Out]:
        """End a round. Only its own responses adjust the clock, which has been slewed since the earlier ones."""
        self._judge(now)
        fresh = [one.offset for one in self._member_samples().values() if one.round == self._rounds and one.is_precise]
        return [Noted(ClockOffset(_correction(fresh) if fresh else None, len(fresh)))]

    def _member_samples(self) -> dict[NodeId, _Sample]:
        members = self._members()
        return {peer: sample for peer, sample in self._samples.items() if peer in members}

    def _judge(self, now: Millis) -> None:
        """Update the verdict, and tell the consensus whether it may propose and vote.

        Each sample is a vote on this node's clock, and the node votes for itself. A majority decides. In a tie, such as
        between two members, a node signs if its clock was confirmed earlier, or if some member is ahead of it: the
        clock that is behind does no lasting harm, so that one keeps the chain going.

        The offset is the median of the winning side, or in a tie of the dissenters, so that no single peer chooses it.
        A clock that was found to be ahead stays marked when the peers leave, or it would sign as soon as it was alone.
        """
        samples = self._member_samples() or (self._samples if self._has_leapt(now) else {})
        offsets = {peer: sample.offset for peer, sample in samples.items()}
        self.samples = len(offsets)
        self.dissenters = {peer: offset for peer, offset in offsets.items() if abs(offset) > OFFSET_MS_MAX}
        agreeing = [offset for peer, offset in offsets.items() if peer not in self.dissenters]
        margin = 1 + len(agreeing) - len(self.dissenters)
        if not offsets:
            self.verdict = ClockVerdict.ALONE
            self._is_confirmed |= not (self._members() or self._has_leapt(now))  # an only member sets the time
            is_on_time = self._may_sign_alone(now)
        elif margin:
            self.verdict = ClockVerdict.AGREED if margin > 0 else ClockVerdict.OUTVOTED
            is_on_time = self._is_confirmed = margin > 0
        else:
            self.verdict = ClockVerdict.TIED
            is_on_time = self._is_confirmed or max(self.dissenters.values()) > 0
        if offsets:
            self.offset = Millis(median_low(agreeing if margin > 0 else self.dissenters.values()))
            limit = 0 if margin else -UNCONFIRMED_LEAD_MS  # in a tie, the error may be the others'
            self._is_known_ahead = not is_on_time and self.offset < limit
        else:
            self.offset = None
        self._participant.set_clock_status(is_on_time=is_on_time)

    def _may_sign_alone(self, now: Millis) -> bool:
        """Return whether to sign although no member has responded."""
        if self._is_confirmed:
            return True
        if self._is_known_ahead or not self._rounds:  # the first round gives the members time to connect
            return False
        head = self._participant.head()
        is_only_voter = head.checkpoint.key_of.keys() == {self._me}
        return is_only_voter or now - self._participant.start_of(head.slot) <= UNCONFIRMED_LEAD_MS


def _correction(offsets: Collection[int]) -> Millis:
    """Return the median of the offsets and our own, which is 0. Two halves that disagree do not move each other."""
    ordered = sorted([0, *offsets])
    low = ordered[(len(ordered) - 1) // 2]
    high = ordered[len(ordered) // 2]
    return Millis((low + high) // 2 if high - low <= OFFSET_MS_MAX else min(low, high, key=abs))

"""Runs a designer's own consensus adversary (netsim.consensus.adversary) on some nodes.

Each decision is validated, so that a mistake in the file is not reported as a weakness of the rules.
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import count
from typing import Any, Final

from consensus.blocks.actions import Topic
from consensus.blocks.finality import vote_slot
from consensus.history.catchup import BlockAnswer
from consensus.ids import Millis, NodeId
from consensus.records import pack
from netsim.behaviour_files import blaming, load_behaviours
from netsim.catalogue import UnknownScenarioError
from netsim.consensus.adversary import Adversary, Record, View
from netsim.consensus.equivocators import conflicting_record
from netsim.consensus.network import TOPICS, ConsensusOnlyNode
from netsim.engine.replay import Recipe
from node.overlay import machine
from node.overlay.feeds.logs import Announce, Out

_KIND_NAMES: Final = {
    Topic.BLOCKS: "block",
    Topic.VOTES: "vote",
    Topic.REPORTS: "report",
    Topic.ADMISSIONS: "registration",
    Topic.POOLS: "pool",
    Topic.ENDORSEMENTS: "endorsement",
}


class _Kind(str):
    """The name of a kind of record. A comparison with a misspelt name would silently turn an attack off."""

    __slots__ = ()
    __hash__ = str.__hash__

    def __eq__(self, other: object) -> bool:
        if isinstance(other, str) and str(other) not in _KIND_NAMES.values():
            raise ValueError(f"no record has the kind {other!r}: write one of {', '.join(_KIND_NAMES.values())}")
        return str(self) == str(other)

    def __ne__(self, other: object) -> bool:
        return not self == other


RECORD_KINDS: Final = {topic: _Kind(name) for topic, name in _KIND_NAMES.items()}
HELD: Final = "held back"
HONEST: Final = Adversary()


class CheckedAdversary:
    """A designer's adversary, whose decisions are validated and compared with the honest ones."""

    def __init__(self, recipe: Recipe, voters: int, taken: frozenset[int]) -> None:
        """Load a run's behaviour file. `taken` are the scenario's own liars. Raise UnknownScenarioError."""
        self._file = file = recipe.behaviour
        first, *others = load_behaviours(file, recipe.behaviour_source, Adversary)
        if others:
            raise UnknownScenarioError(
                f"{file} defines several adversaries, but a run has one: start the others' names with an underscore"
            )
        self.name = first.__name__
        with blaming(file):
            self._inner = first()
        able = [node for node in range(voters) if node not in taken]
        size, most = self._inner.nodes, min(len(able), recipe.nodes - len(taken) - 1)
        if type(size) is not int or not 1 <= size <= most:
            raise UnknownScenarioError(
                f"{file}: {self.name}.nodes is {size!r}: it must be at least 1, and this run has voters for {most}"
            )
        self.nodes = frozenset(able[-size:])
        self.deviations = 0
        """The number of decisions that an honest node would not have made."""
        self.mistake: UnknownScenarioError | None = None
        """The error in the file that has ended the run."""

    def agrees(self, method: str, *facts: object) -> bool:
        """Return the answer to a question of yes or no."""
        answer: bool = self._decide(method, facts, lambda value: isinstance(value, bool), "True or False")
        return answer

    def delay(self, record: Record, peer: int, view: View) -> int | None:
        """Return the delay of a record for a peer."""

        def is_valid(value: object) -> bool:
            return value is None or (type(value) is int and value >= 0)

        delay_ms: int | None = self._decide("delay", (record, peer, view), is_valid, "None or whole milliseconds")
        return delay_ms

    def _decide(self, method: str, facts: Sequence[object], is_valid: Callable[[object], bool], valid: str) -> Any:
        try:
            with blaming(self._file):
                decision = getattr(self._inner, method)(*facts)
        except UnknownScenarioError as error:
            self.mistake = error
            raise
        if not is_valid(decision):
            self.mistake = UnknownScenarioError(
                f"{self._file}: {self.name}.{method} must return {valid}, not {decision!r}"
            )
            raise self.mistake
        self.deviations += decision != getattr(HONEST, method)(*facts)
        return decision


class AdversaryNode(ConsensusOnlyNode):
    """A node whose traffic passes through an adversary. A restart loses the records that it holds back."""

    def __init__(self, adversary: CheckedAdversary, *settings: Any) -> None:
        super().__init__(*settings)
        self._adversary = adversary
        self._numbers = {node: number for number, node in enumerate(self.society.ids)}
        self._now = Millis(0)
        self._held: dict[machine.TimerKey, machine.Send] = {}
        self._serials = count()

    def start(self, now: Millis) -> Sequence[machine.Action]:
        """Start the consensus."""
        self._now = now
        return super().start(now)

    def handle(self, now: Millis, event: machine.Event) -> Sequence[machine.Action]:
        """Handle an event unless the adversary ignores it, and send a record whose delay has passed."""
        self._now = now
        agrees = self._adversary.agrees
        match event:
            case machine.TimerFired(key) if key in self._held:
                return [self._held.pop(key)]
            case machine.Received(peer, machine.Channel.BLOCKS as channel, _, exchange):
                if not agrees("syncs", self._numbers[peer], self._view()):
                    if exchange < 0:
                        return [machine.Send(peer, channel, pack(BlockAnswer(())), exchange)]
                    event = machine.Failed(peer, channel, exchange)
            case machine.Received(peer, machine.Channel.GOSSIP, frame, _) if frame:
                record = Record(RECORD_KINDS[TOPICS[frame[0]]], frame[1:])
                if not agrees("accepts", record, self._numbers[peer], self._view()):
                    return []
            case _:
                pass
        return super().handle(now, event)

    def to_actions(self, out: Iterable[Out]) -> list[machine.Action]:
        """Convert consensus output to actions, sending each announcement as the adversary decides."""
        done: list[machine.Action] = []
        for action in out:
            done += self._announce(action) if isinstance(action, Announce) else super().to_actions([action])
        return done

    def _announce(self, announcement: Announce) -> list[machine.Action]:
        topic = Topic(announcement.topic)
        view = self._view()
        records = [Record(RECORD_KINDS[topic], announcement.data)]
        twin = conflicting_record(self, announcement)
        if twin is not None and self._adversary.agrees("equivocates", records[0], view):
            records.append(Record(RECORD_KINDS[topic], twin, is_twin=True))
        self.society.on_announce(self.me, announcement)
        tag = bytes((TOPICS.index(topic),))
        return [
            self._send(peer, tag + record.data, delay_ms)
            for record in records
            for peer in self.peers
            if (delay_ms := self._adversary.delay(record, self._numbers[peer], view)) is not None
        ]

    def _send(self, peer: NodeId, frame: bytes, delay_ms: int) -> machine.Action:
        send = machine.Send(peer, machine.Channel.GOSSIP, frame)
        if not delay_ms:
            return send
        key = (HELD, next(self._serials))
        self._held[key] = send
        return machine.SetTimer(key, Millis(self._now + delay_ms))

    def _view(self) -> View:
        participant = self.participant
        params = participant.params
        state = participant.next()[0]
        slot = participant.slot_at(self._now)
        at = state.checkpoint
        votes_at = participant.start_of(vote_slot(params, at.seed, at.epoch, self.me)) + params.vote_ms
        until_vote_ms = votes_at - self._now if self.me in at.vote_keys and votes_at > self._now else None
        return View(
            self._numbers[self.me], self._adversary.nodes, slot, slot // params.hour_slots, until_vote_ms, state
        )

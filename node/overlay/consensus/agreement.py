"""The adapter between the consensus state machine (the participant) and the peer protocol, including block sync.

    gossip topics blocks · votes · beacons · admissions ──→ the participant              Spread ──→ Announce
    Channel.BLOCKS: request ↔ response                                              FetchBlocks ──→ Send
    timers ("agreement", …)                                                                Wake ──→ SetTimer

If the execution layer is a separate process, the host handles its requests: `Noted(ExecutePayload)` is answered by the
command `PayloadJudged`, and `Noted(BuildPayload)` by `PayloadBuilt`. In simulations a stub answers immediately.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, NamedTuple, Protocol, TypeAlias

from blake3 import blake3

from consensus.blocks.actions import (
    BeginsLater,
    BuildPayload,
    ConsensusAction,
    ExecutePayload,
    FetchBlocks,
    Keep,
    Notify,
    SendToSigner,
    Spread,
    Topic,
    Wake,
)
from consensus.blocks.block import Block
from consensus.blocks.payload import PayloadAttributes
from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis, NodeId
from consensus.machine.participant import ConsensusParticipant
from consensus.members.admission import PoolRegistration
from consensus.members.report import SignedReport
from consensus.reasons import Acceptance
from node.overlay.feeds.logs import Announce, Out
from node.overlay.machine import Channel, Noted, Persist, Rejected, Send, SetTimer, TimerKey

TOPICS: Final = {topic.value: topic for topic in Topic}
FRAME_BYTES_MAX: Final = (1 << 20) + 4_096
ASKED_MAX: Final = 256
READ_AT_START: Final = frozenset({"blocks", "branches", "journal"})
READ_LATER: Final = frozenset({"blocks", "chain", "credits", "handovers", "heights", "pool", "proof", "snapshot"})
"""The participant's tables: those loaded completely at startup, and those read on demand."""


class Execution(Protocol):
    """The interface that the consensus needs from the execution layer."""

    def build(self, terms: PayloadAttributes) -> tuple[Digest, bytes]:
        """Build a block payload with the attributes that the consensus prescribes; return its hash and bytes."""

    def is_valid(self, block: Block, terms: PayloadAttributes) -> bool:
        """Return whether a block's payload has the attributes that the consensus prescribes (`terms`)."""


class StubExecution:
    """A stub execution layer. Payloads are empty or opaque, and are identified by their BLAKE3 hash."""

    def build(self, terms: PayloadAttributes) -> tuple[Digest, bytes]:
        """Build an empty payload."""
        del terms
        return Digest(blake3(b"").digest()), b""

    def is_valid(self, block: Block, terms: PayloadAttributes) -> bool:
        """Return whether the payload matches the hash in the header."""
        del terms
        return block.header.payload == blake3(block.body.payload).digest()


class PayloadJudged(NamedTuple):
    """Notice from the host: whether a payload that the consensus asked to execute was valid and has been stored."""

    call: int
    valid: bool | None
    """None if a local fault prevented the check."""


class PayloadBuilt(NamedTuple):
    """Notice from the host: the block payload that the consensus asked it to build."""

    call: int
    name: Digest
    payload: bytes


class MempoolChanged(NamedTuple):
    """Notice from the host: the mempool has become empty or non-empty."""

    is_empty: bool


class ProofFound(NamedTuple):
    """Notice from the host: the proof-of-work nonce that the consensus needs to register this node."""

    call: int
    nonce: bytes


class TwinSeen(NamedTuple):
    """Notice from the host: another process is running with this node's keys."""


class Endorsed(NamedTuple):
    """Notice from the host: the actions for a request of the operator, such as broadcasting an endorsement."""

    actions: tuple[ConsensusAction, ...]


class SetPool(NamedTuple):
    """Command: accept a pool's terms, or leave the pool if `terms` is None."""

    terms: PoolRegistration | None


Order: TypeAlias = Endorsed | PayloadJudged | PayloadBuilt | MempoolChanged | ProofFound | TwinSeen


class Agreement:
    """Connects one node's consensus state machine (the participant) to the rest of the peer protocol."""

    def __init__(
        self,
        participant: ConsensusParticipant,
        execution: Execution | None,
        next_exchange: Callable[[], int],
    ) -> None:
        self.participant = participant
        self._execution = execution
        self._next_exchange = next_exchange
        self._asked: dict[int, NodeId] = {}
        self._up: dict[NodeId, None] = {}
        self._begin_later: set[NodeId] = set()
        """Connected peers that have pruned the blocks this node needs."""
        self._refetching: dict[int, NodeId] = {}
        """The open request for a damaged block, if any."""
        self._refetch_slot = 0
        self._refetches = 0

    def start(self, now: Millis) -> list[Out]:
        """Return the initial actions. Call this once, before anything else."""
        return self._translate(now, self.participant.start(now))

    def on_heard(self, now: Millis, topic: str, peer: NodeId, data: bytes) -> tuple[Acceptance, list[Out]]:
        """Validate a gossip message on one of TOPICS from the author `peer`. Return the verdict and any actions."""
        acceptance, doing = self.participant.on_record(now, TOPICS[topic], data, peer)
        if acceptance is Acceptance.REJECT:
            return acceptance, []  # gossip reports the rejection once, against the sender
        return acceptance, self._translate(now, doing)

    def on_timer(self, now: Millis, key: TimerKey) -> list[Out]:
        """Handle one of this component's timers."""
        rest: Any = key[1:]
        return self._translate(now, self.participant.wake(now, rest)) + self._refetch(now)

    def _refetch(self, now: Millis) -> list[Out]:
        """Ask the peers in turn for a damaged block. After a request that did not help, wait for an epoch."""
        participant = self.participant
        slot = participant.slot_at(now)
        if self._refetching or slot < self._refetch_slot or not self._up:
            return []
        if (question := participant.stored_blocks.request(participant.finalised.past)) is None:
            return []
        self._refetch_slot = slot + participant.params.hour_slots
        self._refetches += 1
        peer = sorted(self._up)[self._refetches // len(participant.stored_blocks.damaged) % len(self._up)]
        exchange = self._next_exchange()
        self._refetching[exchange] = peer
        return [Send(peer, Channel.BLOCKS, question, exchange)]

    def _on_refetched(self, now: Millis, peer: NodeId, frame: bytes) -> list[Out]:
        self._refetching.clear()
        try:
            rows = [*self.participant.stored_blocks.replace(frame)]
        except MalformedError as error:
            return [Noted(Rejected(peer, str(error)))]
        if rows:
            self._refetch_slot = self.participant.slot_at(now) + 1
        return self._translate(now, rows)

    def on_peer_up(self, now: Millis, peer: NodeId) -> list[Out]:
        """Handle a new connection. The peer may have blocks that we are missing."""
        self._up[peer] = None
        return self._translate(now, self.participant.peer_up(peer))

    def on_peer_lost(self, peer: NodeId) -> list[Out]:
        """Forget a disconnected peer and our open requests to it."""
        self._up.pop(peer, None)
        self._begin_later.discard(peer)
        if peer in self._refetching.values():
            self._refetching.clear()
        self._asked = {exchange: node for exchange, node in self._asked.items() if node != peer}
        return []

    def on_failed(self, exchange: int) -> list[Out]:
        """Forget a failed request."""
        self._asked.pop(exchange, None)
        self._refetching.pop(exchange, None)
        return []

    def on_frame(self, now: Millis, peer: NodeId, frame: bytes, exchange: int) -> list[Out]:
        """Handle a request for blocks, or a response to ours."""
        if exchange < 0:
            try:
                return [Send(peer, Channel.BLOCKS, self.participant.serve_blocks(frame), exchange)]
            except MalformedError as error:
                return [Noted(Rejected(peer, str(error)))]
        if self._refetching.get(exchange) == peer:
            return self._on_refetched(now, peer, frame)
        if self._asked.get(exchange) != peer:
            return [Noted(Rejected(peer, "unsolicited blocks"))]
        del self._asked[exchange]
        acceptance, doing = self.participant.on_sync_response(now, peer, frame)
        out = self._translate(now, doing)
        if acceptance is Acceptance.REJECT:
            out.append(Noted(Rejected(peer, "the response contains an invalid block")))
        return out

    def on_pool_frame(self, now: Millis, peer: NodeId, frame: bytes, exchange: int) -> list[Out]:
        """Handle a message from a signer of this node's pool."""
        if exchange:
            return [Noted(Rejected(peer, "a pool message in an exchange"))]
        try:
            return self._translate(now, self.participant.on_pool_message(now, peer, frame))
        except MalformedError as error:
            return [Noted(Rejected(peer, str(error)))]

    def set_pool(self, now: Millis, order: SetPool) -> list[Out]:
        """Join or leave a pool."""
        participant = self.participant
        era = participant.slot_at(now) // (participant.params.hour_slots * participant.params.era_hours)
        signer = participant.pool_signer
        return [] if signer is None else self._translate(now, signer.set_terms(order.terms, era))

    def on_command(self, now: Millis, order: Order) -> list[Out]:
        """Handle a response or notification from the host."""
        match order:
            case PayloadJudged(call, valid):
                return self._translate(now, self.participant.on_payload_executed(now, call, valid=valid))
            case PayloadBuilt(call, name, payload):
                return self._translate(now, self.participant.on_payload_built(now, call, name, payload))
            case MempoolChanged(is_empty):
                self.participant.mempool_changed(is_empty=is_empty)
            case ProofFound(call, nonce):
                return self._translate(now, self.participant.on_work_proven(call, nonce))
            case Endorsed(actions):
                return self._translate(now, actions)
            case TwinSeen():
                if self.participant.signatory is not None:
                    self.participant.signatory.stop()
        return []

    def submit(self, now: Millis, signed: SignedReport) -> list[Out]:
        """Broadcast this node's signed report of its work in an epoch."""
        return self._translate(now, self.participant.submit(signed))

    def _translate(self, now: Millis, doing: Iterable[ConsensusAction]) -> list[Out]:
        """Carry out the consensus state machine's actions, or translate them to peer protocol actions, in order."""
        out: list[Out] = []
        waiting = [*doing][::-1]
        while waiting:
            one = waiting.pop()
            match one:
                case ExecutePayload(call, block, terms) if self._execution is not None:
                    valid = self._execution.is_valid(block, terms)
                    waiting += reversed(self.participant.on_payload_executed(now, call, valid=valid))
                case BuildPayload(call, terms) if self._execution is not None:
                    waiting += reversed(self.participant.on_payload_built(now, call, *self._execution.build(terms)))
                case Spread(topic, data):
                    out.append(Announce(topic.value, data))
                case Wake(key, at):
                    out.append(SetTimer(("agreement", *key), at))
                case Keep(table, key, value):
                    out.append(Persist(table, key, value))
                case FetchBlocks(peer, question):
                    out += self._ask(peer, question)
                case SendToSigner(peer, data):
                    out.append(Send(peer, Channel.POOL, data))
                case Notify(BeginsLater() as fact):
                    out += self._try_other_peer(fact)
                case Notify(fact):
                    out.append(Noted(fact))
                case _:  # the host handles Prove, and payloads if there is no execution layer here
                    out.append(Noted(one))
        return out

    def _try_other_peer(self, fact: BeginsLater) -> list[Out]:
        """Request blocks from a peer that may keep older ones. If there is none, notify the host, once per peer."""
        is_known = fact.peer in self._begin_later
        self._begin_later.add(fact.peer)
        other = next((peer for peer in self._up if peer not in self._begin_later), None)
        if other is not None:
            return self._ask(other, self.participant.block_locator())
        return [] if is_known else [Noted(fact)]

    def _ask(self, peer: NodeId, question: bytes) -> list[Out]:
        """Request blocks from a peer, with at most one open request per peer.

        If that peer is not connected and no request is open, the least recently used peer is tried instead. A peer
        therefore cannot hold us back by not responding.
        """
        asked = peer if peer in self._up else next(iter({} if self._asked else self._up), None)
        if asked is None or asked in self._asked.values() or len(self._asked) >= ASKED_MAX:
            return []
        self._up[asked] = self._up.pop(asked)
        exchange = self._next_exchange()
        self._asked[exchange] = asked
        return [Send(asked, Channel.BLOCKS, question, exchange)]


def participant_rows(rows: Mapping[tuple[str, tuple[int | str | bytes, ...]], bytes]) -> dict[Any, bytes]:
    """Return those of a node's stored rows that belong to the consensus state machine."""
    return {key: value for key, value in rows.items() if key[0] in READ_AT_START}

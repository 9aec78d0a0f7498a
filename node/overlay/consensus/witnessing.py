"""Witnessing: in each epoch, selected nodes check a node and sign what they saw, and it reports their statements.

    epoch starts ── the seed selects every node's witnesses ── each witness checks three times, at random moments:
      1  the claim for this epoch, which was fixed and attested in the previous one; then segments of some replicas
      2  the root of the next claim      3  the same root again; then the statement is sent, answered or not
    next epoch starts ── our own witnesses' statements ──→ HourReport ──→ all nodes

Each unanswered check counts as a third of the epoch offline. Storage that cannot be proven earns nothing but is not
penalised. A node answers only its own witnesses, and only as often as the protocol requires. Whether the seed assigned
a replica to its storage node is not checked here.

Source: docs/internals/protocol.md §4.
"""

from bisect import bisect_right
from collections.abc import Callable
from itertools import accumulate
from typing import TYPE_CHECKING, Final, NamedTuple

from consensus.blocks.checkpoint import Checkpoint
from consensus.blocks.state import checkpoint_at_epoch
from consensus.encoding import MalformedError
from consensus.ids import MB, Digest, Millis, NodeId
from consensus.members.report import (
    MB_MAX,
    SignedReport,
    assemble,
    decode_work,
    report_signable,
    sign_statement,
    statement_signable,
    witnesses,
)
from consensus.members.statements import statements_needed
from consensus.members.tally import Work
from consensus.params import PER_MILLE, RULES_4
from consensus.replicas import deposits
from consensus.signing import KeyPair
from node.overlay.consensus.agreement import Agreement
from node.overlay.consensus.claims import Claims, Rows
from node.overlay.consensus.denials import DenialWatch
from node.overlay.consensus.witness_frames import (
    SAMPLED,
    SEGMENTS,
    Claim,
    ClaimAsked,
    Next,
    NextAsked,
    SampleAsked,
    ShownReplica,
    ShownSegment,
    Stated,
    Taken,
    WitnessSample,
    claim_root,
    read_witness,
    write_witness,
)
from node.overlay.feeds.logs import Out
from node.overlay.machine import Channel, Noted, Rejected, Send, SetTimer, TimerKey
from node.overlay.replica_protocol.host_messages import ReadSegments, SegmentsRead, Want
from node.overlay.replica_protocol.limits import Shedding
from node.overlay.replicas.inventory import Inventory, ReplicaEvidence

if TYPE_CHECKING:
    from random import Random

CHECKS: Final = 3
WHEN: Final = ((50, 350), (450, 600), (700, 850))
"""The window for each check, in thousandths of the epoch."""

LAST: Final = CHECKS - 1
LATER: Final = CHECKS
"""The turn number of a follow-up request, which is not itself a check."""

TARGETS_MAX: Final = 64
"""The maximum number of nodes witnessed per epoch. The average is nine."""

SERVED_MAX: Final = CHECKS
"""The requests of each kind that are answered per witness and epoch."""

READS_MAX: Final = 32
"""The limit for pending sample reads: three for each of nine witnesses, plus a few from another branch."""

ANSWERS: Final = {ClaimAsked: Claim, SampleAsked: WitnessSample, NextAsked: Next, Stated: Taken}
BEGUN_PER_MILLE: Final = 20
"""When a node determines its targets, in thousandths of the epoch. The previous epoch's last block is there by then."""

REPORTED_PER_MILLE: Final = 40
"""When a node reports on the previous epoch, in thousandths of the epoch."""

JUDGED_PER_MILLE: Final = 900
"""When a node judges its witnesses of the previous epoch. Their own reports are in blocks by then."""


class WitnessObservation(NamedTuple):
    """A witness's observations of one node in an epoch."""

    position: int
    answered: int = 0
    storage: int = 0
    shown: int = 0
    """The segment bytes received."""
    claim: Claim | None = None
    following: Digest | None = None
    """The root of the next claim, as first reported."""


class WitnessRequest(NamedTuple):
    """An open request to a node that we are witnessing: the node, epoch, check number and content."""

    node: NodeId
    epoch: int
    turn: int
    question: ClaimAsked | SampleAsked | NextAsked | Stated


class ReportMade(NamedTuple):
    """Event: this node has submitted its work report for an epoch."""

    epoch: int
    statements: int
    witnesses: int


class Witnessed(NamedTuple):
    """Event: as a witness, this node has signed a statement about another node's work."""

    node: NodeId
    epoch: int
    work: Work


class WitnessProtocol:
    """One node's two roles in witnessing: checking others, and being checked."""

    def __init__(
        self,
        me: NodeId,
        rng: "Random",
        agreement: Agreement,
        inventory: Inventory,
        next_exchange: Callable[[], int],
        rows: Rows,
        shedding: Callable[[], Shedding] = lambda: Shedding.NONE,
    ) -> None:
        """Create the component from the stored `rows` of the claims and statements tables."""
        self.me = me
        self._rng = rng
        self._shedding = shedding
        self._agreement = agreement
        self._participant = agreement.participant
        self._next_exchange = next_exchange
        self.claims = Claims(self._participant.spec.network, inventory, rows)
        self._epoch = -1
        self._targets: dict[NodeId, WitnessObservation] = {}
        self._asked: dict[int, WitnessRequest] = {}
        """Open requests by exchange. A response after the end of its epoch is ignored without penalty."""
        self._served: dict[tuple[NodeId, int, type], int] = {}
        """Request counts by witness, epoch and kind."""
        self._reading: dict[int, tuple[NodeId, int, list[ReplicaEvidence]]] = {}
        self._ref = 0
        self.denials = DenialWatch()
        self._stated: dict[NodeId, Work | None] = {}
        """What each of our witnesses stated about the previous epoch, until it is judged."""
        self._claimed_mb = 0
        """The storage that we claimed for the previous epoch."""

    # ------------------------------------------------------------------ time

    def start(self, now: Millis) -> list[Out]:
        """Schedule the next epoch and any outstanding report. Call this once, before anything else."""
        epoch = self._epoch = self._epoch_at(now)
        soon = Millis(now + self._part(REPORTED_PER_MILLE))  # the chain has caught up by then
        report = [SetTimer(("witness", "report"), soon)] if self.claims.get_statements(epoch - 1) else []
        return [self._at(epoch + 1, BEGUN_PER_MILLE, "hour"), *report, *self.claims.forget(epoch)]

    def _epoch_at(self, now: Millis) -> int:
        return self._participant.slot_at(now) // self._participant.params.hour_slots

    def _at(self, epoch: int, per_mille: int, *name: str | int | bytes) -> SetTimer:
        """Return a timer at `per_mille` thousandths into an epoch."""
        start = self._participant.start_of(epoch * self._participant.params.hour_slots)
        return SetTimer(("witness", *name), Millis(start + self._part(per_mille)))

    def _part(self, per_mille: int) -> int:
        """Convert thousandths of an epoch to ms."""
        return self._participant.params.hour_slots * self._participant.params.slot_ms * per_mille // PER_MILLE

    def on_timer(self, now: Millis, key: TimerKey) -> list[Out]:
        """Handle one of this component's timers."""
        match key:
            case (_, "hour"):
                return self._begin(now)
            case (_, "report"):
                return self._report(now)
            case (_, "judge", int(epoch)):
                self._judge_witnesses(epoch)
                return []
            case (_, "look", int(turn), bytes(node)):
                return self._check(turn, NodeId(node))
            case _:
                return []

    def _begin(self, now: Millis) -> list[Out]:
        """Start an epoch, deriving the nodes to witness from its seed."""
        epoch = self._epoch = self._epoch_at(now)
        out: list[Out] = [self._at(epoch + 1, BEGUN_PER_MILLE, "hour"), self._at(epoch, REPORTED_PER_MILLE, "report")]
        self._targets.clear()
        self._reading.clear()
        self._asked = {exchange: request for exchange, request in self._asked.items() if request.epoch >= epoch - 1}
        claim = self.claims.of(epoch - 1)
        self._claimed_mb = 0 if claim is None else sum(claim.sizes) // MB
        out += self.claims.forget(epoch)
        self._served = {key: count for key, count in self._served.items() if key[1] >= epoch}
        at = self._checkpoint(epoch)
        if at is None or self.me not in at.registry.members:
            return out
        network = self._participant.spec.network
        for node in at.registry.order:
            drawn = witnesses(network, at.seed, epoch, node, at.registry.entities, at.registry.order)
            if self.me in drawn and len(self._targets) < TARGETS_MAX:
                self._targets[node] = WitnessObservation(drawn.index(self.me))
                out += [self._at(epoch, self._rng.randint(*WHEN[turn]), "look", turn, node) for turn in range(CHECKS)]
        return out

    def _checkpoint(self, epoch: int) -> Checkpoint | None:
        """Return the current branch's checkpoint at the start of an epoch, or None if it is unknown."""
        return checkpoint_at_epoch(self._participant.next()[0], epoch)

    # ------------------------------------------------------------------ as a witness

    def _check(self, turn: int, node: NodeId) -> list[Out]:
        if node not in self._targets:
            return []
        out = self._ask(node, turn, ClaimAsked(self._epoch) if turn == 0 else NextAsked(self._epoch))
        if turn == 1 and self._targets[node].claim is None and self._credits_part_time():
            out += self._ask(node, LATER, ClaimAsked(self._epoch))  # it may have been switched on since the first check
        return out

    def _credits_part_time(self) -> bool:
        """Return whether this epoch's rules let a node earn from the epoch in which it is switched on."""
        at = self._checkpoint(self._epoch)
        return at is not None and at.rules >= RULES_4

    def _ask(self, node: NodeId, turn: int, question: ClaimAsked | SampleAsked | NextAsked | Stated) -> list[Out]:
        exchange = self._next_exchange()
        self._asked[exchange] = WitnessRequest(node, self._epoch, turn, question)
        return [Send(node, Channel.WITNESS, write_witness(question), exchange)]

    def on_failed(self, exchange: int) -> list[Out]:
        """Handle a failed request, which counts as the target being offline."""
        asked = self._asked.pop(exchange, None)
        if asked is None or asked.turn != LAST or asked.epoch != self._epoch or asked.node not in self._targets:
            return []
        return self._issue_statement(asked.node)

    def on_frame(self, now: Millis, peer: NodeId, frame: bytes, exchange: int) -> list[Out]:
        """Handle a witness's request, or a response to ours."""
        try:
            record = read_witness(frame)
        except MalformedError as error:
            return [Noted(Rejected(peer, str(error)))]
        if exchange < 0:
            return self._on_request(now, peer, record, exchange)
        asked = self._asked.get(exchange)
        if asked is None or asked.node != peer or type(record) is not ANSWERS[type(asked.question)]:
            return [Noted(Rejected(peer, "an unsolicited witness response"))]
        del self._asked[exchange]
        if asked.epoch != self._epoch or peer not in self._targets:
            return []
        match asked.question, record:
            case _, Claim():
                return self._on_claim(peer, asked.turn, record)
            case SampleAsked(_, names), WitnessSample():
                return self._on_sample(peer, names, record)
            case _, Next(root):
                return self._on_next_root(peer, asked.turn, root)
            case _:
                return []

    def _on_claim(self, peer: NodeId, turn: int, claim: Claim) -> list[Out]:
        """Record the replicas that a node claims, and request samples if last epoch's witnesses attested that list.

        Under rules 4 a node that was off then may claim any list. That pays no cheat: one that keeps a fraction f of
        each replica has both challenged segments of only f² of them.
        """
        seen = self._targets[peer]
        self._targets[peer] = seen._replace(answered=seen.answered + (turn != LATER), claim=claim)
        before = self._participant.pools.reports.get((self._epoch - 1, peer))
        root = claim_root(claim, self._participant.spec.network)
        is_attested = self._credits_part_time() if before is None else before.report.next == root
        if not sum(claim.sizes) or not is_attested:
            return []
        return self._ask(peer, LATER, SampleAsked(self._epoch, self._choose_sample(claim)))

    def _choose_sample(self, claim: Claim) -> tuple[Digest, ...]:
        """Sample a claim's replicas at random, weighted by size."""
        entries = claim.entries
        upto = [*accumulate(claim.sizes)]
        indexes = (bisect_right(upto, self._rng.randrange(upto[-1])) for _ in range(SAMPLED))
        return tuple(sorted({entries[at]: None for at in indexes}))

    def _on_sample(self, peer: NodeId, names: tuple[Digest, ...], sample: WitnessSample) -> list[Out]:
        """Verify a sample. The claim counts only if every requested replica is proven."""
        seen = self._targets[peer]
        shown_here = sample.shown
        if seen.claim is None or len(shown_here) != len(names):
            return []
        sizes = dict(zip(seen.claim.entries, seen.claim.sizes, strict=True))
        if not all(
            self._is_there(peer, name, sizes[name], segment) for name, segment in zip(names, shown_here, strict=True)
        ):
            return []
        bytes_shown = sum(len(segment.data) for shown in shown_here for segment in shown.segments)
        storage = min(MB_MAX, sum(seen.claim.sizes) // MB)
        self._targets[peer] = seen._replace(storage=storage, shown=bytes_shown)
        return []

    def _is_there(self, peer: NodeId, root: Digest, size: int, shown: ShownReplica) -> bool:
        """Return whether a claimed replica is proven to be stored, for an owner other than the storage node itself."""
        spec = self._participant.spec
        at = self._checkpoint(self._epoch)
        verify = self._participant.rules.verify
        try:
            receipt = deposits.read_receipt(shown.receipt, spec.network)
            deposit = deposits.read_deposit(shown.deposit, spec.network)
        except MalformedError:
            return False
        wanted = self._segments_of(self._epoch, root, size)
        if at is None or not wanted or tuple(segment.number for segment in shown.segments) != wanted:
            return False
        longest = 2 * spec.params.era_hours * spec.params.hour_slots
        entities = at.registry.entities
        return (
            (receipt.root, receipt.size, receipt.holder) == (root, size, peer)
            and deposits.discrepancy(receipt, deposit, self._epoch * spec.params.hour_slots, longest) is None
            and entities.get(deposit.owner) != entities.get(peer, peer)
            and all(
                deposits.verify_segment(root, size, deposits.Segment(*_parts(segment))) for segment in shown.segments
            )
            and verify(peer, shown.signature, deposits.signable(receipt))
            and verify(deposit.owner, shown.deposit_signature, deposits.signable(deposit))
        )

    def _segments_of(self, epoch: int, root: Digest, size: int) -> tuple[int, ...]:
        """Return which segments of a replica must be proven in an epoch, or () if its random seed is unknown."""
        at = self._checkpoint(epoch)
        if at is None:
            return ()
        drawn = deposits.challenge(self._participant.spec.network, at.seed, root, epoch, size)
        step = -(-len(drawn) // SEGMENTS)
        return drawn[(at.seed[0] + root[0]) % step :: step]

    def _on_next_root(self, peer: NodeId, turn: int, root: Digest) -> list[Out]:
        """Record the digest of a node's next storage claim. A node giving two different digests gets no statement."""
        seen = self._targets[peer]
        if seen.following not in {None, root}:
            del self._targets[peer]
            return []
        self._targets[peer] = seen._replace(answered=seen.answered + 1, following=root)
        return self._issue_statement(peer) if turn == LAST else []

    def _issue_statement(self, peer: NodeId) -> list[Out]:
        """Sign our witness statement after the last check, if the node has committed to its next storage claim."""
        seen = self._targets.pop(peer)
        key = self._key_of(self._epoch)
        if seen.following is None or key is None:
            return []
        work = Work(seen.storage, seen.shown // MB, PER_MILLE * seen.answered // CHECKS)
        statement = sign_statement(key, self._participant.spec.network, peer, self._epoch, seen.following, work)
        fact = Noted(Witnessed(peer, self._epoch, work))
        return [fact, *self._ask(peer, LATER, Stated(self._epoch, seen.position, statement))]

    # ------------------------------------------------------------------ as a witnessed node

    def _on_request(self, now: Millis, peer: NodeId, record: object, exchange: int) -> list[Out]:
        """Answer a request if it comes from one of this epoch's witnesses."""
        epoch = self._epoch_at(now)
        at = self._checkpoint(epoch)
        if not isinstance(record, ClaimAsked | SampleAsked | NextAsked | Stated) or record.hour != epoch or at is None:
            return [Noted(Rejected(peer, "a witness request that is not valid in this epoch"))]
        drawn = self._witnesses(at)
        if peer not in drawn:
            return [Noted(Rejected(peer, "a request from a node that is not our witness"))]
        asked = peer, epoch, type(record)
        if self._served.get(asked, 0) >= SERVED_MAX:
            return [Noted(Rejected(peer, "too many requests from a witness"))]
        self._served[asked] = self._served.get(asked, 0) + 1
        match record:
            case ClaimAsked():
                return self._answer(peer, epoch, exchange, self.claims.of)
            case NextAsked():
                return self._answer(peer, epoch + 1, exchange, lambda following: Next(self.claims.root(following)))
            case SampleAsked(_, names):
                return self._show(peer, epoch, names, exchange)
            case Stated(_, index, statement):
                if drawn[index : index + 1] != (peer,):
                    return [Noted(Rejected(peer, "a statement with the wrong witness index"))]
                return self._take(peer, at, index, statement, exchange)

    def _witnesses(self, at: Checkpoint) -> tuple[NodeId, ...]:
        """Return our witnesses for an epoch, or () if this node is not registered."""
        if self.me not in at.registry.members:
            return ()
        network = self._participant.spec.network
        registry = at.registry
        return witnesses(network, at.seed, at.epoch, self.me, registry.entities, registry.order)

    def _answer(self, peer: NodeId, epoch: int, exchange: int, build_response: Callable[[int], object]) -> list[Out]:
        """Respond to a witness about an epoch's storage claim, after recording the claim on disk."""
        kept = self.claims.fix(epoch)
        return [*kept, Send(peer, Channel.WITNESS, write_witness(build_response(epoch)), exchange)]

    def _show(self, peer: NodeId, epoch: int, names: tuple[Digest, ...], exchange: int) -> list[Out]:
        """Have the host read the replica segments that a witness asked for. If a replica is gone, do not respond."""
        if self._shedding() is Shedding.PROOFS:
            return []
        wanted = self.claims.find_replicas(epoch, names)
        if not wanted or len(wanted) != len(names) or len(self._reading) >= READS_MAX:
            return []
        self._ref -= 1
        self._reading[self._ref] = peer, exchange, wanted
        wants = tuple(
            Want(replica.chunk, replica.root, self._segments_of(epoch, replica.root, replica.size))
            for replica in wanted
        )
        return [Noted(ReadSegments(self._ref, wants))]

    def on_read(self, order: SegmentsRead) -> list[Out]:
        """Send a witness its sample once the host has read the replica segments from disk."""
        waiting = self._reading.pop(order.ref, None)
        if waiting is None or any(proven is None for proven in order.segments):
            return []
        peer, exchange, wanted = waiting
        parts = []
        for replica, read in zip(wanted, order.segments, strict=True):
            segments = tuple(ShownSegment(part.number, part.data, part.proof) for part in read or ())
            parts.append(
                ShownReplica(replica.receipt, replica.signature, replica.deposit, replica.deposit_signature, segments)
            )
        return [Send(peer, Channel.WITNESS, write_witness(WitnessSample(tuple(parts))), exchange)]

    def _take(self, peer: NodeId, at: Checkpoint, index: int, statement: bytes, exchange: int) -> list[Out]:
        """Store a statement about this node, provided that other nodes would accept a report containing it."""
        if self.claims.of(at.epoch + 1) is None or int.from_bytes(statement[6:8], "big") > PER_MILLE:
            return [Noted(Rejected(peer, "a statement with an impossible uptime or about an unrequested claim"))]
        network = self._participant.spec.network
        root = self.claims.root(at.epoch + 1)
        message = statement_signable(network, self.me, at.epoch, root, statement[:8])
        if not self._participant.rules.verify(at.registry.members[peer].era_key, statement[8:], message):
            return [Noted(Rejected(peer, "a statement with an invalid witness signature"))]
        return [
            *self.claims.take(at.epoch, index, statement),
            Send(peer, Channel.WITNESS, write_witness(Taken()), exchange),
        ]

    def _report(self, now: Millis) -> list[Out]:
        """Build and submit our report on the previous epoch from our witnesses' statements."""
        epoch = self._epoch - 1
        statements = dict(self.claims.get_statements(epoch))
        out: list[Out] = [*self.claims.delete_statements(epoch)]
        at = self._checkpoint(epoch)
        key = self._key_of(epoch)
        drawn = () if at is None else self._witnesses(at)
        if at is None or key is None or not drawn:
            return out
        out.append(Noted(ReportMade(epoch, len(statements), len(drawn))))
        works = {index: decode_work(statement) for index, statement in statements.items()}
        self._stated = {witness: works.get(index) for index, witness in enumerate(drawn)}
        out.append(self._at(self._epoch, JUDGED_PER_MILLE, "judge", epoch))
        if len(statements) < statements_needed(at.rules, len(drawn)) or self.claims.of(self._epoch) is None:
            return out
        report = assemble(self.me, epoch, self.claims.root(self._epoch), statements)
        signed = SignedReport(report, key.sign_as_is(report_signable(report, self._participant.spec.network)))
        return [*out, *self._agreement.submit(now, signed)]

    def _judge_witnesses(self, epoch: int) -> None:
        head = self._participant.head()
        proven = {node: report.work for (reported, node), report in head.happened.reports.items() if reported == epoch}
        self.denials.judge(self._stated, self._claimed_mb, proven)
        self.denials.retain(head.checkpoint.registry.members)
        self._stated = {}

    def _key_of(self, epoch: int) -> KeyPair | None:
        """Return the signing key that this node registered for the era of an epoch, or None."""
        own = self._participant.own
        at = self._checkpoint(epoch)
        if own is None or at is None or self.me not in at.registry.members:
            return None
        keys = own.keys_of(at.registry.members[self.me].era_key)
        return None if keys is None else keys.signing


def _parts(segment: ShownSegment) -> tuple[int, bytes, tuple[bytes, ...]]:
    return segment.number, segment.data, segment.proof

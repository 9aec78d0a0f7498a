"""A small in-memory network of consensus participants with instant delivery and a manually driven clock.

The network executes each participant's actions as a real host would: it stores rows, delivers broadcasts to every node
in the same partition, and treats a payload as valid if it matches the header's digest. It also asserts that in every
list of actions the journal rows come before any broadcast.
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import cache, partial
from typing import Any, Final

from blake3 import blake3

from consensus import vrf
from consensus.blocks.actions import (
    BuildPayload,
    ConsensusAction,
    ExecutePayload,
    FetchBlocks,
    Keep,
    Notify,
    Prove,
    Spread,
    Topic,
    Wake,
)
from consensus.blocks.block import Block
from consensus.blocks.finality import SignedVote, read_vote
from consensus.blocks.inclusion import Rules
from consensus.blocks.state import State, checkpoint_at_epoch
from consensus.ids import Digest, Millis, NodeId
from consensus.machine.participant import ConsensusParticipant
from consensus.machine.signatory import LocalKeys
from consensus.members.report import SignedReport, assemble, report_signable, sign_statement, witnesses
from consensus.members.tally import Work
from consensus.params import DEVNET, Params
from consensus.signing import EraKeys, KeyPair, verify_as_is
from tests.consensus.worlds import FULL, NETWORK, ChainBuilder, key

BEGAN: Final = Millis(1_000_000)
LASTING: Final = replace(DEVNET, era_hours=100, month_hours=100)
"""Devnet parameters whose first era outlasts any test."""
SLOT: Final = DEVNET.slot_ms
EMPTY: Final = blake3(b"").digest()

Rows = dict[Any, bytes]
_PROVEN: dict[Any, Any] = {}
_CHECKED: dict[Any, bool] = {}
_prove: Final = cache(vrf.prove)


def verify(public: bytes, signature: bytes, message: bytes) -> bool:
    """Verify a signature with libsodium, caching the result."""
    asked = public, signature, message
    if asked not in _CHECKED:
        _CHECKED[asked] = verify_as_is(*asked)
    return _CHECKED[asked]


def verify_proof(public: bytes, alpha: bytes, proof: bytes) -> bytes | None:
    """Verify a VRF proof and return its output, caching the result."""
    asked = public, alpha, proof
    if asked not in _PROVEN:
        _PROVEN[asked] = vrf.verify(*asked)
    output: bytes | None = _PROVEN[asked]
    return output


class ClusterNode:
    """A simulated node: its participant, stored rows, timers and emitted events."""

    def __init__(self, cluster: "Cluster", number: int, rows: Rows) -> None:
        self.number, self.node, self.rows = number, cluster.builder.nodes[number], rows
        read = {key: row for key, row in rows.items() if key[0] in {"journal", "branches"}}
        self.participant = ConsensusParticipant(
            cluster.rules, cluster.builder.genesis, BEGAN, cluster.own(number), read, self.stored
        )
        self.timers: dict[tuple[str | int, ...], Millis] = {}
        self.events: list[Any] = []
        self.sent: list[Spread] = []
        self.proving: list[Prove] = []

    def told(self, kind: type) -> list[Any]:
        """Return the node's events of the given type."""
        return [fact for fact in self.events if isinstance(fact, kind)]

    def spread(self, topic: Topic) -> list[bytes]:
        """Return the records that the node broadcast on a topic."""
        return [one.data for one in self.sent if one.topic is topic]

    def stored(self, table: str, key: bytes) -> bytes | None:
        """Return a stored row, or None."""
        return self.rows.get((table, (key,)))

    def votes(self) -> list[SignedVote]:
        """Return the votes that the node broadcast."""
        return [read_vote(data) for data in self.spread(Topic.VOTES)]


class Cluster:
    """A network of founders, initially all running and connected. With `work`, each submits a report every epoch."""

    def __init__(
        self,
        founders: int,
        params: Params = LASTING,
        work: Work | None = None,
        difficulty: int = 1,
        *,
        rules_2_era: int | None = None,
        rules_3_era: int | None = None,
        rules_4_era: int | None = None,
        guests: int = 0,
    ) -> None:
        self.builder = ChainBuilder(founders, params, difficulty, rules_2_era, guests, rules_3_era, rules_4_era)
        self.spec, self.params, self.work = self.builder.spec, params, work
        self.keys = {one: EraKeys(pair, pair.secret[:32]) for one, pair in self.builder.keys.items()}
        self.rules = Rules(self.spec, verify, verify_proof, {}, _prove)
        self.now = BEGAN
        self.sides = dict.fromkeys(range(founders + guests), 0)
        self.up: dict[int, ClusterNode] = {}
        self.down: dict[int, Rows] = {}
        self.dying: set[NodeId] = set()
        """Nodes that crash while building a payload."""
        self._queue: deque[Callable[[], Any]] = deque()
        for number in range(founders + guests):
            self.start(number)

    def own(self, number: int) -> LocalKeys:
        """Return a node's local keys."""
        me = key(number)

        def new_keys(era: int) -> EraKeys:
            made = key(1_000 * era + number)
            return self.keys.setdefault(made.public, EraKeys(made, made.secret[:32]))

        ours = {key(1_000 * era + number).public for era in range(40)}
        return LocalKeys(
            NodeId(me.public),
            me,
            lambda public: self.keys.get(public) if public in ours else None,
            new_keys,
            capacity=7,
        )

    def report(self, state: State, epoch: int, node: NodeId, work: Work = FULL) -> SignedReport:
        """Return a node's report, signed by all its witnesses."""
        at = checkpoint_at_epoch(state, epoch)
        assert at is not None
        members = at.registry.members
        signing = {one: self.keys[members[one].era_key].signing for one in members}
        drawn = witnesses(NETWORK, at.seed, epoch, node, at.registry.entities, at.registry.order)
        root = Digest(bytes(32))
        said = {rank: sign_statement(signing[one], NETWORK, node, epoch, root, work) for rank, one in enumerate(drawn)}
        made = assemble(node, epoch, root, said)
        return SignedReport(made, signing[node].sign_as_is(report_signable(made, NETWORK)))

    # membership

    def start(self, number: int, rows: Mapping[Any, bytes] | None = None) -> ClusterNode:
        """Start a node from its stored rows and connect it to its partition."""
        kept = self.down.pop(number, {}) if rows is None else dict(rows)
        made = self.up[number] = ClusterNode(self, number, kept)
        self.do(made, made.participant.start(self.now))
        self.meet()
        return made

    def stop(self, *numbers: int) -> None:
        """Crash nodes, keeping their stored rows."""
        for number in numbers:
            self.down[number] = self.up.pop(number).rows

    def lose_justified_checkpoint(self) -> None:
        """Let node 0 of two new voters vote from a checkpoint that only it knows as justified, and lose its chain."""
        slots = self.params.hour_slots
        self.run(4 * slots)
        earlier_rows = dict(self.up[1].rows)
        self.run(5 * slots)
        self.stop(1)
        self.run(6 * slots)
        self.stop(0)
        for number, chain in ((1, earlier_rows), (0, {})):
            journals = {name: row for name, row in self.down.pop(number).items() if name[0] == "journal"}
            self.start(number, chain | journals)

    def part(self, *sides: Sequence[int]) -> None:
        """Partition the network into `sides`; a single side with all nodes heals it."""
        self.sides = {number: side for side, numbers in enumerate(sides) for number in numbers}
        self.meet()

    def meet(self) -> None:
        """Connect all nodes within each partition and let them sync."""
        for one in self.up.values():
            for other in self.side(one):
                self.do(one, one.participant.peer_up(other.node))
        self.settle()

    def side(self, member: ClusterNode) -> list[ClusterNode]:
        """Return the other running nodes in a node's partition."""
        return [
            one for one in self.up.values() if one is not member and self.sides[one.number] == self.sides[member.number]
        ]

    # event processing

    def do(self, member: ClusterNode, doing: Iterable[ConsensusAction]) -> None:
        """Execute a participant's actions."""
        wanted = [*doing]
        kinds = [
            "sent" if isinstance(one, Spread) else "row"
            for one in wanted
            if is_journal_row(one) or isinstance(one, Spread)
        ]
        assert kinds == sorted(kinds, reverse=False), wanted
        participant = member.participant
        for one in wanted:
            match one:
                case Keep(table, name, None):
                    member.rows.pop((table, name), None)
                case Keep(table, name, value):
                    member.rows[table, name] = value or b""
                case Wake(name, at):
                    member.timers[name] = at
                case Notify(fact):
                    member.events.append(fact)
                case ExecutePayload(call, block, _):
                    valid = payload_matches_header(block)
                    self._queue.appendleft(
                        lambda call=call, valid=valid: self.do(
                            member, participant.on_payload_executed(self.now, call, valid=valid)
                        )  # type: ignore[misc]
                    )
                case BuildPayload() if member.node in self.dying:
                    pass
                case BuildPayload(call, _):
                    self.do(member, participant.on_payload_built(self.now, call, Digest(EMPTY), b""))
                case Spread(topic, data):
                    member.sent.append(one)
                    self._queue += [partial(self.give, other, topic, data, member.node) for other in self.side(member)]
                case FetchBlocks(peer, question):
                    self._queue.append(partial(self._ask, member, peer, question))
                case Prove():
                    member.proving.append(one)

    def give(self, member: ClusterNode, topic: Topic, data: bytes, author: NodeId) -> Any:
        """Deliver a record to a node and return its acceptance result."""
        heard, doing = member.participant.on_record(self.now, topic, data, author)
        self.do(member, doing)
        return heard

    def _ask(self, member: ClusterNode, peer: NodeId, question: bytes) -> None:
        other = next((one for one in self.side(member) if one.node == peer), None)
        if other is not None:
            answer = other.participant.serve_blocks(question)
            self.do(member, member.participant.on_sync_response(self.now, peer, answer)[1])

    def settle(self) -> None:
        """Process queued messages until none remain."""
        while self._queue:
            self._queue.popleft()()

    def run(self, slot: int, into: int = -1) -> None:
        """Run until just before `slot`, or until `into` milliseconds after its start."""
        until = BEGAN + slot * self.params.slot_ms + into
        while True:
            due = [(at, one.number, name) for one in self.up.values() for name, at in one.timers.items()]
            if not due or min(due, key=lambda one: one[:2])[0] > until:
                self.now = Millis(until)
                return
            at, number, name = min(due, key=lambda one: one[:2])
            self.now = max(self.now, at)
            self._fire(self.up[number], name)
            self.settle()

    def _fire(self, member: ClusterNode, name: tuple[str | int, ...]) -> None:
        del member.timers[name]
        self.do(member, member.participant.wake(self.now, name))
        size = self.params.hour_slots
        slot = member.participant.slot_at(self.now)
        if name[0] == "slot" and self.work is not None and slot % size == 1 and slot > size:
            state = member.participant.next()[0]
            at = checkpoint_at_epoch(state, slot // size - 1)
            if at is not None and member.node in at.registry.members:
                made = self.report(state, slot // size - 1, member.node, self.work)
                self.do(member, member.participant.submit(made))

    # results

    def heads(self) -> set[Digest]:
        """Return the head IDs of the running nodes."""
        return {one.participant.head().id for one in self.up.values()}

    def finals(self) -> set[int]:
        """Return the epochs of the running nodes' latest finalised checkpoints."""
        return {one.participant.head().final.hour for one in self.up.values()}


def is_journal_row(one: ConsensusAction) -> bool:
    """Return whether an action stores a journal row."""
    return isinstance(one, Keep) and one.table == "journal"


def payload_matches_header(block: Block) -> bool:
    """Return whether the block's payload matches the digest in its header."""
    return block.header.payload == blake3(block.body.payload).digest()


def state_snapshot(participant: ConsensusParticipant) -> tuple[Any, ...]:
    """Return a comparable snapshot of a participant's state."""
    pools = participant.pools
    return (
        participant.head().id,
        participant.final,
        participant.tree.root,
        participant.tree.justified,
        len(participant.tree),
        dict(participant.latest),
        *(dict(one) for one in (pools.votes, pools.reports, pools.registrations, pools.pools)),
        *(dict(two) for two in (pools.double_votes, pools.double_proposals, pools.headers)),
        participant.is_doubled,
    )


def signed_by(pair: KeyPair) -> NodeId:
    """Return the node ID of a key pair."""
    return NodeId(pair.public)


STRANGER = NodeId(key(99).public)


def execute_payloads(
    cluster: Cluster, participant: ConsensusParticipant, doing: list[ConsensusAction]
) -> list[ConsensusAction]:
    """Answer every payload execution request as valid and return the remaining actions."""
    out: list[ConsensusAction] = []
    waiting = [*doing]
    while waiting:
        one = waiting.pop(0)
        if isinstance(one, ExecutePayload):
            waiting[:0] = participant.on_payload_executed(cluster.now, one.call, valid=True)
        else:
            out.append(one)
    return out


def restart_from(cluster: Cluster, rows: dict[Any, bytes]) -> ConsensusParticipant:
    """Start a participant from stored rows."""
    made = ConsensusParticipant(cluster.rules, cluster.builder.genesis, BEGAN, None, rows)
    made.start(cluster.now)
    return made

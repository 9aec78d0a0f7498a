"""Simulated nodes that run only the consensus, for tests with late blocks, crashes, partitions and equivocation.

Each node runs a ConsensusParticipant as the daemon does (node.overlay.consensus.agreement) and sends every record once
to every other node. The overlay is omitted. The link latency stands in for the few round trips that gossip needs, and
lost records are not resent. This makes a day with 200 nodes feasible. One scenario also runs on full peers and must
reach the same result.

Every node is assumed to serve its storage. Its epoch report is signed with its witnesses' real keys, but no challenges
are sent. The subject here is who may propose and vote, and how that changes.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from consensus import vrf
from consensus.blocks.actions import Topic
from consensus.blocks.checkpoint import ConsensusConfig
from consensus.blocks.inclusion import Rules
from consensus.blocks.state import State, checkpoint_at_epoch, genesis_state
from consensus.ids import Digest, Millis, Network, NodeId
from consensus.machine.participant import ConsensusParticipant
from consensus.machine.signatory import EraKeys, LocalKeys
from consensus.members.registry import genesis_registry
from consensus.members.report import SignedReport, assemble, report_signable, sign_statement, witnesses
from consensus.members.tally import Work
from consensus.params import Params
from consensus.reasons import Acceptance
from consensus.signing import KeyPair
from netsim.engine.seeds import derive
from netsim.engine.verify import CachedVerify
from netsim.engine.world import EPOCH
from node.overlay.consensus.agreement import READ_LATER, Agreement, StubExecution, participant_rows
from node.overlay.feeds.logs import Announce, Out
from node.overlay.machine import (
    Action,
    Channel,
    Event,
    Failed,
    Noted,
    PeerLost,
    PeerUp,
    Persist,
    Received,
    Rejected,
    Send,
    SetTimer,
    TimerFired,
    TimerKey,
)

TOPICS: Final = tuple(Topic)
GREET_MS: Final = 60_000
GREET: Final[TimerKey] = ("citizen", "greet")


class SharedConsensusSetup:
    """The data that all simulated nodes share: consensus parameters, keys derived from the seed and verification
    caches.
    """

    def __init__(self, seed: int, nodes: int, founders: int, params: Params) -> None:
        self.seed = seed
        self.identities = [KeyPair.from_seed(derive(seed, "identity", number).randbytes(32)) for number in range(nodes)]
        self.ids = [NodeId(identity.public) for identity in self.identities]
        self.law = ConsensusConfig(Network(derive(seed, "network").randbytes(32)), params, tuple(self.ids[:founders]))
        self.genesis = genesis_state(self.law, genesis_registry(self.ids[:founders], {}))
        self.keys: dict[bytes, EraKeys] = {
            identity.public: EraKeys(identity, identity.secret[:32]) for identity in self.identities
        }
        self._proofs: dict[tuple[bytes, bytes, bytes], bytes | None] = {}
        self.rules = Rules(self.law, CachedVerify(), self._verify_proof, {})

    def _verify_proof(self, key: bytes, alpha: bytes, proof: bytes) -> bytes | None:
        asked = key, alpha, proof
        if asked not in self._proofs:
            self._proofs[asked] = vrf.verify(key, alpha, proof)
        return self._proofs[asked]

    def own(self, number: int) -> LocalKeys:
        """Return the identity and keys of a node."""
        me = self.identities[number]
        ours = {me.public: self.keys[me.public]}

        def new_keys(era: int) -> EraKeys:
            made = derive(self.seed, "era keys", number, era).randbytes(64)
            keys = EraKeys(KeyPair.from_seed(made[:32]), made[32:])
            ours[keys.signing.public] = keys
            return self.keys.setdefault(keys.signing.public, keys)

        return LocalKeys(self.ids[number], me, ours.get, new_keys, capacity=1 << 40)

    def report(self, state: State, hour: int, node: NodeId, work: Work) -> SignedReport | None:
        """Return a node's signed report of its work in an epoch, or None if the node is not registered.

        The report includes the signatures of the nodes selected on that branch to witness the work.
        """
        at = checkpoint_at_epoch(state, hour)
        if at is None or node not in at.registry.members:
            return None
        network = self.law.network
        members = at.registry.members
        drawn = witnesses(network, at.seed, hour, node, at.registry.entities, at.registry.order)
        root = Digest(bytes(32))
        statements = {
            place: sign_statement(self.keys[members[one].era_key].signing, network, node, hour, root, work)
            for place, one in enumerate(drawn)
        }
        made = assemble(node, hour, root, statements)
        signing = self.keys[members[node].era_key].signing
        return SignedReport(made, signing.sign_as_is(report_signable(made, network)))


class ConsensusOnlyNode:
    """A simulated node that runs only the consensus and is connected to all other nodes."""

    def __init__(
        self, society: SharedConsensusSetup, number: int, records: Mapping[Any, bytes], work: Work | None
    ) -> None:
        self.me = society.ids[number]
        self.society = society
        self.work = work
        self.others = [node for node in society.ids if node != self.me]
        self._exchange = 0
        self._up: dict[NodeId, None] = {}
        self._hour = 0
        self._disk = {(table, key[0]): row for (table, key), row in records.items() if table in READ_LATER}
        own = society.own(number)
        self.participant = ConsensusParticipant(
            society.rules,
            society.genesis,
            Millis(EPOCH),
            own,
            participant_rows(records),
            lambda *row: self._disk.get(row),
        )
        self.agreement = Agreement(self.participant, StubExecution(), self._next_exchange)

    def _next_exchange(self) -> int:
        self._exchange += 1
        return self._exchange

    def start(self, now: Millis) -> Sequence[Action]:
        """Start the consensus and begin connecting to peers."""
        return [SetTimer(GREET, now), *self.to_actions(self.agreement.start(now))]

    def handle(self, now: Millis, event: Event) -> Sequence[Action]:
        """Handle an event and return the resulting actions."""
        match event:
            case Received(peer, Channel.BLOCKS, frame, exchange):
                return self.to_actions(self.agreement.on_frame(now, peer, frame, exchange))
            case Received(peer, _, frame, _):
                return self._on_gossip(now, peer, frame)
            case Failed(_, _, exchange):
                return self.to_actions(self.agreement.on_failed(exchange))
            case TimerFired(key):
                return self._greet(now) if key == GREET else self._timer(now, key)
            case PeerUp(peer, _):
                self._up[peer] = None
                return self.to_actions(self.agreement.on_peer_up(now, peer))
            case PeerLost(peer):
                self._up.pop(peer, None)
                return self.to_actions(self.agreement.on_peer_lost(peer))
            case _:
                return []

    def _on_gossip(self, now: Millis, peer: NodeId, frame: bytes) -> Sequence[Action]:
        if not frame:
            return []
        acceptance, out = self.agreement.on_heard(now, TOPICS[frame[0]].value, peer, frame[1:])
        if acceptance is Acceptance.REJECT:
            return [Noted(Rejected(peer, "invalid"))]
        return self.to_actions(out)

    def _timer(self, now: Millis, key: TimerKey) -> Sequence[Action]:
        out = self.agreement.on_timer(now, key)
        size = self.society.law.params.hour_slots
        if key[1] == "slot" and self.work is not None and self.participant.slot_at(now) % size == 1:
            out += self._report(now, self.participant.slot_at(now) // size - 1)
        return self.to_actions(out)

    def _report(self, now: Millis, hour: int) -> list[Out]:
        """Submit this node's report for the epoch that just ended."""
        made = None if self.work is None else self.society.report(self.participant.next()[0], hour, self.me, self.work)
        if made is None:
            return []
        return self.agreement.submit(now, made)

    def _greet(self, now: Millis) -> Sequence[Action]:
        """Dial every unconnected node with a higher ID. Nodes with lower IDs dial this one."""
        missing = [node for node in self.others if node not in self._up and node > self.me]
        return [SetTimer(GREET, Millis(now + GREET_MS)), *(Send(node, Channel.GOSSIP, b"") for node in missing)]

    def to_actions(self, out: Iterable[Out]) -> list[Action]:
        """Convert consensus output to actions, sending each announcement to all connected peers."""
        done: list[Action] = []
        for action in out:
            if isinstance(action, Announce):
                frame = bytes((TOPICS.index(Topic(action.topic)),)) + action.data
                done += [Send(peer, Channel.GOSSIP, frame) for peer in self._up]
                continue
            if isinstance(action, Persist) and action.table in READ_LATER:
                self._write(action)
            done.append(action)
        return done

    def _write(self, row: Persist) -> None:
        """Mirror a persisted row so that the consensus can read it back."""
        if row.value is None:
            self._disk.pop((row.table, row.key[0]), None)
        else:
            self._disk[row.table, row.key[0]] = row.value

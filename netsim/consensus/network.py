"""Simulated nodes that run only the consensus, for tests with late blocks, crashes, partitions and equivocation.

Each node runs a ConsensusParticipant as the daemon does (node.overlay.consensus.agreement) and sends every record once
to every other node. The overlay is omitted. The link latency stands in for the few round trips that gossip needs, and
lost records are not resent. This makes a day with 200 nodes feasible. One scenario also runs on full peers and must
reach the same result.

Every node is assumed to serve its storage. Its epoch report is signed with the real keys of the witnesses that it is
connected to, but no challenges are sent. The subject here is who may propose and vote, and how that changes.
"""

from collections.abc import Callable, Collection, Container, Iterable, Mapping, Sequence
from functools import lru_cache
from random import Random
from typing import Any, Final, NamedTuple

from consensus import vrf
from consensus.blocks.actions import Spread, Topic
from consensus.blocks.block import read_block
from consensus.blocks.checkpoint import ConsensusConfig
from consensus.blocks.inclusion import Rules, check_report
from consensus.blocks.state import State, checkpoint_at_epoch, genesis_state
from consensus.ids import Digest, Millis, Network, NodeId
from consensus.machine.participant import ConsensusParticipant
from consensus.machine.signatory import LocalKeys
from consensus.members.registry import genesis_registry
from consensus.members.report import SignedReport, assemble, report_signable, sign_statement, witnesses
from consensus.members.tally import Work
from consensus.params import PER_MILLE, Params
from consensus.reasons import Acceptance, Reason
from consensus.signing import EraKeys, KeyPair
from netsim.consensus.replays import REPLAYED_MAX, CachedReplay
from netsim.engine.seeds import derive
from netsim.engine.verify import CachedVerify
from netsim.engine.world import EPOCH
from node.overlay import machine
from node.overlay.consensus.agreement import READ_LATER, Agreement, StubExecution, participant_rows
from node.overlay.consensus.clocks import Clocks
from node.overlay.consensus.witnessing import BEGUN_PER_MILLE, LAST, REPORTED_PER_MILLE, WHEN
from node.overlay.feeds.logs import Announce, Out
from node.overlay.machine import JUMP_MS

TOPICS: Final = tuple(Topic)
GREET_MS: Final = 60_000
GREET: Final[machine.TimerKey] = ("citizen", "greet")
WITNESSED: Final[machine.TimerKey] = ("citizen", "witnessed")
REPORT: Final[machine.TimerKey] = ("citizen", "report")


class RosterRequest(NamedTuple):
    """The members' wish to admit or dismiss a node. From epoch `epoch` on, every voter endorses it."""

    epoch: int
    node: NodeId
    admit: bool


class ClockJumped(NamedTuple):
    """Event: a node's clock was set by more than it can slew, so it must restart as the daemon does."""


class SharedConsensusSetup:
    """Data shared by all simulated nodes: consensus parameters, keys derived from the seed and verification caches."""

    def __init__(
        self,
        seed: int,
        nodes: int,
        founders: int,
        params: Params,
        rules_2_era: int | None = None,
        rules_3_era: int | None = None,
        rules_4_era: int | None = None,
    ) -> None:
        self.seed = seed
        self.identities = [KeyPair.from_seed(derive(seed, "identity", number).randbytes(32)) for number in range(nodes)]
        self.ids = [NodeId(identity.public) for identity in self.identities]
        network = Network(derive(seed, "network").randbytes(32))
        self.spec = ConsensusConfig(
            network,
            params,
            tuple(self.ids[:founders]),
            rules_2_era=rules_2_era,
            rules_3_era=rules_3_era,
            rules_4_era=rules_4_era,
        )
        self.times_witnesses = rules_4_era is not None
        """Whether witnesses and reports keep the daemon's times, which matters wherever sleeping witnesses do."""
        self.started: dict[NodeId, int] = {}
        """The time at which each node last started."""
        self.requests: list[RosterRequest] = []
        self.arrivals: dict[NodeId, int] = {}
        """The time at which each newcomer first starts. Nobody dials it earlier."""
        self.genesis = genesis_state(self.spec, genesis_registry(self.ids[:founders], {}))
        self.keys: dict[bytes, EraKeys] = {
            identity.public: EraKeys(identity, identity.secret[:32]) for identity in self.identities
        }
        self._vaults = [{identity.public: self.keys[identity.public]} for identity in self.identities]
        """Each node's keys, which survive restarts and restores."""
        self.have_signed = set[int]()
        """The nodes whose keys are marked as used, by their daemon or by a restore."""
        self._proofs: dict[tuple[bytes, bytes, bytes], bytes | None] = {}
        decode = lru_cache(REPLAYED_MAX)(read_block)
        self.rules = Rules(self.spec, CachedVerify(), self._verify_proof, {}, read_block=decode, replay=CachedReplay())
        self.on_announce: Callable[[NodeId, Announce], None] = lambda _node, _record: None
        """Called for each record that a node broadcasts. An event would change the steps in replay files."""

    def with_other_era_keys(self) -> "SharedConsensusSetup":
        """Return the setup of the same network with its founders alone, who draw different era keys."""
        spec = self.spec
        count = len(spec.founders)
        eras = spec.rules_2_era, spec.rules_3_era, spec.rules_4_era
        other = SharedConsensusSetup(self.seed, count, count, spec.params, *eras)
        other.seed = derive(self.seed, "other era keys").getrandbits(32)
        other.rules = self.rules
        return other

    def _verify_proof(self, key: bytes, alpha: bytes, proof: bytes) -> bytes | None:
        asked = key, alpha, proof
        if asked not in self._proofs:
            self._proofs[asked] = vrf.verify(key, alpha, proof)
        return self._proofs[asked]

    def own(self, number: int) -> LocalKeys:
        """Return the identity and keys of a node."""
        me = self.identities[number]
        ours = self._vaults[number]

        def new_keys(era: int) -> EraKeys:
            made = derive(self.seed, "era keys", number, era).randbytes(64)
            keys = EraKeys(KeyPair.from_seed(made[:32]), made[32:])
            ours[keys.signing.public] = keys
            return self.keys.setdefault(keys.signing.public, keys)

        def retire(named: Collection[bytes]) -> None:
            if {*named} - {me.public}:  # the moment at which the daemon notes that its keys are in use
                self.have_signed.add(number)

        has_signed = number in self.have_signed
        return LocalKeys(
            self.ids[number], me, ours.get, new_keys, capacity=1 << 40, retire=retire, has_signed=has_signed
        )

    def report(
        self, state: State, epoch: int, node: NodeId, work: Work, reachable: Container[NodeId] | None = None
    ) -> SignedReport | None:
        """Return a node's signed report of its work in an epoch, or None if the node is not registered.

        The report includes the signatures of the nodes selected on that branch to witness the work, or of those
        among them that are `reachable`.
        """
        at = checkpoint_at_epoch(state, epoch)
        if at is None or node not in at.registry.members:
            return None
        network = self.spec.network
        members = at.registry.members
        drawn = witnesses(network, at.seed, epoch, node, at.registry.entities, at.registry.order)
        root = Digest(bytes(32))
        statements = {
            rank: sign_statement(self.keys[members[one].era_key].signing, network, node, epoch, root, work)
            for rank, one in enumerate(drawn)
            if reachable is None or one in reachable
        }
        made = assemble(node, epoch, root, statements)
        signing = self.keys[members[node].era_key].signing
        return SignedReport(made, signing.sign_as_is(report_signable(made, network)))


class ConsensusOnlyNode:
    """A simulated node that runs only the consensus and is connected to all other nodes.

    Without `work` it makes no reports. With `clock_rng` it runs the daemon's clock check, which samples its peers.
    """

    def __init__(
        self,
        society: SharedConsensusSetup,
        number: int,
        records: Mapping[Any, bytes],
        work: Work | None,
        clock_rng: Random | None = None,
        own: LocalKeys | None = None,
    ) -> None:
        self.me = society.ids[number]
        self.society = society
        self.work = work
        self.others = [node for node in society.ids if node != self.me]
        self.exchange = 0
        """The number of the last request sent."""
        self._up: dict[NodeId, None] = {}
        self._started = 0
        self._witnesses: Collection[NodeId] = ()
        """The peers that could have checked this node throughout the last epoch."""
        self._disk = {(table, key[0]): row for (table, key), row in records.items() if table in READ_LATER}
        self.participant = ConsensusParticipant(
            society.rules,
            society.genesis,
            Millis(EPOCH),
            own or society.own(number),
            participant_rows(records),
            lambda *row: self._disk.get(row),
        )
        self.agreement = Agreement(self.participant, StubExecution(), self._next_exchange)
        self.clocks = None if clock_rng is None else Clocks(self.me, clock_rng, self.agreement, self._next_exchange)

    @property
    def peers(self) -> Collection[NodeId]:
        """The connected nodes."""
        return self._up

    def _next_exchange(self) -> int:
        self.exchange += 1
        return self.exchange

    def start(self, now: Millis) -> Sequence[machine.Action]:
        """Start the consensus and begin connecting to peers."""
        self._started = self.society.started[self.me] = now
        out = self.agreement.start(now) + (self.clocks.start(now) if self.clocks else [])
        if self.society.times_witnesses and self.work is not None:
            out.append(self._next_time(now, WITNESSED, WHEN[LAST][1]))
        return [machine.SetTimer(GREET, now), *self.to_actions(out)]

    def handle(self, now: Millis, event: machine.Event) -> Sequence[machine.Action]:
        """Handle an event and return the resulting actions."""
        match event:
            case machine.Received(peer, machine.Channel.BLOCKS, frame, exchange):
                return self.to_actions(self.agreement.on_frame(now, peer, frame, exchange))
            case machine.Received(peer, machine.Channel.CLOCK, frame, exchange) if self.clocks:
                return self.to_actions(self.clocks.on_frame(now, peer, frame, exchange))
            case machine.Received(peer, _, frame, _):
                return self._on_gossip(now, peer, frame)
            case machine.Failed(_, machine.Channel.CLOCK, exchange) if self.clocks:
                self.clocks.on_failed(exchange)
                return []
            case machine.Failed(_, _, exchange):
                return self.to_actions(self.agreement.on_failed(exchange))
            case machine.TimerFired(key) if self.clocks and key[0] == "clocks":
                return self.to_actions(self.clocks.on_timer(now, key))
            case machine.TimerFired(key):
                return self._greet(now) if key == GREET else self._timer(now, key)
            case machine.PeerUp(peer, _):
                self._up[peer] = None
                asked = self.clocks.on_peer_up(now, peer) if self.clocks else []
                return self.to_actions(self.agreement.on_peer_up(now, peer) + asked)
            case machine.PeerLost(peer):
                self._up.pop(peer, None)
                if self.clocks:
                    self.clocks.on_peer_lost(peer)
                return self.to_actions(self.agreement.on_peer_lost(peer))
            case machine.ClockStepped(delta) if abs(delta) > JUMP_MS:
                return [machine.Noted(ClockJumped())]
            case machine.ClockStepped() if self.clocks:
                return self.to_actions(self.clocks.on_clock_stepped(now))
            case _:
                return []

    def _on_gossip(self, now: Millis, peer: NodeId, frame: bytes) -> Sequence[machine.Action]:
        if not frame:
            return []
        acceptance, out = self.agreement.on_heard(now, TOPICS[frame[0]].value, peer, frame[1:])
        if acceptance is Acceptance.REJECT:
            return [machine.Noted(machine.Rejected(peer, "invalid"))]
        return self.to_actions(out)

    def _timer(self, now: Millis, key: machine.TimerKey) -> Sequence[machine.Action]:
        if key == WITNESSED:
            return self._note_witnesses(now)
        epoch, slot = divmod(self.participant.slot_at(now), self.society.spec.params.hour_slots)
        if key == REPORT:
            return self.to_actions(self._report(now, epoch - 1, self._witnesses))
        out = self.agreement.on_timer(now, key)
        if key[1] == "slot" and slot == 1:
            out += [] if self.society.times_witnesses else self._report(now, epoch - 1, self._up)
            out += self._endorse(epoch)
        return self.to_actions(out)

    def _time_in_epoch(self, now: Millis, per_mille: int) -> int:
        params = self.society.spec.params
        first = self.participant.slot_at(now) // params.hour_slots * params.hour_slots
        return self.participant.start_of(first) + params.hour_slots * params.slot_ms * per_mille // PER_MILLE

    def _next_time(self, now: Millis, key: machine.TimerKey, per_mille: int) -> machine.SetTimer:
        """Return a timer for the next time that this part of an epoch has passed."""
        at = self._time_in_epoch(now, per_mille)
        return machine.SetTimer(key, Millis(at if at > now else self._time_in_epoch(now, PER_MILLE + per_mille)))

    def _note_witnesses(self, now: Millis) -> list[machine.Action]:
        """At the last check, note the peers that also ran when the epoch's witnesses chose their targets."""
        begun = self._time_in_epoch(now, BEGUN_PER_MILLE)
        self._witnesses = {peer for peer in self._up if self.society.started[peer] <= begun}
        return [self._next_time(now, REPORT, REPORTED_PER_MILLE), self._next_time(now, WITNESSED, WHEN[LAST][1])]

    def _report(self, now: Millis, epoch: int, reachable: Container[NodeId]) -> list[Out]:
        """Submit this node's report for the epoch that just ended, if it ran then and reaches enough witnesses."""
        params = self.society.spec.params
        ran_ms = self.participant.start_of((epoch + 1) * params.hour_slots) - self._started
        if self.work is None or ran_ms <= 0:
            return []
        uptime = min(self.work.uptime, PER_MILLE * ran_ms // (params.hour_slots * params.slot_ms))
        state, slot = self.participant.next()
        made = self.society.report(state, epoch, self.me, self.work._replace(uptime=uptime), reachable)
        if made is None or isinstance(check_report(self.society.rules, state, slot, made), Reason):
            return []
        return self.agreement.submit(now, made)

    def _endorse(self, epoch: int) -> list[Out]:
        """Endorse the latest request about each node, unless this node is no voter or has already done so."""
        out: list[Out] = []
        due = {request.node: request for request in self.society.requests if request.epoch <= epoch}
        for request in due.values():
            made = self.participant.endorse(request.node, admit=request.admit)
            actions = [] if isinstance(made, Reason) else made
            out += [Announce(action.topic.value, action.data) for action in actions if isinstance(action, Spread)]
        return out

    def _greet(self, now: Millis) -> Sequence[machine.Action]:
        """Dial every unconnected node with a higher ID. Nodes with lower IDs dial this one."""
        missing = [
            node
            for node in self.others
            if node not in self._up and node > self.me and self.society.arrivals.get(node, 0) <= now
        ]
        return [
            machine.SetTimer(GREET, Millis(now + GREET_MS)),
            *(machine.Send(node, machine.Channel.GOSSIP, b"") for node in missing),
        ]

    def to_actions(self, out: Iterable[Out]) -> list[machine.Action]:
        """Convert consensus output to actions, sending each announcement to all connected peers."""
        done: list[machine.Action] = []
        for action in out:
            if isinstance(action, Announce):
                self.society.on_announce(self.me, action)
                frame = bytes((TOPICS.index(Topic(action.topic)),)) + action.data
                done += [machine.Send(peer, machine.Channel.GOSSIP, frame) for peer in self._up]
                continue
            if isinstance(action, machine.Persist) and action.table in READ_LATER:
                self._write(action)
            done.append(action)
        return done

    def _write(self, row: machine.Persist) -> None:
        """Mirror a persisted row so that the consensus can read it back."""
        if row.value is None:
            self._disk.pop((row.table, row.key[0]), None)
        else:
            self._disk[row.table, row.key[0]] = row.value

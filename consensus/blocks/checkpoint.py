"""Checkpoints: the state at the start of an epoch, and its digest.

The validity of a block in epoch h depends on the weights of checkpoint h − 2 and on the registry and voters of
checkpoint h. `epoch_transition` computes each checkpoint from the previous one.

Source: docs/internals/protocol.md §2, §4, §7.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

from consensus.blocks.finality import Point, Voter, is_quorum, voters_root
from consensus.blocks.voter_changes import sponsor_of
from consensus.encoding import Value, encode
from consensus.ids import Address, Digest, Network, NodeId
from consensus.members.admission import PoolRegistration, Registration
from consensus.members.endorsement import Ballot
from consensus.members.registry import Registry
from consensus.members.roster import Roster, first_roster, roster_value
from consensus.members.tally import EpochCredits, Tally, Work, encode_credits, live_ppm, sum_by_entity, weights
from consensus.params import ACTIVE_EPOCHS, PER_MILLE, RULES_1, RULES_2, RULES_3, RULES_4, Params
from consensus.records import to_value
from consensus.rewards.electorate import Electorate, electorate_value, encode_uptimes
from consensus.rewards.governed import GovernedValues, governed_value
from consensus.signing import digest

INCLUDER_SHARE: Final = 64
"""The proposer that includes a report earns 1/64 of the report's credit."""

VOTED_MASK: Final = (1 << ACTIVE_EPOCHS) - 1
"""The bits of a `Duty` bitmap."""


class IncludedReport(NamedTuple):
    """A node's epoch report in a block: the work that it proves, and the node or pool that proposed the block."""

    work: Work
    includer: bytes
    statements: bytes = b""
    """Under rules 4, the output of `pack_statements`. Settlement reads these instead of `work`."""

    @property
    def value(self) -> list[Value]:
        """The fields for the canonical encoding, which under rules 1 to 3 has no statements."""
        return [list(self.work), self.includer, *([self.statements] if self.statements else [])]


class Duty(NamedTuple):
    """A voter's participation in the last 24 epochs, as two bitmaps with the latest epoch in bit 0.

    `voted` marks the epochs in which this voter voted, `due` those in which any voter did.
    """

    voted: int
    due: int


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """The immutable state at the start of an epoch."""

    epoch: int
    block: Digest
    """The last block before the epoch."""
    seed: Digest
    """The seed of the last slot before the epoch."""
    registry: Registry
    electors: tuple[Voter, ...]
    """The nodes that are eligible to vote. If there are more than 512, each era selects 512 at random."""
    voters: tuple[Voter, ...]
    successors: tuple[Voter, ...]
    """The same as `next_voters`, except that during a trial it also lists the nominees."""
    named: int
    """The epoch in which the successors were chosen."""
    justified: Mapping[int, Digest]
    """The justified checkpoints of this branch, starting with the latest final one."""
    final: Point
    joining: Mapping[NodeId, Registration] = field(default_factory=dict)
    """Registrations for the next era."""
    joining_pools: Mapping[bytes, PoolRegistration] = field(default_factory=dict)
    difficulty: int = 1
    newcomers: int = 0
    """The number of nodes that registered for the next era and are not members of this one."""
    tally: Tally = field(default_factory=Tally)
    credit_digests: tuple[Digest, ...] = ()
    """The digest of each epoch's credits in the tally."""
    reports: Mapping[int, Mapping[NodeId, IncludedReport]] = field(default_factory=dict)
    """The included reports of epochs that are not settled yet."""
    duties: Mapping[NodeId, Duty] = field(default_factory=dict)
    misses: Mapping[bytes, tuple[int, ...]] = field(default_factory=dict)
    """For each entity, the epochs in which it missed a slot."""
    led: Mapping[bytes, tuple[int, ...]] = field(default_factory=dict)
    """For each entity, the epochs in which it published a block."""
    expelled: Mapping[bytes, int] = field(default_factory=dict)
    """The expelled entities, each with the epoch in which the evidence was included."""
    points: tuple[Digest, ...] = ()
    """The block IDs of the most recent checkpoints, ending with this one."""
    electorate: Electorate = field(default_factory=Electorate)
    weights: Mapping[bytes, int] = field(default_factory=dict)
    """The weights that leader election uses two epochs later."""
    roster: Roster | None = None
    """The admitted nodes. None as long as the network follows rules 1."""
    governed: GovernedValues = field(default_factory=GovernedValues)
    """The parameter values that proposals have set. Empty under rules 1."""
    _rotation: list[NodeId] = field(default_factory=list, init=False, repr=False, compare=False)

    @property
    def rules(self) -> int:
        """The version of the rules for this epoch's blocks."""
        return RULES_1 if self.roster is None else self.roster.rules

    @property
    def voters_rules(self) -> int:
        """The version of the quorum rule for this epoch's votes. It becomes 2 with a handover, and stays 2."""
        return RULES_1 if self.roster is None else self.roster.voters_rules

    @property
    def successors_rules(self) -> int:
        """The version of the quorum rule for the successors."""
        return RULES_1 if self.roster is None else self.roster.successors_rules

    @property
    def _is_trial(self) -> bool:
        return self.roster is not None and self.roster.is_trial

    @property
    def next_voters(self) -> tuple[Voter, ...]:
        """The voters that take over once this checkpoint is final. Equal to `voters` between handovers."""
        return self.voters if self._is_trial else self.successors

    @property
    def nominees(self) -> set[NodeId]:
        """The successors on trial. Each must cast a vote, which counts for no quorum, before a handover adds it."""
        return self.vote_keys.keys() - self.key_of.keys() if self._is_trial else set()

    @property
    def sponsor(self) -> NodeId | None:
        """The voter that every quorum of this epoch must include, while one voter becomes three."""
        return None if self.roster is None else self.roster.sponsor

    @property
    def next_sponsor(self) -> NodeId | None:
        """The sponsor of the next voters."""
        if self.rules < RULES_3 or len(self.voters) > 1:
            return None
        return sponsor_of(self.key_of.keys(), {voter.node for voter in self.next_voters})

    @property
    def is_handing_over(self) -> bool:
        """Whether the voters, their keys or their sponsor change once this checkpoint is final."""
        return self.voters != self.next_voters or self.sponsor is not None

    def is_quorum(self, server: NodeId, voted: Collection[NodeId]) -> bool:
        """Return whether the votes of these nodes justify this checkpoint. `server` is the first founder."""
        active = active_voters(self.duties, self.voters)
        return is_quorum(self.voters, server, voted, active, self.voters_rules, self.sponsor)

    def successors_root(self, network: Network) -> Digest:
        """Return the digest of the successors that a vote for this checkpoint must contain."""
        return voters_root(self.next_voters, network, self.successors_rules, self.next_sponsor)

    @property
    def point(self) -> Point:
        """The epoch and block that identify this checkpoint."""
        return Point(self.epoch, self.block)

    def has(self, point: Point) -> bool:
        """Return whether `point` is a checkpoint of this branch that is at most 24 epochs old."""
        age = self.epoch - point.hour
        return 0 <= age < len(self.points) and self.points[-1 - age] == point.block

    @property
    def key_of(self) -> Mapping[NodeId, bytes]:
        """The era key of each voter."""
        return dict(self.voters)

    @property
    def vote_keys(self) -> Mapping[NodeId, bytes]:
        """The era key of each node that casts a vote in this epoch: the voters and the nominees."""
        return dict(self.successors if self._is_trial else self.voters)

    @property
    def rotation(self) -> Sequence[NodeId]:
        """The registered voters and admitted nodes that are not expelled, in order. They are sorted on first use."""
        if not self._rotation:
            known = {*self.key_of, *(self.roster.admitted if self.roster else ())}
            self._rotation[:] = sorted((known & self.registry.members.keys()) - self.expelled.keys())
        return self._rotation


@dataclass(frozen=True, slots=True)
class EpochChanges:
    """The changes that the blocks of one epoch have made so far."""

    justified: Mapping[int, Digest]
    """The checkpoint's justified checkpoints, plus those justified since."""
    final: Point
    reports: Mapping[tuple[int, NodeId], IncludedReport] = field(default_factory=dict)
    votes: Mapping[tuple[int, NodeId], Point] = field(default_factory=dict)
    """The source of each included vote, by target epoch and voter."""
    registrations: Mapping[NodeId, Registration] = field(default_factory=dict)
    pools: Mapping[bytes, PoolRegistration] = field(default_factory=dict)
    misses: Mapping[bytes, int] = field(default_factory=dict)
    led: Mapping[bytes, int] = field(default_factory=dict)
    expelled: tuple[bytes, ...] = ()
    paid: frozenset[Address] = frozenset()
    ballots: Mapping[Ballot, int] = field(default_factory=dict)
    """The included endorsements, each with the epoch in which it was signed."""
    proposers: frozenset[bytes] = frozenset()
    parameters: Mapping[str, int] = field(default_factory=dict)
    """The values of the executed proposals, by key."""


@dataclass(frozen=True, slots=True)
class ConsensusConfig:
    """The consensus configuration fixed at genesis: network ID, parameters, founders and admission settings."""

    network: Network
    params: Params
    founders: tuple[NodeId, ...]
    """The initial voters. The first is the fallback proposer."""
    difficulty: int = 1
    """The minimum admission difficulty, in expected hashes."""
    newcomers_wanted: int = 448
    """The number of new nodes per era at which the difficulty stays constant (64 per day)."""
    rules_2_era: int | None = None
    """The first era under rules 2: 0 from the genesis on, or None if the network has not adopted them."""
    rules_3_era: int | None = None
    """The same for rules 3. They include rules 2, so `rules_2_era` is then set and not later."""
    rules_4_era: int | None = None
    """The same for rules 4, which include rules 3."""

    @property
    def server(self) -> NodeId:
        """The first founder, which is the fallback proposer under rules 1."""
        return self.founders[0]

    def rules_at(self, epoch: int) -> int:
        """Return the version of the rules for an epoch's blocks."""
        for rules, era in ((RULES_4, self.rules_4_era), (RULES_3, self.rules_3_era), (RULES_2, self.rules_2_era)):
            if era is not None and epoch >= era * self.params.era_hours:
                return rules
        return RULES_1


def genesis_checkpoint(spec: ConsensusConfig, registry: Registry) -> Checkpoint:
    """Return checkpoint 0, in which the founders are the voters, all weights are equal and the genesis is final."""
    root = Digest(spec.network)
    voters = tuple(sorted(Voter(member.node, member.era_key) for member in registry.members.values()))
    rules = spec.rules_at(0)
    return Checkpoint(
        epoch=0,
        block=root,
        seed=root,
        registry=registry,
        electors=voters,
        voters=voters,
        successors=voters,
        named=0,
        justified={0: root},
        final=Point(0, root),
        difficulty=spec.difficulty,
        points=(root,),
        weights=dict.fromkeys(registry.entities.values(), 1),
        roster=None if rules == RULES_1 else replace(first_roster(registry.members, 0, RULES_2), rules=rules),
    )


def active_voters(duties: Mapping[NodeId, Duty], voters: Sequence[Voter]) -> set[NodeId]:
    """Return the active voters: those with a vote included in the last 24 epochs, or with fewer than 24 votes due."""
    gone = {node for node, duty in duties.items() if not duty.voted and duty.due == VOTED_MASK}
    return {node for node, _ in voters if node not in gone}


def votes_per_mille(duties: Mapping[NodeId, Duty], node: NodeId) -> int:
    """Return the share of its due votes that a node cast, in thousandths, or 1000 if none were due."""
    duty = duties.get(node)
    if duty is None or not duty.due:
        return PER_MILLE
    return PER_MILLE * (duty.voted & duty.due).bit_count() // duty.due.bit_count()


def compute_weights(made: Checkpoint) -> dict[bytes, int]:
    """Return the leader election weight of each registered pool and each node outside a pool, ordered by ID.

    Credits (accepted work) earned by a pool itself count for the pool.
    """
    out = made.expelled
    entity_of = {
        node: entity for node, entity in made.registry.entities.items() if node not in out and entity not in out
    }
    names = sorted({*entity_of.values()})
    live = {entity: live_ppm(len(made.led.get(entity, ())), len(made.misses.get(entity, ()))) for entity in names}
    own = {NodeId(entity): entity for entity in names}
    return weights(sum_by_entity(made.tally.sums, {**own, **entity_of}), live)


def credits_digest(spec: ConsensusConfig, made: EpochCredits) -> Digest:
    """Return the hash by which checkpoints refer to an epoch's credits, the work in MB accepted for each node."""
    return encoded_credits_digest(spec, encode_credits(made))


def encoded_credits_digest(spec: ConsensusConfig, encoded: bytes) -> Digest:
    """Return the hash by which checkpoints refer to an epoch's credits, the work in MB accepted for each node.

    `encoded` is the output of `encode_credits`. `spec`, the consensus configuration, supplies the network ID.
    """
    return digest("credits", spec.network, encoded)


def checkpoint_digest(spec: ConsensusConfig, at: Checkpoint) -> Digest:
    """Return the hash of a checkpoint's state. Its ten parts are hashed separately, so each can be proven alone."""
    return digest_of_parts(spec, part_digests(spec, at))


def digest_of_parts(spec: ConsensusConfig, parts: Iterable[Digest]) -> Digest:
    """Combine the hashes of a checkpoint's parts, as `part_digests` returns them, into the hash of the checkpoint."""
    return digest("checkpoint", spec.network, b"".join(parts))


def part_digests(spec: ConsensusConfig, at: Checkpoint) -> tuple[Digest, ...]:
    """Return the digests of a checkpoint's ten parts.

    In order: position, registry, voters, electors, finality, registrations, credits, reports, duties, everything else.
    """
    registry: Value = [
        [at.registry.era, at.difficulty, at.newcomers],
        [list(member) for member in at.registry.members.values()],
        [[name, list(pool.keys), *pool[1:]] for name, pool in at.registry.pools.items()],
    ]
    known = at.electorate
    periods: list[Value] = [encode_uptimes(period) for period in known.periods]
    electorate: list[Value] = [] if known == Electorate() else [[periods, electorate_value(known)]]
    parts: tuple[Value, ...] = (
        [at.epoch, at.block, at.seed],
        registry,
        [at.named, [list(voter) for voter in at.voters], [list(successor) for successor in at.successors]],
        [list(elector) for elector in at.electors],
        [list(at.final), [[epoch, at.justified[epoch]] for epoch in sorted(at.justified)]],
        [
            [to_value(at.joining[node]) for node in sorted(at.joining)],
            [to_value(at.joining_pools[name]) for name in sorted(at.joining_pools)],
        ],
        list(at.credit_digests),
        [[epoch, [[node, *of[node].value] for node in sorted(of)]] for epoch, of in sorted(at.reports.items())],
        [[node, *at.duties[node]] for node in sorted(at.duties)],
        [
            [[entity, list(at.misses[entity])] for entity in sorted(at.misses)],
            [[entity, list(at.led[entity])] for entity in sorted(at.led)],
            [[node, at.expelled[node]] for node in sorted(at.expelled)],
            list(at.points),
            *electorate,
            *rules_2_value(at),
        ],
    )
    return tuple(part_digest(spec.network, index, part) for index, part in enumerate(parts))


def rules_2_value(at: Checkpoint) -> list[Value]:
    """Return the state that rules 2 add, as one map, or nothing under rules 1, whose digests must not change."""
    if at.roster is None:
        return []
    added: dict[int | str, Value] = {"roster": roster_value(at.roster)}
    if at.governed != GovernedValues():
        added["governed"] = governed_value(at.governed)
    return [added]


_LATEST: Final[dict[int, tuple[Network, Value, Digest]]] = {}
"""The most recently encoded part at each index, with its digest.

After a week-long halt a network processes hundreds of epochs at once, and a devnet tens of thousands. Most parts do not
change between those epochs, and comparing a part is twenty times faster than encoding it.
"""


def part_digest(network: Network, index: int, part: Value) -> Digest:
    """Return the hash of one part of the consensus state, such as the registry. `index` is its index in the cache."""
    latest = _LATEST.get(index)
    if latest is None or latest[0] != network or latest[1] != part:
        latest = _LATEST[index] = network, part, digest("part", network, encode(part))
    return latest[2]

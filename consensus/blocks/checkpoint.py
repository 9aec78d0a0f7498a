"""Checkpoints: the state at the start of an epoch, computed from the previous checkpoint.

    checkpoint h − 1 + changes made by the blocks of epoch h − 1 ──→ checkpoint h

The validity of a block in epoch h depends on the weights of checkpoint h − 2 and on the registry and voters of its era.
A registry contains the nodes that had registered two epochs before the era began. The next voters are chosen from the
last final checkpoint of the branch, and take over once the current voters have finalised a checkpoint that lists them.
Two branches therefore cannot each finalise with their own voters, and anyone who knows the voters of one era can verify
those of the next. Under rules 2 a handover can start in any epoch, and an admitted node joins the registry at once.

Source: docs/protocol.md §2, §3, §4, §7.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

from consensus.blocks.finality import (
    Candidate,
    Point,
    Voter,
    eligible_voters,
    next_electors,
    quorum_size,
    select_era_voters,
    voters_root,
)
from consensus.blocks.voter_changes import VOTERS_MAX, VOTERS_MIN, next_voters
from consensus.encoding import Value, encode
from consensus.ids import Address, Digest, Network, NodeId
from consensus.members.admission import FRESH_HOURS, PoolRegistration, Registration, retarget
from consensus.members.endorsement import Ballot
from consensus.members.registry import Registry, enrol_early, next_registry
from consensus.members.roster import AWAKE_HOURS, Roster, count_ballots, first_roster, record_presence, roster_value
from consensus.members.tally import (
    Credit,
    EpochCredits,
    Tally,
    Work,
    advance,
    credit,
    encode_credits,
    live_ppm,
    sum_by_entity,
    sum_credits,
    usual_work,
    weights,
)
from consensus.params import (
    ACTIVE_HOURS,
    PER_MILLE,
    RULES_1,
    RULES_2,
    STATE_HOURS,
    Params,
    absent_hours,
    settled_hours,
    usual_hours,
)
from consensus.records import to_value
from consensus.rewards.electorate import (
    Electorate,
    add_uptimes,
    electorate_value,
    encode_uptimes,
    enfranchise,
    update_voters,
)
from consensus.rewards.facts import NOBODY
from consensus.rewards.governed import GovernedValues, activate, governed_value, params_in_force, schedule
from consensus.signing import digest

INCLUDER_SHARE: Final = 64
"""The proposer that includes a report earns 1/64 of the report's credit."""

_VOTED: Final = (1 << ACTIVE_HOURS) - 1


class IncludedReport(NamedTuple):
    """A node's epoch report that is in a block: the work that it proves, and the node or pool that proposed the
    block.
    """

    work: Work
    includer: bytes


class Duty(NamedTuple):
    """A voter's participation in the last 24 epochs, as two bitmaps with the latest epoch in bit 0.

    `voted` marks the epochs in which this voter voted, `due` those in which any voter did.
    """

    voted: int
    due: int


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """The immutable state at the start of an epoch."""

    hour: int
    block: Digest
    """The last block before the epoch."""
    seed: Digest
    """The seed of the last slot before the epoch."""
    registry: Registry
    electors: tuple[Voter, ...]
    """The nodes that are eligible to vote. If there are more than 512, each era selects 512 at random."""
    voters: tuple[Voter, ...]
    successors: tuple[Voter, ...]
    """The voters that take over once a checkpoint of their era is final. Equal to `voters` between handovers."""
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

    @property
    def rules(self) -> int:
        """The version of the rules for this epoch's blocks."""
        return RULES_1 if self.roster is None else RULES_2

    @property
    def voters_rules(self) -> int:
        """The version of the quorum rule for this epoch's votes. It follows `rules` with the next handover."""
        return RULES_1 if self.roster is None else self.roster.voters_rules

    @property
    def successors_rules(self) -> int:
        """The version of the quorum rule for the successors."""
        return RULES_1 if self.roster is None else self.roster.successors_rules

    def successors_root(self, network: Network) -> Digest:
        """Return the digest of the successors that a vote for this checkpoint must contain."""
        return voters_root(self.successors, network, self.successors_rules)

    @property
    def point(self) -> Point:
        """The epoch and block that identify this checkpoint."""
        return Point(self.hour, self.block)

    def has(self, point: Point) -> bool:
        """Return whether `point` is a checkpoint of this branch that is at most 24 epochs old."""
        age = self.hour - point.hour
        return 0 <= age < len(self.points) and self.points[-1 - age] == point.block

    @property
    def key_of(self) -> Mapping[NodeId, bytes]:
        """The era key of each voter."""
        return dict(self.voters)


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

    @property
    def server(self) -> NodeId:
        """The first founder, which is the fallback proposer under rules 1."""
        return self.founders[0]


def genesis_checkpoint(law: ConsensusConfig, registry: Registry) -> Checkpoint:
    """Return checkpoint 0, in which the founders are the voters, all weights are equal and the genesis is final."""
    root = Digest(law.network)
    voters = tuple(sorted(Voter(member.node, member.era_key) for member in registry.members.values()))
    return Checkpoint(
        hour=0,
        block=root,
        seed=root,
        registry=registry,
        electors=voters,
        voters=voters,
        successors=voters,
        named=0,
        justified={0: root},
        final=Point(0, root),
        difficulty=law.difficulty,
        points=(root,),
        weights=dict.fromkeys(registry.entities.values(), 1),
        roster=first_roster(registry.members, 0, RULES_2) if law.rules_2_era == 0 else None,
    )


def next_checkpoint(
    law: ConsensusConfig,
    recent: Sequence[Checkpoint],
    at_final: Checkpoint,
    happened: EpochChanges,
    block: Digest,
    seed: Digest,
) -> Checkpoint:
    """Return the checkpoint that follows `recent[-1]`, given the changes made during its epoch. Costs O(nodes).

    `recent` holds the latest checkpoints of the branch and `at_final` its last final checkpoint. `block` and `seed` are
    the last block and seed before the new epoch.
    """
    before = recent[-1]
    params = law.params
    hour = before.hour + 1
    expelled = dict(before.expelled) | dict.fromkeys(happened.expelled, before.hour)
    reports = {x: dict(kept) for x, kept in before.reports.items()}
    for (x, node), seen in happened.reports.items():
        reports.setdefault(x, {})[node] = seen
    duties = _duties(before, happened)
    past = hour - settled_hours(params)
    credits_of = _settle(law, reports.pop(past, {}), duties, before.tally, past)
    governed = activate(schedule(before.governed, happened.parameters, before.hour, params), hour // params.era_hours)
    tally = advance(before.tally, credits_of, params_in_force(params, governed).window_hours)
    first = hour - params.miss_hours
    misses = _append_epochs(before.misses, happened.misses, before.hour, first)
    led = _append_epochs(before.led, happened.led, before.hour, first)
    joining = dict(before.joining) | dict(happened.registrations)
    made = replace(
        before,
        hour=hour,
        block=block,
        seed=seed,
        justified={at: one for at, one in happened.justified.items() if at >= happened.final.hour},
        final=happened.final,
        joining=joining,
        joining_pools=dict(before.joining_pools) | dict(happened.pools),
        newcomers=before.newcomers + sum(node not in before.registry.members for node in happened.registrations),
        tally=tally,
        credit_digests=(*before.credit_digests, credits_digest(law, credits_of))[-len(tally.hours) :],
        reports=reports,
        duties=duties,
        misses=misses,
        led=led,
        expelled=expelled,
        points=(*before.points, block)[-FRESH_HOURS - 1 :],
        electorate=_update_electorate(before, happened, credits_of, params),
        governed=governed,
    )
    if made.final.hour >= made.named:
        made = _hand_over(made)
    made = replace(made, roster=_next_roster(law, before, made, happened))
    if hour % params.era_hours == 0:
        made = _new_era(law, made, recent, at_final)
    if made.roster is not None:
        made = _enfranchise_admitted(_follow_roster(law, made, made.roster, at_final), made.roster)
    return replace(made, weights=compute_weights(made))


def _hand_over(made: Checkpoint) -> Checkpoint:
    roster = made.roster and replace(made.roster, voters_rules=made.successors_rules)
    return replace(made, voters=made.successors, roster=roster)


def _next_roster(law: ConsensusConfig, before: Checkpoint, made: Checkpoint, happened: EpochChanges) -> Roster | None:
    """Apply an epoch's endorsements and signs of life to the roster, or create it when rules 2 take effect."""
    if made.roster is None and (law.rules_2_era is None or made.hour < law.rules_2_era * law.params.era_hours):
        return None
    voters = {voter.node for voter in made.voters}
    roster = made.roster or first_roster(voters, made.hour, RULES_1)
    roster = count_ballots(roster, happened.ballots, voters - made.expelled.keys(), quorum_size(len(voters)), made.hour)
    return record_presence(
        roster,
        voters | {successor.node for successor in made.successors},
        [*happened.votes, *((before.hour, proposer) for proposer in happened.proposers)],
        [*happened.reports, *((before.hour, node) for node in happened.registrations)],
        has_finalised=made.final.hour > before.final.hour,
    )


def _update_electorate(
    before: Checkpoint, happened: EpochChanges, settled_hour: EpochCredits, params: Params
) -> Electorate:
    known = before.electorate
    if happened.paid:
        known = replace(known, paid=known.paid | happened.paid)
    return add_uptimes(known, settled_hour, before.registry, params.month_hours)


def _enfranchise_admitted(made: Checkpoint, roster: Roster) -> Checkpoint:
    """Let the accounts of the admitted nodes vote on proposals. A laptop never reaches the uptime that others need."""
    accounts = []
    for node in roster.admitted:
        member = made.registry.members.get(node)
        if member is not None and not {node, member.entity} & made.expelled.keys():
            # In the first era, a founder's account is only in its registration for the next one.
            is_unnamed = member.address == NOBODY and node in made.joining
            accounts.append(made.joining[node].address if is_unnamed else member.address)
    return replace(made, electorate=enfranchise(made.electorate, accounts))


def _duties(before: Checkpoint, happened: EpochChanges) -> dict[NodeId, Duty]:
    """Update each voter's participation for the epoch that just ended. Late votes count for their own epoch."""
    current, late = (any(at == hour for at, _ in happened.votes) for hour in (before.hour, before.hour - 1))
    made = {}
    for voter in before.voters:
        voted, due = before.duties.get(voter.node, Duty(0, 0))
        voted |= (before.hour - 1, voter.node) in happened.votes
        due |= late and voter.node in before.duties
        bit = (before.hour, voter.node) in happened.votes
        made[voter.node] = Duty((voted << 1 | bit) & _VOTED, (due << 1 | current) & _VOTED)
    return made


def active_voters(duties: Mapping[NodeId, Duty], voters: Sequence[Voter]) -> set[NodeId]:
    """Return the active voters: those with a vote included in the last 24 epochs, or with fewer than 24 votes due."""
    gone = {node for node, duty in duties.items() if not duty.voted and duty.due == _VOTED}
    return {node for node, _ in voters if node not in gone}


def votes_per_mille(duties: Mapping[NodeId, Duty], node: NodeId) -> int:
    """Return the share of its due votes that a node cast, in thousandths, or 1000 if none were due."""
    duty = duties.get(node)
    if duty is None or not duty.due:
        return PER_MILLE
    return PER_MILLE * (duty.voted & duty.due).bit_count() // duty.due.bit_count()


def _settle(
    law: ConsensusConfig, seen: Mapping[NodeId, IncludedReport], duties: Mapping[NodeId, Duty], tally: Tally, hour: int
) -> EpochCredits:
    """Compute each node's credit (its accepted work in MB) for an epoch whose reports can no longer be included.

    The proposer that included a report earns a share of its credit. `tally` holds the credits of the preceding epochs.
    """
    earned: list[tuple[bytes, Credit]] = []
    used_to = usual_work(tally, usual_hours(law.params)) if seen else {}
    for node, (work, includer) in seen.items():
        made = credit(work, votes_per_mille(duties, node), law.params.cap_mb, used_to.get(node, 0))
        earned.append((node, made))
        if made.work >= INCLUDER_SHARE:
            earned.append((includer, Credit(made.work // INCLUDER_SHARE, 0)))
    return sum_credits(hour, earned)


def _append_epochs(
    known: Mapping[bytes, tuple[int, ...]], more: Mapping[bytes, int], hour: int, first: int
) -> dict[bytes, tuple[int, ...]]:
    """Append epoch `hour` to each node's or pool's list as often as `more` specifies, and drop epochs before
    `first`.
    """
    made = {entity: tuple(at for at in hours if at >= first) for entity, hours in known.items()}
    for entity, count in more.items():
        made[entity] = made.get(entity, ()) + (hour,) * count
    return {entity: hours for entity, hours in made.items() if hours}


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


def _new_era(law: ConsensusConfig, made: Checkpoint, recent: Sequence[Checkpoint], at_final: Checkpoint) -> Checkpoint:
    """Set the registry and the voters for a new era. If no node registered in time, the previous ones remain."""
    past = recent[-STATE_HOURS]  # still in the era that is ending, since an era has at least three epochs
    registry = next_registry(made.registry, past.joining, past.joining_pools, made.hour, *_staying(law, made))
    keys = {node: member.era_key for node, member in registry.members.items()}
    settled_to = made.hour - settled_hours(law.params)
    made = replace(
        made,
        registry=registry,
        electorate=update_voters(made.electorate, registry, made.expelled, settled_to, law.params.month_hours),
        joining={},
        joining_pools={},
        newcomers=0,
        difficulty=retarget(made.difficulty, made.newcomers, law.newcomers_wanted, law.difficulty),
    )
    if made.voters != made.successors or made.voters_rules == RULES_2:  # pending, or left to `_follow_roster`
        return made
    if made.roster is not None and (renewed := _renew_keys(made, made.key_of)) != made.voters:
        # The quorum rule changes on its own, so that old and new quorums overlap, and only if the new one can be met.
        recent_voters = sum(bool(made.duties.get(voter.node, Duty(0, 0)).voted) for voter in made.voters)
        if recent_voters >= quorum_size(len(renewed)):
            return _name(replace(made, roster=replace(made.roster, successors_rules=RULES_2)), renewed, renewed)
    able = eligible_voters(candidates(at_final, made.hour), law.founders, law.params)
    electors = next_electors(made.electors, able, keys, made.expelled)
    return _name(made, electors, select_era_voters(electors, law.network, made.seed))


def _staying(law: ConsensusConfig, made: Checkpoint) -> list[NodeId]:
    """Return the nodes that stay registered without registering again, so that some node can always propose."""
    roster = made.roster
    if roster is None:
        return [law.server]
    present = [node for node in roster.admitted if roster.presence_of(node).missed < absent_hours(law.params)]
    return [*(voter.node for voter in (*made.voters, *made.successors)), *present]


def _renew_keys(made: Checkpoint, nodes: Iterable[NodeId]) -> tuple[Voter, ...]:
    """Return the nodes as voters with their registered keys. A voter that is not registered keeps its key."""
    members = made.registry.members
    known = made.key_of
    return tuple(Voter(node, members[node].era_key if node in members else known[node]) for node in sorted(nodes))


def _name(made: Checkpoint, electors: tuple[Voter, ...], successors: tuple[Voter, ...]) -> Checkpoint:
    """Start a handover to `successors`."""
    nodes = {voter.node for voter in (*electors, *made.voters)}
    duties = {node: duty for node, duty in made.duties.items() if node in nodes}
    return replace(made, electors=electors, successors=successors, named=made.hour, duties=duties)


def _follow_roster(law: ConsensusConfig, made: Checkpoint, roster: Roster, at_final: Checkpoint) -> Checkpoint:
    """Register the admitted nodes that have asked for it, and start a handover if voters or their keys must change."""
    asking = (made.joining[node] for node in roster.admitted if node in made.joining)
    made = replace(made, registry=enrol_early(made.registry, asking, made.hour))
    if made.voters != made.successors or made.voters_rules == RULES_1:
        return made
    # Without recent finality the branch may be one side of a partition, which cannot judge who is absent.
    is_current = made.final.hour >= made.hour - AWAKE_HOURS
    successors = _renew_keys(made, _choose_voters(law, made, roster, at_final) if is_current else made.key_of)
    return made if successors == made.voters else _name(made, successors, successors)


def _choose_voters(law: ConsensusConfig, made: Checkpoint, roster: Roster, at_final: Checkpoint) -> set[NodeId]:
    """Return the next voters. Admitted nodes come and go in any epoch, and those that qualify by work once per era."""
    voters = {*made.key_of}
    admitted = roster.admitted
    is_new_era = made.hour % law.params.era_hours == 0
    able = eligible_voters(candidates(at_final, made.hour), (), law.params) if is_new_era else []

    def is_barred(node: NodeId) -> bool:
        return node in made.expelled or roster.is_dismissed(node)

    def can_join(node: NodeId) -> bool:
        return node in made.registry.members and node not in voters and not is_barred(node)

    lapsed = [node for node in sorted(voters) if roster.presence_of(node).missed >= absent_hours(law.params)]
    if is_new_era:
        lapsed += sorted(voters - {*admitted, *able}) + sorted(voters)[VOTERS_MAX:]
    invited = [node for node in admitted if can_join(node) and roster.is_awake(node, made.hour)]
    qualified = [node for node in able if can_join(node) and node not in roster.decisions]
    if len(voters) + len(invited) + len(qualified) <= VOTERS_MIN:
        qualified = []  # a second voter halts finality if it leaves, so only the first voter may choose that risk
    return next_voters(
        voters,
        [*filter(is_barred, sorted(voters))],
        lapsed,
        invited + qualified,
        lambda node: node in qualified or (roster.is_awake(node, made.hour) and node not in made.expelled),
    )


def candidates(at: Checkpoint, hour: int) -> list[Candidate]:
    """Return the members of a checkpoint's registry with their uptime and work, for a term that starts at epoch
    `hour`.
    """
    made = []
    settled_to = at.tally.hours[-1].hour + 1 if at.tally.hours else 0
    for node, member in at.registry.members.items():
        known = at.tally.sums.get(node, Credit(0, 0))
        hours = min(settled_to - member.since, len(at.tally.hours))
        uptime = known.uptime // hours if hours > 0 else 0  # an epoch without a report counts as zero uptime
        made.append(Candidate(node, member.era_key, hour - member.since, uptime, known.work))
    return made


def credits_digest(law: ConsensusConfig, made: EpochCredits) -> Digest:
    """Return the hash by which checkpoints refer to an epoch's credits, the work in MB accepted for each node."""
    return encoded_credits_digest(law, encode_credits(made))


def encoded_credits_digest(law: ConsensusConfig, encoded: bytes) -> Digest:
    """Return the hash by which checkpoints refer to an epoch's credits, the work in MB accepted for each node.

    `encoded` is the output of `encode_credits`. `law`, the consensus configuration, supplies the network ID.
    """
    return digest("credits", law.network, encoded)


def checkpoint_digest(law: ConsensusConfig, at: Checkpoint) -> Digest:
    """Return the hash of a checkpoint's state. Its ten parts are hashed separately, so that each can be proven
    alone.
    """
    return digest_of_parts(law, part_digests(law, at))


def digest_of_parts(law: ConsensusConfig, parts: Iterable[Digest]) -> Digest:
    """Combine the hashes of a checkpoint's parts, as `part_digests` returns them, into the hash of the checkpoint."""
    return digest("checkpoint", law.network, b"".join(parts))


def part_digests(law: ConsensusConfig, at: Checkpoint) -> tuple[Digest, ...]:
    """Return the digests of a checkpoint's ten parts.

    In order: position, registry, voters, electors, finality, registrations, credits, reports, duties, everything else.
    """
    registry: Value = [
        [at.registry.era, at.difficulty, at.newcomers],
        [list(member) for member in at.registry.members.values()],
        [[name, list(pool.keys), *pool[1:]] for name, pool in at.registry.pools.items()],
    ]
    known = at.electorate
    months: list[Value] = [encode_uptimes(month) for month in known.months]
    electorate: list[Value] = [] if known == Electorate() else [[months, electorate_value(known)]]
    parts: tuple[Value, ...] = (
        [at.hour, at.block, at.seed],
        registry,
        [at.named, [list(voter) for voter in at.voters], [list(successor) for successor in at.successors]],
        [list(elector) for elector in at.electors],
        [list(at.final), [[hour, at.justified[hour]] for hour in sorted(at.justified)]],
        [
            [to_value(at.joining[node]) for node in sorted(at.joining)],
            [to_value(at.joining_pools[name]) for name in sorted(at.joining_pools)],
        ],
        list(at.credit_digests),
        [
            [hour, [[node, list(of[node].work), of[node].includer] for node in sorted(of)]]
            for hour, of in sorted(at.reports.items())
        ],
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
    return tuple(part_digest(law.network, place, part) for place, part in enumerate(parts))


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


def part_digest(network: Network, place: int, part: Value) -> Digest:
    """Return the hash of one part of the consensus state, such as the registry. `place` is its index in the cache."""
    latest = _LATEST.get(place)
    if latest is None or latest[0] != network or latest[1] != part:
        latest = _LATEST[place] = network, part, digest("part", network, encode(part))
    return latest[2]

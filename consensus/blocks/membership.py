"""The changes of membership at a checkpoint: the registry of a new era, the roster and the handovers of voters.

A registry contains the nodes that had registered two epochs before the era began. The next voters take over once the
current voters have finalised a checkpoint that lists them. Two branches therefore cannot each finalise with their own
voters, and anyone who knows one set of voters can verify the next. Under rules 2 a handover can start in any epoch, and
an admitted node joins the registry at once. Under rules 3 a handover adds only nodes that have voted in a trial:

    applicant ── one epoch as a nominee, in which it votes ──→ successor ── the handover is final ──→ voter

Source: docs/internals/protocol.md §3, §7.
"""

from collections.abc import Collection, Iterable, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import replace
from typing import Final

from consensus.blocks.checkpoint import Checkpoint, ConsensusConfig, Duty, EpochChanges
from consensus.blocks.finality import Candidate, Voter, eligible_voters, next_electors, quorum_size, select_era_voters
from consensus.blocks.voter_changes import RESILIENT_VOTERS, VOTERS_MAX, VOTERS_MIN, next_voters
from consensus.ids import NodeId
from consensus.members.admission import retarget
from consensus.members.registry import enrol_early, next_registry
from consensus.members.roster import AWAKE_EPOCHS, Roster, count_ballots, first_roster, record_presence
from consensus.members.tally import Credit, mean_storage
from consensus.params import (
    RULES_1,
    RULES_2,
    RULES_3,
    RULES_4,
    SMALL,
    STATE_EPOCHS,
    Params,
    absent_epochs,
    settled_epochs,
)
from consensus.rewards.electorate import update_voters

VOTER_MB_MIN: Final = 100
"""Under rules 4, a voter by work needs this much storage, on average over the epochs in which it was online."""
_HOPEFUL_UPTIME: Final = 600
"""The uptime, in thousandths, from which a member may still reach the 800 that a vote by work requires."""


def complete_handover(made: Checkpoint) -> Checkpoint:
    """Let the successors take over, with their quorum rule. If they have a sponsor, start the handover that ends it."""
    sponsor = made.next_sponsor
    roster = made.roster and replace(made.roster, voters_rules=made.successors_rules, sponsor=sponsor)
    return replace(made, voters=made.next_voters, roster=roster, named=made.epoch if sponsor else made.named)


def next_roster(spec: ConsensusConfig, before: Checkpoint, made: Checkpoint, happened: EpochChanges) -> Roster | None:
    """Apply an epoch's endorsements and signs of life to the roster, or create it when rules 2 take effect."""
    rules = max(made.rules, spec.rules_at(made.epoch))
    if rules == RULES_1:
        return None
    voters = {voter.node for voter in made.voters}
    roster = replace(made.roster or first_roster(voters, made.epoch, RULES_1), rules=rules)
    roster = count_ballots(
        roster, happened.ballots, voters - made.expelled.keys(), quorum_size(len(voters)), made.epoch
    )
    return record_presence(
        roster,
        voters | {successor.node for successor in made.successors},
        [*happened.votes, *((before.epoch, proposer) for proposer in happened.proposers)],
        [*happened.reports, *((before.epoch, node) for node in happened.registrations)],
        has_finalised=made.final.hour > before.final.hour,
    )


def start_era(
    spec: ConsensusConfig, made: Checkpoint, recent: Sequence[Checkpoint], at_final: Checkpoint
) -> Checkpoint:
    """Set the registry and the voters for a new era. If no node registered in time, the previous ones remain."""
    past = recent[-STATE_EPOCHS]  # still in the era that is ending, since an era has at least three epochs
    registry = next_registry(made.registry, past.joining, past.joining_pools, made.epoch, *_staying(spec, made))
    keys = {node: member.era_key for node, member in registry.members.items()}
    settled_to = made.epoch - settled_epochs(spec.params)
    made = replace(
        made,
        registry=registry,
        electorate=update_voters(made.electorate, registry, made.expelled, settled_to, spec.params.month_hours),
        joining={},
        joining_pools={},
        newcomers=0,
        difficulty=retarget(made.difficulty, made.newcomers, spec.newcomers_wanted, spec.difficulty),
    )
    if made.voters != made.successors or made.voters_rules == RULES_2:  # pending, or left to `follow_roster`
        return made
    if made.roster is not None and (renewed := _renew_keys(made, made.key_of)) != made.voters:
        # The quorum rule changes on its own, so that old and new quorums overlap, and only if the new one can be met.
        recent_voters = sum(bool(made.duties.get(voter.node, Duty(0, 0)).voted) for voter in made.voters)
        if recent_voters >= quorum_size(len(renewed)):
            return _name(replace(made, roster=replace(made.roster, successors_rules=RULES_2)), renewed, renewed)
    able = qualified_voters(spec.params, at_final, made.epoch, made.rules, spec.founders)
    if not takes_voters_by_work(made):
        able = [node for node in able if node in made.key_of]
    electors = next_electors(made.electors, able, keys, made.expelled)
    return _name(made, electors, select_era_voters(electors, spec.network, made.seed))


def takes_voters_by_work(at: Checkpoint) -> bool:
    """Return whether nodes can become voters without admission. Among few voters, two of them could end finality."""
    return at.rules < RULES_4 or len(at.voters) >= SMALL


def _staying(spec: ConsensusConfig, made: Checkpoint) -> list[NodeId]:
    """Return the nodes that stay registered without registering again, so that some node can always propose."""
    roster = made.roster
    if roster is None:
        return [spec.server]
    present = [node for node in roster.admitted if roster.presence_of(node).missed < absent_epochs(spec.params)]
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
    return replace(made, electors=electors, successors=successors, named=made.epoch, duties=duties)


def follow_roster(
    spec: ConsensusConfig, made: Checkpoint, roster: Roster, at_final: Checkpoint, voted: AbstractSet[NodeId]
) -> Checkpoint:
    """Register the admitted nodes that have asked for it, and start a handover if voters or their keys must change.

    `voted` holds the nodes with an included vote for one of the last two epochs.
    """
    asking = (made.joining[node] for node in roster.admitted if node in made.joining)
    nominees = made.nominees
    roster = replace(roster, is_trial=False)
    registry = enrol_early(made.registry, asking, made.epoch)
    made = replace(made, registry=registry, successors=made.next_voters, roster=roster)
    if made.is_handing_over or made.voters_rules == RULES_1:
        return made
    # Without recent finality the branch may be one side of a partition, which cannot judge who is absent.
    if made.final.hour < made.epoch - AWAKE_EPOCHS:
        return _hand_over(made, made.key_of)
    into_era = made.epoch % spec.params.era_hours
    # Work is judged once per era: in its first epoch, and again to conclude a trial that was held in that epoch.
    judges_work = into_era == 0 or (into_era == 1 and bool(nominees))
    able = qualified_voters(spec.params, at_final, made.epoch, made.rules) if judges_work else None
    applicants = _applicants(made, roster, able or ())
    if made.rules < RULES_3 or not applicants:
        return _hand_over(made, _choose_voters(spec, made, roster, applicants, able))
    if nominees and into_era:
        signed = [node for node in applicants if node in nominees and node in voted]
        joining = [] if _awaits_third(made, roster, signed) else signed
        made = _hand_over(made, _choose_voters(spec, made, roster, joining, able))
    return made if made.is_handing_over else _nominate(made, roster, applicants[:VOTERS_MAX])


def _hand_over(made: Checkpoint, nodes: Iterable[NodeId]) -> Checkpoint:
    """Start a handover to these nodes, unless they are the voters and have no new keys."""
    successors = _renew_keys(made, nodes)
    return made if successors == made.voters else _name(made, successors, successors)


def _nominate(made: Checkpoint, roster: Roster, nodes: Iterable[NodeId]) -> Checkpoint:
    """Start a trial: for one epoch these nodes cast votes that count for no quorum."""
    successors = tuple(sorted((*made.voters, *_renew_keys(made, nodes))))
    return replace(made, successors=successors, roster=replace(roster, is_trial=True))


def _awaits_third(made: Checkpoint, roster: Roster, signed: Sequence[NodeId]) -> bool:
    """Return whether a second voter should wait for a node that has just been admitted, so that both join at once."""
    ready = {*made.key_of, *signed}
    others = (roster.decisions[node] for node in roster.admitted if node not in ready)
    return len(ready) < RESILIENT_VOTERS and any(other.epoch > made.epoch - AWAKE_EPOCHS for other in others)


def _is_barred(made: Checkpoint, roster: Roster, node: NodeId) -> bool:
    return node in made.expelled or roster.is_dismissed(node)


def _applicants(made: Checkpoint, roster: Roster, able: Iterable[NodeId]) -> list[NodeId]:
    """Return the nodes that may join the voters: the admitted ones that are online, then those of `able`."""
    invited = [node for node in roster.admitted if roster.is_awake(node, made.epoch)]
    qualified = [node for node in able if node not in roster.decisions] if takes_voters_by_work(made) else []
    voters = made.key_of
    return [
        node
        for node in invited + qualified
        if node in made.registry.members and node not in voters and not _is_barred(made, roster, node)
    ]


def _choose_voters(
    spec: ConsensusConfig, made: Checkpoint, roster: Roster, joining: Sequence[NodeId], able: Sequence[NodeId] | None
) -> set[NodeId]:
    """Return the next voters. `able` holds the nodes that qualify by work, or is None if work is not judged now."""
    voters = {*made.key_of}
    lapsed = [node for node in sorted(voters) if roster.presence_of(node).missed >= absent_epochs(spec.params)]
    if able is not None:
        lapsed += sorted(voters - {*roster.admitted, *able}) + sorted(voters)[VOTERS_MAX:]
    if len(voters) + len(joining) <= VOTERS_MIN:
        # A second voter halts finality if it leaves, so only the first voter may choose that risk.
        joining = [node for node in joining if node in roster.decisions]
    return next_voters(
        voters,
        [node for node in sorted(voters) if _is_barred(made, roster, node)],
        lapsed,
        joining,
        lambda node: node in joining or (roster.is_awake(node, made.epoch) and node not in made.expelled),
        made.rules,
    )


def candidates(at: Checkpoint, epoch: int) -> list[Candidate]:
    """Return the members of a checkpoint's registry with their uptime and work, for a term starting at `epoch`."""
    made = []
    settled_to = at.tally.epochs[-1].epoch + 1 if at.tally.epochs else 0
    for node, member in at.registry.members.items():
        known = at.tally.sums.get(node, Credit(0, 0))
        epochs = min(settled_to - member.since, len(at.tally.epochs))
        uptime = known.uptime // epochs if epochs > 0 else 0  # an epoch without a report counts as zero uptime
        made.append(Candidate(node, member.era_key, epoch - member.since, uptime, known.work))
    return made


def qualified_voters(
    params: Params, at: Checkpoint, epoch: int, rules: int, founders: Collection[NodeId] = ()
) -> list[NodeId]:
    """Return the founders and the nodes whose work at a checkpoint earns them a vote from `epoch` on.

    The work required is relative to the median, which is zero if half of the members are idle. Rules 4 therefore
    consider only members that store something.
    """
    rated = candidates(at, epoch)
    if rules >= RULES_4:
        rated = [one for one in rated if one.node in founders or _stores_enough(at, one.node)]
    return eligible_voters(rated, founders, params)


def coming_voters(params: Params, at: Checkpoint) -> dict[NodeId, int]:
    """Return the members that are on course to become voters by work, each with the first epoch in which it can.

    This is a forecast for the voters, and no rule depends on it. It errs towards a warning, because uptime can still
    rise and the median work can fall.

    A member is on course after a quarter of the required membership, which leaves the voters three quarters of it to
    react. It can become a voter at the first change of era after that membership is complete, or now if its handover
    has begun. Members about whom the voters have decided are left out, and so is a network's second voter, whom it
    needs anyway.
    """
    if not takes_voters_by_work(at) or len(at.voters) >= VOTERS_MAX:
        return {}
    settled = {*at.key_of, *at.expelled, *(() if at.roster is None else at.roster.decisions)}
    under_way = {successor.node for successor in at.successors}
    coming = {}
    for one in candidates(at, at.epoch):
        is_on_course = 4 * one.registered >= params.voter_hours and one.uptime >= _HOPEFUL_UPTIME
        if one.node not in settled and is_on_course and (at.rules < RULES_4 or _stores_enough(at, one.node)):
            ready = at.epoch + max(1, params.voter_hours - one.registered)
            next_era = -(-ready // params.era_hours) * params.era_hours
            coming[one.node] = at.epoch if one.node in under_way else next_era
    admitted = () if at.roster is None else at.roster.admitted
    is_second_voter = at.roster is not None and len({*at.key_of, *admitted, *coming}) <= VOTERS_MIN
    return {} if is_second_voter else coming


def _stores_enough(at: Checkpoint, node: NodeId) -> bool:
    known = at.tally.sums.get(node, Credit(0, 0))
    return known.work > 0 and mean_storage(known, RULES_4) >= VOTER_MB_MIN

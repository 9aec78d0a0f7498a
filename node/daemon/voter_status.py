"""Reports on the voters: what finality depends on, and each node's place in the roster.

Source: docs/internals/protocol.md §7.
"""

from collections.abc import Mapping
from typing import Final

from consensus.blocks.checkpoint import Checkpoint, ConsensusConfig, active_voters
from consensus.blocks.finality import votes_needed
from consensus.blocks.membership import candidates, coming_voters
from consensus.blocks.state import State
from consensus.calendar import Timeline
from consensus.ids import NodeId
from consensus.machine.participant import ConsensusParticipant
from consensus.members.endorsement import Ballot
from consensus.params import RULES_1, RULES_4, SMALL
from node.network_spec.calls import FinalityStatus

ROLES: Final = ("voter", "admitted", "absent", "waiting", "member", "expelled")
"""The roles of a node, in the order in which they are listed."""
_LAST_TWO_EPOCHS: Final = 0b11
_UPTIME_EPOCHS: Final = 24
"""A shorter registration says little about a node's uptime, because it may not include a night."""


def finality_status(participant: ConsensusParticipant, calendar: Timeline) -> FinalityStatus:
    """Return the voters, their quorum and the missing ones, as of this node's head block."""
    state, _ = participant.next()
    at = state.checkpoint
    spec = participant.spec
    is_old = at.voters_rules == RULES_1
    admitted = [] if at.roster is None else at.roster.admitted
    adoption_era = spec.rules_4_era or spec.rules_3_era or spec.rules_2_era
    indispensable = spec.server if is_old and len(at.voters) < SMALL else at.sponsor
    status: FinalityStatus = {
        "rules": RULES_1 if is_old else at.rules,
        "adoption": calendar.starts(adoption_era * calendar.era_hours) if adoption_era else None,
        "voters": len(at.voters),
        "quorum": votes_needed(len(at.voters), len(active_voters(at.duties, at.voters)), at.voters_rules),
        "indispensable": None if indispensable is None else indispensable.hex(),
        "missing": [node.hex() for node in _silent_voters(state)],
        "joining": sum(role_of(at, node) == "admitted" for node in admitted),
        "is_voter": False,
        "unconfirmed": 0,
    }
    if spec.rules_4_era and not is_old and at.rules < RULES_4:
        status["next_rules"] = RULES_4
    coming = _coming_voters(spec, at)
    status["coming"] = [{"node": node.hex(), "earliest": calendar.starts(epoch)} for epoch, node in coming]
    if (signatory := participant.signatory) is not None:
        me = signatory.own.node
        status["node"] = me.hex()
        status["is_voter"] = me in at.key_of
        if me in dict((*at.voters, *at.successors)) and (wait := signatory.restore_wait(state)) is not None:
            status["unconfirmed"] = wait.needed
            status["restore"] = {"reason": wait.reason.value, "nodes": [node.hex() for node in wait.nodes]}
    return status


def _coming_voters(spec: ConsensusConfig, at: Checkpoint) -> list[tuple[int, NodeId]]:
    """Return the members that may become voters by their work, each after its earliest epoch, soonest first."""
    coming = sorted((epoch, node) for node, epoch in coming_voters(spec.params, at).items())
    if spec.rules_4_era and len(at.voters) < SMALL:  # from then on, such a network gains no voter by work
        return [(epoch, node) for epoch, node in coming if epoch < spec.rules_4_era * spec.params.era_hours]
    return coming


def _silent_voters(state: State) -> list[NodeId]:
    at = state.checkpoint
    voted = {voter for _, voter in state.happened.votes}
    duties = at.duties if at.epoch > _LAST_TWO_EPOCHS.bit_length() else {}  # nobody votes in the first epoch
    silent = {node for node, duty in duties.items() if not duty.voted & _LAST_TWO_EPOCHS} - voted
    return [node for node, _ in at.voters if node in silent]


def role_of(at: Checkpoint, node: NodeId) -> str:
    """Return one of ROLES other than `waiting`, which depends on the undecided endorsements."""
    if node in at.expelled:
        return "expelled"
    if node in at.key_of:
        return "voter"
    if at.roster is None or not is_admitted(at, node):
        return "member"
    is_new = at.roster.decisions[node].epoch == at.epoch
    return "admitted" if is_new or at.roster.is_awake(node, at.epoch) else "absent"


def is_admitted(at: Checkpoint, node: NodeId) -> bool | None:
    """Return True if the voters have admitted a node, False if they have dismissed it, and otherwise None."""
    decision = None if at.roster is None else at.roster.decisions.get(node)
    return None if decision is None else decision.admitted


def endorsers(state: State) -> Mapping[tuple[NodeId, bool], list[NodeId]]:
    """Return the voters whose undecided endorsements are in blocks, by node and request (True to admit)."""
    at = state.checkpoint
    voters = at.key_of.keys() - at.expelled.keys()
    ballots: set[Ballot] = {*state.happened.ballots, *(() if at.roster is None else at.roster.ballots)}
    endorsers: dict[tuple[NodeId, bool], list[NodeId]] = {}
    for node, admit, voter in sorted(ballots):
        if voter in voters:
            endorsers.setdefault((node, admit), []).append(voter)
    return endorsers


def uptimes(at: Checkpoint) -> Mapping[NodeId, int]:
    """Return the witnessed uptime, in thousandths, of the nodes that have been registered for long enough."""
    return {one.node: one.uptime for one in candidates(at, at.epoch) if one.registered >= _UPTIME_EPOCHS}


def last_traces(state: State) -> Mapping[NodeId, int]:
    """Return the epoch of each node's last vote, block, report or registration that the state still records."""
    at = state.checkpoint
    traces = [*state.happened.votes, *state.happened.reports]
    traces += [(epoch, node) for epoch, reports in at.reports.items() for node in reports]
    traces += [(one.checkpoint_hour, node) for node, one in {**at.joining, **state.happened.registrations}.items()]
    traces += [
        (at.epoch - (duty.voted & -duty.voted).bit_length(), node) for node, duty in at.duties.items() if duty.voted
    ]
    if at.roster is not None:
        traces += [(seen.seen_by - 1, node) for node, seen in at.roster.presence.items() if seen.seen_by]
    return {node: epoch for epoch, node in sorted(traces)}

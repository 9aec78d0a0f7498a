"""The decision whether a member may leave without ending finality, and which endorsements that takes.

A voter resigns by endorsing its own dismissal. Rules 3 need nothing more. Under rules 2 a quorum must agree, so each
voter's daemon seconds a resignation that leaves at least two voters.

Source: docs/internals/protocol.md §7.
"""

from collections.abc import Iterable

from consensus.blocks.finality import quorum_size
from consensus.blocks.state import State
from consensus.ids import NodeId
from consensus.members.endorsement import Ballot
from consensus.members.roster import AWAKE_EPOCHS
from consensus.params import RULES_1, RULES_2, RULES_3
from node.daemon.voter_status import endorsers, is_admitted
from node.health.finality import is_waiting
from node.network_spec.calls import FinalityStatus, VoteHandover

_Verdict = tuple[str, Iterable[NodeId]]


def vote_handover(state: State, finality: FinalityStatus, node: NodeId, *, has_others: bool = True) -> VoteHandover:
    """Return what must happen before a node can be switched off. `has_others` is false for the last member."""
    at = state.checkpoint
    staying = _staying(state, node)
    online = {voter for voter in staying if voter.hex() not in finality["missing"]}
    verdict: _Verdict
    if not has_others:
        verdict = "free", ()
    elif "own_problem" in finality and finality["own_problem"]["cause"] in {"behind", "stuck"}:
        verdict = "behind", ()
    elif node not in at.key_of:
        verdict = _judge_non_voter(state, finality, node), ()
    elif finality["rules"] == RULES_1:
        is_needed = finality["indispensable"] == node.hex() or len(online) < finality["quorum"]
        verdict = "rules_1" if is_needed else "free", ()
    elif is_waiting(finality):
        verdict = "no_quorum", staying - online
    else:
        verdict = _judge_voter(state, node, staying, online, is_growing=finality["joining"] > 0)
    nodes = sorted(one.hex() for one in verdict[1])
    return {"state": verdict[0], "nodes": nodes, "remaining": len(staying), "finality": finality}


def resignations_to_second(state: State, finality: FinalityStatus, me: NodeId) -> list[NodeId]:
    """Return the voters whose own dismissal this voter should endorse without asking its operator."""
    if finality["rules"] != RULES_2 or me not in state.checkpoint.key_of:
        return []
    handovers = {node: vote_handover(state, finality, node) for node in _resigning(state)}
    return [
        node
        for node, handover in handovers.items()
        if handover["state"] in {"resigning", "unanswered"} and me not in endorsers(state)[node, False]
    ]


def _resigning(state: State) -> list[NodeId]:
    """Return the voters whose resignation is undecided, in the order in which they may go."""
    asked = endorsers(state)
    nodes = [node for node in state.checkpoint.key_of if node in asked.get((node, False), ())]
    return sorted(nodes, key=lambda node: (-len(asked[node, False]), node))


def _staying(state: State, node: NodeId) -> set[NodeId]:
    """Return the voters that remain once a node, and all that go before it, have gone."""
    at = state.checkpoint
    queue = [*_resigning(state), node]
    gone = {*queue[: queue.index(node) + 1], *at.expelled}
    return {voter for voter in at.key_of if voter not in gone and is_admitted(at, voter) is not False}


def _judge_non_voter(state: State, finality: FinalityStatus, node: NodeId) -> str:
    at = state.checkpoint
    is_named = node in dict(at.successors)
    # Until the new voters have finalised a checkpoint, another branch could still need the former ones.
    is_needed = is_named or node in dict((*state.at_final.voters, *state.at_final.next_voters))
    if is_waiting(finality):
        return "no_quorum" if is_needed else "free"
    if is_admitted(at, node) and node not in at.expelled:
        return "resigning" if finality["rules"] >= RULES_3 else "joining"
    if is_named or len(endorsers(state).get((node, True), ())) >= finality["quorum"]:
        return "joining"
    return "handing_over" if is_needed else "free"


def _judge_voter(
    state: State, node: NodeId, staying: set[NodeId], online: set[NodeId], *, is_growing: bool
) -> _Verdict:
    at = state.checkpoint
    asked = endorsers(state)
    is_growing |= any(admit and len(voters) >= quorum_size(len(at.voters)) for (_, admit), voters in asked.items())
    is_dismissed = is_admitted(at, node) is False or node in at.expelled
    pending = staying.difference(asked.get((node, False), ()))
    if not staying:
        return "joining" if is_growing else "only_voter", ()
    if len(staying) == 1 and pending and not is_dismissed:  # becoming the only voter takes that operator's consent
        return "joining" if is_growing else "one_of_two", staying
    if len(online) < quorum_size(len(staying)):
        return "others_absent", staying - online
    if is_dismissed:
        return "handing_over", ()
    resigned = at.epoch if at.roster is None else at.roster.ballots.get(Ballot(node, admit=False, voter=node), at.epoch)
    return "unanswered" if at.epoch - resigned >= AWAKE_EPOCHS else "resigning", pending

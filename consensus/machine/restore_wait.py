"""What a voter that has lost its signing journal must see on a branch before it votes there.

It has forgotten which checkpoints it helped to finalise. A node that still has its journal votes only on a branch that
contains everything it helped to finalise, so its vote confirms that branch. The restored node waits until every quorum
contains such a node. Three voter sets may have finalised something else: the branch's own, its successors, who may have
taken over elsewhere, and its predecessors, who may not have handed over elsewhere.

tests/consensus/voters.pml is a model of this rule.

Source: docs/internals/protocol.md §7.
"""

from enum import Enum
from typing import NamedTuple

from consensus.blocks.checkpoint import Checkpoint, ConsensusConfig
from consensus.blocks.finality import is_quorum, quorum_overlap, quorum_size
from consensus.blocks.state import State
from consensus.blocks.voter_changes import SHARED_WANTED
from consensus.ids import NodeId
from consensus.params import RULES_1


class WaitReason(Enum):
    """Why a restored node does not vote."""

    NO_CHAIN = "no_chain"
    """It has no block of the chain on which its keys signed."""
    OWN_QUORUM = "own_quorum"
    """It is a quorum by itself or with voters that were removed, so nobody can show that it finalised nothing else."""
    CONFIRMATIONS = "confirmations"
    """Too few of the other voters have signed on its branch since the restore."""
    CLOCK = "clock"
    """No majority has confirmed its clock, so it cannot tell which signatures are later than the restore."""
    LOST_SOURCE = "lost_source"
    """It has lost the blocks that justify the source of its last vote, so any vote on its branch would surround it."""


class RestoreWait(NamedTuple):
    """Why a restored node does not vote. It waits for at least `needed` of `nodes`, if the reason names any."""

    reason: WaitReason
    needed: int = 1
    nodes: tuple[NodeId, ...] = ()


def missing_confirmations(spec: ConsensusConfig, state: State, me: NodeId, since: int) -> RestoreWait | None:
    """Return what a restored node waits for on a branch, or None. Only signatures from epoch `since` on count."""
    at = state.checkpoint
    confirmed = _confirming_nodes(spec, state, since) - {me}
    awaited = {*at.key_of, *joining_voters(at)} - confirmed - {me} - at.expelled.keys()
    if _has_quorum_without(spec, state, confirmed | awaited):
        return RestoreWait(WaitReason.OWN_QUORUM)
    nodes = sorted(awaited, key=lambda node: (node != (at.sponsor or spec.server), node not in at.key_of, node))
    needed = 0
    while _has_quorum_without(spec, state, {*confirmed, *nodes[:needed]}):
        needed += 1
    needed = max(needed, _missing_against_a_liar(at, me, since, confirmed))
    return RestoreWait(WaitReason.CONFIRMATIONS, needed, tuple(nodes)) if needed else None


def joining_voters(at: Checkpoint) -> set[NodeId]:
    """Return the nodes that the current handover adds. They cannot vote yet, so they confirm a branch with a block."""
    return {voter.node for voter in at.next_voters} - at.key_of.keys()


def _confirming_nodes(spec: ConsensusConfig, state: State, since: int) -> set[NodeId]:
    """Return the nodes that have confirmed a branch. A voter's block does not, because restored voters propose too."""
    at = state.checkpoint
    epochs = max(0, at.epoch - since)
    voted = {node for node, duty in at.duties.items() if 0 < (duty.voted & -duty.voted).bit_length() <= epochs}
    voted |= {node for epoch, node in state.happened.votes if epoch >= since}
    first = max(since, at.named)
    signed = {entity for slot, entity in state.publishers if slot // spec.params.hour_slots >= first}
    if at.roster is not None:
        signed |= {node for node, seen in at.roster.presence.items() if seen.signed_by > first}
    return voted | (joining_voters(at) & signed)


def _has_quorum_without(spec: ConsensusConfig, state: State, excluded: set[NodeId]) -> bool:
    """Return whether the other nodes are a quorum of any voter set that may be voting on another branch."""
    at = state.checkpoint
    final = state.at_final
    return any(
        is_quorum(voters, spec.server, {voter.node for voter in voters} - excluded, (), rules, sponsor)
        for voters, rules, sponsor in (
            (final.voters, final.voters_rules, final.sponsor),
            (at.voters, at.voters_rules, at.sponsor),
            (at.next_voters, at.successors_rules, at.next_sponsor),
        )
    )


def _missing_against_a_liar(at: Checkpoint, me: NodeId, since: int, confirmed: set[NodeId]) -> int:
    """Return how many more voters must sign a vote or block so that one false confirmation does no harm."""
    if at.roster is None or at.voters_rules == RULES_1:
        return 0
    count = len(at.voters)
    needed = min(count - 1, count - quorum_size(count) + min(SHARED_WANTED, quorum_overlap(count)))
    others = {*at.key_of} - {me}
    signed = {node for node in others if node in confirmed or at.roster.presence_of(node).signed_by > since}
    # An expelled voter can sign nothing more, and `needed` already allows for a liar that confirms any branch.
    return max(0, needed - len(signed | others.intersection(at.expelled)))

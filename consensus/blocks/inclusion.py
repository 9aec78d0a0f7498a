"""Inclusion rules: one check for each kind of record, which reports the first rule that the record violates.

A proposer runs a check before including a record, a node before forwarding it, and every node again when it appears in
a block. Each check verifies a bounded number of signatures.

Source: docs/internals/protocol.md §3, §4, §6, §7.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from consensus import vrf
from consensus.blocks.block import (
    Block,
    DoubleProposal,
    SignedHeader,
    header_signable,
    headers_conflict,
    read_block,
    vrf_input,
)
from consensus.blocks.checkpoint import ConsensusConfig, IncludedReport
from consensus.blocks.finality import DoubleVote, Point, SignedVote, vote_signable, votes_conflict
from consensus.blocks.state import State, checkpoint_at_epoch, fallback_proposers, proposer
from consensus.errors import LucidError
from consensus.ids import Digest, NodeId
from consensus.members import admission
from consensus.members.endorsement import SignedEndorsement, endorsement_signable
from consensus.members.report import (
    SignedReport,
    pack_statements,
    report_signable,
    stated_work,
    verify_report,
    witnesses,
)
from consensus.members.roster import BALLOTS_MAX
from consensus.members.statements import statement_rule
from consensus.params import RULES_4, SERVER_RANK, UNCLE_SLOTS, usual_epochs
from consensus.reasons import Reason


class InvalidBlockError(LucidError):
    """A block violates a consensus rule. The message names the rule."""


@dataclass(frozen=True, slots=True)
class Rules:
    """A network's consensus configuration and verification functions, which a simulation replaces with cached ones."""

    spec: ConsensusConfig
    verify: Callable[[bytes, bytes, bytes], bool]
    """Verifies a signature, given (public key, signature, message with its domain prefix)."""
    verify_proof: Callable[[bytes, bytes, bytes], bytes | None] = vrf.verify
    """Verifies (VRF key, input, proof) and returns the VRF output, or None."""
    shared: dict[Any, Any] | None = None
    """A cache of block results that all nodes of a simulation share. None for a real node, which has its own."""
    prove: Callable[[bytes, bytes], bytes] = vrf.prove
    """Returns the VRF proof for (secret, input)."""
    read_block: Callable[[bytes], Block] = read_block
    """Decodes a block from storage or from a sync response."""
    replay: "Callable[[Rules, State, Block], State] | None" = None
    """Replaces `extend` for the stored blocks that a node applies when it starts."""


def check_header(rules: Rules, state: State, signed: SignedHeader, drawn: tuple[bytes, ...], seed: Digest) -> bytes:
    """Check that a header comes from the leader of its slot and rank, and return its VRF output.

    Raise InvalidBlockError otherwise.
    """
    header = signed.header
    spec = rules.spec
    if header.rank < SERVER_RANK and (header.rank >= len(drawn) or drawn[header.rank] != header.entity):
        raise InvalidBlockError(f"rank {header.rank} of slot {header.slot} belongs to another proposer")
    by = proposer(spec, state, header)
    if by is None:
        raise InvalidBlockError("block proposer is not registered")
    if header.rank == SERVER_RANK and header.entity not in fallback_proposers(spec, state.checkpoint, header.slot):
        raise InvalidBlockError(f"the last rank of slot {header.slot} belongs to other proposers")
    if not admission.are_signed(
        signed.signatures, by.keys, by.threshold, header_signable(header, spec.network), rules.verify
    ):
        raise InvalidBlockError("block has an invalid proposer signature")
    output = rules.verify_proof(by.vrf_key, vrf_input(spec.network, seed, header.slot), header.proof)
    if output is None:
        raise InvalidBlockError("block has an invalid VRF proof")
    return output


def check_vote(rules: Rules, state: State, signed: SignedVote) -> Reason | None:
    """Return why a vote cannot be included on this branch now, or None if it can. Costs one signature check."""
    vote = signed.vote
    at = next((checkpoint for checkpoint in state.recent[-2:] if checkpoint.epoch == vote.target_hour), None)
    if at is None or at.block != vote.target:
        return Reason.OTHER_CHECKPOINT
    if at.justified.get(vote.source_hour) != vote.source:
        return Reason.NOT_JUSTIFIED
    if vote.successors != at.successors_root(rules.spec.network):
        return Reason.OTHER_SUCCESSORS
    if (vote.target_hour, vote.voter) in state.happened.votes:
        return Reason.SECOND_VOTE
    key = at.vote_keys.get(vote.voter)
    if key is None or vote.voter in at.expelled:
        return Reason.NO_VOTER
    if not rules.verify(key, signed.signature, vote_signable(vote, rules.spec.network)):
        return Reason.VOTE_UNSIGNED
    return None


def check_report(rules: Rules, state: State, slot: int, signed: SignedReport) -> IncludedReport | Reason:
    """Return the work that a node's epoch report proves, or the reason why a block in `slot` cannot include it.

    The result's `includer` field is left empty. Costs at most ten signature checks.
    """
    report = signed.report
    spec = rules.spec
    ended = (report.hour + 1) * spec.params.hour_slots
    if not ended <= slot < ended + spec.params.report_slots:
        return Reason.OUT_OF_TIME
    at = checkpoint_at_epoch(state, report.hour)
    if at is None:
        return Reason.UNKNOWN_EPOCH
    member = at.registry.members.get(report.node)
    if member is None or report.node in state.checkpoint.expelled:
        return Reason.UNREGISTERED
    known = state.checkpoint.reports.get(report.hour, {})
    if report.node in known or (report.hour, report.node) in state.happened.reports:
        return Reason.SECOND_REPORT
    if not rules.verify(member.era_key, signed.signature, report_signable(report, spec.network)):
        return Reason.REPORT_UNSIGNED
    drawn = witnesses(spec.network, at.seed, report.hour, report.node, at.registry.entities, at.registry.order)
    keys = [at.registry.members[node].era_key for node in drawn]
    combine = statement_rule(at.rules, state.checkpoint.tally, report.node, usual_epochs(spec.params))
    work = verify_report(report, spec.network, keys, rules.verify, combine)
    if isinstance(work, Reason):
        return work
    return IncludedReport(work, b"", pack_statements(stated_work(report)) if at.rules >= RULES_4 else b"")


def check_registration(rules: Rules, state: State, signed: admission.SignedRegistration) -> Reason | None:
    """Return why a registration cannot be included now, or None if it can.

    Costs one signature check and 60 ms for the proof of work.
    """
    one = signed.registration
    at = state.checkpoint
    if one.era != at.registry.era + 1:
        return Reason.OTHER_ERA
    if one.node in at.joining or one.node in state.happened.registrations:
        return Reason.SECOND_REGISTRATION
    if one.node in at.expelled:
        return Reason.EXPELLED
    this_era = at.registry.era * rules.spec.params.era_hours
    if one.checkpoint_hour < this_era or not at.has(Point(one.checkpoint_hour, one.checkpoint)):
        return Reason.STALE_CHECKPOINT  # a proof of work cannot be reused in the next era
    if not vrf.valid_key(one.vrf_key):
        return Reason.NO_VRF_KEY
    if not rules.verify(one.node, signed.signature, admission.registration_signable(one, rules.spec.network)):
        return Reason.REGISTRATION_UNSIGNED
    return _check_work(rules.spec, one, at.difficulty)


def _check_work(spec: ConsensusConfig, one: admission.Registration, difficulty: int) -> Reason | None:
    """Return why a proof of work is insufficient, or None. Work below the minimum is invalid on every branch."""
    if difficulty <= 1:
        return None
    work = admission.work_of(spec.network, one.node, one.checkpoint, one.nonce)
    if admission.is_enough(work, difficulty):
        return None
    return Reason.NO_WORK if admission.is_enough(work, spec.difficulty) else Reason.LITTLE_WORK


def check_pool(rules: Rules, state: State, signed: admission.SignedPool) -> Reason | None:
    """Return why a pool registration cannot be included now, or None if it can. Costs at most 16 signature checks."""
    pool = signed.pool
    at = state.checkpoint
    network = rules.spec.network
    name = admission.pool_id(pool, network)
    if pool.era != at.registry.era + 1:
        return Reason.OTHER_ERA
    if name in at.joining_pools or name in state.happened.pools:
        return Reason.SECOND_REGISTRATION
    if name in at.expelled:
        return Reason.EXPELLED
    if not vrf.valid_key(pool.vrf_key):
        return Reason.NO_VRF_KEY
    if not admission.are_signed(
        signed.signatures, pool.keys, pool.threshold, admission.pool_signable(pool, network), rules.verify
    ):
        return Reason.REGISTRATION_UNSIGNED
    return None


def check_endorsement(rules: Rules, state: State, signed: SignedEndorsement) -> Reason | None:
    """Return why an endorsement cannot be included now, or None if it can. Costs one signature check."""
    one = signed.endorsement
    at = state.checkpoint
    roster = at.roster
    if roster is None:
        return Reason.NO_ENDORSEMENTS
    is_resignation = roster.is_resignation(one.ballot)
    entitled = {*at.key_of, *dict(at.successors), *roster.admitted} if is_resignation else at.key_of.keys()
    if one.voter not in entitled or one.voter in at.expelled:
        return Reason.ENDORSER_NO_VOTER
    decided = roster.decisions.get(one.node)
    if decided is not None and decided.admitted == one.admit:
        return Reason.DECIDED
    if not max(at.epoch - admission.FRESH_EPOCHS, 0 if decided is None else decided.epoch) <= one.hour <= at.epoch:
        return Reason.STALE_ENDORSEMENT
    if one.ballot in roster.ballots or one.ballot in state.happened.ballots:
        return Reason.SECOND_ENDORSEMENT
    if not is_resignation and sum(ballot.voter == one.voter for ballot in roster.ballots) >= BALLOTS_MAX:
        return Reason.MANY_ENDORSEMENTS
    if not roster.has_space(one.node, admit=one.admit):
        return Reason.ROSTER_FULL
    is_signed = rules.verify(one.voter, signed.signature, endorsement_signable(one, rules.spec.network))
    return None if is_signed else Reason.ENDORSEMENT_UNSIGNED


def check_double_vote(rules: Rules, state: State, evidence: DoubleVote) -> NodeId | Reason:
    """Return the voter that signed two conflicting votes, or the reason why this evidence is invalid.

    Costs two signature checks per era key.
    """
    first = evidence.first
    second = evidence.second
    if not votes_conflict(first.vote, second.vote):
        return Reason.NO_CONTRADICTION
    voter = first.vote.voter
    if _is_expelled(state, voter):
        return Reason.KNOWN_FAULT
    network = rules.spec.network
    for one in (first, second):
        if not any(
            rules.verify(key, one.signature, vote_signable(one.vote, network)) for key in era_keys(state, voter)
        ):
            return Reason.EVIDENCE_UNSIGNED
    return voter


def check_double_proposal(rules: Rules, state: State, evidence: DoubleProposal) -> bytes | Reason:
    """Return the node or pool that signed two conflicting headers, or the reason why this evidence is invalid.

    Costs at most 16 signature checks per header.
    """
    first = evidence.first
    second = evidence.second
    if not headers_conflict(first.header, second.header):
        return Reason.NO_CONTRADICTION
    if _is_expelled(state, first.header.entity):
        return Reason.KNOWN_FAULT
    by = proposer(rules.spec, state, first.header)
    for one in (first, second):
        message = header_signable(one.header, rules.spec.network)
        if by is None or not admission.are_signed(one.signatures, by.keys, by.threshold, message, rules.verify):
            return Reason.EVIDENCE_UNSIGNED
    return first.header.entity


def _is_expelled(state: State, entity: bytes) -> bool:
    return entity in state.checkpoint.expelled or entity in state.happened.expelled


def era_keys(state: State, node: NodeId) -> list[bytes]:
    """Return a node's distinct signing keys (one per era) for votes in the checkpoints retained by `state`."""
    return [*dict.fromkeys(key for at in (state.at_final, *state.recent) if (key := at.vote_keys.get(node)))]


def check_uncle(rules: Rules, state: State, signed: SignedHeader) -> Reason | None:
    """Return why a header is not a valid uncle, or None if it is.

    An uncle is the header of a block that is not on this branch. It proves that a leader that appears to have missed
    its slot did publish. `state` is the state at the slot of the including block.
    """
    header = signed.header
    at = next((entry for entry in state.published if entry.slot == header.slot), None)
    if at is None or header.rank >= at.rank or header.slot < state.slot + 1 - UNCLE_SLOTS:
        return Reason.NO_UNCLE
    if header.rank in at.uncles:
        return Reason.SECOND_UNCLE
    try:
        check_header(rules, state, signed, at.drawn, at.before)
    except InvalidBlockError:
        return Reason.UNCLE_INVALID
    return None

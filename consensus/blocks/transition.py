"""The state transition function: validates a block and computes the state after it.

    State(parent) ── empty slots, new epochs: `at_slot` ──→ block rules: `extend` ──→ State(block) | InvalidBlockError

Source: docs/internals/protocol.md §2, §4, §6, §7.
"""

from collections.abc import Sequence
from dataclasses import replace

from consensus.blocks import finality, inclusion
from consensus.blocks.block import Block, BlockBody, BlockHeader, block_id, next_seed
from consensus.blocks.checkpoint import ConsensusConfig, EpochChanges
from consensus.blocks.payload import payout_of
from consensus.blocks.state import Links, PublishedSlot, State, at_slot, counts_for_leaders, leaders
from consensus.members.admission import pool_id
from consensus.params import RULES_1, UNCLE_SLOTS
from consensus.reasons import Reason
from consensus.replicas.session_events import ParameterSet, split
from consensus.replicas.storage import apply_events, apply_seed, payable_sessions, settle_sessions
from consensus.rewards.governed import is_effective, params_in_force


def extend(rules: inclusion.Rules, parent: State, block: Block) -> State:
    """Return the state after applying a block to its parent. Raise InvalidBlockError for the first rule violated.

    The body must already match the header (`read_block`). Costs one signature check per vote and ten per report.
    """
    spec = rules.spec
    header = block.header
    if header.slot <= parent.slot:
        raise inclusion.InvalidBlockError("block's slot is not after its parent's slot")
    state = at_slot(spec, parent, header.slot)
    drawn = leaders(spec, state, header.slot)
    output = inclusion.check_header(rules, state, block.signed, drawn, state.seed)
    if header.state != state.state:
        raise inclusion.InvalidBlockError("block has the wrong state digest")
    happened, links = _apply_votes(rules, state, block.body)
    happened = _apply_reports(rules, state, block, happened)
    happened = _apply_registrations(rules, state, block.body, happened)
    happened = _apply_endorsements(rules, state, block.body, happened)
    happened = _apply_evidence(rules, state, block.body, happened)
    if header.entity not in happened.proposers:
        happened = replace(happened, proposers=happened.proposers | {header.entity})
    published = _apply_uncles(rules, state, block.body)
    happened, published = _charge(happened, published, header.slot)
    busy = counts_for_leaders(spec, state, header.slot, has_content=block.body.is_busy)
    at_final = next((checkpoint for checkpoint in state.recent if checkpoint.point == happened.final), state.at_final)
    sessions = payable_sessions(state.storage, header.slot, spec.params.hour_slots)
    server = spec.server if state.checkpoint.rules == RULES_1 else None
    payout = payout_of(state, header.slot, header.entity, server, sessions)
    if payout is not None:
        happened = replace(happened, paid=happened.paid | {payout.payee})
    seed = next_seed(spec.network, state.seed, output)
    storage = settle_sessions(state.storage, header.slot, spec.params.hour_slots, sessions)
    events = split(block.body.payload)[0]
    if changes := [event for event in events if isinstance(event, ParameterSet)]:
        happened = _apply_parameters(spec, state, changes, happened)
    if of_sessions := [event for event in events if not isinstance(event, ParameterSet)]:
        storage = apply_events(storage, of_sessions, header.slot, state.checkpoint.registry, spec.network)
    return State(
        id=block_id(header, spec.network),
        state=state.state,
        slot=header.slot,
        height=parent.height + 1,
        rank=header.rank,
        seed=seed,
        recent=state.recent,
        names=state.names,
        at_final=at_final,
        happened=happened,
        published=(*published, PublishedSlot(header.slot, drawn, header.rank, busy, state.seed, ())),
        publishers=_publishers(spec, state, header),
        payload=header.payload,
        payout=payout,
        minted=state.minted + (payout.amount if payout else 0),
        granted=tuple(registration.registration.address for registration in block.body.registrations),
        storage=apply_seed(storage, header.slot, seed),
        links=links,
    )


def _publishers(spec: ConsensusConfig, state: State, header: BlockHeader) -> tuple[tuple[int, bytes], ...]:
    longest = params_in_force(spec.params, state.checkpoint.governed).cooldown_slots
    kept = tuple(publisher for publisher in state.publishers if publisher[0] > header.slot - longest)
    return (*kept, (header.slot, header.entity))


def _apply_parameters(
    spec: ConsensusConfig, state: State, changes: Sequence[ParameterSet], happened: EpochChanges
) -> EpochChanges:
    """Record the values of executed proposals. One that does not suit the network is ignored: the block stays valid."""
    if state.checkpoint.rules == RULES_1:
        raise inclusion.InvalidBlockError("block sets a parameter, which requires rules 2")
    effective = {key: value for key, value in changes if is_effective(key, value, spec.params)}
    return replace(happened, parameters={**happened.parameters, **effective})


def _apply_votes(rules: inclusion.Rules, state: State, body: BlockBody) -> tuple[EpochChanges, Links]:
    """Apply a block's votes. A quorum justifies its target and finalises its source if that is the previous epoch."""
    happened = state.happened
    if not body.votes:
        return happened, state.links
    links = dict(state.links)
    for signed in body.votes:
        if reason := inclusion.check_vote(rules, replace(state, happened=happened), signed):
            raise inclusion.InvalidBlockError(reason)
        vote = signed.vote
        source = finality.Point(vote.source_hour, vote.source)
        target = finality.Point(vote.target_hour, vote.target)
        links[source, target] = links.get((source, target), frozenset()) | {vote.voter}
        happened = replace(happened, votes={**happened.votes, (target.hour, vote.voter): source})
    for (source, target), who in links.items():
        at = next(checkpoint for checkpoint in state.recent[-2:] if checkpoint.epoch == target.hour)
        if at.is_quorum(rules.spec.server, who):
            happened = _apply_quorum(happened, source, target)
    return happened, links


def _apply_quorum(happened: EpochChanges, source: finality.Point, target: finality.Point) -> EpochChanges:
    """Record a quorum's vote from `source` to `target`: justify the target, and finalise a source one epoch earlier."""
    is_next = target.hour == source.hour + 1
    final = source if is_next and source.hour > happened.final.hour else happened.final
    justified = {epoch: block for epoch, block in happened.justified.items() if epoch >= final.hour}
    return replace(happened, final=final, justified={**justified, target.hour: target.block})


def _apply_reports(rules: inclusion.Rules, state: State, block: Block, happened: EpochChanges) -> EpochChanges:
    if not block.body.reports:
        return happened
    reports = dict(happened.reports)
    for signed in block.body.reports:
        key = signed.report.hour, signed.report.node
        if key in reports:
            raise inclusion.InvalidBlockError("duplicate report")
        seen = inclusion.check_report(rules, state, block.header.slot, signed)
        if isinstance(seen, Reason):
            raise inclusion.InvalidBlockError(seen)
        reports[key] = seen._replace(includer=block.header.entity)
    return replace(happened, reports=reports)


def _apply_registrations(rules: inclusion.Rules, state: State, body: BlockBody, happened: EpochChanges) -> EpochChanges:
    for signed in body.registrations:
        if reason := inclusion.check_registration(rules, replace(state, happened=happened), signed):
            raise inclusion.InvalidBlockError(reason)
        one = signed.registration
        happened = replace(happened, registrations={**happened.registrations, one.node: one})
    for signed_pool in body.pools:
        if reason := inclusion.check_pool(rules, replace(state, happened=happened), signed_pool):
            raise inclusion.InvalidBlockError(reason)
        name = pool_id(signed_pool.pool, rules.spec.network)
        happened = replace(happened, pools={**happened.pools, name: signed_pool.pool})
    return happened


def _apply_endorsements(rules: inclusion.Rules, state: State, body: BlockBody, happened: EpochChanges) -> EpochChanges:
    for signed in body.endorsements:
        if reason := inclusion.check_endorsement(rules, replace(state, happened=happened), signed):
            raise inclusion.InvalidBlockError(reason)
        one = signed.endorsement
        happened = replace(happened, ballots={**happened.ballots, one.ballot: one.hour})
    return happened


def _apply_evidence(rules: inclusion.Rules, state: State, body: BlockBody, happened: EpochChanges) -> EpochChanges:
    for vote in body.double_votes:
        happened = _expel(happened, inclusion.check_double_vote(rules, replace(state, happened=happened), vote))
    for proposal in body.double_proposals:
        happened = _expel(happened, inclusion.check_double_proposal(rules, replace(state, happened=happened), proposal))
    return happened


def _expel(happened: EpochChanges, outcome: bytes | Reason) -> EpochChanges:
    if isinstance(outcome, Reason):
        raise inclusion.InvalidBlockError(outcome)
    return replace(happened, expelled=(*happened.expelled, outcome))


def _apply_uncles(rules: inclusion.Rules, state: State, body: BlockBody) -> tuple[PublishedSlot, ...]:
    for signed in body.uncles:
        if reason := inclusion.check_uncle(rules, state, signed):
            raise inclusion.InvalidBlockError(reason)
        slot = signed.header.slot
        rank = signed.header.rank
        marked = [
            entry._replace(uncles=(*entry.uncles, rank)) if entry.slot == slot else entry for entry in state.published
        ]
        state = replace(state, published=tuple(marked))
    return state.published


def _charge(
    happened: EpochChanges, published: tuple[PublishedSlot, ...], slot: int
) -> tuple[EpochChanges, tuple[PublishedSlot, ...]]:
    """Count which leaders published and which missed their turn, in slots more than UNCLE_SLOTS ago.

    Until then, a skipped leader's header can still be included to prove that it published. Slots in which no
    leader had to publish are not counted.
    """
    due = [entry for entry in published if entry.slot < slot - UNCLE_SLOTS]
    misses = dict(happened.misses)
    led = dict(happened.led)
    for one in [entry for entry in due if entry.busy]:
        for entity in one.drawn[one.rank : one.rank + 1]:  # empty if the fallback proposer published
            led[entity] = led.get(entity, 0) + 1
        for entity in one.missed:
            misses[entity] = misses.get(entity, 0) + 1
    return replace(happened, misses=misses, led=led), published[len(due) :]

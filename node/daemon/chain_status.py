"""Reports on the chain: its state, the next leader, a node's credits, and the storage of a session.

Source: docs/internals/protocol.md §4 to §8.
"""

from collections import Counter
from collections.abc import Collection
from typing import Final

from consensus.blocks.settlement import usual_work_at, vote_share
from consensus.blocks.state import State, checkpoint_at_epoch, fallback_proposers, weights_checkpoint
from consensus.calendar import Timeline
from consensus.ids import Millis, NodeId, SessionId
from consensus.machine.participant import ConsensusParticipant
from consensus.members.tally import Credit, live_ppm
from consensus.params import STATE_EPOCHS, Params, settled_epochs
from consensus.rewards.governed import params_in_force
from consensus.rewards.reward import RECEIPTS, paid_slots
from node.daemon.voter_status import finality_status, is_admitted
from node.health.calls import ChainStatus
from node.health.own_problem import own_problem
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.network_spec.calls import CreditBreakdown, EpochCredit, OwnProblem, OwnStorage
from node.network_spec.storage_exclusion import is_excluded
from node.overlay.consensus.clocks import Clocks, ClockVerdict
from node.sessions.calls import ChainStorage
from node.text.console import format_time
from pipeline.stores import free_bytes

_QUIET_EPOCHS: Final = 2


def chain_status(
    participant: ConsensusParticipant,
    calendar: Timeline,
    now: Millis,
    clocks: Clocks | None = None,
    home: Home | None = None,
    sync: OwnProblem | None = None,
    *,
    deniers: Collection[NodeId] = (),
) -> ChainStatus:
    """Return this node's view of the chain: slots, head, justified and final checkpoints, voters and next leader."""
    head = participant.head()
    slot = participant.slot_at(now)
    state, following = participant.next()
    at = state.checkpoint
    justified = head.justified
    drawn = participant.leaders(state, following)
    silence = None if participant.signatory is None else participant.signatory.silence(state)
    status: ChainStatus = {
        "slot": slot,
        "hours_behind": (slot - following) // participant.params.hour_slots if participant.is_behind else 0,
        "head": head.id.hex(),
        "head_slot": head.slot,
        "height": head.height,
        "justified_hour": justified.hour,
        "final_hour": head.final.hour,
        "final_block": head.final.block.hex(),
        "era": at.registry.era,
        "registered": len(at.registry.members),
        "voters": len(at.voters),
        "finality": finality_status(participant, calendar),
        "next_slot": following,
        "leader": next(iter(drawn or fallback_proposers(participant.spec, at, following)), b"").hex(),
        "why": _explain_leader(participant, calendar, state, drawn),
        "doubled": participant.is_doubled,
        "silent_until_hour": None if silence is None else silence.until,
        "clock_offset_ms": None if clocks is None else clocks.offset,
        "clock_samples": 0 if clocks is None else clocks.samples,
        "clock_verdict": (ClockVerdict.ALONE if clocks is None else clocks.verdict).value,
        "clock_dissenters": {} if clocks is None else {node.hex(): ms for node, ms in clocks.dissenters.items()},
        "on_time": participant.is_on_time,
        "denying_witnesses": sorted(node.hex() for node in deniers),
    }
    _add_own_view(status, participant, home, sync)
    return status


def _add_own_view(
    status: ChainStatus, participant: ConsensusParticipant, home: Home | None, sync: OwnProblem | None
) -> None:
    """Add what the chain cannot tell: the members' names, and why this node may be wrong about them."""
    finality = status["finality"]
    newest = participant.start_of(status["head_slot"])
    if status["slot"] - status["head_slot"] > _QUIET_EPOCHS * participant.params.hour_slots:
        finality["no_blocks_since"] = newest
    if home is not None:
        at = participant.next()[0].checkpoint
        shown = {node.hex() for node, _ in (*at.voters, *at.successors)} | status["clock_dissenters"].keys()
        shown.update(status["denying_witnesses"], (member["node"] for member in finality.get("coming", ())))
        finality["names"] = {node: name for node, name in PeerNames(home.names).all().items() if node in shown}
    free = None if home is None else free_bytes(home.path)
    is_behind = participant.is_behind or participant.is_syncing
    if problem := own_problem(status, free, behind_since=newest if is_behind else None, sync=sync):
        finality["own_problem"] = problem


def _explain_leader(
    participant: ConsensusParticipant, calendar: Timeline, state: State, drawn: tuple[bytes, ...]
) -> str:
    """Explain in one sentence how the leader of the next slot was selected."""
    if not drawn:
        return "no registered node has weight: a fallback proposer publishes"
    past = weights_checkpoint(state)
    total = sum(past.weights.values())
    share = 1_000 * past.weights.get(drawn[0], 0) // max(1, total)
    rule = participant.params.leader_rule.name.lower()
    return (
        f"selected by {rule} with the seed of slot {state.slot} among {len(past.weights)}, "
        f"with {share} ‰ of the weight as of {format_time(calendar.starts(past.epoch))}"
    )


def session_storage(participant: ConsensusParticipant, session: SessionId) -> ChainStorage | None:
    """Return a session's storage as recorded on the chain, with the slot that pays for it.

    Return None if the chain does not track the session, or no longer does.
    """
    followed = participant.head().storage.sessions.get(session)
    if followed is None:
        return None
    return {
        "chunks": len(followed.chunks),
        "held": sum(len({entity for _, entity in chunk.holders}) >= RECEIPTS for chunk in followed.chunks),
        "copies": min((len({entity for _, entity in chunk.holders}) for chunk in followed.chunks), default=0),
        "shown": followed.passed,
        "paid_slot": followed.closed + paid_slots(participant.params.hour_slots) if followed.closed else None,
    }


def account_nodes(participant: ConsensusParticipant) -> dict[str, str]:
    """Return the node that has registered each account, in hex. An account that several nodes claim is left out."""
    state, _ = participant.next()
    at = state.checkpoint
    claims = {(member.address, node) for node, member in at.registry.members.items()}
    claims |= {(one.address, node) for node, one in {**at.joining, **state.happened.registrations}.items()}
    claimants = Counter(address for address, _ in claims)
    return {address.hex(): node.hex() for address, node in claims if claimants[address] == 1}


def credit_breakdown(
    participant: ConsensusParticipant, node: NodeId, *, offers_space: bool | None = None, own: OwnStorage | None = None
) -> CreditBreakdown:
    """Return the breakdown of a node's credits: work per epoch of the window, cap, votes, missed slots and weight."""
    state, _ = participant.next()
    at = state.checkpoint
    member = at.registry.members.get(node)
    entity = node if member is None else member.entity
    misses = at.misses.get(entity, ())
    known = at.tally.sums.get(node, Credit(0, 0))
    epochs = [
        EpochCredit(
            hour=epoch.epoch,
            work=credit.work,
            floors=credit.floors,
            hours=credit.epochs,
            uptime=credit.uptime,
            witnessed=credit.witnessed,
        )
        for epoch in at.tally.epochs
        if (credit := epoch.get(node)) is not None
    ]
    waiting = {epoch: of[node].work for epoch, of in sorted(at.reports.items()) if node in of}
    breakdown: CreditBreakdown = {
        "node": node.hex(),
        "entity": entity.hex(),
        "registered": member is not None,
        "since_hour": None if member is None else member.since,
        "registered_next": node in at.joining or node in state.happened.registrations,
        "voter": node in at.key_of,
        "votes_per_mille": vote_share(at, node),
        "cap_mb": participant.params.cap_mb,
        "usual_mb": usual_work_at(participant.params, at, [node]).get(node, 0),
        "window_hours": params_in_force(participant.params, at.governed).window_hours,
        "work_mb": known.work,
        "floors": known.floors,
        "hours": epochs[-24:],
        "not_settled": [
            {"hour": epoch, "storage": work.storage, "relay": work.relay, "uptime": work.uptime}
            for epoch, work in waiting.items()
        ],
        "misses": list(misses),
        "led": len(at.led.get(entity, ())),
        "live_ppm": live_ppm(len(at.led.get(entity, ())), len(misses)),
        "weight": at.weights.get(entity, 0),
        "weight_of_all": sum(at.weights.values()),
        "expelled_hour": at.expelled.get(entity),
        "conditions": {
            "rules": at.rules,
            "settled_hour": at.epoch - settled_epochs(participant.params),
            "was_registered": member is not None or node in at.tally.sums or node in at.misses,
            "has_witnesses": any(other != entity for other in at.registry.entities.values()),
            "is_excluded": is_excluded(at.roster, node),
            "offers_space": offers_space,
        },
    }
    if own is not None:
        breakdown["conditions"]["own"] = own
    if member is None and entity not in at.expelled:
        breakdown["first_lead_hour"] = first_lead_epoch(participant.params, state, node)
    return breakdown


def first_lead_epoch(params: Params, state: State, node: NodeId) -> int:
    """Return the earliest epoch in which an unregistered node can be elected, if it stays online."""
    at = state.checkpoint
    registered = (at.epoch // params.era_hours + 1) * params.era_hours
    deadline = checkpoint_at_epoch(state, registered - STATE_EPOCHS)
    if is_admitted(at, node):
        registered = at.epoch + 1
    elif deadline is not None and node not in deadline.joining:
        registered += params.era_hours
    # Once anybody's work has been credited, a node has no weight before its first report is settled.
    needs_report = node not in at.tally.sums and any(credit.work for credit in at.tally.sums.values())
    return registered + (settled_epochs(params) if needs_report else 0) + STATE_EPOCHS

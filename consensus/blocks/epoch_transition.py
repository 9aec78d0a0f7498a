"""The transition from one checkpoint to the next.

    checkpoint h − 1 + changes made by the blocks of epoch h − 1 ──→ checkpoint h

Source: docs/internals/protocol.md §2, §4.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from consensus.blocks import checkpoint
from consensus.blocks.membership import complete_handover, follow_roster, next_roster, start_era
from consensus.blocks.settlement import excuse_misses, settle
from consensus.ids import Digest, NodeId
from consensus.members.admission import FRESH_EPOCHS
from consensus.members.roster import Roster
from consensus.members.tally import EpochCredits, advance
from consensus.params import Params, settled_epochs
from consensus.rewards.electorate import Electorate, add_uptimes, enfranchise
from consensus.rewards.facts import NOBODY
from consensus.rewards.governed import activate, params_in_force, schedule


def next_checkpoint(
    spec: checkpoint.ConsensusConfig,
    recent: Sequence[checkpoint.Checkpoint],
    at_final: checkpoint.Checkpoint,
    happened: checkpoint.EpochChanges,
    block: Digest,
    seed: Digest,
) -> checkpoint.Checkpoint:
    """Return the checkpoint that follows `recent[-1]`, given the changes made during its epoch. Costs O(nodes).

    `recent` holds the latest checkpoints of the branch and `at_final` its last final checkpoint. `block` and `seed` are
    the last block and seed before the new epoch.
    """
    before = recent[-1]
    params = spec.params
    epoch = before.epoch + 1
    expelled = dict(before.expelled) | dict.fromkeys(happened.expelled, before.epoch)
    reports = {x: dict(kept) for x, kept in before.reports.items()}
    for (x, node), seen in happened.reports.items():
        reports.setdefault(x, {})[node] = seen
    duties = _duties(before, happened)
    past = epoch - settled_epochs(params)
    credits_of = settle(spec, recent, reports.pop(past, {}), duties, past)
    governed = activate(schedule(before.governed, happened.parameters, before.epoch, params), epoch // params.era_hours)
    tally = advance(before.tally, credits_of, params_in_force(params, governed).window_hours)
    first = epoch - params.miss_hours
    misses = _append_epochs(before.misses, happened.misses, before.epoch, first)
    led = _append_epochs(before.led, happened.led, before.epoch, first)
    joining = dict(before.joining) | dict(happened.registrations)
    made = replace(
        before,
        epoch=epoch,
        block=block,
        seed=seed,
        justified={at: one for at, one in happened.justified.items() if at >= happened.final.hour},
        final=happened.final,
        joining=joining,
        joining_pools=dict(before.joining_pools) | dict(happened.pools),
        newcomers=before.newcomers + sum(node not in before.registry.members for node in happened.registrations),
        tally=tally,
        credit_digests=(*before.credit_digests, checkpoint.credits_digest(spec, credits_of))[-len(tally.epochs) :],
        reports=reports,
        duties=duties,
        misses=misses,
        led=led,
        expelled=expelled,
        points=(*before.points, block)[-FRESH_EPOCHS - 1 :],
        electorate=_update_electorate(before, happened, credits_of, params),
        governed=governed,
    )
    made = replace(made, misses=excuse_misses(spec, made))
    if made.final.hour >= made.named:
        made = complete_handover(made)
    made = replace(made, roster=next_roster(spec, before, made, happened))
    if epoch % params.era_hours == 0:
        made = start_era(spec, made, recent, at_final)
    if made.roster is not None:
        voted = {node for _, node in happened.votes}
        made = _enfranchise_admitted(follow_roster(spec, made, made.roster, at_final, voted), made.roster)
    return replace(made, weights=checkpoint.compute_weights(made))


def _update_electorate(
    before: checkpoint.Checkpoint, happened: checkpoint.EpochChanges, settled_epoch: EpochCredits, params: Params
) -> Electorate:
    known = before.electorate
    if happened.paid:
        known = replace(known, paid=known.paid | happened.paid)
    return add_uptimes(known, settled_epoch, before.registry, params.month_hours)


def _enfranchise_admitted(made: checkpoint.Checkpoint, roster: Roster) -> checkpoint.Checkpoint:
    """Let the accounts of the admitted nodes vote on proposals. A laptop never reaches the uptime that others need."""
    accounts = []
    for node in roster.admitted:
        member = made.registry.members.get(node)
        if member is not None and not {node, member.entity} & made.expelled.keys():
            # In the first era, a founder's account is only in its registration for the next one.
            is_unnamed = member.address == NOBODY and node in made.joining
            accounts.append(made.joining[node].address if is_unnamed else member.address)
    return replace(made, electorate=enfranchise(made.electorate, accounts))


def _duties(before: checkpoint.Checkpoint, happened: checkpoint.EpochChanges) -> dict[NodeId, checkpoint.Duty]:
    """Update each voter's participation for the epoch that just ended. Late votes count for their own epoch."""
    current, late = (any(at == epoch for at, _ in happened.votes) for epoch in (before.epoch, before.epoch - 1))
    made = {}
    for voter in before.voters:
        voted, due = before.duties.get(voter.node, checkpoint.Duty(0, 0))
        voted |= (before.epoch - 1, voter.node) in happened.votes
        due |= late and voter.node in before.duties
        bit = (before.epoch, voter.node) in happened.votes
        made[voter.node] = checkpoint.Duty(
            (voted << 1 | bit) & checkpoint.VOTED_MASK, (due << 1 | current) & checkpoint.VOTED_MASK
        )
    return made


def _append_epochs(
    known: Mapping[bytes, tuple[int, ...]], more: Mapping[bytes, int], epoch: int, first: int
) -> dict[bytes, tuple[int, ...]]:
    """Append `epoch` to each node's or pool's list as often as `more` specifies, and drop those before `first`."""
    made = {entity: tuple(at for at in epochs if at >= first) for entity, epochs in known.items()}
    for entity, count in more.items():
        made[entity] = made.get(entity, ()) + (epoch,) * count
    return {entity: epochs for entity, epochs in made.items() if epochs}

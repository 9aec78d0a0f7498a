"""The settlement of an epoch: its reports become credits once no more of them can be included.

Rules 1 to 3 decide each report's work when it is included. Rules 4 decide it here, because it takes all reports of the
epoch to tell which witnesses were awake. An epoch is settled by the rules that applied in it.

Source: docs/internals/protocol.md §4.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Final

from consensus.blocks.checkpoint import (
    INCLUDER_SHARE,
    Checkpoint,
    ConsensusConfig,
    Duty,
    IncludedReport,
    votes_per_mille,
)
from consensus.ids import NodeId
from consensus.members.attestation import NO_WORK, StorageLimits, attest, attested_credit
from consensus.members.report import unpack_statements, witnesses
from consensus.members.tally import Credit, EpochCredits, Work, credit, sum_credits, usual_work
from consensus.members.usual import confirmed_work, latest_confirmed
from consensus.params import ACTIVE_EPOCHS, PER_MILLE, RULES_4, WITNESSES, Params, usual_epochs

ONLINE_UPTIME: Final = 500
"""Under rules 4, a node owes votes and blocks only in an epoch with at least this uptime, in thousandths."""


def settle(
    spec: ConsensusConfig,
    recent: Sequence[Checkpoint],
    reports: Mapping[NodeId, IncludedReport],
    duties: Mapping[NodeId, Duty],
    epoch: int,
) -> EpochCredits:
    """Compute each node's credit (its accepted work in MB) for an epoch whose reports can no longer be included.

    `recent` ends with the checkpoint that has the credits of the preceding epochs, and `duties` are those that follow
    it. The proposer that included a report earns a share of its credit.
    """
    before = recent[-1]
    at = next((checkpoint for checkpoint in recent if checkpoint.epoch == epoch), None)
    if at is not None and at.rules >= RULES_4:
        earned = [*_by_witnesses_on_duty(spec, at, before, reports)]
    else:
        usual = usual_work(before.tally, usual_epochs(spec.params)) if reports else {}
        earned = [
            (node, credit(report.work, votes_per_mille(duties, node), spec.params.cap_mb, usual.get(node, 0)))
            for node, report in reports.items()
        ]
    shares = [
        (reports[node].includer, Credit(made.work // INCLUDER_SHARE, 0))
        for node, made in earned
        if node in reports and made.work >= INCLUDER_SHARE
    ]
    return sum_credits(epoch, [*earned, *shares])


def usual_work_at(params: Params, at: Checkpoint, nodes: Iterable[NodeId]) -> dict[bytes, int]:
    """Return the usual work in MB of those nodes that have any, under the checkpoint's rules."""
    span = usual_epochs(params)
    if at.rules >= RULES_4:
        return confirmed_work(at.tally, span, nodes, is_club=len(at.registry.members) <= WITNESSES)
    medians = usual_work(at.tally, span)
    return {node: medians[node] for node in nodes if medians.get(node)}


def vote_share(at: Checkpoint, node: NodeId) -> int:
    """Return the share of its due votes that a node has cast, in thousandths, under the checkpoint's rules.

    Rules 4 excuse the epochs in which it was off. Its uptime already accounts for those, so a laptop would pay twice.
    They also excuse the epoch in which it came back, since its slot for voting may have passed by then.
    """
    duty = at.duties.get(node)
    if at.rules < RULES_4 or duty is None:
        return votes_per_mille(at.duties, node)
    online = 0
    for earlier, settled in pairwise(at.tally.epochs[-ACTIVE_EPOCHS - 1 :]):
        if _was_online(earlier, node) and _was_online(settled, node):
            online |= 1 << (at.epoch - 1 - settled.epoch)
    return votes_per_mille({node: Duty(duty.voted, duty.due & online)}, node)


def excuse_misses(spec: ConsensusConfig, at: Checkpoint) -> Mapping[bytes, tuple[int, ...]]:
    """Return a checkpoint's misses without those of the nodes that were off in the epoch that it has just settled.

    A sleeping node has lost those hours' credit and those slots already. If its weight fell too, the nodes that stay
    on would lead far more than their share of the work even while it is on. A miss is charged some slots late, so the
    epoch before counts as well. A pool has no uptime, and is never excused.
    """
    latest = at.tally.epochs[-2:]
    epoch = latest[-1].epoch
    if spec.rules_at(epoch) < RULES_4:
        return at.misses
    misses = dict(at.misses)
    for entity, epochs in at.misses.items():
        is_node = entity not in at.registry.pools
        if epoch in epochs and is_node and not all(_was_online(settled, entity) for settled in latest):
            misses[entity] = tuple(missed for missed in epochs if missed != epoch)
    return {entity: epochs for entity, epochs in misses.items() if epochs}


def _was_online(settled: EpochCredits, node: bytes) -> bool:
    entry = settled.get(node)
    return entry is not None and entry.uptime >= ONLINE_UPTIME


def _by_witnesses_on_duty(
    spec: ConsensusConfig, at: Checkpoint, before: Checkpoint, reports: Mapping[NodeId, IncludedReport]
) -> Iterator[tuple[NodeId, Credit]]:
    """Yield the credits of the epoch that starts at `at`, under rules 4."""
    registry = at.registry
    published = {NodeId(entity) for entity, epochs in before.led.items() if at.epoch in epochs}
    nodes = {*reports, *(published & registry.members.keys())}
    if not nodes:
        return  # after a long halt, hundreds of such epochs are settled at once
    drawn = {
        node: witnesses(spec.network, at.seed, at.epoch, node, registry.entities, registry.order) for node in nodes
    }
    stated = {node: unpack_statements(report.statements) for node, report in reports.items()}
    on_duty = {drawn[node][index] for node, statements in stated.items() for index in statements}
    usual = usual_work_at(spec.params, before, registry.members)
    largest = max(usual.values(), default=0)
    for node in nodes:
        attested = attest(drawn[node], stated.get(node, {}), on_duty, len(registry.members), spec.params.cap_mb)
        limits = StorageLimits(usual.get(node, 0), largest)
        shown = _shown_by_blocks(spec.params, before, at.epoch, node, limits) if node in published else NO_WORK
        made = attested_credit(attested, limits, vote_share(before, node), shown)
        if made.epochs:
            yield node, made


def _shown_by_blocks(params: Params, before: Checkpoint, epoch: int, node: NodeId, limits: StorageLimits) -> Work:
    """Return a proposer's work in an epoch: the storage last confirmed, for the share of its turns that it took."""
    led = before.led[node].count(epoch)
    missed = before.misses.get(node, ()).count(epoch)
    storage = min(limits.usual, latest_confirmed(before.tally, usual_epochs(params), node))
    return Work(storage, 0, PER_MILLE * led // (led + missed))

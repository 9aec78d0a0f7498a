"""Who may store whose replicas, from the voters' decisions, the peer directory and the owner's settings."""

from typing import Final

from consensus.blocks.state import State
from consensus.ids import NodeId
from consensus.members.roster import AWAKE_EPOCHS
from consensus.members.tally import mean_storage
from node.daemon.context import DaemonContext
from node.home.settings import Config
from node.network_spec.storage_exclusion import has_share, is_excluded
from node.overlay.feeds.advert import ADMITTED_ONLY, KEEPS_COPY, LEAVING, REASONS
from node.overlay.replica_protocol.host_messages import StoragePolicy
from node.volunteering.owners import owner_limits

CONTRIBUTED_MB: Final = 100
"""The witnessed work per epoch that makes a node contributing. An offer alone costs nothing, so it does not count."""


def storage_policy(
    context: DaemonContext, state: State | None, config: Config, always_on: frozenset[NodeId] = frozenset()
) -> StoragePolicy:
    """Return the current policy. `state` is None if the network has no chain."""
    adverts = dict(context.presence.adverts())

    def flagged(flag: str, *, is_own: bool) -> frozenset[NodeId]:
        others = frozenset(node for node, advert in adverts.items() if advert.has_flag(flag)) - {context.me}
        return others | {context.me} if is_own else others

    policy = StoragePolicy(
        restricted=flagged(ADMITTED_ONLY, is_own=context.offering.is_admitted_only),
        owner_limits=owner_limits(config),
        told_reasons=flagged(REASONS, is_own=True),
        listed=frozenset(adverts),
        leaving=flagged(LEAVING, is_own=context.offering.is_leaving),
    )
    if state is None:
        return policy
    at = state.checkpoint
    known = {*adverts, *(() if at.roster is None else at.roster.decisions)}
    without_vote = {node for node in known if has_share(at.roster, node)}
    final_lag = context.calendar.epoch(context.host.clock.now()) - at.final.hour
    is_on_time = context.chain is not None and context.chain.participant.is_on_time
    return policy._replace(
        excluded=frozenset(node for node in known if is_excluded(at.roster, node)),
        admitted=frozenset(at.key_of if at.roster is None else at.roster.admitted) | without_vote,
        contributors=frozenset(
            NodeId(node) for node, credit in at.tally.sums.items() if mean_storage(credit, at.rules) >= CONTRIBUTED_MB
        ),
        always_on=(always_on & flagged(KEEPS_COPY, is_own=True)) - policy.leaving,
        is_current=final_lag <= AWAKE_EPOCHS,
        keeps_time=is_on_time and 0 <= final_lag <= AWAKE_EPOCHS,
    )

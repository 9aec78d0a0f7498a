"""The handler that lists what waits for the node's owner."""

from collections.abc import Callable, Mapping, Sequence
from typing import Final

import trio

from consensus.ids import Address
from node.accounts.account_names import member_names
from node.chain.follower import Chain
from node.chain.outbox import Outbox
from node.chain.pool_api import PoolApi
from node.chain.voting.governance_api import GovernanceApi
from node.chain.voting.governance_calls import ProposalRow
from node.control.declaration import NoFields
from node.control.server import Request
from node.daemon.context import DaemonContext
from node.daemon.voter_api import VoterApi
from node.exits import CommandError
from node.health.waiting.calls import WAITING, WaitingItem, WaitingList
from node.health.waiting.listing import with_stored_items
from node.health.waiting.network import (
    endorsement_items,
    pool_items,
    proposal_items,
    revision_items,
    with_open_proposal,
)
from node.network_spec.membership import joined_network
from node.network_spec.network_file import NetworkTerms, newer
from node.payouts.multisig.signer_advice import stored_removals
from node.tron.addresses import parse

_CHAIN_S: Final = 10.0
"""How long `status` is kept waiting for the proposals."""


class WaitingApi:
    """The daemon call `waiting`. `fetched_terms` returns the newest terms that members have sent."""

    def __init__(
        self, context: DaemonContext, chain: Chain, outbox: Outbox, fetched_terms: Callable[[], NetworkTerms | None]
    ) -> None:
        self._context = context
        self._chain = chain
        self._account = outbox.address
        self._fetched_terms = fetched_terms
        self._governance = GovernanceApi(chain, outbox, context.host.clock.now)
        self._proposals: Sequence[ProposalRow] = ()
        """The open proposals, as last read."""
        self._voters = VoterApi(context, chain.participant)
        self._pools = PoolApi(context.host, chain.participant)
        context.control.register(WAITING, self._list)

    async def _list(self, request: Request[NoFields]) -> WaitingList:
        home = self._context.opened.home
        items = list[WaitingItem]()
        problem: str | None = "the node is catching up with the chain"
        try:
            fetched = self._fetched_terms()
            if fetched and (held := await trio.to_thread.run_sync(joined_network, home)) and newer(fetched, held):
                items += revision_items(held, fetched, self._context.host.clock.now())
            if not self._chain.participant.is_behind:
                problem = "the chain is busy"
                with trio.move_on_after(_CHAIN_S):
                    items += await self._chain_items(request)
                    problem = None
        except CommandError as error:
            problem = str(error)
        unknown = [] if problem is None else [f"open votes are unknown: {problem}"]
        listed = await trio.to_thread.run_sync(with_stored_items, home, items, unknown)
        return listed | {"waiting": [with_open_proposal(item, self._proposals) for item in listed["waiting"]]}

    async def _chain_items(self, request: Request[NoFields]) -> list[WaitingItem]:
        items = [
            *endorsement_items(await self._voters.members(request)),
            *pool_items(await self._pools.overview(request)),
        ]
        self._proposals = proposals = await self._governance.open_proposals()
        if proposals:
            names = await trio.to_thread.run_sync(member_names, self._context.opened.home)
            removed = await trio.to_thread.run_sync(self._removed_keys, proposals, names)
            items += proposal_items(proposals, self._account, names, removed)
        return items

    def _removed_keys(self, proposals: Sequence[ProposalRow], names: Mapping[Address, str]) -> dict[str, str]:
        home = self._context.opened.home
        return {
            row["proposal"]: stored_removals(home, [*map(parse, row["change"].get("signers", ()))], names)
            for row in proposals
        }

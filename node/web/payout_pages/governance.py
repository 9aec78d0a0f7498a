"""The governance page: proposals, parameters and voting."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from fastapi import APIRouter
from fastapi.responses import Response

from consensus.errors import LucidError
from node.accounts.account_names import account_names, format_account
from node.chain.voting.governance_calls import GOVERN, GOVERNANCE, GovernArguments
from node.control.client import ask
from node.home.data_directory import Home
from node.network_spec.membership import current_payouts, joined_network
from node.payouts.multisig.signer_advice import stored_removals
from node.tron.addresses import parse
from node.web.accounts import Scope
from node.web.auth import Form, needs
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.rendering import see_other
from node.web.request_log import logs

router: Final = APIRouter()


def governance(home: Home) -> dict[str, object]:
    """Return the parameters, signers and proposals. Blocks; raises UnavailableError in a network without a chain."""
    overview = ask(home.path, GOVERNANCE)
    names, payouts = account_names(home), current_payouts(joined_network(home))
    return {
        **overview,
        "first_signers": [] if payouts is None else [signer.hex() for signer in payouts.signers],
        "values": {parameter["name"]: parameter["in_force"] for parameter in overview["parameters"]},
        "who": lambda account: format_account(parse(account), names),
        "removed": lambda accounts: stored_removals(home, [*map(parse, accounts)], names),
    }


class _InBlockError(LucidError):
    """An exception ending the wait for a transaction once it is in a block. It becomes final an epoch or two later."""


def _submit(home: Home, action: GovernArguments) -> None:
    """Vote on a proposal or execute it, and wait until that is in a block. Raises CommandError."""

    def stop_when_included(data: Mapping[str, object]) -> None:
        if data["block"] is not None:
            raise _InBlockError

    with suppress(_InBlockError):
        ask(home.path, GOVERN, action, progress=stop_when_included)


@router.post("/governance", dependencies=[needs(Scope.OPERATE), logs("cast vote"), forms_on("/governance")])
async def cast_vote(ask: DaemonClientDep, sent: Form) -> Response:
    """Vote on a proposal."""
    await ask.run_in_thread(_submit, GovernArguments(do="vote", proposal=sent["proposal"], support=sent["support"]))
    return see_other("/governance")


@router.post(
    "/governance/execute", dependencies=[needs(Scope.OPERATE), logs("governance execute"), forms_on("/governance")]
)
async def execute_proposal(ask: DaemonClientDep, sent: Form) -> Response:
    """Execute a proposal that has passed."""
    await ask.run_in_thread(_submit, GovernArguments(do="execute", proposal=sent["proposal"]))
    return see_other("/governance")

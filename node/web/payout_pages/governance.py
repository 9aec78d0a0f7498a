"""The governance page: proposals, parameters and voting."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from fastapi import APIRouter
from fastapi.responses import Response

from consensus.errors import LucidError
from node.chain.voting.governance_calls import GOVERN, GOVERNANCE, GovernArguments
from node.control.client import ask
from node.home.data_directory import Home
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
    return {**overview, "values": {parameter["name"]: parameter["in_force"] for parameter in overview["parameters"]}}


class _InBlockError(LucidError):
    """An exception ending the wait for a vote once it is in a block. It becomes final an epoch or two later."""


def _vote(home: Home, proposal: str, support: str) -> None:
    """Vote on a proposal and wait until the vote is in a block. Raises CommandError."""

    def stop_when_included(data: Mapping[str, object]) -> None:
        if data["block"] is not None:
            raise _InBlockError

    with suppress(_InBlockError):
        ask(
            home.path,
            GOVERN,
            GovernArguments(do="vote", proposal=proposal, support=support),
            progress=stop_when_included,
        )


@router.post("/governance", dependencies=[needs(Scope.OPERATE), logs("cast vote"), forms_on("/governance")])
async def cast_vote(ask: DaemonClientDep, sent: Form) -> Response:
    """Vote on a proposal."""
    await ask.run_in_thread(_vote, sent["proposal"], sent["support"])
    return see_other("/governance")

"""The governance page: proposals, parameters and voting."""

from collections.abc import Mapping
from contextlib import suppress

from consensus.errors import LucidError
from node.chain.voting.governance_calls import GOVERN, GOVERNANCE, GovernArguments
from node.control.client import ask
from node.home.data_directory import Home


def governance(home: Home) -> dict[str, object]:
    """Return the parameters, signers and proposals. Blocks; raises UnavailableError in a network without a chain."""
    overview = ask(home.path, GOVERNANCE)
    return {**overview, "values": {parameter["name"]: parameter["in_force"] for parameter in overview["parameters"]}}


class _InBlockError(LucidError):
    """An exception ending the wait for a vote once it is in a block. It becomes final an epoch or two later."""


def vote(home: Home, proposal: str, support: str) -> None:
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

"""What the network votes on, and this node's account taking part in it."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from consensus.errors import LucidError
from node.config import Home
from node.control.client import ask


def governance(home: Home) -> dict[str, Any]:
    """Parameters, signers and proposals; blocking. Raises Unavailable in a network without a chain."""
    facts = ask(home.path, "governance")
    return {**facts, "values": {one["name"]: one["value"] for one in facts["parameters"]}}


class _InBlockError(LucidError):
    """Far enough for a page: what is in a block is final an HOUR or two later by itself."""


def vote(home: Home, proposal: str, support: str) -> None:
    """Vote on a proposal, and return once that is in a block; blocking. Raises Ended."""

    def tell(facts: Mapping[str, Any]) -> None:
        if facts["block"] is not None:
            raise _InBlockError

    with suppress(_InBlockError):
        ask(home.path, "govern", {"do": "vote", "proposal": proposal, "support": support}, progress=tell)

"""Plain wording for the statements of a finality proof.

The statements themselves are fixed by the protocol's test vectors and appear unchanged in `--json` output.
"""

from typing import Final

from consensus.history.statements import FinalityClaim, Statement

_WORDING: Final = {
    FinalityClaim.FROM_GENESIS: (
        "that the chain contains {subject}, provided that the network's founding server and its successors were honest"
    ),
    FinalityClaim.FROM_FOUNDERS: ("that the final chain contains {subject}, unless its voters signed a second history"),
    FinalityClaim.TRUSTED_HISTORY: ("that the chain up to the trusted checkpoint of epoch {0} contains {subject}"),
    FinalityClaim.FROM_CHECKPOINT: (
        "that the chain contains {subject}, provided that the voters of the trusted checkpoint of epoch {0} and their "
        "successors were honest"
    ),
    FinalityClaim.HAND_OVERS: (
        "that the voters who confirmed it derive their voting rights from the trusted voters (handovers between: {0})"
    ),
    FinalityClaim.FINAL: (
        "that the checkpoint of epoch {0} is final (votes: {1} of {3} in the first round, and {2} in the second)"
    ),
    FinalityClaim.HEADERS: ("that an unbroken sequence of blocks leads from slot {0} to that checkpoint (blocks: {1})"),
    FinalityClaim.TWO_THIRDS: (
        "that more than two thirds of all voters agreed in every round, and therefore also of the active voters"
    ),
    FinalityClaim.HEADER_ALONE: "the content of the block: only its header was checked",
    FinalityClaim.KEYS_ERASED: (
        "that old voting keys were erased: anyone who has the keys of a past quorum could forge a different chain"
    ),
    FinalityClaim.ACTIVE_VOTERS: ("which voters were active or had been expelled: at least {0} of all {1} agreed"),
    FinalityClaim.SERVER_DECIDES: (
        "that the fallback proposer did not also sign a different chain: with fewer than seven voters, its vote decides"
    ),
}


def plain_statement(statement: str, subject: str) -> str:
    """Reword a finality statement about `subject`, such as "this checkpoint". Other statements are unchanged."""
    if not isinstance(statement, Statement):
        return statement
    return _WORDING[statement.claim].format(*statement.numbers, subject=subject)


def describe_trust(trust: str, epoch: int = 0, liars: int | None = None) -> str:
    """Describe whose honesty a proof relies on. `epoch` is that of the trusted checkpoint, or 0 for the genesis.

    `liars` is the fewest voters who could make a second history, if it is known.
    """
    start = f"the voters of the checkpoint of epoch {epoch}" if epoch else "the founders in the network file"
    fallback = ", and the fallback proposer (there were fewer than seven voters)" if trust == "server" else ""
    if liars is not None:
        who = "one dishonest voter was enough" if liars == 1 else f"{liars} voters would have had to lie"
        return f"{start} and their successors; at the weakest point, {who} to make a second history"
    return f"{start} and their successors{fallback}"

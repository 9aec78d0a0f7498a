"""Plain wording for the statements of a finality proof.

The statements themselves are fixed by the protocol's test vectors and appear unchanged in `--json` output.
"""

import re
from typing import Final

_WORDING: Final = {
    "a history in which the genesis Server and its successors were honest contains this anchor": (
        "that the chain contains {subject}, provided that the network's founding server and its successors were honest"
    ),
    "that the final chain contains this anchor, unless its voters signed a second history": (
        "that the final chain contains {subject}, unless its voters signed a second history"
    ),
    "the history of the checkpoint of HOUR # that is trusted contains this anchor": (
        "that the chain up to the trusted checkpoint of epoch {0} contains {subject}"
    ),
    "a history in which the voters of the checkpoint of HOUR # and their successors were honest contains this anchor": (
        "that the chain contains {subject}, provided that the voters of the trusted checkpoint of epoch {0} and their "
        "successors were honest"
    ),
    "hand-overs from the voters of the trust point to those who voted: #": (
        "that the voters who confirmed it derive their voting rights from the trusted voters (handovers between: {0})"
    ),
    "the checkpoint of HOUR # is final: # and # of # voters agreed": (
        "that the checkpoint of epoch {0} is final: of {3} voters, {1} confirmed it in the first round and {2} in the "
        "second"
    ),
    "headers from the block of slot # to that checkpoint: #": (
        "that an unbroken sequence of blocks leads from slot {0} to that checkpoint (blocks: {1})"
    ),
    "over two thirds of all voters agreed each time, and so of the active, whoever they were": (
        "that more than two thirds of all voters agreed in every round, and therefore also of the active voters"
    ),
    "what the block carries: its header alone was looked at": "the content of the block: only its header was checked",
    "that era keys were erased: who holds those of a past quorum can make another history": (
        "that old voting keys were erased: anyone who has the keys of a past quorum could forge a different chain"
    ),
    "who of the voters was active, or expelled: at the least # of all # agreed": (
        "which voters were active or had been expelled: at least {0} of all {1} agreed"
    ),
    "that the Server signed no second history: among fewer than seven voters its vote decides": (
        "that the fallback proposer did not also sign a different chain: with fewer than seven voters, its vote decides"
    ),
}
"""The printed text of each statement, looked up with # in place of each number."""


def plain_statement(statement: str, subject: str) -> str:
    """Reword a finality statement about `subject`, such as "this checkpoint". Other statements are unchanged."""
    wording = _WORDING.get(re.sub(r"\d+", "#", statement))
    return statement if wording is None else wording.format(*re.findall(r"\d+", statement), subject=subject)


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

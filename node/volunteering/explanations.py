"""The messages that say why replicas have not been handed over, and why members deny an owner space."""

from collections.abc import Iterator, Mapping
from typing import Final

from node.home.peer_names import ID_DIGITS
from node.text.console import size
from node.volunteering.calls import ReplicaHandover

_NAMED: Final = 3
_HANDOVER: Final = {
    "transferring": "other members are fetching them",
    "confirming": "other members have yet to prove their copies, which takes a few epochs if they are online",
    "no_successor": "every member that may store them has a copy already: more members must offer disk space, "
    "so that at least three others can store them",
    "not_accepted": "no other member has accepted them yet: they may be offline or full, or refuse the owner; "
    "the node tries again in each epoch",
    "rebuilt": "their records were rebuilt from files: the owner or another holder must first come online",
    "stopped": "the node is not running: start it with `lucid-node run`",
}
_REFUSALS: Final = {
    "excluded": "the voters have excluded this node; ask them to run `lucid-node network exclude --undo {me}`",
    "limited": "the volunteer limits or refuses your recordings; ask them to run `lucid-node store allow {me}`",
    "not_contributing": "the space for members that are neither admitted nor contributing is used up; "
    "ask the voters to run `lucid-node network admit {me}`, or offer disk space with store.replicas_gb",
    "full": "no space is left for your recordings; ask for a larger offer, or delete sessions",
}


def describe_handover(handover: ReplicaHandover) -> Iterator[str]:
    """Yield the amount that waits to be handed over, if any, and then each reason."""
    if handover["bytes"]:
        yield f"{size(handover['bytes'])} of replicas above your offer or limits stay until other members have them"
        yield from (_HANDOVER[reason] for reason in handover["reasons"])


def describe_refusals(refusals: Mapping[str, str], me: str) -> Iterator[str]:
    """Yield one line for each reason, with the refusing members and the remedy."""
    for reason, message in _REFUSALS.items():
        if nodes := [node[:ID_DIGITS] for node, answer in refusals.items() if answer == reason]:
            more = f" and {len(nodes) - _NAMED} more" if len(nodes) > _NAMED else ""
            yield f"by {', '.join(nodes[:_NAMED])}{more}: {message.format(me=me[:ID_DIGITS])}"

"""The messages that say why replicas have not been handed over or repaired, and why members deny an owner space."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from node.home.peer_names import ID_DIGITS
from node.text.console import shell_word, size
from node.volunteering.calls import ReplicaHandover, StalledRepair

_NAMED: Final = 3
_HANDOVER: Final = {
    "transferring": "other members are fetching them",
    "confirming": "other members have yet to prove their copies, which takes a few epochs if they are online",
    "no_successor": "every member that may store them has a copy already: more members must offer disk space, "
    "so that at least three others can store them",
    "not_accepted": "no other member has accepted them yet: they may be offline or full, or refuse the owner; "
    "the node tries again every few minutes",
    "rebuilt": "their records were rebuilt from files: the owner or another holder must first come online",
    "stopped": "the node is not running: start it with `lucid-node run`",
}
_REFUSALS: Final = {
    "excluded": "the voters have excluded this node; ask them to run `lucid-node network exclude --undo {me}`",
    "limited": "the volunteer limits or refuses your recordings; ask them to run `lucid-node store allow {me}`",
    "not_contributing": "the space for members that are neither admitted nor contributing is used up; "
    "ask the voters to run `lucid-node network admit --no-vote {me}`, or offer disk space with store.replicas_gb",
    "full": "the member's offer or your share of it is full, or its disk or traffic limit stops it; "
    "ask for a larger offer or a look at its `lucid-node status`, or delete sessions",
    "leaving": "the member is leaving the network, and no longer counts once it has left; "
    "invite another one to keep the number of copies",
}


def describe_handover(handover: ReplicaHandover) -> Iterator[str]:
    """Yield the amount that waits to be handed over, if any, and then each reason."""
    if handover["bytes"]:
        yield f"{size(handover['bytes'])} of replicas above your offer or limits stay until other members have them"
        yield from (_HANDOVER[reason] for reason in handover["reasons"])


def describe_refusals(refusals: Mapping[str, str], me: str) -> Iterator[str]:
    """Yield one line for each reason, with the refusing members and the remedy."""
    for reason, message in _REFUSALS.items():
        if nodes := [node for node, answer in refusals.items() if answer == reason]:
            yield f"by {_name_some(nodes)}: {message.format(me=me[:ID_DIGITS])}"


def describe_stalled_repairs(stalled: Sequence[StalledRepair], me: str) -> Iterator[str]:
    """Yield one line for the repairs that this node refuses, and one for those that it is refused."""
    if refused := [repair for repair in stalled if repair["node"] == me]:
        yield f"this node refuses to repair {_describe_stall(refused, 'run')}"
    if blocked := [repair for repair in stalled if repair["node"] != me]:
        nodes = _name_some([repair["node"] for repair in blocked])
        yield f"other members ({nodes}) refuse to repair {_describe_stall(blocked, 'ask them to run')}"


def _describe_stall(stalled: Sequence[StalledRepair], action: str) -> str:
    owner = stalled[0]["owner"]  # in full, because a node that holds nothing of it does not know a prefix
    return (
        f"recordings of {_name_some([repair['owner'] for repair in stalled])} that have too few copies, because the "
        f"allowance for owners without a share is used up: {action} "
        f"`lucid-node store limit {shell_word(owner)} SIZE` to give an owner space of its own; "
        "a larger store.replicas_gb helps too"
    )


def _name_some(nodes: Sequence[str]) -> str:
    names = [node[:ID_DIGITS] for node in dict.fromkeys(nodes)]
    return ", ".join(names[:_NAMED]) + (f" and {len(names) - _NAMED} more" if len(names) > _NAMED else "")

"""The declaration of the daemon call that lists the owners of the stored replicas, and the related status fields."""

from typing import Annotated, Final, TypedDict

from node.control.declaration import DaemonCall, Hex, NoFields


class ReplicaHandover(TypedDict):
    """The replicas above the offered space or an owner's limit, which stay until other members have them."""

    bytes: int
    reasons: Annotated[
        list[str],
        "Why they stay: `transferring`, `confirming`, `no_successor`, `not_accepted`, `rebuilt` or `stopped`.",
    ]


class StalledRepair(TypedDict):
    """An owner whose chunks are not repaired, because a storage node's allowance for repairs is used up."""

    owner: Hex
    node: Annotated[Hex, "The storage node that refuses them, which may be this one."]


class OwnerRow(TypedDict):
    """One owner's use of this node's disk."""

    node: Hex
    bytes: Annotated[int, "The size of its replicas, including session index pages."]
    limit: Annotated[int | None, "The volunteer's limit in bytes; 0 if the owner is refused, null without a limit."]
    standing: Annotated[str | None, "`admitted`, `contributing`, `other` or `excluded`; null if the node is stopped."]
    lapsed: Annotated[bool | None, "Whether its lease has lapsed; null if the node is stopped."]


class AllowanceUse(TypedDict):
    """The bytes for new replicas of all owners that are neither admitted nor contributing."""

    used: int
    size: int


class OwnerList(TypedDict):
    """The owners that store replicas here or have a limit: the result of the daemon call `owners`."""

    owners: Annotated[list[OwnerRow], "Largest first."]
    handover: ReplicaHandover
    shared_allowance: Annotated[AllowanceUse | None, "Null if the node is stopped or the network has no chain."]


OWNERS: Final = DaemonCall("owners", NoFields, OwnerList, "List how much each owner stores on this node.")

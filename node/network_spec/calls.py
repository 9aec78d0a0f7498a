"""Declarations of the daemon calls about the node's membership in its network."""

from typing import Annotated, Final, NotRequired, TypedDict

from node.control.declaration import DaemonCall, Hex, HttpRoute, Time


class ExplainArguments(TypedDict):
    """The arguments of the daemon call `explain`, which shows how a node's weight in leader election is calculated."""

    node: NotRequired[Annotated[Hex, "A node ID (default: this node)."]]


class EpochCredit(TypedDict):
    """The credits (units of work that count in leader election) that a node earned in one epoch."""

    hour: Annotated[int, "The epoch."]
    work: Annotated[int, "Credited work, in MB."]
    floors: Annotated[int, "Minimum credits, given for an epoch without work."]
    hours: Annotated[int, "Epochs with a report."]
    uptime: Annotated[int, "In thousandths."]
    witnessed: Annotated[int, "MB that witnesses saw, credited or not."]


class UnsettledWork(TypedDict):
    """The work that other nodes witnessed in an epoch whose credits have not been calculated yet."""

    hour: Annotated[int, "The epoch."]
    storage: Annotated[int, "In MB."]
    relay: Annotated[int, "In MB."]
    uptime: Annotated[int, "In thousandths."]


class CreditBreakdown(TypedDict):
    """The calculation of a node's weight in leader election: the result of the daemon call `explain`."""

    node: Hex
    entity: Hex
    registered: bool
    since_hour: Annotated[int | None, "The epoch of its registration."]
    registered_next: Annotated[bool, "Whether it has registered for the next era."]
    voter: bool
    votes_per_mille: Annotated[int, "The share of its voting duties that it fulfilled."]
    cap_mb: int
    usual_mb: int
    window_hours: Annotated[int, "The number of epochs that count."]
    work_mb: int
    floors: int
    hours: Annotated[list[EpochCredit], "The last 24 epochs with credits."]
    not_settled: list[UnsettledWork]
    misses: Annotated[list[int], "Its missed turns as leader."]
    led: Annotated[int, "Its fulfilled turns as leader."]
    live_ppm: Annotated[int, "Its liveness factor, in millionths."]
    weight: int
    weight_of_all: int
    expelled_hour: Annotated[int | None, "The epoch of its expulsion."]


EXPLAIN: Final = DaemonCall(
    "explain",
    ExplainArguments,
    CreditBreakdown,
    "Explain a node's credits and weight.",
    http=HttpRoute("GET", "read:sessions"),
)


class OnionRotateArguments(TypedDict):
    """The arguments of the daemon call `onion_rotate`, which replaces the node's onion address."""

    emergency: NotRequired[Annotated[bool, "Retire the old address immediately, because its key is compromised."]]


class OnionRotateResult(TypedDict):
    """The result of the daemon call `onion_rotate`, which replaces the node's onion address."""

    named: Annotated[bool, "Whether the network file lists this node, and so needs a revision."]


ONION_ROTATE: Final = DaemonCall(
    "onion_rotate",
    OnionRotateArguments,
    OnionRotateResult,
    "Move the node to a new onion address.",
    details="Returns when the new address is reachable. Only available if the node holds the key of its onion service.",
)


class LeaveArguments(TypedDict):
    """The arguments of the daemon call `leave`, which hands the stored replicas over to other nodes."""

    for_good: NotRequired[
        Annotated[bool | None, "True to start leaving, false to cancel. Omit it to only report the progress."]
    ]


class DepartureProgress(TypedDict):
    """The progress of handing over the stored replicas."""

    leaving: bool
    done: bool
    replicas: Annotated[int, "Replicas still stored here."]
    replica_bytes: int
    last_copies: Annotated[int, "Replicas that are the last copy of their chunk."]
    scarce_copies: Annotated[int, "Other replicas whose chunk is under-replicated."]
    untaken: Annotated[int, "Replicas that still need another storage node, while none is being asked."]
    not_before: Annotated[Time | None, "The earliest time at which the node can be done."]


class LeaveResult(DepartureProgress):
    """The state of the node's departure from the network: the result of the daemon call `leave`."""

    chunks_owed: Annotated[int, "The owner's under-replicated chunks."]
    replicas_owed: int
    owed_since: Time


LEAVE: Final = DaemonCall(
    "leave",
    LeaveArguments,
    LeaveResult,
    "Hand over the stored replicas in order to leave the network permanently.",
    http=HttpRoute("POST", "operate"),
)

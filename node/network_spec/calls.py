"""Declarations of the daemon calls about the node's membership in its network."""

from typing import Annotated, Final, NotRequired, TypedDict

from node.control.declaration import DaemonCall, Hex, HttpRoute, NoFields, Time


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


class OwnStorage(TypedDict):
    """What only the node itself knows about its ability to earn credit."""

    stored_bytes: Annotated[int, "The replicas that it holds for other nodes."]
    replica_room: Annotated[int, "Free bytes that further replicas may use."]
    is_disk_paused: Annotated[bool, "Whether the replica disk is missing, failing or being moved."]
    is_traffic_used_up: Annotated[bool, "Whether its monthly traffic limit stops it from proving storage."]
    is_leaving: bool
    is_current: Annotated[bool, "False while it is catching up, or reaches none of the other members."]


class CreditConditions(TypedDict):
    """The circumstances that explain a node's credits."""

    rules: Annotated[int, "The version of the consensus rules."]
    settled_hour: Annotated[int, "The last epoch whose credits have been calculated."]
    was_registered: Annotated[bool, "Whether the epochs that count show that it has been registered."]
    has_witnesses: Annotated[bool, "Whether any node outside its pool is registered."]
    is_excluded: Annotated[bool, "Whether the voters have excluded it from storage."]
    offers_space: Annotated[bool | None, "Null if the peer directory does not list it."]
    own: NotRequired[Annotated[OwnStorage, "Only for the node that was asked."]]


class CreditBreakdown(TypedDict):
    """The calculation of a node's weight in leader election: the result of the daemon call `explain`."""

    node: Hex
    entity: Hex
    registered: bool
    since_hour: Annotated[int | None, "The epoch of its registration."]
    registered_next: Annotated[bool, "Whether it has registered for the next era."]
    first_lead_hour: NotRequired[Annotated[int, "If it is not registered: the earliest epoch in which it can lead."]]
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
    conditions: NotRequired[CreditConditions]


EXPLAIN: Final = DaemonCall(
    "explain",
    ExplainArguments,
    CreditBreakdown,
    "Explain a node's credits and weight.",
    http=HttpRoute("GET", "read:sessions", log_as=None),
)


class OwnProblem(TypedDict):
    """A fault of this node that makes its view of the other voters unreliable."""

    cause: Annotated[str, "`clock`, `disk`, `behind` (it is catching up) or `stuck` (it cannot)."]
    message: Annotated[str, "The problem and its fix."]
    percent: NotRequired[Annotated[int, "How much of the replay or of the checkpoint's download is done."]]
    left_s: NotRequired[Annotated[int | None, "The estimated seconds until that ends; null at first."]]


class RestoreStatus(TypedDict):
    """Why a restored voter does not vote yet."""

    reason: Annotated[
        str,
        "`no_chain`, `clock`, `own_quorum` (it needs nobody else's vote), `confirmations` or `lost_source` (it lacks "
        "blocks that its last vote builds on).",
    ]
    nodes: Annotated[list[Hex], "The voters whose signatures it waits for."]


class ComingVoter(TypedDict):
    """A member that is on course to become a voter by its work, without a decision of the voters."""

    node: Hex
    earliest: Annotated[Time, "The start of the first era in which it can be nominated."]


class FinalityStatus(TypedDict):
    """The voters on which finality depends, and this node's part in it."""

    rules: Annotated[int, "The version of the consensus rules by which votes are counted."]
    adoption: Annotated[Time | None, "When the network adopts newer rules; null if no revision says so."]
    voters: int
    quorum: Annotated[int, "The votes that finality needs."]
    indispensable: Annotated[Hex | None, "The voter that every quorum must contain, as under rules 1."]
    missing: Annotated[list[Hex], "The voters without a vote in this epoch or the two before it."]
    joining: Annotated[int, "Admitted nodes that are online and about to become voters."]
    is_voter: Annotated[bool, "Whether this node is a voter."]
    unconfirmed: Annotated[int, "After a restore: how many more voters must sign before this node votes again."]
    node: NotRequired[Annotated[Hex, "This node."]]
    coming: NotRequired[
        Annotated[list[ComingVoter], "The members that may become voters by their work, soonest first."]
    ]
    next_rules: NotRequired[Annotated[int, "Present while an adoption of rules 4 or later is still ahead."]]
    restore: NotRequired[RestoreStatus]
    own_problem: NotRequired[OwnProblem]
    no_blocks_since: NotRequired[Annotated[Time, "The time of this node's newest block, if over two epochs ago."]]
    names: NotRequired[Annotated[dict[str, str], "The names that the owner has given to members, by node ID."]]


class MemberRow(TypedDict):
    """A known node, and the voters' decisions about it."""

    node: Hex
    role: Annotated[
        str, "`voter`, `admitted` (about to vote), `absent` (admitted, but offline), `waiting`, `member` or `expelled`."
    ]
    admitted: Annotated[bool | None, "True if the voters admitted it, false if they dismissed it, else null."]
    admit: Annotated[list[Hex], "The voters whose undecided endorsement asks to admit it."]
    dismiss: Annotated[list[Hex], "The voters whose undecided endorsement asks to dismiss it."]
    connected: Annotated[bool, "Whether it is this node or one of its peers."]
    last_seen: Annotated[
        Time | None, "The epoch or hour of its last trace on the chain or connection; null if unknown."
    ]
    has_address: Annotated[bool, "Whether this node knows an address for it."]
    name: NotRequired[Annotated[str, "The name that the owner has given to it; empty if it has none."]]
    excluded: NotRequired[Annotated[bool, "Whether the voters have excluded it from storage."]]
    storage_endorsers: NotRequired[Annotated[list[Hex], "The voters whose undecided endorsement asks to change that."]]
    no_vote: NotRequired[Annotated[bool, "Whether it is admitted without a vote. `admitted` is then false."]]
    admit_no_vote: NotRequired[Annotated[list[Hex], "The voters whose undecided endorsement asks for that."]]
    lapses: NotRequired[Annotated[Time | None, "When the oldest undecided endorsement about it expires."]]
    leaving: NotRequired[Annotated[bool, "Whether it has announced that it is leaving the network."]]
    offers_space: NotRequired[Annotated[bool | None, "Whether it offers disk space to others; null if unknown."]]
    uptime: NotRequired[
        Annotated[int | None, "Its recent witnessed time online, in thousandths; null if it is too new to tell."]
    ]


class MemberList(TypedDict):
    """The nodes of the network: the result of the daemon call `members`."""

    node: Annotated[Hex, "This node."]
    finality: FinalityStatus
    members: Annotated[list[MemberRow], "Voters first."]


MEMBERS: Final = DaemonCall(
    "members",
    NoFields,
    MemberList,
    "List the known nodes and the voters.",
    http=HttpRoute("GET", "read:sessions", log_as=None),
)


class EndorseArguments(TypedDict):
    """The arguments of the daemon call `endorse`, which asks the other voters to admit or dismiss a node."""

    node: Annotated[Hex, "The ID of a known node."]
    admit: Annotated[bool, "True to admit the node as a voter, false to dismiss it."]
    storage: NotRequired[Annotated[bool, "Decide whether it may store replicas, instead of whether it votes."]]
    no_vote: NotRequired[Annotated[bool, "With `admit`: give it a share of space, but no vote."]]


class EndorseResult(TypedDict):
    """The progress of a request to admit or dismiss a node: the result of the daemon call `endorse`."""

    node: Hex
    state: Annotated[str, "`sent`, `included` (this node's endorsement is in a block) or `decided`."]
    needed: Annotated[int, "How many more endorsements must be in blocks."]


ENDORSE: Final = DaemonCall(
    "endorse",
    EndorseArguments,
    EndorseResult,
    "Endorse the admission or dismissal of a voter.",
    details="Only a voter can endorse. Returns at once: repeat the call to follow its progress.",
)

RESUME_VOTING: Final = DaemonCall(
    "resume_voting",
    NoFields,
    NoFields,
    "Let a restored voter vote without waiting for the other voters.",
    details="The node may then contradict a vote that it has forgotten, and be expelled for it. "
    "If it waits because of `lost_source`, it gives up the lost blocks and still waits for the other voters.",
)


class CreateNetworkArguments(TypedDict):
    """The arguments of the daemon call `create_network`."""

    name: Annotated[str, "1 to 32 lower-case letters, digits and hyphens."]
    mode: Annotated[str, "`mainnet`, `sandbox` or `devnet`."]
    replicas_gb: Annotated[int, "The disk space to offer to other members."]
    rules: NotRequired[Annotated[int, "The version of the consensus rules, from 1 to 4 (default: 3)."]]


CREATE_NETWORK: Final = DaemonCall(
    "create_network",
    CreateNetworkArguments,
    NoFields,
    "Create a network with this node as its founder, and join it.",
    details="Refused if the node has a network. The daemon then restarts.",
)


class ReloadResult(TypedDict):
    """The result of `reload_network`."""

    restarting: NotRequired[Annotated[bool, "True until the daemon runs with the installed revision."]]


RELOAD_NETWORK: Final = DaemonCall(
    "reload_network",
    NoFields,
    ReloadResult,
    "Read the network file again.",
    details="The daemon's components restart within a few seconds. Its tor and running recordings continue.",
)


class NewerNetworkArguments(TypedDict):
    """The arguments of the daemon call `newer_network`."""

    ask_peers: Annotated[bool, "Whether to compare with the connected members first."]


class NewerNetworkResult(TypedDict):
    """The result of the daemon call `newer_network`."""

    file: Annotated[str | None, "The text of the network file; null if no member had a newer one."]
    answers: Annotated[int, "The members that have sent a valid file during this call."]


NEWER_NETWORK: Final = DaemonCall(
    "newer_network",
    NewerNetworkArguments,
    NewerNetworkResult,
    "Return the newest network file that the node has fetched from members, without installing it.",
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
    has_successors: Annotated[bool, "Whether any member that stays offers space and may store these replicas."]
    not_before: Annotated[Time | None, "The earliest time at which the node can be done."]


class VoteHandover(TypedDict):
    """Whether finality can do without this node, and what must happen first."""

    state: Annotated[
        str,
        "`free` if it can. In progress: `behind`, `joining`, `resigning`, `handing_over`. "
        "Refused: `only_voter`, `one_of_two`, `no_quorum`, `others_absent`, `unanswered`, `rules_1`.",
    ]
    nodes: Annotated[list[Hex], "The voters that must act or return."]
    remaining: Annotated[int, "The voters that stay."]
    finality: FinalityStatus


class DepartureWait(TypedDict):
    """One thing that a leaving node waits for."""

    code: Annotated[
        str,
        "In progress: `transferring`, `confirming`, `deleting`. Obstacles: `disk`, `no_successor`, `isolated`, "
        "`holders_offline`, `owners_absent`, `not_accepted`. Either: `vote`.",
    ]
    needs_action: Annotated[bool, "Whether it lasts until somebody acts."]
    message: Annotated[str, "The cause and its remedy."]


class LeaveResult(DepartureProgress):
    """The state of the node's departure from the network: the result of the daemon call `leave`."""

    chunks_owed: Annotated[int, "The owner's under-replicated chunks."]
    replicas_owed: int
    owed_since: Time
    vote: Annotated[VoteHandover | None, "Null if the network has no chain."]
    waits: Annotated[list[DepartureWait], "What the node waits for; empty if it is done or stays."]


LEAVE: Final = DaemonCall(
    "leave",
    LeaveArguments,
    LeaveResult,
    "Hand over the vote and the stored replicas in order to leave the network permanently.",
    http=HttpRoute("POST", "operate", log_as="leave"),
)

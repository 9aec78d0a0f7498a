"""Declarations of the daemon calls that report the node's status."""

from typing import Annotated, Final, NotRequired, TypedDict

from node.control.declaration import Amount, DaemonCall, Hex, HttpRoute, NoFields
from node.network_spec.calls import DepartureWait, FinalityStatus
from node.network_spec.inspection_calls import NetworkActivity
from node.sessions.calls import IndexSummary, ReplicationSummary, SessionRow
from node.volunteering.calls import ReplicaHandover, StalledRepair


class ChainStatus(TypedDict):
    """The node's view of the chain."""

    slot: Annotated[int, "The current slot."]
    hours_behind: Annotated[int, "Epochs by which the head lags, if the node is behind; otherwise 0."]
    head: Hex
    head_slot: int
    height: int
    justified_hour: Annotated[int, "The last justified epoch."]
    final_hour: Annotated[int, "The last finalised epoch."]
    final_block: Hex
    era: int
    registered: Annotated[int, "Registered nodes."]
    voters: int
    finality: FinalityStatus
    next_slot: int
    leader: Annotated[Hex, "The leader of the next slot."]
    why: Annotated[str, "How that leader was selected."]
    doubled: Annotated[bool, "Whether another node is signing with this node's key."]
    silent_until_hour: Annotated[
        int | None, "The epoch before which the node does not sign; 0 until it has found its chain; null if it signs."
    ]
    clock_offset_ms: Annotated[int | None, "How far the peers' clocks are ahead; null if unknown."]
    clock_samples: Annotated[int, "Members whose time is known."]
    clock_verdict: Annotated[str, "The comparison with their clocks: agreed, outvoted, tied or alone."]
    clock_dissenters: Annotated[dict[str, int], "The members that disagree, each with the ms by which it is ahead."]
    on_time: Annotated[bool, "Whether the clock is accurate enough to propose and vote."]
    denying_witnesses: NotRequired[
        Annotated[list[Hex], "Witnesses that persistently deny work of this node that the others confirm."]
    ]


class OwnBalances(TypedDict):
    """The balances of the node's account, in base units."""

    address: Hex
    wei: Amount
    lucid: Amount


class ServiceAddresses(TypedDict):
    """The addresses at which one of the node's services, such as the web UI, is reachable."""

    address: str | None
    onion: str | None


class GrowthLimit(TypedDict):
    """A limit of a network's growth."""

    name: Annotated[str, "`decisions` on members, simultaneous `recordings` or registered `members`."]
    used: Annotated[int, "The present number."]
    limit: Annotated[int, "The highest number that works."]


class TorSummary(TypedDict):
    """The state of the node's tor."""

    state: Annotated[str, "`down`, `connecting`, `bootstrapping`, `publishing`, `up` or `degraded`."]
    reason: Annotated[str, "Empty if there is no problem."]
    progress: Annotated[int, "Bootstrap progress, in percent."]
    version: str
    onions: Annotated[int, "Published onion services."]
    unrecommended: NotRequired[Annotated[bool, "Whether the Tor network no longer recommends this version."]]
    reachable: NotRequired[Annotated[bool | None, "Whether a dial has arrived through Tor; null without a network."]]


class ReplicaCounts(TypedDict):
    """The data that the node stores for other nodes."""

    replicas_held: Annotated[int, "Replicas stored for other nodes."]
    replica_bytes: int
    index_pages_held: Annotated[int, "Session index pages stored for other nodes."]
    index_page_bytes: int


class DiskSpace(TypedDict):
    """The free disk space."""

    disk_free: Annotated[int, "Free bytes on the replica directory's disk."]
    home_disk_free: Annotated[int, "Free bytes on the data directory's disk."]
    replica_room: Annotated[int, "Free bytes that replicas may use."]


class QueueLengths(TypedDict):
    """The lengths of the daemon's queues."""

    disk: int
    gossip_ours: int
    gossip_others: int
    sought: Annotated[int, "Replicas for which a storage node is being sought."]
    waiting: Annotated[int, "Replicas waiting for that search."]
    arriving: Annotated[int, "Replicas being fetched from other nodes."]
    leaving: Annotated[int, "Replicas being fetched by other nodes."]


class LogOffset(TypedDict):
    """The local size and position of a log that is replicated between nodes, such as the peer directory."""

    authors: int
    bytes: int
    epoch: Annotated[int, "The generation of this node's own log."]
    entries: Annotated[int, "Entries in that generation."]


class TrafficStatus(TypedDict):
    """The traffic with other nodes in this calendar month (UTC), in bytes and without Tor's overhead."""

    month: Annotated[str, "The month, such as `2027-01`."]
    received: int
    sent: int
    limit: Annotated[int, "The limit for both directions together, or 0 for none."]
    expected: Annotated[int, "The estimate for a month in both directions, with the replicas stored now."]
    expected_when_full: Annotated[int, "The same estimate once the offered disk space is full."]
    shedding: Annotated[str, "`none`; `intake` if no replicas are accepted; `proofs` if the limit is used up."]
    replica_mbit_per_s: NotRequired[Annotated[int, "The bandwidth limit for replicas in Mbit/s, or 0 for none."]]


class DaemonStatus(ReplicaCounts, DiskSpace, ReplicationSummary):
    """The state of a running node: the result of the daemon call `status`."""

    node: Hex
    release: NotRequired[Annotated[str, "The version of Lucid that the node was started with. Absent before 0.4.0."]]
    network: Annotated[str, "The network's name; empty if the node has joined none."]
    network_id: Hex
    mode: Annotated[str, "`mainnet`, `sandbox`, `devnet`, or `standalone` without a network."]
    hour: Annotated[int, "The current epoch."]
    addresses: list[str]
    peer_id: NotRequired[Annotated[str, "The node ID in libp2p's notation. Absent without a network."]]
    libp2p_addresses: NotRequired[Annotated[list[str], "The addresses with the peer ID, as libp2p dials them."]]
    chain: Annotated[ChainStatus | None, "Null if the network has no chain."]
    account: OwnBalances | None
    dial_errors: NotRequired[Annotated[dict[str, str], "Why the last dial failed, by the ID of each such member."]]
    activity: NotRequired[NetworkActivity]
    growth: NotRequired[Annotated[list[GrowthLimit], "The first limits of the network's growth."]]
    transactions_waiting: Annotated[int, "Transactions in the mempool."]
    rpc: Annotated[ServiceAddresses | None, "The JSON-RPC server, if enabled."]
    web: Annotated[ServiceAddresses | None, "The web UI, if enabled."]
    tor: TorSummary | None
    peers: Annotated[list[Hex], "Connected members."]
    bytes_in: Annotated[int, "Bytes received on open connections."]
    bytes_out: Annotated[int, "Bytes sent on open connections."]
    traffic: NotRequired[TrafficStatus]
    contacts: Annotated[int, "Contacts in the DHT routing table, which may include strangers."]
    mesh: Annotated[int, "Peers in the gossip mesh of the peer directory."]
    directory: Annotated[int, "Nodes in the peer directory."]
    unlisted: NotRequired[Annotated[bool, "Whether this node's own entry there is missing or has expired."]]
    holders: Annotated[int, "Storage nodes in the peer directory."]
    holders_current: int
    holders_outdated: Annotated[int, "Storage nodes that run an older release."]
    replica_bytes_most: Annotated[int, "Bytes offered for replicas."]
    leaving: Annotated[bool, "Whether the node is leaving the network."]
    departure_waits: NotRequired[Annotated[list[DepartureWait], "What a leaving node waits for; empty once done."]]
    excluded: NotRequired[Annotated[bool, "Whether the voters have excluded this node from storage."]]
    handover: NotRequired[ReplicaHandover]
    newer_terms_peer: NotRequired[Annotated[str | None, "A member whose network file has newer storage terms."]]
    refusals: NotRequired[
        Annotated[
            dict[str, str],
            "Why storage nodes deny this node space, by ID: `full`, `excluded`, `limited`, `not_contributing` "
            "or `leaving`.",
        ]
    ]
    stalled_repairs: NotRequired[list[StalledRepair]]
    replicas_leaving: Annotated[int, "Replicas that still have to be released."]
    sessions_missing: Annotated[int, "Sessions that have not been restored yet."]
    index: IndexSummary
    newest: Annotated[list[SessionRow], "The newest sessions, newest first."]
    queues: QueueLengths
    offsets: Annotated[dict[str, LogOffset], "By log name."]
    steps: Annotated[int, "Steps of the peer state machine."]
    failures: Annotated[dict[str, int], "Unexpected errors since the process started, by component."]
    identity_twice: Annotated[bool, "Whether another process is using this node's keys."]
    supervised: NotRequired[Annotated[bool, "Whether the process was started with `LUCID_SUPERVISED=1`."]]


STATUS: Final = DaemonCall(
    "status", NoFields, DaemonStatus, "Report the node's status.", http=HttpRoute("GET", "read:sessions", log_as=None)
)


class LeakFinding(TypedDict):
    """A socket that bypasses tor, as `doctor` reports it."""

    code: str
    mend: Annotated[str, "The problem and its fix."]
    stops: Annotated[bool, "False for a warning."]


class LeakList(TypedDict):
    """The daemon's sockets that bypass tor: the result of the daemon call `leaks`."""

    findings: list[LeakFinding]


LEAKS: Final = DaemonCall(
    "leaks", NoFields, LeakList, "List the sockets of the daemon and its children that bypass tor."
)

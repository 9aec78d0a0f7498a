"""Declarations of the daemon calls that show the node's peers, its DHT and the recent slots."""

from typing import Annotated, Final, NotRequired, TypedDict

from node.control.declaration import DaemonCall, Hex, HttpRoute, NoFields, Time

SLOTS_MAX: Final = 240
"""The recent slots that a node can list."""
DEFAULT_SLOTS: Final = 20

_READ: Final = HttpRoute("GET", "read:sessions", log_as=None)
_PROBE: Final = HttpRoute("GET", "operate", log_as=None)


class ByteCounts(TypedDict):
    """The bytes of one protocol, without the overhead of framing, encryption and Tor."""

    received: int
    sent: int


class PeerConnection(TypedDict):
    """An open connection."""

    since: Time
    dialled: Annotated[bool, "Whether this node opened it."]
    round_trip_ms: Annotated[float | None, "The shortest so far; null in the first seconds."]
    meshes: Annotated[list[str], "The gossip topics whose messages this node forwards to the peer."]
    score: Annotated[float, "Its gossip score. Misbehaviour makes it negative."]
    traffic: Annotated[dict[str, ByteCounts], "By protocol."]


class PeerFailure(TypedDict):
    """Why the last dial failed, or the last connection ended."""

    reason: str
    time: Time
    address: Annotated[str | None, "The address that was dialled."]
    dials: Annotated[int, "Failed dials in a row; 0 if there was none since the connection ended."]


class PeerRow(TypedDict):
    """A member or another peer, as this node sees it."""

    node: Hex
    name: Annotated[str, "The name that the owner has given to it; empty if it has none."]
    addresses: Annotated[list[str], "In the order in which they are dialled."]
    release: Annotated[str | None, "As the peer claims. It ends in `…` if it may be cut short."]
    peer_id: NotRequired[Annotated[str, "The same ID in libp2p's notation."]]
    stranger: NotRequired[Annotated[bool, "Whether it is some libp2p program that has not joined the network."]]
    always_on: Annotated[bool, "Whether it is preferred for one copy, because it is always on."]
    state: Annotated[str, "`connected`, `banned`, `unreachable` (a dial failed), `disconnected` or `untried`."]
    connection: PeerConnection | None
    banned_until: Time | None
    last_error: PeerFailure | None
    next_attempt: Annotated[Time | None, "The earliest routine dial; null while it is connected or being dialled."]


class PeerList(TypedDict):
    """The result of the daemon call `peers`."""

    node: Annotated[Hex, "This node."]
    time: Annotated[Time, "The node's current time."]
    peers: Annotated[list[PeerRow], "Connected ones first."]
    traffic: Annotated[dict[str, ByteCounts], "By protocol, with all peers since the node started."]


PEERS: Final = DaemonCall("peers", NoFields, PeerList, "List the peers, and why members are absent.", http=_READ)


class PeerArguments(TypedDict):
    """The arguments of the daemon calls `ping` and `lookup`."""

    node: Annotated[Hex, "The whole ID of another node."]


class PingResult(TypedDict):
    """The result of the daemon call `ping`."""

    node: Hex
    round_trip_ms: Annotated[float | None, "Null if it did not answer."]
    reason: Annotated[str | None, "Why it did not answer."]


PING: Final = DaemonCall(
    "ping",
    PeerArguments,
    PingResult,
    "Send one libp2p ping.",
    details="Dials the node if it is not connected, which can take minutes over Tor.",
    http=_PROBE,
)


class LookupQuery(TypedDict):
    """A node that a lookup has asked."""

    hop: int
    node: Hex
    via: Annotated[Hex | None, "The node that named it; null if this node knew it."]
    distance: Annotated[int, "The bits of its XOR distance from the target."]
    outcome: Annotated[str, "`answered`, `failed`, or `pending` when the lookup ended."]
    reason: Annotated[str | None, "Why it failed, if that is known."]


class LookupResult(TypedDict):
    """The result of the daemon call `lookup`."""

    node: Hex
    found: Annotated[bool, "Whether the node itself answered."]
    addresses: list[str]
    hops: Annotated[int, "The length of the path to the nearest node that answered."]
    ms: int
    queries: list[LookupQuery]


LOOKUP: Final = DaemonCall("lookup", PeerArguments, LookupResult, "Look a node up in the DHT.", http=_PROBE)


class RoutingContact(TypedDict):
    """A contact in the DHT's routing table."""

    bucket: Annotated[int, "The bits of its XOR distance from this node."]
    node: Hex
    last_answer: Time


class RoutingTable(TypedDict):
    """The result of the daemon call `routing_table`."""

    contacts: Annotated[list[RoutingContact], "Nearest first."]


ROUTING_TABLE: Final = DaemonCall("routing_table", NoFields, RoutingTable, "List the DHT's contacts.", http=_READ)


class BlocksArguments(TypedDict):
    """The arguments of the daemon call `blocks`."""

    slots: NotRequired[Annotated[int, f"How many slots, up to {SLOTS_MAX} (default: {DEFAULT_SLOTS})."]]


class BlockSummary(TypedDict):
    """A block on the branch that this node follows."""

    id: Hex
    leader: Annotated[Hex, "The node or pool that published it."]
    rank: Annotated[int | None, "0 for the slot's first leader; null for a fallback proposer."]
    votes: int
    transactions: int
    anchors: Annotated[int, "Calls that open, continue or close a session."]
    gas_used: int
    fullness: Annotated[int, "In percent of half the gas limit, above which the fee rises."]


class SlotRow(TypedDict):
    """A slot that is over or has a block."""

    slot: int
    time: Time
    block: BlockSummary | None
    missed: Annotated[list[Hex] | None, "The leaders that had to publish and did not, by rank; null if unknown."]
    final: bool


class SlotList(TypedDict):
    """The result of the daemon call `blocks`."""

    node: Annotated[Hex, "This node."]
    slots: Annotated[list[SlotRow], "Oldest first."]
    is_current: Annotated[bool, "False while this node is catching up, or reaches none of the other members."]


BLOCKS: Final = DaemonCall("blocks", BlocksArguments, SlotList, "List the recent slots and their leaders.", http=_READ)


class NetworkActivity(TypedDict):
    """Figures of the node's connections and of the chain. The latter are absent without a chain."""

    failed_dials: Annotated[int, "Since the node started."]
    traffic: Annotated[dict[str, ByteCounts], "By protocol, since the node started."]
    slots_led: NotRequired[Annotated[int, "By this node or its pool, in the epochs that count for its liveScore."]]
    slots_missed: NotRequired[Annotated[int, "The turns that it missed in those epochs."]]
    slots_missed_by_all: NotRequired[Annotated[int, "The turns that all leaders missed in those epochs."]]
    fullness: NotRequired[Annotated[int, "Of the newest block, in percent of half the gas limit."]]

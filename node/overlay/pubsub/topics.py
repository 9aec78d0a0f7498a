"""The gossip router's commands, events and limits.

The defaults are gossipsub's where it has one. Differences for Tor are explained: a round trip takes 0.3 to 2 s, an
uplink carries about 100 KB/s, and opening a connection takes seconds.

Source: gossipsub-v1.0.md, "Parameters"; gossipsub-v1.1.md, "Overview of New Parameters".
"""

from dataclasses import dataclass
from typing import NamedTuple, Protocol

from consensus.ids import NodeId
from consensus.reasons import Acceptance
from consensus.time_units import HOUR_MS


class Validate(Protocol):
    """A topic's validator, fast and without side effects. Failures due to local state are IGNORE, not REJECT."""

    def __call__(self, topic: str, author: NodeId, data: bytes, /) -> Acceptance:
        """Return the verdict on a message."""


class Subscribe(NamedTuple):
    """Command: start delivering a topic's messages. The result is None."""

    topic: str


class Unsubscribe(NamedTuple):
    """Command: stop delivering a topic's messages. The result is None."""

    topic: str


class Publish(NamedTuple):
    """Command: sign and send a message. The result is its 46-byte ID, once it has been sent or queued."""

    topic: str
    data: bytes


class GossipRefused(NamedTuple):
    """The result of a rejected command."""

    reason: str


class Delivered(NamedTuple):
    """Event: a valid message on a subscribed topic, delivered once. For our own messages, `source` is this node."""

    topic: str
    author: NodeId
    message_id: bytes
    source: NodeId
    data: bytes


class Introduced(NamedTuple):
    """Event: a peer removing us from its mesh named other subscribers. They are unverified and must be looked up."""

    topic: str
    by: NodeId
    peers: tuple[NodeId, ...]


class Throttled(NamedTuple):
    """Event: a peer exceeded its quota and the excess was skipped. At most one per peer and heartbeat."""

    peer: NodeId
    what: str


class Graylisted(NamedTuple):
    """Event: a peer's score has dropped below the graylist threshold, so its frames are ignored. Sent once per drop."""

    peer: NodeId
    score: float


@dataclass(frozen=True, slots=True)
class GossipLimits:
    """The router's degrees, intervals and limits. Times are in ms."""

    degree: int = 6  # D
    degree_low: int = 4
    degree_high: int = 12
    degree_score: int = 4  # peers kept by score when a mesh is pruned
    degree_out: int = 2  # minimum outbound peers in a mesh
    lazy: int = 6  # minimum IHAVE recipients per heartbeat
    lazy_percent: int = 25  # of the peers outside the mesh, if that is more

    heartbeat_ms: int = 1_000  # a lost message is recovered in 1 beat and 3 trips: ~2.5 s on Tor, below T = 5 s
    idle_heartbeat_ms: int = 30_000  # while nothing is cached, promised or missing from a mesh
    history: int = 5  # heartbeats during which an IWANT is answered
    history_advertised: int = 3  # heartbeats during which a message is advertised by IHAVE
    fanout_ms: int = 60_000
    prune_backoff_ms: int = 60_000
    unsubscribe_backoff_ms: int = 10_000
    backoff_ms_max: int = HOUR_MS  # caps the backoff that a peer may request, which could be 2⁶⁴ s
    graft_flood_ms: int = 10_000  # a GRAFT this soon after a PRUNE counts twice
    opportunistic_ms: int = 60_000
    opportunistic_peers: int = 2
    lively: int = 20  # with this many messages per interval, mesh peers are ranked by deliveries alone
    followup_ms: int = 4_000  # deadline for a promised message: two slow round trips on Tor
    seen_ms: int = 120_000

    peers_max: int = 512
    topics_max: int = 32  # our own subscriptions
    topics_per_peer_max: int = 64
    fanout_topics_max: int = 64
    backoffs_max: int = 4_096
    exchanged: int = 16  # peers named in a PRUNE
    seen_max: int = 32_768  # 120 s of 270 messages a second; ~7 MB
    cache_messages_max: int = 8_192
    cache_bytes_max: int = 32 << 20

    ihaves_max: int = 10  # per peer and heartbeat
    advertised_max: int = 1_000  # IDs that we advertise per topic and heartbeat
    frame_ids_max: int = 300  # IDs in one of our frames; rust-libp2p closes the stream above 16 KiB of them
    asked_max: int = 1_000  # IDs requested from one peer within followup_ms
    asks_max: int = 6  # peers asked for one message at a time
    promises_max: int = 8_192
    wanted_max: int = 5_000  # IDs in a peer's IWANTs that are processed per heartbeat
    retransmissions: int = 3  # per message and peer
    served_max: int = 2_048  # messages served to one peer per history window
    served_bytes_max: int = 128 << 10  # per peer and heartbeat: half a send queue; a longer message is served alone

    offered_bytes: int = 1_024  # with fewer than degree_low peers, messages this long are offered instead of relayed
    long_bytes: int = 4_096  # messages this long trigger IDONTWANT, which costs 6 frames but saves a copy
    unwanted_max: int = 256  # most recent IDONTWANT IDs remembered per peer
    unwanted_ms: int = 30_000
    turns_bytes: int = 64 << 10  # messages this long take longer to send than to acknowledge, so they are staggered
    turns: int = 4  # parallel recipients, minus the peers that have the message, but at least one
    turn_ms: int = 1_000  # time allowed for a peer that does not acknowledge, plus …
    turn_bytes_ms: int = 100  # … one millisecond per this many bytes
    turns_messages_max: int = 16

    flood_bytes_max: int = 16_384  # longer messages of ours go only to the mesh, since an uplink is 100 KB/s
    frame_bytes: int = 32 << 10  # batch size per frame; a longer message is sent alone
    pace_ms: int = 100
    pace_frames: int = 8  # frames sent immediately per pace_ms; the rest is batched
    pace_bytes: int = 32 << 10  # per pace_ms, for own and for forwarded messages; a send queue holds 256 KB
    publish_queue_max: int = 4_096
    publish_queue_bytes_max: int = 8 << 20
    relay_queue_max: int = 4_096
    relay_queue_bytes_max: int = 16 << 20

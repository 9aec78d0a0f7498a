"""All resource limits and timeouts for a node's peer connections (its swarm).

The defaults suit Tor, where a dial takes seconds and a lost connection often goes unreported.
"""

from dataclasses import dataclass
from typing import Final

from consensus.machine.pool_messages import POOL_MESSAGE_BYTES_MAX
from consensus.time_units import HOUR_MS
from node.overlay import wire
from node.overlay.consensus import agreement, clocks, witness_frames
from node.overlay.feeds import reconcile_frames
from node.overlay.kademlia import wire as kad_wire
from node.overlay.machine import Channel
from node.overlay.replica_protocol import replica_frames

FRAME_BYTES_MAX: Final = {
    Channel.GOSSIP: wire.RPC_LIMITS.frame_bytes_max,
    Channel.DHT: kad_wire.KAD_LIMITS.frame_bytes_max,
    Channel.LOGS: reconcile_frames.FRAME_BYTES_MAX,
    Channel.REPLICAS: replica_frames.FRAME_BYTES_MAX,
    Channel.BLOCKS: agreement.FRAME_BYTES_MAX,
    Channel.WITNESS: witness_frames.FRAME_BYTES_MAX,
    Channel.CLOCK: clocks.FRAME_BYTES,
    Channel.POOL: POOL_MESSAGE_BYTES_MAX,
}
"""The maximum frame size on each channel. Announcing a longer frame ends the stream."""


@dataclass(frozen=True, slots=True)
class SwarmLimits:
    """Limits for a node's peer connections. Times are in milliseconds."""

    connections: int = 192
    """A node keeps 64 peers but always answers a new one first. Connections beyond this limit are closed at once."""
    handshakes: int = 32
    """Inbound handshakes in progress. The oldest is evicted, so idle connections cannot lock others out."""
    handshake_ms: int = 30_000
    dials: int = 8
    """Concurrent dials. Each builds a circuit."""
    dial_ms: int = 150_000
    """Timeout per address, including the handshake. The transport's own timeout is shorter."""
    addresses: int = 4
    """Addresses tried per peer."""
    backoff_ms: int = 1_000
    backoff_most_ms: int = 60_000
    rest_most_ms: int = HOUR_MS
    """The longest pause between routine dials of an absent peer."""
    rest_alone_ms: int = 300_000
    """The same while no peer is connected, since the fault may then be our own connection."""
    failed_peers: int = 1024
    """Peers whose dial failures are remembered."""
    waiting_peers: int = 256
    """Peers with frames waiting for a connection."""
    queue_frames: int = 512
    """Frames queued per peer and channel, or waiting for a peer's connection."""
    queue_bytes: int = 2 << 20
    streams: int = 96
    """Streams that a peer may have open."""
    windows_bytes: int = 64 << 20
    """Total receive window that fast, high-latency streams may use beyond their initial 256 KiB."""
    negotiation_ms: int = 20_000
    """Timeout for protocol negotiation on a new stream."""
    asked: int = 32
    """Unanswered inbound exchanges per peer and channel. The oldest is evicted."""
    asking: int = 256
    """Unanswered outbound exchanges per peer. The oldest fails."""
    exchange_ms: int = 60_000
    """Timeout for an unanswered exchange. Requesters have their own, shorter timeouts."""
    pooled: int = 4
    """Idle exchange streams kept per peer and channel."""
    pooled_ms: int = 8_000
    """Idle timeout for a pooled stream. js-libp2p resets a DHT stream after 10 s of inactivity."""
    keepalive_ms: int = 15_000
    dead_after_ms: int = 45_000
    """A peer is considered lost after this long without sending a byte, or without accepting one."""
    linger_ms: int = 5_000
    """How long a bulk stream that we have closed waits for the peer to close its side."""
    look_ms: int = 5_000
    """How often these timeouts are checked."""

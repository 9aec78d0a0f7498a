"""The host's interface to the network: a swarm of peer connections, on top of a transport for bytes.

    host ── post, drop ──→ swarm ── dial, listen ──→ transport (tor, loopback)
         ←── deliver(event) ──                          bytes only, no identities

The swarm authenticates peers, multiplexes all channels over one connection, and uses the events and actions of
node.overlay.machine. One contract test suite checks these guarantees for every implementation:

* `post` never blocks or raises. It dials the peer if necessary. Queues are bounded and drop their oldest frame first. A
  frame that opens an exchange and cannot be sent yields `Failed`.
* Frames on one channel to one peer arrive in order. An exchange has its own stream and ends with one response, `Failed`
  or the requester's timeout. The responder sees a negative exchange number.
* `PeerUp` precedes a peer's first frame and `PeerLost` follows its last, once each. Every open outbound exchange yields
  `Failed` before `PeerLost`. Two connections between the same nodes count as one.
* `drop` closes immediately. Afterwards only `Failed` and `PeerLost` are delivered for that peer.
* A peer that is silent for `dead_after_ms` is lost, because Tor often does not report a broken connection.
* The resources a peer can consume are bounded: connections, streams, frames, bytes and pending handshakes.

Source: docs/internals/architecture.md.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Protocol, TypeAlias

from consensus.errors import LucidError
from consensus.ids import NodeId
from node.net.link_history import LinkHistory, LinkStatus, ProtocolTraffic
from node.overlay.machine import Event, Received, Send

if TYPE_CHECKING:
    import trio

Deliver: TypeAlias = Callable[[Event], None]
"""A synchronous event handler. The swarm's tasks call it one at a time, between two trio checkpoints."""

Locate: TypeAlias = Callable[[NodeId], Sequence[bytes]]
"""Returns a peer's binary multiaddrs, most promising first, or an empty sequence if none is known."""


def add_traffic(*counts: tuple[int, int]) -> tuple[int, int]:
    """Add up pairs of bytes received and sent."""
    return sum(received for received, _ in counts), sum(sent for _, sent in counts)


class PeerUnreachableError(LucidError):
    """The peer cannot be reached now: it has no known address, does not respond, or refused the request."""


class PeerRejectedError(LucidError):
    """The peer was reached, but has the wrong identity or does not support the protocol. A retry will not help."""


class Transport(Protocol):
    """A carrier of byte streams. It deals with addresses, not peers."""

    def handles(self, address: bytes) -> bool:
        """Return whether this transport can dial a binary multiaddr. Other addresses are never dialled or resolved."""

    async def dial(self, address: bytes, isolation: bytes) -> "trio.abc.Stream":
        """Open a stream on a Tor circuit private to `isolation`. Raises PeerUnreachableError, in bounded time."""

    async def listen(
        self,
        accept: Callable[["trio.abc.Stream"], Awaitable[None]],
        *,
        task_status: "trio.TaskStatus[tuple[bytes, ...]]",
    ) -> None:
        """Accept streams until cancelled, each in its own task. Pass our addresses to `task_status`."""


class PeerStream(Protocol):
    """A byte stream to a peer, separate from the channels, for bulk transfer protocols."""

    @property
    def peer(self) -> NodeId:
        """The authenticated ID of the remote peer."""

    async def read(self, most: int) -> bytes:
        """Read 1 to `most` bytes, or b"" at end of stream. Raises PeerUnreachableError if the connection is lost."""

    async def write(self, data: bytes) -> None:
        """Send all of `data`, with backpressure. Raises PeerUnreachableError if the connection is lost."""

    async def close_writing(self) -> None:
        """Close the sending side. Reading remains possible."""

    async def aclose(self) -> None:
        """Close the stream in both directions."""


class Swarm(Protocol):
    """All connections of one node."""

    history: LinkHistory

    async def run(self, deliver: Deliver, *, task_status: "trio.TaskStatus[tuple[bytes, ...]]") -> None:
        """Listen and carry traffic until cancelled, then close everything. Pass our addresses to `task_status`."""

    def post(self, send: Send) -> None:
        """Send a message to a peer without waiting. Does nothing unless `run` is active."""

    def drop(self, peer: NodeId, reason: str) -> None:
        """Close the connection to a peer, if there is one."""

    def decline(self, request: Received, *, is_refused: bool) -> None:
        """End a peer's request that gets no response: because it is refused, or because its protocol has none."""

    async def open_stream(self, peer: NodeId, protocol: str) -> PeerStream:
        """Open a stream to a peer, dialling if necessary. Raises PeerUnreachableError or PeerRejectedError."""

    def serve_streams(self, protocol: str, handler: Callable[[PeerStream], Awaitable[None]], most_a_peer: int) -> None:
        """Register a handler for a protocol, before `run`. Concurrent streams beyond `most_a_peer` are reset."""

    def traffic(self) -> dict[NodeId, tuple[int, int]]:
        """Return the bytes received and sent so far on the connection to each peer."""

    def total_traffic(self) -> tuple[int, int]:
        """Return the bytes received and sent on all connections, including closed ones."""

    def protocol_traffic(self) -> ProtocolTraffic:
        """Return the data of each protocol on all connections, including closed ones, without framing."""

    def connections(self) -> dict[NodeId, LinkStatus]:
        """Describe the open connections."""

    def next_dial(self, peer: NodeId) -> float | None:
        """Return the trio time before which a peer is not dialled routinely, or None while it is being dialled."""

    def allow_dial(self, peer: NodeId) -> None:
        """Let the next dial of a peer ignore its backoff."""

"""What a swarm knows about its connections, and why the others ended or never began. Times are trio's."""

from collections.abc import Callable, Mapping
from typing import Final, NamedTuple, TypeAlias

from consensus.ids import NodeId

_REASON_CHARACTERS: Final = 240
"""A reason can quote a peer."""
_REASONS_REPORTED: Final = 8
"""Per absence. Tor alternates between a few errors for one absent service, so each is reported only once."""

ProtocolTraffic: TypeAlias = Mapping[str, tuple[int, int]]
"""The bytes received and sent, by protocol ID."""


class LinkStatus(NamedTuple):
    """An open connection."""

    since: float
    dialled: bool
    round_trip: float | None
    traffic: ProtocolTraffic


class LinkFailure(NamedTuple):
    """The last failed dial of a peer, or the end of its connection if `dials` is 0."""

    at: float
    reason: str
    address: bytes | None = None
    dials: int = 0
    reported: frozenset[str] = frozenset()


def merge_traffic(*parts: ProtocolTraffic) -> dict[str, tuple[int, int]]:
    """Add up the traffic of each protocol."""
    total: dict[str, tuple[int, int]] = {}
    for part in parts:
        for protocol, (received, sent) in part.items():
            before = total.get(protocol, (0, 0))
            total[protocol] = before[0] + received, before[1] + sent
    return total


class LinkHistory:
    """The last failure of up to `peers_max` peers that are not connected."""

    def __init__(self, peers_max: int) -> None:
        self._peers_max = peers_max
        self.failures: dict[NodeId, LinkFailure] = {}
        """Oldest first, for reading only."""
        self.failed_dials = 0
        self.on_change: Callable[[NodeId, LinkFailure], None] = lambda _peer, _failure: None
        """Called when a connection ends, and when a dial fails for a new reason."""
        self.on_refusal: Callable[[str], None] = lambda _reason: None
        """Called with the reason when an inbound handshake fails, which is before the peer is known."""

    def connected(self, peer: NodeId) -> None:
        """End a peer's absence."""
        self.failures.pop(peer, None)

    def lost(self, peer: NodeId, now: float, reason: str) -> None:
        """Record the end of a connection."""
        self._keep(peer, LinkFailure(now, reason[:_REASON_CHARACTERS]))
        self.on_change(peer, self.failures[peer])

    def dial_failed(self, peer: NodeId, now: float, reason: str, address: bytes | None) -> None:
        """Record a failed dial."""
        self.failed_dials += 1
        reason = reason[:_REASON_CHARACTERS]
        before = self.failures.get(peer, LinkFailure(now, reason))
        is_new = reason not in before.reported and len(before.reported) < _REASONS_REPORTED
        reported = before.reported | {reason} if is_new else before.reported
        self._keep(peer, LinkFailure(now, reason, address, before.dials + 1, reported))
        if is_new:
            self.on_change(peer, self.failures[peer])

    def refused(self, reason: str) -> None:
        """Report a failed inbound handshake."""
        self.on_refusal(reason[:_REASON_CHARACTERS])

    def _keep(self, peer: NodeId, failure: LinkFailure) -> None:
        self.failures.pop(peer, None)
        self.failures[peer] = failure
        if len(self.failures) > self._peers_max:
            del self.failures[next(iter(self.failures))]

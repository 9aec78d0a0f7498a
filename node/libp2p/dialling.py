"""Outbound connections: address filtering, and backoff for peers that do not respond.

Addresses that the transport does not handle are filtered out before anything could resolve them. A peer that advertises
a DNS name therefore causes no lookup, and Lucid has no code to make one.
"""

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from random import Random
from typing import TYPE_CHECKING, NamedTuple

import trio

from consensus.backoff import doubled
from consensus.ids import NodeId
from node.libp2p.connection import NoiseStream, agree_on_yamux
from node.net.limits import SwarmLimits
from node.net.swarm import Locate, PeerRejectedError, PeerUnreachableError, Transport
from node.overlay.machine import Send

if TYPE_CHECKING:
    from node.libp2p.secure import Identity


class _Failure(NamedTuple):
    """A peer's consecutive failed dials. Times are trio's."""

    failures: int
    first: float
    last: float
    jitter: float
    tried: frozenset[bytes]


class Backoff:
    """Backoff per peer, with 25 % jitter. Every dial waits for an exponential backoff of up to a minute.

    Routine dials, which only look for more peers, also rest for a tenth of the time for which the peer has been absent.
    Each dial of an absent onion service costs Tor's directories several requests, and a peer that returns dials us.
    """

    def __init__(self, limits: SwarmLimits, rng: Random) -> None:
        self._limits = limits
        self._rng = rng
        self._failed: dict[NodeId, _Failure] = {}

    def blocks(self, peer: NodeId, now: float, known: Iterable[bytes] = ()) -> bool:
        """Return whether a peer is still in backoff at trio time `now`. An untried address in `known` overrides it."""
        if (entry := self._failed.get(peer)) is None:
            return False
        return now < self._backoff_end(entry) and entry.tried.issuperset(known)

    def rests(self, peer: NodeId, now: float, known: Iterable[bytes], *, is_alone: bool) -> bool:
        """Return whether it is too early for a routine dial. An untried address in `known` ends the rest."""
        if (entry := self._failed.get(peer)) is None:
            return False
        return now < self._rest_end(entry, is_alone=is_alone) and entry.tried.issuperset(known)

    def next_dial(self, peer: NodeId, now: float, *, is_alone: bool) -> float:
        """Return the earliest time for a routine dial."""
        if (entry := self._failed.get(peer)) is None:
            return now
        return max(now, self._backoff_end(entry), self._rest_end(entry, is_alone=is_alone))

    def waive(self, peer: NodeId) -> None:
        """End the current wait. If the next dial fails too, the backoff continues to grow."""
        if (entry := self._failed.get(peer)) is not None:
            self._failed[peer] = entry._replace(jitter=0)

    def _backoff_end(self, entry: _Failure) -> float:
        wait = doubled(self._limits.backoff_ms, self._limits.backoff_most_ms, entry.failures - 1) / 1000
        return entry.last + wait * entry.jitter

    def _rest_end(self, entry: _Failure, *, is_alone: bool) -> float:
        most_ms = self._limits.rest_alone_ms if is_alone else self._limits.rest_most_ms
        wait = min(most_ms / 1000, (entry.last - entry.first) / 10)
        return entry.last + wait * entry.jitter

    def failed(self, peer: NodeId, now: float, tried: Iterable[bytes]) -> None:
        """Record a failed dial."""
        before = self._failed.pop(peer, None)
        failures, first = (0, now) if before is None else (before.failures, before.first)
        self._failed[peer] = _Failure(failures + 1, first, now, self._rng.uniform(0.75, 1.25), frozenset(tried))
        if len(self._failed) > self._limits.failed_peers:
            del self._failed[next(iter(self._failed))]

    def succeeded(self, peer: NodeId) -> None:
        """Reset a peer's backoff."""
        self._failed.pop(peer, None)

    def end_rests(self) -> None:
        """Forget how long the peers have been absent, because it may have been this node that was offline."""
        self._failed = {peer: entry._replace(first=entry.last) for peer, entry in self._failed.items()}


class PendingDial:
    """A dial in progress, with the frames and tasks that are waiting for it."""

    def __init__(self, limits: SwarmLimits) -> None:
        self.scope = trio.CancelScope()
        self.decided = trio.Event()
        self.failure: PeerUnreachableError | PeerRejectedError | None = None
        self.frames: deque[Send] = deque()
        self._bytes = 0
        self._limits = limits

    def add(self, send: Send) -> list[Send]:
        """Queue a frame, and return the frames evicted to make room, oldest first."""
        self.frames.append(send)
        self._bytes += len(send.frame)
        gone = []
        while len(self.frames) > self._limits.queue_frames or self._bytes > self._limits.queue_bytes:
            gone.append(self.frames.popleft())
            self._bytes -= len(gone[-1].frame)
        return gone


class Dialler:
    """Opens authenticated streams to peers."""

    def __init__(self, identity: "Identity", transport: Transport, locate: Locate, limits: SwarmLimits) -> None:
        self._identity = identity
        self._transport = transport
        self._locate = locate
        self._limits = limits
        self._turns = trio.CapacityLimiter(limits.dials)

    def addresses(self, peer: NodeId) -> Sequence[bytes]:
        """Return the peer's dialable addresses, most promising first."""
        handles = self._transport.handles
        return [address for address in self._locate(peer) if handles(address)][: self._limits.addresses]

    async def dial(
        self, peer: NodeId, on_failure: Callable[[bytes, str], object] = lambda _address, _reason: None
    ) -> tuple[NoiseStream, bytes]:
        """Return a stream to the peer and any early data. Raises PeerUnreachableError or PeerRejectedError."""
        failure: PeerUnreachableError | PeerRejectedError = PeerUnreachableError(
            "no usable address is known for the peer"
        )
        async with self._turns:
            for address in self.addresses(peer):
                try:
                    with trio.fail_after(self._limits.dial_ms / 1000):
                        return await self._reach(address, peer)
                except (PeerUnreachableError, PeerRejectedError) as error:
                    failure = error
                except trio.TooSlowError:
                    failure = PeerUnreachableError("the peer did not respond in time")
                on_failure(address, str(failure))
        raise failure

    async def _reach(self, address: bytes, peer: NodeId) -> tuple[NoiseStream, bytes]:
        stream = await self._transport.dial(address, peer)
        try:
            with trio.fail_after(self._limits.handshake_ms / 1000):
                sealed = NoiseStream(stream, await self._identity.secure_outbound(stream, peer))
                return sealed, await agree_on_yamux(sealed, dialled=True)
        except BaseException:
            with trio.CancelScope(shield=True):
                await trio.aclose_forcefully(stream)
            raise

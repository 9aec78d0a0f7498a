"""Temporary bans for peers whose gossip score is so low that their messages are ignored (graylisted).

    first ban: first_ms · each further ban: twice as long · at most longest_ms · forgotten forget_ms after it ends

A ban only affects connections. The peer stays in the peer directory, its values stay in the DHT, and others may still
refer to it, since the cost of a new identity is set by the registry and not by our opinion of an old one.

Memory: one entry per peer, up to peers_max. Beyond that, the oldest ban is evicted.
"""

from collections import OrderedDict
from dataclasses import dataclass

from consensus.backoff import doubled
from consensus.ids import Millis, NodeId
from consensus.time_units import DAY_MS


@dataclass(frozen=True, slots=True)
class BlockLimits:
    """Ban durations and the size of the list."""

    first_ms: int = 600_000
    """Only ten minutes, so that a bug or a version mismatch does not cost an honest node a whole day."""
    longest_ms: int = DAY_MS
    forget_ms: int = DAY_MS
    """A spammer that returns as soon as possible gets eight attempts on the first day, and then one a day."""
    peers_max: int = 4096


class Blocklist:
    """One node's bans. They are held only in memory, so a restart clears them."""

    def __init__(self, limits: BlockLimits) -> None:
        self._limits = limits
        self._blocks: OrderedDict[NodeId, tuple[Millis, int]] = OrderedDict()  # (end, duration)

    def __len__(self) -> int:
        return len(self._blocks)

    def block(self, now: Millis, peer: NodeId) -> Millis:
        """Ban a peer for longer than last time and return the ban's end. An active ban is left unchanged."""
        limits = self._limits
        end, length = self._blocks.get(peer, (Millis(0), 0))
        if now < end:
            return end
        forgotten = not length or end + limits.forget_ms <= now
        length = limits.first_ms if forgotten else doubled(length, limits.longest_ms)
        self._blocks.pop(peer, None)
        while len(self._blocks) >= limits.peers_max:
            self._blocks.popitem(last=False)
        until = Millis(now + length)
        self._blocks[peer] = (until, length)
        return until

    def refuses(self, now: Millis, peer: NodeId) -> bool:
        """Return whether a peer is currently banned."""
        block = self._blocks.get(peer)
        return block is not None and now < block[0]

    def active(self, now: Millis) -> dict[NodeId, Millis]:
        """Return the end of each current ban."""
        return {peer: end for peer, (end, _) in self._blocks.items() if now < end}

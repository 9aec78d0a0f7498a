"""Downloading one file from several storage nodes in parallel, with work stealing.

Each node sends a stripe. A node that finishes takes over half of the largest remaining stripe:

    ├──── from a ────┼──── from b ────┼──── from c ────┤      c ends first:      ├─ a ─┼─ c ─┼──── from b ────┤

Near the end, a node that has been idle for a while duplicates another's remaining range and the first to finish wins,
so a slow or silent node costs only seconds.

A Tor circuit is limited by its flow control windows to about 4 MiB/s. Each storage node is reached on its own circuit,
so their rates add up. Every replica decodes to the same bytes.
"""

from collections.abc import Callable, Iterable
from contextlib import aclosing
from typing import Final, NamedTuple

import trio

from consensus.ids import NodeId
from node.net.swarm import PeerRejectedError, PeerUnreachableError, Swarm
from node.net.transfer import PIECE_BYTES, Replica, pieces

SPLIT_BYTES_MIN: Final = 8 * PIECE_BYTES
"""A stripe with less than twice this remaining is not split. A request costs a round trip, which is seconds on Tor."""
BLOCK: Final = 64
"""Decoding must start at a multiple of this (pipeline.sealing.replica)."""
IDLE_S: Final = 5
"""Idle time after which a node duplicates another's remaining range."""
QUIET_S: Final = 50
"""Silence after which a node loses its stripe. It excludes the dial, which tor allows two minutes."""


class Source(NamedTuple):
    """A storage node, its replica, and a function that decodes replica bytes at an offset (a multiple of 64)."""

    node: NodeId
    what: Replica
    decode: Callable[[bytes, int], bytes]
    on_refusal: Callable[[], None] = lambda: None
    """Called if the node answers that it does not have the replica."""


class Stripe:
    """The range that one node is sending. `at` is the next byte, and `end` is exclusive and shrinks on a split."""

    __slots__ = ("at", "end", "rival")

    def __init__(self, at: int, end: int, rival: "Stripe | None" = None) -> None:
        self.at = at
        self.end = end
        self.rival = rival
        """The other stripe that covers the same range, if any."""


class Stripes:
    """The missing ranges of a file and their assignment to stripes."""

    def __init__(self, size: int) -> None:
        self._free = [Stripe(0, size)] if size else []
        self._taken: list[Stripe] = []
        self.changed = trio.Event()
        """Set and replaced whenever a range may have become available or the file is complete."""

    @property
    def complete(self) -> bool:
        """Whether every byte has arrived."""
        return not self._free and not self._taken

    def take(self) -> Stripe | None:
        """Claim a free range, or else the second half of the longest stripe. Return None if none is worth splitting."""
        if self._free:
            stripe = self._free.pop()
        else:
            longest = max((taken for taken in self._taken if taken.rival is None), key=_left, default=None)
            if longest is None or _left(longest) < 2 * SPLIT_BYTES_MIN:
                return None
            middle = longest.at + _left(longest) // 2
            middle -= middle % BLOCK
            stripe = Stripe(middle, longest.end)
            longest.end = middle
        self._taken.append(stripe)
        return stripe

    def duplicate(self) -> Stripe | None:
        """Assign the longest unfinished range to a second node too. Return None if all ranges already have two."""
        longest = max((taken for taken in self._taken if taken.rival is None), key=_left, default=None)
        if longest is None:
            return None
        stripe = Stripe(longest.at - longest.at % BLOCK, longest.end, longest)
        longest.rival = stripe
        self._taken.append(stripe)
        return stripe

    def release(self, stripe: Stripe) -> None:
        """End a node's assignment to a byte range. Its missing bytes become free unless another node sends them."""
        self._taken = [taken for taken in self._taken if taken is not stripe]
        rival = stripe.rival
        if rival is not None:
            rival.rival = None
        if stripe.at >= stripe.end:
            if rival is not None:
                self._taken = [taken for taken in self._taken if taken is not rival]
                rival.end = min(rival.at, rival.end)
        elif rival is None:
            stripe.at -= stripe.at % BLOCK
            self._free.append(stripe)
        self.changed.set()
        self.changed = trio.Event()


def _left(stripe: Stripe) -> int:
    return stripe.end - stripe.at


async def gather(swarm: Swarm, size: int, sources: Iterable[Source], at_once: int) -> bytearray | None:
    """Download a file from up to `at_once` sources in parallel. Return it unverified, or None if all sources fail.

    Sources are tried in order, and a failed one is replaced by the next. The file and each replica are `size` bytes.
    """
    whole = bytearray(size)
    stripes = Stripes(size)
    room = trio.Semaphore(at_once)

    async def ask(source: Source) -> None:
        try:
            while not stripes.complete:
                changed = stripes.changed
                stripe = stripes.take()
                if stripe is None:
                    with trio.move_on_after(IDLE_S):
                        await changed.wait()
                        continue
                    stripe = stripes.duplicate()
                if stripe is None:
                    await changed.wait()
                elif not await _fill(swarm, source, stripe, stripes, whole):
                    return
            nursery.cancel_scope.cancel()  # a task may still be waiting for bytes that another source has delivered
        finally:
            room.release()

    async with trio.open_nursery() as nursery:
        for source in sources:
            await room.acquire()
            if stripes.complete:
                break
            nursery.start_soon(ask, source)
    return whole if stripes.complete else None


async def _fill(swarm: Swarm, source: Source, stripe: Stripe, stripes: Stripes, whole: bytearray) -> bool:
    """Download an assigned byte range from a storage node, and return whether it is complete."""
    patience = trio.CancelScope()

    def restart() -> None:
        patience.deadline = trio.current_time() + QUIET_S

    try:
        with patience:
            async with aclosing(pieces(swarm, source.node, source.what, stripe.at, _left(stripe), restart)) as coming:
                async for piece in coming:
                    restart()
                    wanted = source.decode(piece, stripe.at)[: stripe.end - stripe.at]
                    whole[stripe.at : stripe.at + len(wanted)] = wanted
                    stripe.at += len(wanted)
                    if stripe.at >= stripe.end:
                        break  # the rest has been reassigned
    except PeerUnreachableError:
        return False
    except PeerRejectedError:
        source.on_refusal()
        return False
    finally:
        done = stripe.at >= stripe.end
        stripes.release(stripe)
    return done

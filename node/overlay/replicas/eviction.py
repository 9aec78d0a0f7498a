"""A holder that has less room than it promised, or goes for good: what is too much is handed on, and let go when others have it.

    KeepAtMost ── each HOUR, while more is held ──→ placing: the replica is offered to the next in its order
                                                 └→ R others were seen to hold the chunk ──→ released

What has the most other holders goes first. Nothing of this is kept: after a restart the host says its bound again, and who holds a
chunk is known from its receipts. Where nobody takes a replica it stays, unless the disk has no room for anything any more: then go
those that two others have, which repair them.
"""

from collections.abc import Callable, Iterator
from typing import Final

from consensus.ids import Millis
from consensus.replicas.placement import REPLICAS
from node.overlay.machine import Action
from node.overlay.replicas.custody import Custody, KeepAtMost, ReplicateLimits
from node.overlay.replicas.custody_index import HOLDINGS, read_held
from node.overlay.replicas.custody_table import CustodyTable
from node.overlay.replicas.offers import Taking
from node.overlay.replicas.placement_jobs import Placing
from node.overlay.rows import RowCursor

ENOUGH: Final = 2
"""Other holders without which a replica is not given up even in need."""


class Yielding:
    """Keeps what one node holds for others below a bound; `release` lets go of a replica."""

    def __init__(
        self,
        limits: ReplicateLimits,
        custodies: CustodyTable,
        placing: Placing,
        taking: Taking,
        release: Callable[[Custody], list[Action]],
    ) -> None:
        self._limits, self._custodies, self._placing, self._taking = limits, custodies, placing, taking
        self._release = release
        self._next = RowCursor(custodies.rows, HOLDINGS, ("held",))

    def on_bound(self, now: Millis, order: KeepAtMost) -> list[Action]:
        """Take a new bound."""
        self._taking.most = min(order.size, self._limits.quota_bytes)
        self._watch_more(now)
        needed = self._let_go(lambda custody: _live(custody) >= ENOUGH) if order.at_once else []
        return [*needed, *self.on_hour(now)]

    def on_hour(self, now: Millis) -> list[Action]:
        """Let go of what others hold by now, and look for holders of what is still too much."""
        fresh = now - self._limits.seen_ms
        actions = self._let_go(
            lambda custody: sum(one.has_passed_since(fresh) for one in custody.holders.values()) >= REPLICAS
        )
        self._watch_more(now)
        for custody in self._surplus():
            if _live(custody) < REPLICAS:
                actions += self._placing.begin(now, custody.deposit.chunk, custody.mine, None)
            else:
                for holding in custody.holders.values():
                    holding.recall |= holding.live and not holding.has_passed_since(fresh)
        return actions

    def _watch_more(self, now: Millis) -> None:
        """Watch enough replicas to cover the excess: only a watched one can be shown to be safe elsewhere."""
        custodies, excess = self._custodies, self._taking.excess()
        if excess <= 0 or not custodies.is_partial:
            return
        excess -= sum(one.deposit.size for one in custodies.watched.values() if one.mine >= 0)
        space = self._limits.watched_max * 3 // 4 - len(custodies.watched)  # the rest is for samples and new chunks
        for key, row in self._next.take(space) if excess > 0 and space > 0 else ():
            held = read_held(key, row)
            custody = None if held is None else custodies.get(held.chunk)
            if custody is not None and excess > 0 and custodies.watch(custody, now):
                excess -= custody.deposit.size

    def _let_go(self, may_go: Callable[[Custody], bool]) -> list[Action]:
        return [action for custody in list(self._surplus(may_go)) for action in self._release(custody)]

    def _surplus(self, may_go: Callable[[Custody], bool] = lambda _custody: True) -> Iterator[Custody]:
        """The replicas by which too much is held, those with the most other holders first."""
        excess = self._taking.excess()
        if excess <= 0:
            return
        held = [custody for custody in self._custodies.watched.values() if custody.mine >= 0 and may_go(custody)]
        for custody in sorted(held, key=lambda one: (-_live(one), one.deposit.chunk)):
            if excess <= 0:
                return
            excess -= custody.deposit.size
            yield custody


def _live(custody: Custody) -> int:
    """Count the other holders that are live."""
    return sum(one.live for one in custody.holders.values())

"""A node's usual work under rules 4: the storage that many witnesses have confirmed too often for it to be luck.

Allies among a node's witnesses can attest any amount, so no epoch counts for much more than the usual work. It is the
sixth highest confirmed value of the last day, which a machine reaches in eight hours. After a weekend, or if
few witnesses share its hours, it has no such value, and a longer period with a higher count takes its place.

An operator with a fifth of many nodes holds five of a node's nine witnesses in one epoch out of fifty. The counts are
such that luck alone reaches each of them in fewer than one period out of 50,000. In a club all other
members are witnesses, so there is no luck, and the second highest value counts.

Source: docs/internals/protocol.md §4.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from itertools import islice
from typing import Final

from consensus.members.tally import EpochCredits, Tally
from consensus.params import EPOCHS_PER_DAY

USUAL_PERIODS: Final = ((1, 6), (3, 10), (14, 20))
"""Pairs of days, and of the confirmed epochs in them that establish usual work. The first that a node meets counts."""
CONFIRMED_MIN: Final = 2
"""The count in a club, and the least on a devnet, whose day has only a few epochs."""
LATEST_REPORTS: Final = 3
"""The well-attended reports that must all show a loss of storage before it counts. One may be a failed transfer."""
_SEARCH_COST: Final = 40
"""Searching an epoch for one node takes as long as reading this many of its entries."""


def confirmed_work(tally: Tally, span: int, nodes: Iterable[bytes], *, is_club: bool = False) -> dict[bytes, int]:
    """Return the usual work in MB of those nodes that have any. `span` is the number of epochs that stand for a day."""
    waiting = {node for node in nodes if node in tally.sums and tally.sums[node].witnessed}
    usual: dict[bytes, int] = {}
    for days, count in USUAL_PERIODS:
        needed = CONFIRMED_MIN if is_club else max(CONFIRMED_MIN, count * span // EPOCHS_PER_DAY)
        usual |= _nth_highest(tally.epochs[-days * span :], waiting - usual.keys(), needed)
    return usual


def latest_confirmed(tally: Tally, span: int, node: bytes) -> int:
    """Return the most MB that one of a node's latest well-attended reports confirmed, so that a lost disk shows.

    A report that enough witnesses attended has either a confirmed value or a floor.
    """
    longest_days = max(days for days, _ in USUAL_PERIODS)
    entries = (epoch.get(node) for epoch in reversed(tally.epochs[-longest_days * span :]))
    attended = (entry.witnessed for entry in entries if entry is not None and (entry.witnessed or entry.floors))
    return max(islice(attended, LATEST_REPORTS), default=0)


def _nth_highest(epochs: Iterable[EpochCredits], nodes: Collection[bytes], nth: int) -> dict[bytes, int]:
    """Return the nth highest confirmed MB of each of the nodes that has as many confirmed epochs."""
    confirmed = defaultdict[bytes, list[int]](list)
    for epoch in epochs:
        for node, mb in _confirmed_in(epoch, nodes):
            if mb:
                confirmed[node].append(mb)
    return {node: sorted(values)[-nth] for node, values in confirmed.items() if len(values) >= nth}


def _confirmed_in(epoch: EpochCredits, nodes: Collection[bytes]) -> Iterator[tuple[bytes, int]]:
    if _SEARCH_COST * len(nodes) >= epoch.count:
        return ((node, mb) for node, mb in epoch.witnessed() if node in nodes)
    return ((node, entry.witnessed) for node in nodes if (entry := epoch.get(node)) is not None)

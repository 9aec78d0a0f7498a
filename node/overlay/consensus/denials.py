"""Detects witnesses that persistently deny this node's work while the others confirm it. No reward depends on it.

A node judges only the statements that it has received. Other nodes' reports would not do: their authors can omit a
statement, and so have an honest witness named.

Source: docs/internals/protocol.md §4.
"""

from collections import deque
from collections.abc import Collection, Mapping
from statistics import median_high
from typing import Final

from consensus.ids import NodeId
from consensus.members.tally import Work

JUDGED_EPOCHS: Final = 24
"""The number of verdicts that are remembered for each witness."""
NAMED_FROM: Final = 18
CLEARED_BELOW: Final = 12
"""The denials among them at which a witness is named, and below which that ends. The gap keeps an alert steady."""
ONLINE_PER_MILLE: Final = 900
_NO_WORK: Final = Work(0, 0, 0)


class DenialWatch:
    """One node's recent verdicts on its witnesses."""

    def __init__(self) -> None:
        self.deniers: set[NodeId] = set()
        self._verdicts: dict[NodeId, deque[bool]] = {}
        self._online_before: set[NodeId] = set()

    def judge(self, stated: Mapping[NodeId, Work | None], claimed_mb: int, proven: Mapping[NodeId, Work]) -> None:
        """Judge one epoch by each witness's statement, if it made one, and by the work that all nodes proved in it.

        Silence counts only against a witness that was online throughout this epoch and the one before, because a node
        that starts during an epoch checks nobody in it.
        """
        online = {node for node, work in proven.items() if work.uptime >= ONLINE_PER_MILLE}
        on_duty = online & self._online_before
        self._online_before = online
        present = {witness: work or _NO_WORK for witness, work in stated.items() if work or witness in on_duty}
        if len(present) < 2:
            return
        # Without the claim as a limit, inflated statements would turn true ones into denials.
        storage = min(claimed_mb, median_high(work.storage for work in present.values()))
        uptime = median_high(work.uptime for work in present.values())
        if uptime < ONLINE_PER_MILLE:
            return  # honest witnesses disagree about a node that was partly offline
        for witness, work in present.items():
            verdicts = self._verdicts.setdefault(witness, deque(maxlen=JUDGED_EPOCHS))
            verdicts.append(2 * work.storage < storage or 2 * work.uptime < uptime)
            if sum(verdicts) >= NAMED_FROM:
                self.deniers.add(witness)
            elif sum(verdicts) < CLEARED_BELOW:
                self.deniers.discard(witness)

    def retain(self, members: Collection[NodeId]) -> None:
        """Forget the witnesses that are no longer registered."""
        self._verdicts = {witness: verdicts for witness, verdicts in self._verdicts.items() if witness in members}
        self.deniers.intersection_update(self._verdicts)

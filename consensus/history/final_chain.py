"""The final part of the chain: blocks by height, the startup snapshot, voter handovers and recent seeds.

When the head finalises a newer checkpoint, `advance` moves the root of the block tree and updates the tables chain,
heights, branches, snapshot, handovers and proof.
"""

from bisect import bisect_right
from collections.abc import Callable, Sequence
from typing import Final

from consensus.blocks.actions import Keep
from consensus.blocks.block import skipped_seed
from consensus.blocks.checkpoint import ConsensusConfig
from consensus.blocks.state import State
from consensus.history.ancestry import Ancestry, RowReader
from consensus.history.paged_tree import Branch, PagedTree
from consensus.history.snapshot import Snapshots
from consensus.history.succession import Succession
from consensus.ids import Digest
from consensus.replicas.placement import PLACING_EPOCHS, SKEW_EPOCHS

SEED_EPOCHS: Final = PLACING_EPOCHS + 2 * SKEW_EPOCHS
"""How many epochs the seeds of final slots are retained: as long as they can place the first replica of a chunk."""


class FinalChain:
    """One node's final chain. `root` is the state from which the node starts."""

    def __init__(self, spec: ConsensusConfig, genesis: State, stored: RowReader) -> None:
        self.snapshots = Snapshots(spec, stored)
        self.root, self.final = self.snapshots.load() or (genesis, genesis.final)
        self.voters = self.root.checkpoint.voters
        """The voters of the final checkpoint."""
        self.past = Ancestry(genesis.id, self.root.id, self.root.height, stored)
        self._succession = Succession(spec, self.root, stored)
        self._spec = spec
        self._seeds: list[tuple[int, Digest]] = []
        """The (slot, seed) of final blocks before the tree's root. Blocks from before the last start are omitted."""

    def advance(
        self,
        tree: PagedTree,
        head: State,
        at: Callable[[State, int], State] | None,
    ) -> tuple[list[Keep], Sequence[Digest]]:
        """Prune the tree to the head's newer final checkpoint. Return the rows to persist and the removed block IDs.

        `at` advances a state to a later slot. Without it, a snapshot that is due waits for the next final checkpoint.
        """
        final = head.final
        rows = [*self._succession.follow([*tree.ancestors(head.id)][::-1], self.snapshots.point, tree.block)]
        branch = tree.branch(final.block)
        path = [*branch][::-1]
        first = branch.entry(len(branch) - 1).slot - SEED_EPOCHS * self._spec.params.hour_slots
        recent = map(branch.entry, range(_count_until(branch, first), len(branch) - 1))
        self._seeds = [*(one for one in self._seeds if one[0] > first), *((one.slot, one.seed) for one in recent)]
        rows += self.past.extend(reversed(path[:-1]))
        on_path = {*path}
        gone = [name for name in tree.prune(final) if name not in on_path]
        rows += tree.take_rows()
        rows += [Keep("branches", (name,), None) for name in (*path[:-1], *gone)]
        rows += [Keep("blocks", (name,), None) for name in gone]
        self.final = final
        self.voters = head.at_final.voters
        if at is not None:
            rows += self.snapshots.renew(tree.parent(final.block), final, at)
        return rows, (*gone, *path[1:])

    def seed_of(self, tree: PagedTree, head: State, slot: int) -> Digest | None:
        """Return a slot's seed on the head's branch, treating later slots as empty, or None if it is not retained."""
        if slot >= tree.parent(tree.root).slot:
            branch = tree.branch(head.id)
            _, start, _, seed = branch.entry(_count_until(branch, slot) - 1)
        elif at := bisect_right(self._seeds, slot, key=lambda one: one[0]):
            start, seed = self._seeds[at - 1]
        else:
            return None
        if slot - start > SEED_EPOCHS * self._spec.params.hour_slots:  # no block for days: skip in one step
            return skipped_seed(self._spec.network, seed, slot)
        for following in range(start + 1, slot + 1):
            seed = skipped_seed(self._spec.network, seed, following)
        return seed


def _count_until(branch: Branch, slot: int) -> int:
    """Return the number of a branch's blocks up to and including a slot."""
    return bisect_right(range(len(branch)), slot, key=lambda at: branch.entry(at).slot)

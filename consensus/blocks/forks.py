"""Fork choice: start at the highest justified checkpoint and follow the weight of the latest votes.

    has the justifying votes → latest votes, one per voter → length → lower rank (a late block ranks last) → lower hash

The tree holds the blocks after the last final checkpoint. It is one node's local view and has no effect on validity.

Source: docs/protocol.md §7; "latest message driven GHOST" (Zamfir, 2017).
"""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace

from consensus.blocks.block import Block, BlockBody
from consensus.blocks.finality import Point
from consensus.blocks.state import State
from consensus.ids import Digest, NodeId
from consensus.params import SERVER_RANK


@dataclass(frozen=True, slots=True)
class BlockTreeNode:
    """A block in the tree, with links to its parent and children."""

    state: State
    parent: Digest
    is_late: bool
    """Whether the block arrived so long after its proposer's turn in the slot that the fork choice ranks it last."""
    block: Block | None = None
    """The header and votes, kept for finality proofs. None for the root that the tree was created with."""
    children: list[Digest] = field(default_factory=list)


class BlockTree:
    """The blocks of all branches that descend from a root, which is a final checkpoint's block or the genesis."""

    def __init__(self, root: State, final: Point | None = None) -> None:
        """Create a tree from its root. `final` is the root's checkpoint, unless the root is the genesis."""
        self.root = root.id
        self.justified = final or root.justified
        self._leaves = {root.id: BlockTreeNode(root, root.id, is_late=False)}

    def __contains__(self, block: Digest) -> bool:
        return block in self._leaves

    def __len__(self) -> int:
        return len(self._leaves)

    def state(self, block: Digest) -> State | None:
        """Return the state after a block, or None if the block is not in the tree."""
        leaf = self._leaves.get(block)
        return None if leaf is None else leaf.state

    def parent(self, block: Digest) -> State:
        """Return the state before a block in the tree. For the root, return its own state."""
        return self._leaves[self._leaves[block].parent].state

    def block(self, block: Digest) -> Block | None:
        """Return the header and votes of a block in the tree."""
        return self._leaves[block].block

    def add(self, state: State, parent: Digest, *, is_late: bool, block: Block | None = None) -> None:
        """Add a child of a block in the tree. Only the header and votes of `block` are retained."""
        stripped = None if block is None else Block(block.signed, BlockBody(votes=block.body.votes))
        self._leaves[state.id] = BlockTreeNode(state, parent, is_late, stripped)
        self._leaves[parent].children.append(state.id)

    def justify(self) -> Point:
        """Start fork choice at the highest justified (quorum-approved) checkpoint of any branch. Call once an epoch."""
        for leaf in self._leaves.values():
            point = leaf.state.justified
            if point.block in self._leaves and (point.hour, self.justified.block) > (self.justified.hour, point.block):
                self.justified = point
        return self.justified

    def head(self, latest: Mapping[NodeId, Digest], expelled: Collection[bytes] = ()) -> State:
        """Return the state of the block to build on, given each voter's latest head. Costs O(blocks in the tree)."""
        weight = dict.fromkeys(self._leaves, 0)
        for voter, block in latest.items():
            if block in weight and voter not in expelled:
                weight[block] += 1
        length = dict.fromkeys(self._leaves, 0)
        # A voter that has used the justified checkpoint as a source cannot vote on a branch without its votes.
        knows = {block: leaf.state.justified.hour >= self.justified.hour for block, leaf in self._leaves.items()}
        for block in reversed(list(self._leaves)):  # children were added after their parents
            parent = self._leaves[block].parent
            if parent != block:
                weight[parent] += weight[block]
                length[parent] = max(length[parent], 1 + length[block])
                knows[parent] |= knows[block]
        at = self.justified.block if self.justified.block in self._leaves else self.root
        while children := self._leaves[at].children:
            at = min(
                children, key=lambda child: (not knows[child], -weight[child], -length[child], self._rank(child), child)
            )
        return self._leaves[at].state

    def _rank(self, block: Digest) -> int:
        leaf = self._leaves[block]
        return SERVER_RANK + 1 if leaf.is_late else leaf.state.rank

    def ancestors(self, block: Digest) -> Iterator[State]:
        """Yield the state of a block and of each ancestor, ending with the root."""
        while True:
            leaf = self._leaves[block]
            yield leaf.state
            if leaf.parent == block:  # the root
                return
            block = leaf.parent

    def prune(self, final: Point) -> list[Digest]:
        """Make a final checkpoint's block the root, drop the blocks that do not descend from it and return their IDs.

        A final checkpoint that conflicts with the root is not in this tree and changes nothing.
        """
        if final.block not in self._leaves or final.block == self.root:
            return []
        kept: dict[Digest, BlockTreeNode] = {}
        for block, leaf in self._leaves.items():
            if block == final.block or leaf.parent in kept:
                kept[block] = leaf
        gone = [block for block in self._leaves if block not in kept]
        kept[final.block] = replace(kept[final.block], parent=final.block)
        self._leaves = kept
        self.root = final.block
        if self.justified.block not in kept:
            self.justified = final
        return gone

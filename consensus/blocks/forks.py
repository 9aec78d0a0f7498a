"""Fork choice: start at the highest justified checkpoint and follow the weight of the latest votes.

    has the justifying votes → latest votes, one per voter → length → lower rank (a late block ranks last) → lower hash

The tree holds the blocks after the last final checkpoint. It is one node's local view and has no effect on validity.

Source: docs/internals/protocol.md §7; "latest message driven GHOST" (Zamfir, 2017).
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from typing import Final

from consensus.blocks.block import Block, BlockBody
from consensus.blocks.finality import Point
from consensus.blocks.state import State
from consensus.ids import Digest, NodeId
from consensus.params import RULES_1, RULES_4, SERVER_RANK

RANKED_BLOCKS: Final = 4
"""Under rules 4, the rank of a branch's first block decides a tie only while the branch has at most this many."""


class BlockTreeNode:
    """A block in the tree, with links to its nearest ancestor and descendants that have a node."""

    __slots__ = ("block", "children", "depth", "justified", "parent", "rank", "state")

    def __init__(
        self, state: State | None, parent: Digest, depth: int, rank: int, justified: Point, block: Block | None = None
    ) -> None:
        self.state = state
        """None for a block that `consensus.history.paged_tree` has moved to storage."""
        self.parent = parent
        self.depth = depth
        self.rank = rank
        """The proposer's rank, or a rank after all others if the block arrived long after its proposer's turn."""
        self.justified = justified
        self.block = block
        """The header and votes, kept for finality proofs. None for the root that the tree was created with."""
        self.children: list[Digest] = []


def header_and_votes(block: Block) -> Block:
    """Return the parts of a block that finality proofs need."""
    return Block(block.signed, BlockBody(votes=block.body.votes))


class BlockTree:
    """The blocks of all branches that descend from a root, which is a final checkpoint's block or the genesis."""

    def __init__(self, root: State, final: Point | None = None) -> None:
        """Create a tree from its root. `final` is the root's checkpoint, unless the root is the genesis."""
        self.root = root.id
        self.justified = final or root.justified
        self._leaves = {root.id: BlockTreeNode(root, root.id, 0, root.rank, root.justified)}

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
        return self._known_state(self._leaves[block].parent)

    def _known_state(self, block: Digest) -> State:
        state = self.state(block)
        assert state is not None
        return state

    def _reach(self, block: Digest) -> bool:
        """Return whether a block is in the tree. If it is, it has a node afterwards."""
        return block in self._leaves

    def block(self, block: Digest) -> Block | None:
        """Return the header and votes of a block in the tree."""
        return self._leaves[block].block

    def add(self, state: State, parent: Digest, *, is_late: bool, block: Block | None = None) -> None:
        """Add a child of a block in the tree. Only the header and votes of `block` are retained."""
        self._reach(parent)
        stripped = None if block is None else header_and_votes(block)
        rank = SERVER_RANK + 1 if is_late else state.rank
        above = self._leaves[parent]
        self._leaves[state.id] = BlockTreeNode(state, parent, above.depth + 1, rank, state.justified, stripped)
        above.children.append(state.id)

    def justify(self) -> Point:
        """Start fork choice at the highest justified (quorum-approved) checkpoint of any branch. Call once an epoch."""
        for point in [leaf.justified for leaf in self._leaves.values()]:
            if (point.hour, self.justified.block) > (self.justified.hour, point.block) and point.block in self:
                self.justified = point
        return self.justified

    def head(self, latest: Mapping[NodeId, Digest], expelled: Collection[bytes] = (), rules: int = RULES_1) -> State:
        """Return the state of the block to build on, given each voter's latest head. Costs O(nodes in the tree)."""
        return self._known_state(self._best(latest, expelled, rules))

    def _best(self, latest: Mapping[NodeId, Digest], expelled: Collection[bytes], rules: int) -> Digest:
        at = self.justified.block if self._reach(self.justified.block) else self.root
        votes = Counter(block for voter, block in latest.items() if voter not in expelled)
        placed = {block: count for block, count in votes.items() if self._reach(block)}
        leaves = self._leaves
        while len(leaves[at].children) == 1:
            at = leaves[at].children[0]
        below = self._descendants(at)
        weight = dict.fromkeys(below, 0) | placed
        # A voter that has used the justified checkpoint as a source cannot vote on a branch without its votes.
        knows = {block: leaves[block].justified.hour >= self.justified.hour for block in below}
        for block in reversed(below[1:]):
            weight[leaves[block].parent] += weight[block]
            knows[leaves[block].parent] |= knows[block]
        deepest = self._deepest(at)

        def rank(block: Digest) -> int:
            # After a partition, each side has received the other's first block late. If their votes and lengths tie,
            # only the hash looks the same to both.
            is_old = rules >= RULES_4 and deepest[block] - leaves[block].depth >= RANKED_BLOCKS
            return SERVER_RANK if is_old else leaves[block].rank

        while children := leaves[at].children:
            at = min(children, key=lambda one: (not knows[one], -weight[one], -deepest[one], rank(one), one))
        return at

    def _descendants(self, block: Digest) -> list[Digest]:
        """Return a node and all nodes after it, parents first."""
        nodes = []
        waiting = [block]
        while waiting:
            nodes.append(waiting.pop())
            waiting += self._leaves[nodes[-1]].children
        return nodes

    def _deepest(self, start: Digest) -> dict[Digest, int]:
        """Return the depth of the deepest descendant of a node, and of each node after it."""
        deepest: dict[Digest, int] = {}
        for block in reversed(self._descendants(start)):
            leaf = self._leaves[block]
            deepest[block] = max((deepest[child] for child in leaf.children), default=leaf.depth)
        return deepest

    def outline(self, block: Digest) -> Iterator[Digest]:
        """Yield a block and each ancestor that has a node, ending with the root."""
        yield block
        while block != self.root:
            block = self._leaves[block].parent
            yield block

    def ancestors(self, block: Digest) -> Iterator[State]:
        """Yield the states in memory of a block and its ancestors, ending with the root."""
        return (state for name in self.outline(block) if (state := self._leaves[name].state) is not None)

    def prune(self, final: Point) -> list[Digest]:
        """Make a final checkpoint's block the root, drop the blocks that do not descend from it and return their IDs.

        A final checkpoint that conflicts with the root is not in this tree and changes nothing.
        """
        if final.block not in self._leaves or final.block == self.root:
            return []
        kept = {*self._descendants(final.block)}
        gone = [block for block in self._leaves if block not in kept]
        self._leaves = {block: leaf for block, leaf in self._leaves.items() if block in kept}
        self._leaves[final.block].parent = self.root = final.block
        if self.justified.block not in kept:
            self.justified = final
        return gone

"""A block tree that moves its older blocks to storage while finality waits.

    root ── blocks ── [page] ── [page] ── recent blocks ── head

A paged block still belongs to the tree: peers can request it, votes can name it, and a fork can start from it. Only the
two ends of a page, and the blocks that the fork choice needs, have a node in memory. These nodes hold no state.

Source: docs/internals/protocol.md §7.
"""

from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Any, Final

from consensus.blocks.actions import Keep
from consensus.blocks.finality import Point
from consensus.blocks.forks import BlockTree, BlockTreeNode, header_and_votes
from consensus.blocks.state import State
from consensus.encoding import MalformedError
from consensus.history.pages import BlockPage, PageEntry, Pages
from consensus.ids import Digest, NodeId
from consensus.members.admission import FRESH_EPOCHS
from consensus.params import RULES_1

RECENT_BLOCKS: Final = 256
"""The number of most recently added blocks that stay in memory."""
PAGE_BLOCKS: Final = 512
"""A page ends with the first epoch in which it reaches this number of blocks."""
STALLED_EPOCHS: Final = 4
"""A block that finalises a checkpoint is at most two epochs after it, so such a block is never paged."""
REPLAYED_STATES: Final = 8
"""The number of states of paged blocks that are cached."""


def is_stalled(state: State) -> bool:
    """Return whether finality is waiting on a branch."""
    return state.checkpoint.epoch > state.final.hour + STALLED_EPOCHS


class Branch(Sequence[Digest]):
    """The block IDs from the root to one block. Pages are read as they are needed."""

    def __init__(self, size: int, entry: Callable[[int], PageEntry], position: Callable[[Digest], int | None]) -> None:
        self._size = size
        self.entry = entry
        self._position = position

    def __len__(self) -> int:
        return self._size

    def __getitem__(self, at: Any) -> Any:
        return self.entry(range(self._size)[at]).id

    def __contains__(self, block: Any) -> bool:
        at = self._position(block)
        return at is not None and at < self._size and self[at] == block

    def index(self, value: Any, start: int = 0, stop: int | None = None) -> int:
        """Return the position of a block without searching the branch."""
        return super().index(value, max(start, self._position(value) or 0), stop or self._size)


class PagedTree(BlockTree):
    """The block tree of a running node. After any call, `take_rows` may have rows to persist."""

    def __init__(self, root: State, final: Point, pages: Pages) -> None:
        super().__init__(root, final)
        self._pages = pages
        self._page_of: dict[Digest, BlockPage] = {}
        """The page of each node that has no state."""
        self._replayed: dict[Digest, State] = {}
        self._damaged: list[BlockPage] = []
        self._unattached: set[BlockPage] = set()
        self._next_size = RECENT_BLOCKS + PAGE_BLOCKS

    @property
    def pages(self) -> Collection[BlockPage]:
        """The pages of all branches."""
        return dict.fromkeys(self._page_of.values())

    def take_rows(self) -> list[Keep]:
        """Return the rows changed since the last call."""
        return self._pages.take_rows([*self.pages, *self._unattached])

    # Reading

    def _find(self, block: Digest) -> tuple[BlockPage, list[PageEntry], int] | None:
        """Return a paged block's page, the page's entries and the block's index in them."""
        pages = [self._page_of[block]] if block in self._page_of else []
        if not pages and self._page_of and (slot := self._pages.slot_of(block)) is not None:
            pages = [page for page in self.pages if page.first_slot <= slot <= page.last_slot]
        for page in pages:
            entries = self._pages.entries(page)
            for at, entry in enumerate(entries):
                if entry.id == block:
                    return page, entries, at
        return None

    def _depth(self, block: Digest) -> int | None:
        if block in self._leaves:
            return self._leaves[block].depth
        location = self._find(block)
        return None if location is None else self._leaves[location[0].parent].depth + 1 + location[2]

    def __contains__(self, block: Digest) -> bool:
        return self._depth(block) is not None

    def slot_of(self, block: Digest) -> int | None:
        """Return the slot of a block without replaying its page, or None if it is not in the tree."""
        if (state := super().state(block)) is not None:
            return state.slot
        return self._pages.slot_of(block) if block in self else None

    def state(self, block: Digest) -> State | None:
        """Return the state after a block, replaying its page if necessary. Return None if it is absent or damaged."""
        known = super().state(block) or self._replayed.get(block)
        if known is not None or (location := self._find(block)) is None:
            return known
        for _, state in self._pages.replay(location[0]):
            if state.id == block:
                self._remember(state)
                return state
        self._damaged.append(location[0])
        return None

    def _remember(self, state: State) -> None:
        self._replayed = dict([*self._replayed.items(), (state.id, state)][-REPLAYED_STATES:])

    def parent(self, block: Digest) -> State:
        """Return the state before a block in the tree. For the root, return its own state."""
        if super().state(block) is None and (location := self._find(block)) is not None:
            _, entries, at = location
            self._reach(entries[max(0, at - 1)].id)
        return super().parent(block)

    def head(self, latest: Mapping[NodeId, Digest], expelled: Collection[bytes] = (), rules: int = RULES_1) -> State:
        """Return the state of the block to build on. A damaged page leaves the tree, so that peers send it again."""
        while True:
            while self._damaged:
                self._cut(self._damaged[0])
            if (state := self.state(self._best(latest, expelled, rules))) is not None:
                return state

    def branch(self, block: Digest) -> Branch:
        """Return the branch that ends with a block in memory. It is valid until the tree changes."""
        nodes = [*self.outline(block)][::-1]
        first = self._leaves[self.root].depth
        entries = lru_cache(maxsize=1)(self._pages.entries)

        def entry(at: int) -> PageEntry:
            name = nodes[bisect_left(nodes, first + at, key=lambda one: self._leaves[one].depth)]
            if (state := self._leaves[name].state) is not None:
                return self._entry(state)
            page = self._page_of[name]
            return entries(page)[first + at - self._leaves[page.parent].depth - 1]

        def position(name: Digest) -> int | None:
            depth = self._depth(name)
            return None if depth is None else depth - first

        return Branch(self._leaves[block].depth - first + 1, entry, position)

    def _entry(self, state: State) -> PageEntry:
        return PageEntry(state.id, state.slot, self._leaves[state.id].rank, state.seed)

    # Nodes for paged blocks

    def _reach(self, block: Digest) -> bool:
        """Give a paged block a node, and its child too, whose rank decides against a fork."""
        if super().state(block) is None and (location := self._find(block)) is not None:
            page, entries, at = location
            for index in range(page.size)[at : at + 2]:
                self._insert(page, entries[index], index)
        return block in self._leaves

    def _insert(self, page: BlockPage, entry: PageEntry, index: int) -> None:
        if entry.id in self._leaves:
            return
        depth = self._leaves[page.parent].depth + 1 + index
        below = next(name for name in self.outline(page.last) if self._leaves[self._leaves[name].parent].depth < depth)
        child = self._leaves[below]
        above = self._leaves[child.parent]
        above.children[above.children.index(below)] = entry.id
        # The page's last node carries any higher justified checkpoint.
        self._leaves[entry.id] = BlockTreeNode(None, child.parent, depth, entry.rank, above.justified)
        self._leaves[entry.id].children.append(below)
        self._page_of[entry.id] = page
        child.parent = entry.id

    # Startup

    def stored_pages(self, rows: Iterable[bytes]) -> tuple[list[BlockPage], list[Digest]]:
        """Return the pages that summaries describe, and the blocks that must be validated again under changed rules."""
        pages: list[BlockPage] = []
        blocks: list[Digest] = []
        for row in rows:
            with suppress(MalformedError):  # its blocks are fetched from peers again
                page, is_valid = self._pages.read(row)
                if is_valid:
                    pages.append(page)
                else:
                    blocks += self._pages.dissolve(page)
        self._unattached = {*pages}
        return pages, blocks

    def attach(self, page: BlockPage) -> None:
        """Add a stored page after its parent."""
        self._unattached.remove(page)
        entries = self._pages.entries(page)
        if not self._reach(page.parent) or entries[0].id in self:
            self._pages.dissolve(page)
            return
        parent = self._leaves[page.parent]
        parent.children.append(page.last)
        depth = parent.depth + page.size
        self._leaves[page.last] = BlockTreeNode(None, page.parent, depth, entries[-1].rank, page.justified)
        self._page_of[page.last] = page
        self._insert(page, entries[0], 0)

    # Paging out

    @property
    def is_full(self) -> bool:
        """Whether enough blocks were added for `page_out` to be worth calling."""
        return len(self._leaves) - len(self._page_of) >= self._next_size

    def _old_states(self) -> dict[Digest, State]:
        states = [leaf.state for leaf in self._leaves.values() if leaf.state is not None]
        return {state.id: state for state in states[:-RECENT_BLOCKS] if is_stalled(state) and state.id != self.root}

    def drop_abandoned(self, wanted: Iterable[Digest]) -> list[Digest]:
        """Drop the old blocks that lead to no recent, paged or `wanted` block, and return their IDs.

        Blocks that justify a checkpoint stay. If a dropped branch grows again, it is fetched like any unknown one.
        """
        kept = {*wanted}
        gone = []
        for state in sorted(self._old_states().values(), key=lambda one: -one.height):
            leaf = self._leaves[state.id]
            parent = self._leaves[leaf.parent]
            justifies = leaf.justified != parent.justified and leaf.justified.hour >= self.justified.hour
            if not (leaf.children or justifies or state.id in kept):
                parent.children.remove(state.id)
                del self._leaves[state.id]
                gone.append(state.id)
        return gone

    def page_out(self) -> list[Digest]:
        """Move each long enough run of old blocks to a page, and return their IDs.

        A page is written and replayed in one step, so it ends before a halt. The epoch after the halt stays in memory.
        """
        deepest = self._deepest(self.root)
        runs: dict[Digest, list[State]] = {}
        paged = []
        for state in sorted(self._old_states().values(), key=lambda one: (one.height, -deepest[one.id])):
            parent = self._leaves[state.id].parent
            run = runs.pop(parent, [])
            starts_epoch = state.checkpoint.block == parent
            follows_halt = state.checkpoint.points.count(parent) > FRESH_EPOCHS
            if starts_epoch and len(run) >= (1 if follows_halt else PAGE_BLOCKS):
                paged += self._write(run)
                run = []
            if run or (starts_epoch and not follows_halt):
                run.append(state)
                runs[state.id] = run
        self._next_size = len(self._leaves) - len(self._page_of) + PAGE_BLOCKS // 4
        return paged

    def _write(self, run: Sequence[State]) -> list[Digest]:
        before = self.state(self._leaves[run[0].id].parent)
        if before is None or self._pages.slot_of(run[-1].id) is None:  # the host has not committed the blocks yet
            return []
        page = self._pages.write(before, [self._entry(state) for state in run], run[-1].justified)
        self._remember(run[-1])
        for state in run:
            leaf = self._leaves[state.id]
            siblings = self._leaves[leaf.parent].children
            if state.id in {run[0].id, page.last} or len(leaf.children) > 1 or len(siblings) > 1:
                leaf.state = leaf.block = None
                self._page_of[state.id] = page
            else:
                siblings[:] = leaf.children
                self._leaves[leaf.children[0]].parent = leaf.parent
                del self._leaves[state.id]
        return [state.id for state in run]

    # The return of finality

    def load_finality(self, head: Digest) -> bool:
        """Load the pages with a branch's final checkpoints and their votes. Return False if one is damaged."""
        wanted: Digest | None = None
        at = head
        while at != self.root:
            if wanted is not None and at in self._page_of and not self._load(self._page_of[at]):
                return False
            leaf = self._leaves[at]
            if leaf.state is not None and not is_stalled(leaf.state):
                wanted = leaf.state.final.block
            elif at == wanted:
                wanted = None
            at = leaf.parent
        return True

    def _load(self, page: BlockPage) -> bool:
        replayed = [*self._pages.replay(page)]
        if len(replayed) < page.size:
            self._damaged.append(page)
            return False
        for index, (entry, (block, state)) in enumerate(zip(self._pages.entries(page), replayed, strict=True)):
            self._insert(page, entry, index)
            leaf = self._leaves[entry.id]
            leaf.state = state
            leaf.justified = state.justified
            leaf.block = header_and_votes(block)
            del self._page_of[entry.id]
        self._pages.dissolve(page)
        return True

    def prune(self, final: Point) -> list[Digest]:
        """Prune the tree after `load_finality`. The result includes the blocks of the removed pages."""
        gone = super().prune(final)
        for page in self._forget(gone):
            gone += self._pages.remove(page)
        self._next_size = RECENT_BLOCKS + PAGE_BLOCKS
        return [*dict.fromkeys(gone)]

    def _cut(self, page: BlockPage) -> None:
        """Remove a damaged page and its descendants from the tree. Their blocks stay in storage."""
        first = self._pages.entries(page)[0].id
        self._leaves[page.parent].children.remove(first)
        gone = self._descendants(first)
        for name in gone:
            del self._leaves[name]
        for one in self._forget(gone):
            self._pages.dissolve(one)

    def _forget(self, gone: Iterable[Digest]) -> Collection[BlockPage]:
        """Forget removed nodes and return their pages."""
        self._replayed.clear()
        pages = dict.fromkeys(self._page_of.pop(name) for name in gone if name in self._page_of)
        self._damaged = [page for page in self._damaged if page.last in self._page_of]
        return pages

"""A cache of the blocks that nodes validate again when they restart. All nodes of one simulation share it.

A restarted node applies every block since its last snapshot, and most nodes restart from the same snapshot.
"""

from typing import Final

from consensus.blocks.block import Block
from consensus.blocks.inclusion import Rules
from consensus.blocks.state import State
from consensus.blocks.transition import extend
from consensus.machine.orphans import insert_bounded

REPLAYED_MAX: Final = 2_048
"""The number of blocks that are cached. The oldest is evicted first."""


class CachedReplay:
    """Applies a stored block to its parent's state.

    A result is reused only for an equal state, and not for any state after the same block, so a snapshot that differs
    from the chain is still noticed. Without a shared cache in the rules, nothing is reused.
    """

    def __init__(self) -> None:
        self._replayed: dict[Block, tuple[tuple[Rules, State], State]] = {}

    def __call__(self, rules: Rules, parent: State, block: Block) -> State:
        """Return or raise what `extend` does."""
        known = self._replayed.get(block)
        if known is not None and known[0] == (rules, parent):
            return known[1]
        state = extend(rules, parent, block)
        if rules.shared is not None:
            insert_bounded(self._replayed, block, ((rules, parent), state), REPLAYED_MAX)
        return state

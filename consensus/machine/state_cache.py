"""A cache of results that depend only on a block: its state at a later slot, that slot's leaders, a child's state.

A simulation shares one cache among all its nodes. A real node clears its cache every slot and bounds its size, because
peers can cause new entries. Validation failures are cached too, without the block itself.

Progress through the empty epochs after a block is retained for longer. After a year-long halt, a network has nine
thousand of them to process, and a devnet half a million. `approach` processes them in batches, and callers
of `at` and `after` ask `is_near` first.
"""

from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Final, TypeVar

from consensus.blocks.actions import EmptyEpochs
from consensus.blocks.block import Block
from consensus.blocks.inclusion import InvalidBlockError, Rules
from consensus.blocks.state import State, at_slot, leaders
from consensus.blocks.transition import extend
from consensus.ids import Digest

Deduced = TypeVar("Deduced")

CACHE_ENTRIES_MAX: Final = 256
EMPTY_EPOCHS: Final = 64
"""The number of empty epochs processed in one batch."""
EMPTY_PAUSE_MS: Final = 5
"""The pause between batches, so that catching up after a long halt does not block other tasks."""
FOLLOWED_MAX: Final = 64
"""The maximum number of blocks for which progress through empty epochs is retained."""
RECENT_STATES: Final = 4
"""How many of a block's last computed epochs are retained, besides the furthest. Votes name the epochs before it."""


class StateCache:
    """The state cache of one node, or of all nodes in a simulation if `rules.shared` is set."""

    def __init__(self, rules: Rules) -> None:
        self._rules = rules
        self._known: dict[Any, Any] = {} if rules.shared is None else rules.shared
        self._followed: dict[Digest, list[State]] = {}
        """For each block, states at the start of some of the empty epochs after it, in the order of their use."""

    def __len__(self) -> int:
        return len(self._known)

    def at(self, state: State, slot: int) -> State:
        """Return the state at the start of a slot. The slots of an epoch share the computation up to its start."""
        spec = self._rules.spec
        first = slot - slot % spec.params.hour_slots
        if state.slot + 1 < first:
            state = self._memoize(("at", state.id, first), partial(self._epoch_after, state, first))
        return self._memoize(("at", state.id, slot), partial(at_slot, spec, state, slot))

    def latest_state(self, state: State, slot: int) -> State:
        """Return the latest state before `slot` that was computed while advancing a block through empty epochs."""
        earlier = (known for known in self._followed.get(state.id, ()) if known.slot < slot)
        return max(earlier, key=lambda known: known.slot, default=state)

    def is_near(self, state: State, slot: int) -> bool:
        """Return whether the state at `slot` is cheap to compute: at most EMPTY_EPOCHS blockless epochs remain."""
        size = self._rules.spec.params.hour_slots
        return slot // size <= self.latest_state(state, slot).slot // size + EMPTY_EPOCHS

    def approach(self, state: State, slot: int) -> EmptyEpochs:
        """Advance a block's state towards `slot` by up to EMPTY_EPOCHS empty epochs, and cache the progress."""
        size = self._rules.spec.params.hour_slots
        epoch = min(slot // size, self.latest_state(state, slot).slot // size + EMPTY_EPOCHS)
        return EmptyEpochs(state.slot, self._epoch_after(state, epoch * size).slot, slot)

    def _epoch_after(self, state: State, first: int) -> State:
        """Return the state at the first slot of an epoch, resuming from the last state reached before it."""
        made = at_slot(self._rules.spec, self.latest_state(state, first), first)
        states = [*(known for known in self._followed.pop(state.id, ()) if known.slot != made.slot), made]
        furthest = max(states, key=lambda known: known.slot)
        self._followed[state.id] = [known for known in states[:-RECENT_STATES] if known is furthest]
        self._followed[state.id] += states[-RECENT_STATES:]
        if len(self._followed) > FOLLOWED_MAX:
            del self._followed[next(iter(self._followed))]
        return made

    def leaders(self, state: State, slot: int) -> tuple[bytes, ...]:
        """Return the leaders of a slot, given the state at its start."""
        return self._memoize(("leaders", state.id, slot), partial(leaders, self._rules.spec, state, slot))

    def after(self, parent: State, block: Block, name: Digest) -> State | InvalidBlockError:
        """Return the state after the block with ID `name`, or the validation error."""
        return self._memoize(("after", name, block.signed.signatures), partial(self._try_extend, parent, block))

    def _try_extend(self, parent: State, block: Block) -> State | InvalidBlockError:
        try:
            return extend(self._rules, self.at(parent, block.header.slot), block)
        except InvalidBlockError as error:
            return InvalidBlockError(*error.args)  # drop the traceback, which references the block

    def _memoize(self, key: Any, made: Callable[[], Deduced]) -> Deduced:
        if key not in self._known:
            value = made()
            if len(self._known) >= CACHE_ENTRIES_MAX:
                self.forget()
            self._known[key] = value
            return value
        known: Deduced = self._known[key]
        return known

    def forget_blocks(self, blocks: Iterable[Digest]) -> None:
        """Drop the progress after blocks that have left the block tree. Each entry keeps several checkpoints alive."""
        for block in blocks:
            self._followed.pop(block, None)

    def forget(self) -> None:
        """Clear the cache, unless it is shared."""
        if self._rules.shared is None:
            self._known.clear()

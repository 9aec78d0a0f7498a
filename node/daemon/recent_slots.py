"""The recent slots of the branch that this node follows: who published, who did not, and what the blocks hold.

A slot's leaders follow from the state before it, which consensus drops once it is final. They are therefore noted as
the chain grows. For older slots, a restarted node knows only what the stored blocks say.
"""

from collections.abc import Mapping
from itertools import islice
from typing import Final, NamedTuple

import trio

from consensus.blocks.block import Block
from consensus.blocks.state import State, at_slot, leaders, must_publish
from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis
from consensus.machine.participant import ConsensusParticipant
from consensus.params import SERVER_RANK
from consensus.replicas.session_events import split
from node.chain.block_space import is_anchor
from node.chain.execution.genesis import ADDRESSES, GAS_LIMIT
from node.chain.execution.rlp_limits import decode_rlp, encode_rlp
from node.chain.execution.transactions import read
from node.network_spec.inspection_calls import SLOTS_MAX, BlockSummary, SlotRow
from node.runtime.log import EventLog

_ANCHORS: Final = bytes(ADDRESSES["LucidAnchors"])
_GAS_USED_FIELD: Final = 10
"""Its position in an Ethereum block header."""


class _Slot(NamedTuple):
    head: Digest
    """The branch's last block at the end of the slot."""
    block: BlockSummary | None
    missed: tuple[bytes, ...] | None


class RecentSlots:
    """The last SLOTS_MAX slots. It logs the misses and the changes of branch after `started`."""

    def __init__(self, participant: ConsensusParticipant, chain_id: int, log: EventLog, started: Millis) -> None:
        self._participant = participant
        self._chain_id = chain_id
        self._log = log
        self._slots: dict[int, _Slot] = {}
        self._logged = participant.slot_at(started)
        self._advanced: State | None = None
        """The state at the last empty slot, from which the next one is a single step."""
        self._updating = trio.Lock()

    def rows(self, count: int) -> list[SlotRow]:
        """Return the last slots as of the last update, oldest first."""
        participant = self._participant
        final_before = participant.head().final.hour * participant.params.hour_slots
        return [
            SlotRow(
                slot=slot,
                time=participant.start_of(slot),
                block=one.block,
                missed=None if one.missed is None else [leader.hex() for leader in one.missed],
                final=slot < final_before,
            )
            for slot, one in list(self._slots.items())[-count:]
        ]

    def newest_block(self) -> BlockSummary | None:
        """Return the last block in these slots."""
        return next((one.block for one in reversed(self._slots.values()) if one.block), None)

    async def update(self, now: Millis) -> None:
        """Follow the head. Each block is read once."""
        async with self._updating:
            participant = self._participant
            head = participant.head()
            is_behind = participant.is_behind or participant.is_syncing
            last = head.slot if is_behind else max(head.slot, participant.slot_at(now) - 1)
            window = range(max(1, last - SLOTS_MAX + 1), last + 1)
            states = {state.id: state for state in islice(participant.tree.ancestors(head.id), SLOTS_MAX + 1)}
            slots = self._slots | await self._changes(head.id, window, states)
            slots = {slot: slots[slot] for slot in window if slot in slots}
            # Later states come last, because a later block can prove that a skipped leader did publish.
            for published in (one for state in reversed(states.values()) for one in state.published):
                if published.slot in slots:
                    slots[published.slot] = slots[published.slot]._replace(missed=published.missed)
            self._log_changes(slots, window.start, head)
            self._slots = slots

    async def _changes(self, name: Digest, window: range, states: Mapping[Digest, State]) -> dict[int, _Slot]:
        """Walk back from a block until the branch is a known one, or its blocks are no longer stored."""
        changes: dict[int, _Slot] = {}
        known = {one.head: slot for slot, one in self._slots.items()}
        end = window.stop
        while end > window.start:
            await trio.lowlevel.checkpoint()
            block = None if name in known else self._read(name)
            if block is not None:
                slot = block.header.slot
                changes[slot] = _Slot(name, self._summary(name, block), None if block.header.rank else ())
            elif name in known or name in states:
                slot = known[name] if name in known else states[name].slot
            else:
                break
            for empty in range(max(slot + 1, window.start), end):
                changes[empty] = _Slot(name, None, self._absent_leaders(states.get(name), empty))
                await trio.lowlevel.checkpoint()
            if block is None:
                break
            name, end = block.header.parent, slot
        return changes

    def _read(self, name: Digest) -> Block | None:
        data = self._participant.block(name)
        try:
            return None if data is None else self._participant.rules.read_block(data)
        except MalformedError:  # the check of the stored chain reports and repairs it
            return None

    def _absent_leaders(self, state: State | None, slot: int) -> tuple[bytes, ...] | None:
        """Return the leaders that had to publish in an empty slot after a block, or None if that is costly to find."""
        if state is None:
            return None
        if self._advanced is not None and self._advanced.id == state.id and self._advanced.slot < slot:
            state = self._advanced
        if slot - state.slot > SLOTS_MAX:
            return None
        spec = self._participant.spec
        state = self._advanced = at_slot(spec, state, slot)
        return leaders(spec, state, slot) if must_publish(spec, state, slot) else ()

    def _summary(self, name: Digest, block: Block) -> BlockSummary:
        header, transactions, *_ = decode_rlp(split(block.body.payload)[1])
        encoded = [one if isinstance(one, bytes) else encode_rlp(one) for one in transactions]
        # Reading a transaction recovers its sender, so those that cannot be anchors are skipped.
        anchors = sum(is_anchor(read(one, self._chain_id)) for one in encoded if _ANCHORS in one)
        gas_used = int.from_bytes(header[_GAS_USED_FIELD], "big")
        return BlockSummary(
            id=name.hex(),
            leader=block.header.entity.hex(),
            rank=None if block.header.rank == SERVER_RANK else block.header.rank,
            votes=len(block.body.votes),
            transactions=len(encoded),
            anchors=anchors,
            gas_used=gas_used,
            fullness=100 * gas_used // (GAS_LIMIT // 2),
        )

    def _log_changes(self, slots: Mapping[int, _Slot], first: int, head: State) -> None:
        kept = {one.head for one in slots.values()}
        if dropped := [
            slot for slot, one in self._slots.items() if slot >= first and one.block and one.head not in kept
        ]:
            self._log.info("chain.reorganised", from_slot=dropped[0], dropped=len(dropped), head=head.id)
        # Slots after the head are left for later: it may be this node that does not hear their blocks.
        for slot, one in slots.items():
            if self._logged < slot <= head.slot and one.missed:
                self._log.info("slot.missed", slot=slot, leaders=",".join(leader[:4].hex() for leader in one.missed))
        self._logged = max(self._logged, head.slot)

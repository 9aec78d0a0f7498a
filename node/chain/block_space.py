"""How a block's gas is shared between anchors, which prove recordings, and storage claims, which only earn a bonus.

Commitments, receipts and probes are all claims. Unthinned, they take fifteen times the gas of the anchors. Owners
therefore commit fewer chunks as anchors become more frequent. The rate follows from the anchors, which it does not
affect, so it cannot oscillate. All amounts are gas limits, by which blocks are packed. No rule of validity is involved.
"""

from collections import deque
from collections.abc import Collection
from typing import Final, NamedTuple

from node.chain.contract_calls import CLAIM_GAS, CLOSE_GAS, HEAD_GAS, OPEN_GAS, commit_gas
from node.chain.execution.genesis import ADDRESSES
from node.chain.execution.transactions import Transaction

SUSTAINED_GAS: Final = 11_500_000
"""What a block can hold for ever. Such calls use just under half of the block's limit, above which the fee rises."""
HEAD_SLOTS: Final = 5
"""The slots between two anchors of a recording."""
RECORDINGS_MAX: Final = SUSTAINED_GAS * 30 // (OPEN_GAS + 30 // HEAD_SLOTS * HEAD_GAS + CLOSE_GAS)
"""The simultaneous recordings, of 30 slots each, whose anchors alone take all of that."""


def is_anchor(transaction: Transaction) -> bool:
    """Return whether a call opens, continues or closes a session, and reserves no more gas than that needs."""
    return transaction.to == ADDRESSES["LucidAnchors"] and transaction.gas <= OPEN_GAS


def is_claim(transaction: Transaction) -> bool:
    """Return whether a call is a commitment, a receipt or a probe."""
    return transaction.to == ADDRESSES["LucidChunkStore"]


def commitment_interval(anchors: int, anchor_gas: int, copies: int) -> int | None:
    """Return the slots between two committed chunks of a recording: 0 to commit all chunks, and None for none.

    The arguments cover HEAD_SLOTS slots, in which each recording has an anchor. Those with a second one make up for
    the probes.
    """
    spare = SUSTAINED_GAS - anchor_gas // HEAD_SLOTS
    if spare <= 0:
        return None
    wanted = anchors * (commit_gas(1) + copies * CLAIM_GAS)
    return 0 if wanted <= spare else -(-wanted // spare)


class _BlockUse(NamedTuple):
    slot: int
    anchors: int
    anchor_gas: int
    gas: int


class RecentBlocks:
    """What the latest blocks have taken from this node's mempool."""

    def __init__(self) -> None:
        self._blocks = deque[_BlockUse](maxlen=HEAD_SLOTS)

    def add(self, slot: int, included: Collection[Transaction]) -> None:
        """Note a new head."""
        anchors = [transaction.gas for transaction in included if is_anchor(transaction)]
        gas = sum(transaction.gas for transaction in included)
        self._blocks.append(_BlockUse(slot, len(anchors), sum(anchors), gas))

    def _before(self, slot: int) -> list[_BlockUse]:
        return [block for block in self._blocks if block.slot >= slot - HEAD_SLOTS]

    @property
    def is_full(self) -> bool:
        """Whether the newest block had no room for another claim."""
        return bool(self._blocks) and self._blocks[-1].gas + commit_gas(1) > SUSTAINED_GAS

    def anchor_gas(self, slot: int) -> int:
        """Return the gas of the anchors in the HEAD_SLOTS slots up to this one."""
        return sum(block.anchor_gas for block in self._before(slot))

    def commitment_interval(self, slot: int, copies: int) -> int | None:
        """Return the interval that applies in a slot. Nothing is thinned out while blocks are less than half full."""
        blocks = self._before(slot)
        if all(block.gas < SUSTAINED_GAS // 2 for block in blocks):
            return 0
        return commitment_interval(sum(block.anchors for block in blocks), self.anchor_gas(slot), copies)

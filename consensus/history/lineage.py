"""The decision whether a verified checkpoint belongs to the same history as a block that a node already trusts.

A proof from the genesis is not enough, because the keys of former voters could sign another history.

    with headers      the higher of the two blocks ── parent ── parent ──→ the lower one
    without them      the voters of the trusted block ── handovers ──→ the checkpoint

The second way serves when the blocks in between are pruned. It fails only if the trusted block's own voters sign two
histories, and they could forge a descendant of that block just as well.

Source: docs/internals/protocol.md §9.
"""

from collections.abc import Iterable

from blake3 import blake3

from consensus.blocks.block import BlockHeader, block_id
from consensus.errors import LucidError
from consensus.history.checkpoint_sync import VerifiedCheckpoint
from consensus.history.final_chain import FinalChain
from consensus.history.proof import spell_voters
from consensus.history.trusted_block import TrustedBlock
from consensus.ids import Network


class ConflictingHistoryError(LucidError):
    """A checkpoint and a trusted block cannot both be final."""


class UnlinkedHistoryError(LucidError):
    """The evidence shows neither that a checkpoint and a trusted block share a history, nor that they conflict."""


def last_final(chain: FinalChain) -> TrustedBlock:
    """Return a node's last final block."""
    epoch, block = chain.final
    return TrustedBlock(epoch, chain.past.height, block, blake3(spell_voters(chain.voters)).digest())


def check_lineage(
    network: Network, offered: VerifiedCheckpoint, trusted: TrustedBlock, headers: Iterable[BlockHeader] = ()
) -> None:
    """Raise ConflictingHistoryError or UnlinkedHistoryError unless one of the two blocks descends from the other.

    `headers` start with that of the higher block and follow its parents. They are not trusted, and may be incomplete.
    """
    checkpoint = TrustedBlock(offered.point.hour, offered.state.height, offered.point.block)
    is_newer = checkpoint.height >= trusted.height
    upper, lower = (checkpoint, trusted) if is_newer else (trusted, checkpoint)
    ancestor, height = upper.block, upper.height
    for header in headers:
        if height == lower.height or not block_id(header, network).startswith(ancestor):
            break
        ancestor, height = header.parent, height - 1
    recent = offered.state.checkpoint.points
    if upper.height > lower.height and upper.epoch <= lower.epoch:
        is_linked = False  # finalising an earlier block later would undo the blocks after it
    elif height == lower.height:
        is_linked = lower.matches(ancestor)
    elif 0 <= (age := checkpoint.epoch - trusted.epoch) < len(recent):
        is_linked = trusted.matches(recent[-1 - age])
    elif is_newer and trusted.voters:
        is_linked = _is_signed_by_voters(offered, trusted)
    else:
        raise UnlinkedHistoryError(f"the headers between blocks {lower.height} and {upper.height} are missing")
    if not is_linked:
        raise ConflictingHistoryError(f"its history does not contain block {trusted.block.hex()}")


def _is_signed_by_voters(offered: VerifiedCheckpoint, trusted: TrustedBlock) -> bool:
    """Return whether the trusted block's voters signed a step of the proof in or after its epoch, and none against."""
    points = [
        (voters, point)
        for voters, finality in offered.steps
        for point in (finality.justifies.origin, finality.point, finality.finalises.point)
    ]
    return all(trusted.matches(point.block) for _, point in points if point.hour == trusted.epoch) and any(
        point.hour >= trusted.epoch and blake3(voters).digest() == trusted.voters for voters, point in points
    )

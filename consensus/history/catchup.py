"""Block sync: a node lists blocks that it has, and a peer responds with the blocks that follow, in order.

    locator: head ── the 8 nearest ── 15 evenly spaced ── last final ── 1, 2, 4, … ── genesis

Source: docs/internals/architecture.md; Bitcoin's block locator.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Annotated, ClassVar, Final

from consensus.blocks.actions import BeginsLater
from consensus.blocks.block import BLOCK_BYTES_MAX, Block, BlockHeader, SignedHeader
from consensus.history.ancestry import Ancestry
from consensus.ids import Digest, NodeId
from consensus.members.admission import SignatureList
from consensus.records import Most, Size, pack, unpack

ANSWER_BLOCKS: Final = 64
ANSWER_BYTES: Final = 1 << 20
QUESTION_IDS: Final = 32
_NEAREST: Final = 8
_SPREAD: Final = 15
_NO_SIGNATURES: Final = SignatureList(1, (bytes(64),))
_UNSIGNED_END: Final = pack(_NO_SIGNATURES)


@dataclass(frozen=True, slots=True)
class BlockQuestion:
    """A block locator: IDs from the requester's branch, newest first and at increasing distances."""

    VERSION: ClassVar = 1
    known: Annotated[tuple[Annotated[Digest, Size(32)], ...], Most(QUESTION_IDS)]


@dataclass(frozen=True, slots=True)
class BlockAnswer:
    """A peer's response to a sync request: the blocks after the newest block that both nodes have, in order."""

    VERSION: ClassVar = 1
    blocks: Annotated[tuple[Annotated[bytes, Most(BLOCK_BYTES_MAX)], ...], Most(ANSWER_BLOCKS)]


def without_signatures(block: Block) -> bytes:
    """Encode a block that was verified only by its ID, which does not cover the signatures."""
    return pack(Block(SignedHeader(block.header, _NO_SIGNATURES), block.body))


def replayable(data: bytes | None) -> bytes | None:
    """Return a stored block unless it lacks its signatures. A peer would reject it, and ban the sender."""
    return None if data is None or data.endswith(_UNSIGNED_END) else data


def build_locator(recent: Iterable[Digest], past: Ancestry) -> bytes:
    """Return an encoded block locator: the head and its nearest ancestors, the rest of the branch, the final chain.

    `recent` runs from the head to the last final block. Along the final chain the step doubles, and the genesis comes
    last. As long as at most 968 blocks are not final, the even steps are shorter than one response, so a node on a fork
    always receives something new.
    """
    nearest = (branch := [*recent])[:_NEAREST]
    rest = branch[_NEAREST:]
    even = max(1, -(-len(rest) // _SPREAD))
    names = [*nearest, *rest[even - 1 :: even]]
    step = 1
    at = past.height
    while at > 0 and len(names) < QUESTION_IDS - 1:
        if (name := past.at(at)) is not None:  # the row may be missing
            names.append(name)
        at = at - step
        step = step * 2
    return pack(BlockQuestion((*dict.fromkeys([*names, past.genesis]),)))


def blocks_after_locator(
    asked: bytes, past: Ancestry, path: Sequence[Digest], stored: Callable[[Digest], bytes | None]
) -> bytes:
    """Return the blocks after the newest known block in a locator: at most 64 blocks and 1 MiB, or none if none is
    known.

    If those blocks have been pruned, return the oldest stored block, which shows the requester that it needs another
    peer. The branch is the final chain followed by `path`, which starts with the last final block. `stored` reads a
    block. Raise MalformedError for an invalid locator.
    """

    def signed(name: Digest) -> bytes | None:
        return replayable(stored(name))

    known = unpack(BlockQuestion, asked).known
    heights = [past.height + path.index(name) if name in path else past.height_of(name) for name in known]
    newest = max((height for height in heights if height is not None), default=None)
    blocks: list[bytes] = []
    for height in range(newest + 1, newest + 1 + ANSWER_BLOCKS) if newest is not None else ():
        at = height - past.height
        name = path[at] if 0 <= at < len(path) else past.at(height)
        data = None if name is None else signed(name)
        if data is None or sum(map(len, blocks)) + len(data) > ANSWER_BYTES:  # a single block always fits
            break
        blocks.append(data)
    if not blocks and newest is not None and (oldest := past.oldest(newest, signed)) is not None:
        blocks.append(oldest)
    return pack(BlockAnswer(tuple(blocks)))


def detect_gap(
    peer: NodeId, first: BlockHeader, is_known: Callable[[Digest], bool], past: Ancestry
) -> BeginsLater | None:
    """Return an event if a peer's response starts with a block whose parent this node does not have, or else None."""
    follows = is_known(first.parent) or past.height_of(first.parent) is not None
    return None if follows else BeginsLater(peer, first.slot)

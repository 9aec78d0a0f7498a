"""Who voted after whom, kept as it happens: what shows a stranger that a snapshot is final, without the chain before it.

    a final HOUR names other voters ──→ handovers: number ──→ HandOver
    an HOUR after the snapshot's is final ──→ proof: last ──→ ChainProof of the first block on top of the snapshot
    an HOUR is final                      ──→ proof: newest ──→ ChainProof of its checkpoint, to which headers of ours lead

That block's header names the state at the beginning of its HOUR, which the snapshot is. Every proof begins at the genesis.
An HOUR without a block has no such header: then there is no proof until the next snapshot.

Source: docs/protocol.md §7, §9.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import count
from typing import Final

from consensus.blocks.actions import Keep
from consensus.blocks.block import Block
from consensus.blocks.checkpoint import Checkpoint, Constitution
from consensus.blocks.finality import Point
from consensus.blocks.state import State
from consensus.encoding import MalformedError
from consensus.history.ancestry import Stored, key_of
from consensus.history.proof import ChainProof, HandOver, genesis_trust, spell_voters
from consensus.history.prover import hand_overs, prove, steps_to
from consensus.history.snapshot import LAST, PROOF
from consensus.ids import Digest
from consensus.records import pack, unpack

HAND_OVERS: Final = "handovers"
NEWEST: Final = b"newest"
"""The row of the last final checkpoint that was shown to be."""
UNSHOWN_MAX: Final = 256
"""Final blocks on top of a snapshot that is not shown to be final yet; beyond that the next snapshot will be."""
PROOF_ROW_BYTES_MAX: Final = 4 << 20
"""A longer proof is stored without its hand-overs. With 512 voters they add 4 MB a year, and MongoDB stores 16 MB in a row."""


class Succession:
    """Of one node's final chain, from a root on."""

    def __init__(self, law: Constitution, root: State, stored: Stored) -> None:
        self._trust = genesis_trust(law)
        self._known = _known(self._trust.voters, root.checkpoint, stored)
        """None where a row is lost: then nothing can be shown any more."""
        self._wanted: Digest | None = None
        """The first block on top of the snapshot, while it is not shown to be final."""
        self._unshown: list[tuple[Block, State]] = []
        """The blocks from that one to the root."""

    def follow(
        self, path: Sequence[State], snapshot: Point | None, read: Callable[[Digest], Block | None]
    ) -> Iterator[Keep]:
        """The rows to keep before a root is left for a newer one; path leads from it to the head, whose final checkpoint is newer.

        `read` gives a block's header and votes; costs as much as looking at all votes of the path.
        """
        root, head = path[0], path[-1]
        if snapshot is not None and snapshot.block == root.id:  # what was wanted before is of an older one
            self._unshown, self._wanted = [], path[1].id if path[1].checkpoint.point == snapshot else None
        last = self._known[-1].successors if self._known else self._trust.voters
        is_other = spell_voters(head.checkpoint.voters) != last
        if self._known is None:
            return
        new = [(block, state) for state in path[1:] if (block := read(state.id)) is not None]
        chain = [*self._unshown, *new]
        for one in hand_overs(self._trust, chain, self._known) if is_other else ():
            yield Keep(HAND_OVERS, (key_of(len(self._known)),), pack(one))
            self._known = [*self._known, one]
        newest = prove(self._trust, new, head.final.block, self._known)
        if newest is not None:
            yield Keep(PROOF, (NEWEST,), proof_row(newest, self._known))
        if self._wanted:
            yield from self._show(self._wanted, chain, head.final.block)

    def _show(self, wanted: Digest, chain: list[tuple[Block, State]], final: Digest) -> Iterator[Keep]:
        """The proof of the block on top of the snapshot, or what it will need once those who vote now have made an HOUR final."""
        proof = prove(self._trust, chain, wanted, self._known or ())
        if proof is not None:
            yield Keep(PROOF, (LAST,), proof_row(proof, self._known or ()))
        past = [state.id for _, state in chain].index(final) + 1
        is_done = proof is not None or past > UNSHOWN_MAX
        self._wanted, self._unshown = (None, []) if is_done else (wanted, chain[:past])


def proof_row(proof: ChainProof, known: Sequence[HandOver]) -> bytes:
    """Encode a proof for the store; a long one leaves out the hand-overs, if `with_hand_overs` restores them from those known."""
    whole, short = pack(proof), replace(proof, hand_overs=())
    return pack(short) if len(whole) > PROOF_ROW_BYTES_MAX and with_hand_overs(short, known) == proof else whole


def with_hand_overs(stored: ChainProof, known: Iterable[HandOver]) -> ChainProof:
    """Complete a proof that `proof_row` encoded; `known` is read only if the proof has no hand-overs."""
    if stored.hand_overs or stored.finality is None:
        return stored
    return replace(stored, hand_overs=steps_to(stored.finality.point.hour, known))


def stored_hand_overs(stored: Stored) -> Iterator[HandOver]:
    """Yield the stored hand-overs in their order, up to the first that is missing or damaged."""
    with suppress(MalformedError):  # what follows a damaged row leads from nowhere
        for number in count():  # pragma: no branch
            if (row := stored(HAND_OVERS, key_of(number))) is None:
                return
            yield unpack(HandOver, row)


def _known(founders: bytes, root: Checkpoint, stored: Stored) -> list[HandOver] | None:
    """The hand-overs that began before a checkpoint, of those that were kept; None if they do not lead to its voters.

    A hand-over takes two HOURs or more: the last one may be under way, and its first votes lie in blocks that are not read again.
    """
    found = stored_hand_overs(stored)
    before = [one for one in found if one.finality.point.hour < root.hour]  # later ones will be made again
    sets = [founders, *(one.successors for one in before)]
    return before if spell_voters(root.voters) in sets[-2:] else None

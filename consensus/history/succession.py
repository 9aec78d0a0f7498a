"""The record of voter handovers, which proves a snapshot final without the blocks that precede it.

    a final epoch changes the voters       ──→ handovers: number ──→ HandOver
    an epoch after the snapshot's is final ──→ proof: last ──→ ChainProof of the first block after the snapshot
    an epoch is final                      ──→ proof: newest ──→ ChainProof of its checkpoint, for our header chains

The header of the first block after the snapshot contains the digest of the state at the start of its epoch, which is
the snapshot. If that epoch has no block, there is no proof until the next snapshot. Every proof starts at the genesis.

Source: docs/protocol.md §7, §9.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import count
from typing import Final

from consensus.blocks.actions import Keep
from consensus.blocks.block import Block
from consensus.blocks.checkpoint import Checkpoint, ConsensusConfig
from consensus.blocks.finality import Point
from consensus.blocks.state import State
from consensus.encoding import MalformedError
from consensus.history.ancestry import RowReader, key_of
from consensus.history.proof import ChainProof, HandOver, genesis_trust, spell_voters
from consensus.history.prover import hand_overs, prove, steps_to
from consensus.history.snapshot import LAST, PROOF
from consensus.ids import Digest
from consensus.records import pack, unpack

HAND_OVERS: Final = "handovers"
NEWEST: Final = b"newest"
"""The row key for the proof of the most recent final checkpoint."""
UNPROVEN_MAX: Final = 256
"""The most final blocks to retain for proving a snapshot. Beyond this, the proof waits for the next snapshot."""
PROOF_ROW_BYTES_MAX: Final = 4 << 20
"""A longer proof is stored without its handovers. With 512 voters they add 4 MB a year, and a MongoDB row is limited to
16 MB.
"""


class Succession:
    """Records each change of the voter set (handover) on one node's final chain, for use in finality proofs."""

    def __init__(self, law: ConsensusConfig, root: State, stored: RowReader) -> None:
        self._trust = genesis_trust(law)
        self._known = _load_hand_overs(self._trust.voters, root.checkpoint, stored)
        """The handovers so far. None if a row is missing, in which case no further proofs can be built."""
        self._wanted: Digest | None = None
        """The first block after the snapshot, until it is proven final."""
        self._unshown: list[tuple[Block, State]] = []
        """The blocks from `_wanted` to the root."""

    def follow(
        self, path: Sequence[State], snapshot: Point | None, read: Callable[[Digest], Block | None]
    ) -> Iterator[Keep]:
        """Yield the rows to persist before the root advances. `path` runs from the root to a head with a newer final
        checkpoint.

        `read` returns a block's header and votes. The cost is linear in the votes on the path.
        """
        root = path[0]
        head = path[-1]
        if snapshot is not None and snapshot.block == root.id:  # any pending proof is for an older snapshot
            self._unshown, self._wanted = [], path[1].id if path[1].checkpoint.point == snapshot else None
        last = self._known[-1].successors if self._known else self._trust.voters
        is_other = spell_voters(head.checkpoint.voters) != last
        if self._known is None:
            return
        new = [(block, state) for state in path[1:] if (block := read(state.id)) is not None]
        chain = [*self._unshown, *new]
        for hand_over in hand_overs(self._trust, chain, self._known) if is_other else ():
            yield Keep(HAND_OVERS, (key_of(len(self._known)),), pack(hand_over))
            self._known = [*self._known, hand_over]
        newest = prove(self._trust, new, head.final.block, self._known)
        if newest is not None:
            yield Keep(PROOF, (NEWEST,), proof_row(newest, self._known))
        if self._wanted:
            yield from self._prove_snapshot(self._wanted, chain, head.final.block)

    def _prove_snapshot(self, wanted: Digest, chain: list[tuple[Block, State]], final: Digest) -> Iterator[Keep]:
        """Yield the proof of the first block after the snapshot, or retain its blocks until the current voters
        finalise.
        """
        proof = prove(self._trust, chain, wanted, self._known or ())
        if proof is not None:
            yield Keep(PROOF, (LAST,), proof_row(proof, self._known or ()))
        past = [state.id for _, state in chain].index(final) + 1
        is_done = proof is not None or past > UNPROVEN_MAX
        self._wanted, self._unshown = (None, []) if is_done else (wanted, chain[:past])


def proof_row(proof: ChainProof, known: Sequence[HandOver]) -> bytes:
    """Encode a finality proof for storage.

    A long proof is stored without its voter set changes if `with_hand_overs` can restore them from `known`.
    """
    whole = pack(proof)
    short = replace(proof, hand_overs=())
    return pack(short) if len(whole) > PROOF_ROW_BYTES_MAX and with_hand_overs(short, known) == proof else whole


def with_hand_overs(stored: ChainProof, known: Iterable[HandOver]) -> ChainProof:
    """Restore the voter set changes that `proof_row` omitted from a stored proof. `known` is read only if it has
    none.
    """
    if stored.hand_overs or stored.finality is None:
        return stored
    return replace(stored, hand_overs=steps_to(stored.finality.point.hour, known))


def stored_hand_overs(stored: RowReader) -> Iterator[HandOver]:
    """Yield the stored changes of the voter set in order, stopping at the first one that is missing or damaged."""
    with suppress(MalformedError):  # handovers after a damaged row cannot be verified
        for number in count():  # pragma: no branch
            if (row := stored(HAND_OVERS, key_of(number))) is None:
                return
            yield unpack(HandOver, row)


def _load_hand_overs(founders: bytes, root: Checkpoint, stored: RowReader) -> list[HandOver] | None:
    """Return the stored handovers that began before a checkpoint, or None if they do not lead to its voters.

    A handover takes at least two epochs. The last one may still be in progress, with its first votes in blocks that are
    not replayed.
    """
    found = stored_hand_overs(stored)
    before = [one for one in found if one.finality.point.hour < root.hour]  # later ones will be rebuilt
    sets = [founders, *(one.successors for one in before)]
    return before if spell_voters(root.voters) in sets[-2:] else None

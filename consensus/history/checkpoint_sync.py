"""Checkpoint sync: a new node starts from an untrusted snapshot that is proven final from the genesis.

    magic ‖ version ‖ sections, each u32 length ‖ bytes:
    proof · snapshot · one epoch's credits · one epoch's credits … · opaque sections for the execution layer

    proof ── `proof.check` ──→ a finalised header ── state digest ──→ the state that snapshot and credits encode

The file is not trusted: it is rejected unless its state matches the header. Like every chain proof (see `proof`), this
assumes that past voters did not sell their keys after their term.

Source: docs/internals/protocol.md §9. The term comes from Ethereum.
"""

from collections.abc import Callable, Iterable, Iterator
from io import BytesIO
from itertools import islice
from typing import Final, NamedTuple

from consensus.blocks.actions import Keep
from consensus.blocks.checkpoint import ConsensusConfig, encoded_credits_digest
from consensus.blocks.finality import Point
from consensus.blocks.state import State
from consensus.encoding import MalformedError
from consensus.history.ancestry import RowReader, key_of
from consensus.history.handover_log import HAND_OVERS, HandOverLog
from consensus.history.proof import (
    PROOF_BYTES_MAX,
    ChainVerdict,
    Finality,
    InvalidProofError,
    Verify,
    check,
    genesis_trust,
    read_proof,
)
from consensus.history.snapshot import LAST, PROOF, read, referenced_credits, rows_of, unwrap_row
from consensus.history.succession import proof_row, with_hand_overs
from consensus.history.trusted_voters import voter_sets
from consensus.ids import Digest
from consensus.records import pack

MAGIC: Final = b"lucid-checkpoint\x03"
SECTION_BYTES_MAX: Final = PROOF_BYTES_MAX
SECTIONS_MAX: Final = 1 << 16
"""Enough for the proof, the snapshot, the longest credit window (plus older checkpoints' epochs) and accounts."""
_LENGTH: Final = 4


class UncoveredSnapshotError(InvalidProofError):
    """The snapshot of epoch `epoch` needs a last final checkpoint that its state digest does not cover.

    An honest node has such a snapshot if it took it just after finality had stalled for several epochs.
    """

    def __init__(self, epoch: int) -> None:
        super().__init__("the snapshot's last final checkpoint is older than the header's state covers")
        self.epoch = epoch


class VerifiedCheckpoint(NamedTuple):
    """A verified starting state: final, complete and matching the digest in the headers."""

    state: State
    verdict: ChainVerdict
    rows: tuple[Keep, ...]
    voter_sets: tuple[tuple[int, Digest], ...] = ()
    """The epoch and fingerprint of every voter set since the genesis."""
    steps: tuple[tuple[bytes, Finality], ...] = ()
    """Each finalisation in the proof, with the encoded voters who signed it."""

    @property
    def point(self) -> Point:
        """The checkpoint of the state."""
        return self.state.checkpoint.point


def sections(stored: RowReader) -> list[bytes] | None:
    """Return the consensus sections of a checkpoint file from a node's stored rows.

    Return None if the rows are damaged or the snapshot has no finality proof yet, which is the case in one epoch out of
    six.
    """
    proof = stored(PROOF, LAST)
    snapshot = stored("snapshot", LAST)
    if proof is None or snapshot is None:
        return None
    try:
        proof = pack(with_hand_overs(read_proof(proof), HandOverLog(stored)))
        rows = [stored("credits", name) or b"" for name in referenced_credits(snapshot)]
        for row in rows:
            unwrap_row(row)
    except MalformedError:
        return None
    return [proof, snapshot, *rows]


def encode_sections(parts: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the bytes of a checkpoint file, one section at a time."""
    yield MAGIC
    for part in parts:
        yield len(part).to_bytes(_LENGTH, "big") + part


def read_sections(read: Callable[[int], bytes]) -> Iterator[bytes]:
    """Yield the sections of a checkpoint file. Raise MalformedError if truncated, too long or of another version.

    `read` returns the next bytes of the file, and fewer than requested only at its end.
    """
    magic = read(len(MAGIC))
    if magic[: len(MAGIC) - 1] != MAGIC[:-1]:
        raise MalformedError("not a checkpoint file: use a file written by `lucid-node checkpoint save`")
    if magic != MAGIC:
        raise MalformedError("unsupported checkpoint file version")
    count = 0
    while length := read(_LENGTH):
        size = int.from_bytes(length, "big")
        if size > SECTION_BYTES_MAX or count == SECTIONS_MAX:
            raise MalformedError("checkpoint file is too long")
        if len(length) < _LENGTH or len(section := read(size)) < size:
            raise MalformedError("checkpoint file is truncated")
        count += 1
        yield section
    if count < 2:
        raise MalformedError("checkpoint file is truncated")


def split(data: bytes) -> list[bytes]:
    """Return the sections of a checkpoint file that is in memory. Raise MalformedError like `read_sections`."""
    return [*read_sections(BytesIO(data).read)]


def accept(spec: ConsensusConfig, parts: Iterable[bytes], verify: Verify) -> VerifiedCheckpoint:
    """Verify that a checkpoint file's sections hold a final state of this network, and return that state.

    Raise MalformedError or InvalidProofError for the first fault. Costs the proof's signature checks and one hash over
    all data. If `parts` is an iterator, the execution layer's sections are left in it, and are not verified here.
    """
    remaining = iter(parts)
    encoded, snapshot = islice(remaining, 2)
    proof = read_proof(encoded)
    trust = genesis_trust(spec)
    verdict = check(proof, trust, verify)
    count = len(referenced_credits(snapshot))
    rows = {encoded_credits_digest(spec, unwrap_row(row)): row for row in islice(remaining, count)}
    state, point = read(spec, snapshot, rows.get)
    header = proof.headers[0]
    if header.state != state.state or header.parent != state.id or header.slot <= state.slot:
        raise InvalidProofError(
            "the snapshot does not match the state digest in the header of the block that is proven final"
        )
    if all(checkpoint is not state.at_final for checkpoint in state.recent) or state.at_final.point != state.final:
        raise UncoveredSnapshotError(point.hour)
    again = rows_of(state)
    if again.snapshot != snapshot or again.epochs.keys() != rows.keys():  # a row's digest determines its bytes
        raise MalformedError("checkpoint file is not canonically encoded")
    kept = [Keep("credits", (name,), row) for name, row in rows.items()]
    kept += [Keep(HAND_OVERS, (key_of(at),), pack(hand_over)) for at, hand_over in enumerate(proof.hand_overs)]
    kept += [Keep("chain", (key_of(state.height),), point.block), Keep("heights", (point.block,), key_of(state.height))]
    kept += [Keep(PROOF, (LAST,), proof_row(proof)), Keep("snapshot", (LAST,), snapshot)]
    signers = [trust.voters, *(hand_over.successors for hand_over in proof.hand_overs)]
    signed = [*(hand_over.finality for hand_over in proof.hand_overs), proof.finality]
    steps = tuple((voters, finality) for voters, finality in zip(signers, signed, strict=True) if finality)
    return VerifiedCheckpoint(state, verdict, tuple(kept), tuple(voter_sets(proof, trust)), steps)


def replaced_tables(*, has_reached: bool) -> tuple[str, ...]:
    """Return the tables that a checkpoint's rows replace. A node whose final chain reaches it keeps what follows."""
    return ("credits",) if has_reached else ("credits", "branches", HAND_OVERS)

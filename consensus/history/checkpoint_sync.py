"""Checkpoint sync: a newcomer begins at a snapshot from a stranger, which is shown to be final from the genesis on.

    magic ‖ version ‖ sections, each u32 length ‖ bytes:
    proof · snapshot · an HOUR's credits · an HOUR's credits … · what the execution layer begins with, its own affair

    proof ── `proof.check` ──→ a header that quorums made final ── names ──→ the state that snapshot and credits spell

So nothing of it is trusted: what is not the state that the header names is refused, whoever sent it. What that rests on
is what every proof rests on (`proof`): that those who voted since the genesis were not bought when their time was over.

Source: docs/protocol.md §9; the term is Ethereum's.
"""

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from consensus.blocks.actions import Keep
from consensus.blocks.checkpoint import Constitution, credits_name
from consensus.blocks.finality import Point
from consensus.blocks.state import State
from consensus.encoding import MalformedError
from consensus.history.ancestry import Stored, key_of
from consensus.history.proof import (
    PROOF_BYTES_MAX,
    ChainVerdict,
    InvalidProofError,
    Verify,
    check,
    genesis_trust,
    read_proof,
)
from consensus.history.snapshot import LAST, PROOF, credits_named, read, rows_of, unhashed
from consensus.history.succession import HAND_OVERS, proof_row, stored_hand_overs, with_hand_overs
from consensus.records import pack

MAGIC: Final = b"lucid-checkpoint\x03"
SECTION_BYTES_MAX: Final = PROOF_BYTES_MAX
SECTIONS_MAX: Final = 1 << 16
"""Proof, snapshot, the HOURs of the longest window, with some that only older checkpoints know, and accounts."""
_LENGTH: Final = 4


class Offered(NamedTuple):
    """What a newcomer can begin at: final, whole, and the one that the headers name."""

    state: State
    verdict: ChainVerdict
    rows: tuple[Keep, ...]
    rest: tuple[bytes, ...]
    """The sections for the execution layer, which begins after the payload that the state names: unchecked."""

    @property
    def point(self) -> Point:
        """Its checkpoint."""
        return self.state.checkpoint.point


def sections(stored: Stored) -> list[bytes] | None:
    """The sections of what a node's consensus kept; None while its snapshot is not shown to be final, an HOUR in six, or is damaged."""
    proof, snapshot = stored(PROOF, LAST), stored("snapshot", LAST)
    if proof is None or snapshot is None:
        return None
    try:
        proof = pack(with_hand_overs(read_proof(proof), stored_hand_overs(stored)))
        rows = [stored("credits", name) or b"" for name in credits_named(snapshot)]
        for row in rows:
            unhashed(row)
    except MalformedError:
        return None
    return [proof, snapshot, *rows]


def spell(parts: Iterable[bytes]) -> Iterator[bytes]:
    """A file's bytes from its sections, a section at a time."""
    yield MAGIC
    for part in parts:
        yield len(part).to_bytes(_LENGTH, "big") + part


def split(data: bytes) -> list[bytes]:
    """The sections of a file; raises Malformed for what is none of this version, cut off, or too long."""
    if data[: len(MAGIC) - 1] != MAGIC[:-1]:
        raise MalformedError("no checkpoint file")
    if data[: len(MAGIC)] != MAGIC:
        raise MalformedError("a checkpoint file of another version than this program reads")
    at, found = len(MAGIC), list[bytes]()
    while at < len(data):
        size = int.from_bytes(data[at : at + _LENGTH], "big")
        at += _LENGTH
        if size > SECTION_BYTES_MAX or len(found) == SECTIONS_MAX:
            raise MalformedError("a checkpoint file that is too long")
        if at + size > len(data):
            raise MalformedError("a checkpoint file that is cut off")
        found.append(data[at : at + size])
        at += size
    if len(found) < 2:
        raise MalformedError("a checkpoint file that is cut off")
    return found


def accept(law: Constitution, parts: Iterable[bytes], verify: Verify) -> Offered:
    """What the sections show to somebody who knows the genesis; raises Malformed, ProofWrong with what is wrong first.

    Costs the proof's signatures and a hash of everything.
    """
    spelled, snapshot, *more = parts
    proof = read_proof(spelled)
    verdict = check(proof, genesis_trust(law), verify)
    count = len(credits_named(snapshot))
    rows = {credits_name(law, unhashed(row)): row for row in more[:count]}
    state, point = read(law, snapshot, rows.get)
    header = proof.headers[0]
    if header.state != state.state or header.parent != state.id or header.slot <= state.slot:
        raise InvalidProofError("the snapshot is of another state than the header names")
    if all(one is not state.at_final for one in state.recent) or state.at_final.point != state.final:
        raise InvalidProofError("the snapshot's last final checkpoint is older than what the header tells of")
    again = rows_of(state)
    if again.snapshot != snapshot or again.hours.keys() != rows.keys():  # a row's bytes follow from its name
        raise MalformedError("a checkpoint file in another spelling than its state's own")
    kept = [Keep("credits", (name,), row) for name, row in rows.items()]
    kept += [Keep(HAND_OVERS, (key_of(at),), pack(one)) for at, one in enumerate(proof.hand_overs)]
    kept += [Keep("chain", (key_of(state.height),), point.block), Keep("heights", (point.block,), key_of(state.height))]
    kept += [Keep(PROOF, (LAST,), proof_row(proof, proof.hand_overs)), Keep("snapshot", (LAST,), snapshot)]
    return Offered(state, verdict, tuple(kept), tuple(more[count:]))

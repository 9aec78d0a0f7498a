"""Evidence of a session's anchors, built from a node's stored records and chain while its daemon may be running.

    outbox transactions ── index ──→ payloads ── height ──→ blocks ── headers ──→ newest provably final checkpoint
    older session ── votes in the following blocks, hand-overs ──→ the first checkpoint that they finalised
    before its blocks are pruned ──→ table `evidence` ──→ the same without the hand-overs, which all sessions share

No peer is contacted. An error explains when an anchor is not final yet, or precedes the checkpoint at which this node
started.
"""

from collections.abc import Iterable
from dataclasses import replace
from itertools import count
from typing import Final, NamedTuple

from consensus.blocks.block import Block, read_block
from consensus.encoding import MalformedError
from consensus.errors import LucidError
from consensus.history.ancestry import key_of
from consensus.history.proof import HAND_OVERS_MAX, HEADERS_MAX, ChainProof, HandOver, TrustPoint
from consensus.history.prover import prove_old, steps_to
from consensus.history.snapshot import PROOF
from consensus.history.succession import HAND_OVERS, NEWEST, stored_hand_overs, with_hand_overs
from consensus.ids import Digest, SessionId
from consensus.records import pack, unpack
from node.chain.evidence import Anchor, AnchorEvidence
from node.chain.execution.index import Get, payload_key, read_receipts, receipts_key
from node.chain.execution.receipts import encode_receipts, kinds_of, on_branch, proof
from node.chain.outbox_rows import OUTBOX, read_wanted
from node.sessions.records import RowSource
from node.store import Key

EVIDENCE: Final = "evidence"
LATER: Final = 256
"""The number of blocks after a session's last anchor within which a checkpoint usually becomes final."""
NEAR: Final = 4_096
"""A proof leads to the newest final checkpoint while that is fewer than this many blocks after the last anchor."""
PART_BYTES: Final = 4 << 20
"""Stored evidence is split into rows of this size: that of a session of months exceeds a MongoDB document."""


class NotAnchoredError(LucidError):
    """There is no evidence yet; the message gives the reason and the remedy."""


class _Found(NamedTuple):
    what: str
    number: int
    """The number of the payload, which equals its block's height."""
    name: Digest
    at: int


def gather(session: SessionId, rows: RowSource, chain: Get, trust: TrustPoint) -> AnchorEvidence:
    """Return the evidence for all provably final anchors of a session, starting from the genesis.

    Raises NotAnchoredError if the session's opening is not among them.
    """
    if kept := b"".join(_read_parts(session, rows)):
        return _with_hand_overs(unpack(AnchorEvidence, kept), rows)
    found = sorted(_find_transactions(session, rows, chain), key=lambda transaction: transaction.number)
    if not any(transaction.what == "open" for transaction in found):
        raise NotAnchoredError("the session's opening is not in a block yet: the node submits it while it is running")
    newest = _newest(rows)
    height = _height(rows, newest)
    final = [transaction for transaction in found if transaction.number <= height]
    if not any(transaction.what == "open" for transaction in final):
        raise NotAnchoredError(
            f"its opening is in block {found[0].number}, but finality is proven only up to block {height}: "
            + _finality_advice(rows, newest, height)
        )
    first = final[0].number
    last = final[-1].number
    is_near = height - last < NEAR and height - first < HEADERS_MAX
    end = None if is_near else _prove_old_block(rows, last, height, trust)
    after = height + 1 if end is None else last + len(end.headers)
    if after - first > HEADERS_MAX:
        raise NotAnchoredError(
            f"a proof spans {HEADERS_MAX:,} blocks at most, and this session needs {after - first:,}: "
            "record shorter sessions"
        )
    whole = replace(end or newest, headers=tuple(_load_block(rows, at).header for at in range(first, after)))
    return AnchorEvidence(whole, tuple(_anchor(transaction, rows, chain) for transaction in final))


def _finality_advice(rows: RowSource, newest: ChainProof, height: int) -> str:
    """Return advice on how to obtain a proof of finality for later blocks."""
    if rows.get("chain", (key_of(height + LATER),)) is None:
        return "try again in an epoch or two (an epoch is one hour on mainnet)"
    if len(newest.hand_overs) == HAND_OVERS_MAX:
        return f"a proof holds at most {HAND_OVERS_MAX} changes of voters, and this network has had more"
    return (
        "this node has lost the history of voter changes; stop it, "
        "and run `lucid-node checkpoint load FILE` with a recent file from another node"
    )


def encode_evidence(evidence: AnchorEvidence) -> bytes:
    """Encode a session's evidence for storage before its blocks are pruned, omitting the shared hand-overs."""
    return pack(replace(evidence, chain=replace(evidence.chain, hand_overs=())))


def split_evidence(session: SessionId, row: bytes) -> dict[Key, bytes]:
    """Split encoded evidence into the rows of the table EVIDENCE."""
    starts = range(0, len(row), PART_BYTES)
    return {_part_key(session, part): row[at : at + PART_BYTES] for part, at in enumerate(starts)}


def _read_parts(session: SessionId, rows: RowSource) -> Iterable[bytes]:
    for part in count():
        if (row := rows.get(EVIDENCE, _part_key(session, part))) is None:
            return
        yield row


def _part_key(session: SessionId, part: int) -> Key:
    return (session, part) if part else (session,)


def _with_hand_overs(kept: AnchorEvidence, rows: RowSource) -> AnchorEvidence:
    assert kept.chain.finality is not None
    steps = steps_to(kept.chain.finality.point.hour, _hand_overs(rows))
    return replace(kept, chain=replace(kept.chain, hand_overs=steps))


def _hand_overs(rows: RowSource) -> list[HandOver]:
    return [unpack(HandOver, row) for _, row in rows.scan(HAND_OVERS)]


def _prove_old_block(rows: RowSource, last: int, height: int, trust: TrustPoint) -> ChainProof | None:
    """Prove a block by the first checkpoint after it that was made final; None if that took more than NEAR blocks."""
    known = _hand_overs(rows)
    for span in (LATER, NEAR):
        chain = (_load_block(rows, at) for at in range(last, min(last + span, height + 1)))
        if (found := prove_old(trust, chain, _block(rows, last), known)) is not None:
            return found
    return None


def _find_transactions(session: SessionId, rows: RowSource, chain: Get) -> Iterable[_Found]:
    """Yield the positions of the session's successful transactions on the head's branch."""
    for key, row in rows.scan(OUTBOX, (session,)):
        call = read_wanted(row)
        what = str(key[1])
        if what == "commit":
            continue
        for place, number in (position for name in call.hashes for position in on_branch(name, chain)):
            if read_receipts(chain(receipts_key(place.name)) or b"")[place.at].ok:
                yield _Found(what, number, place.name, place.at)


def _newest(rows: RowSource) -> ChainProof:
    row = rows.get(PROOF, (NEWEST,))
    if row is None:
        raise NotAnchoredError(
            "this node has not seen a finalised checkpoint yet: try again in an epoch or two (an epoch is one hour on "
            "mainnet)"
        )
    try:
        known = stored_hand_overs(lambda table, key: rows.get(table, (key,)))
        return with_hand_overs(unpack(ChainProof, row), known)
    except MalformedError as error:
        raise NotAnchoredError(
            f"this node's proof of finality is damaged ({error}): it builds a new one within an epoch (one hour on "
            "mainnet)"
        ) from error


def _height(rows: RowSource, newest: ChainProof) -> int:
    """Return the height of the final checkpoint's block."""
    assert newest.finality is not None
    row = rows.get("heights", (newest.finality.point.block,))
    if row is None:
        raise NotAnchoredError(
            "this node's chain does not match its proof of finality: try again in an epoch (one hour on mainnet)"
        )
    return int.from_bytes(row, "big")


def _block(rows: RowSource, height: int) -> Digest:
    row = rows.get("chain", (key_of(height),))
    if row is None:
        raise NotAnchoredError(f"this node has no block {height}: it started from a later checkpoint")
    return Digest(row)


def _load_block(rows: RowSource, height: int) -> Block:
    data = rows.get("blocks", (_block(rows, height),))
    if data is None:
        raise NotAnchoredError(f"this node has no block {height}: it started from a later checkpoint")
    return read_block(data)


def _anchor(transaction: _Found, rows: RowSource, chain: Get) -> Anchor:
    block = chain(payload_key(transaction.name)) or b""
    receipts = encode_receipts(read_receipts(chain(receipts_key(transaction.name)) or b""), kinds_of(block))
    return Anchor(
        _block(rows, transaction.number),
        chain(transaction.name) or b"",
        transaction.at,
        proof(receipts, transaction.at),
    )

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
from consensus.blocks.compression import expand
from consensus.encoding import MalformedError
from consensus.errors import LucidError
from consensus.history.ancestry import key_of
from consensus.history.handover_log import HandOverLog
from consensus.history.proof import HAND_OVERS_MAX, HEADERS_MAX, ChainProof, InvalidProofError, TrustPoint, check
from consensus.history.prover import prove_old
from consensus.history.snapshot import PROOF
from consensus.history.succession import NEWEST
from consensus.history.trusted_voters import shorten, start_at_trusted, voter_sets
from consensus.ids import Digest, SessionId
from consensus.records import pack, unpack
from consensus.signing import verify_as_is
from node.chain.evidence import Anchor, AnchorEvidence
from node.chain.execution.index import Get, payload_key, read_receipts, receipts_key
from node.chain.execution.receipts import encode_receipts, kinds_of, on_branch, proof
from node.chain.outbox_rows import CLOSE, OUTBOX, read_wanted
from node.sessions.records import RowSource
from node.store import Key

EVIDENCE: Final = "evidence"
LATER: Final = 256
"""The number of blocks after a session's last anchor within which a checkpoint usually becomes final."""
NEAR: Final = 4_096
"""A proof leads to the newest final checkpoint while that is fewer than this many blocks after the last anchor."""
PART_BYTES: Final = 4 << 20
"""Stored evidence is split into rows of this size: that of a session of months exceeds a MongoDB document."""
PATH_BYTES_MAX: Final = 4 << 20
"""A bundle contains at most this much of the newest handovers. With 512 voters, that is one year."""
NOT_IN_BLOCK: Final = "the session's opening is not in a block yet, as far as this node knows"
_HISTORY_LOST: Final = (
    "this node has lost the history of voter changes; stop it, "
    "and run `lucid-node checkpoint load FILE` with a recent file from another node"
)


class NotAnchoredError(LucidError):
    """There is no evidence yet; the message gives the reason and the remedy."""


class NotInBlockError(NotAnchoredError):
    """The session's opening is waiting for a block."""


class NotFinalError(NotAnchoredError):
    """The evidence is waiting for finality. `cause` is the message without its advice."""

    def __init__(self, cause: str) -> None:
        super().__init__(
            f"{cause}: try again in an epoch or two (an epoch is one hour on mainnet), "
            "unless `lucid-node status` shows that finality waits"
        )
        self.cause = cause


class _Included(NamedTuple):
    what: str
    number: int
    """The number of the payload, which equals its block's height."""
    name: Digest
    at: int


def gather(
    session: SessionId, rows: RowSource, chain: Get, trust: TrustPoint, *, from_genesis: bool = True
) -> AnchorEvidence:
    """Return the evidence for all provably final anchors of a session.

    Unless `from_genesis` is set, the proof leaves out the handovers beyond PATH_BYTES_MAX. Raises NotAnchoredError if
    the session's opening is not among the anchors.
    """
    return complete(gather_without_hand_overs(session, rows, chain, trust), rows, trust, from_genesis=from_genesis)


def complete(evidence: AnchorEvidence, rows: RowSource, trust: TrustPoint, *, from_genesis: bool) -> AnchorEvidence:
    """Add the stored handovers to a session's evidence. Raises NotAnchoredError."""
    try:
        whole = add_hand_overs(evidence.chain, _log(rows), from_genesis=from_genesis)
        _check_last_voters(whole, trust)
    except (MalformedError, InvalidProofError) as error:
        raise NotAnchoredError(_HISTORY_LOST) from error
    return replace(evidence, chain=whole)


def add_hand_overs(bare: ChainProof, log: HandOverLog, *, from_genesis: bool) -> ChainProof:
    """Complete a stored proof with all its handovers, or with as many as PATH_BYTES_MAX allows."""
    assert bare.finality is not None
    end = log.count_before(bare.finality.point.hour)
    start = 0 if from_genesis else log.first_within(end, PATH_BYTES_MAX)
    if end - start > HAND_OVERS_MAX:
        raise NotAnchoredError(
            f"a proof holds at most {HAND_OVERS_MAX:,} changes of voters, and this network has had more: "
            "export the session without --from-genesis"
        )
    path = tuple(log[number] for number in range(start, end))
    return shorten(bare, path) if start else replace(bare, hand_overs=path)


def _check_last_voters(whole: ChainProof, genesis: TrustPoint) -> None:
    """Raise InvalidProofError unless the last handover names the voters who finalised, as when later rows are lost."""
    end = replace(whole, hand_overs=whole.hand_overs[-1:], headers=whole.headers[-1:])
    started = start_at_trusted(end, genesis, {fingerprint for _, fingerprint in voter_sets(end, genesis)})
    assert started is not None
    check(*started, verify_as_is)


def _log(rows: RowSource) -> HandOverLog:
    return HandOverLog(lambda table, key: rows.get(table, (key,)))


def gather_without_hand_overs(
    session: SessionId, rows: RowSource, chain: Get, trust: TrustPoint, *, shortest: bool = False
) -> AnchorEvidence:
    """Return the part of `gather`'s evidence that is not shared with other sessions.

    With `shortest`, the proof of a recent session also ends at the first final checkpoint instead of the newest.
    """
    if kept := b"".join(_read_parts(session, rows)):
        return unpack(AnchorEvidence, kept)
    transactions = sorted(_find_transactions(session, rows, chain), key=lambda transaction: transaction.number)
    if not any(transaction.what == "open" for transaction in transactions):
        raise NotInBlockError(f"{NOT_IN_BLOCK}: the node fetches blocks and submits anchors while it is running")
    newest = _newest(rows)
    height = _height(rows, newest)
    final = [transaction for transaction in transactions if transaction.number <= height]
    if not any(transaction.what == "open" for transaction in final):
        cause = f"its opening is in block {transactions[0].number}, but finality is proven only up to block {height}"
        if rows.get("chain", (key_of(height + LATER),)) is None:
            raise NotFinalError(cause)
        raise NotAnchoredError(f"{cause}: {_HISTORY_LOST}")
    first = final[0].number
    last = final[-1].number
    is_near = not shortest and height - last < NEAR and height - first < HEADERS_MAX
    end = None if is_near else _prove_old_block(rows, last, height, trust)
    after = height + 1 if end is None else last + len(end.headers)
    if after - first > HEADERS_MAX:
        raise NotAnchoredError(
            f"a proof spans {HEADERS_MAX:,} blocks at most, and this session needs {after - first:,}: "
            "record shorter sessions"
        )
    whole = replace(end or newest, headers=tuple(load_block(rows, at).header for at in range(first, after)))
    return AnchorEvidence(whole, tuple(_anchor(transaction, rows, chain) for transaction in final))


def is_close_final(session: SessionId, rows: RowSource, chain: Get) -> bool:
    """Return whether this node can prove that a session's close is final. Raises NotAnchoredError."""
    height = _height(rows, _newest(rows))
    return any(call.what == CLOSE and call.number <= height for call in _find_transactions(session, rows, chain))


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


def _prove_old_block(rows: RowSource, last: int, height: int, trust: TrustPoint) -> ChainProof | None:
    """Prove a block by the first checkpoint after it that was made final; None if that took more than NEAR blocks."""
    log = _log(rows)
    for span in (LATER, NEAR):
        chain = (load_block(rows, at) for at in range(last, min(last + span, height + 1)))
        try:
            proven = prove_old(trust, chain, _block(rows, last), log)
        except MalformedError as error:
            raise NotAnchoredError(f"a stored block or change of voters is damaged ({error})") from error
        if proven is not None:
            return proven
    return None


def _find_transactions(session: SessionId, rows: RowSource, chain: Get) -> Iterable[_Included]:
    """Yield the positions of the session's successful transactions on the head's branch."""
    for key, row in rows.scan(OUTBOX, (session,)):
        call = read_wanted(row)
        what = str(key[1])
        if what == "commit":
            continue
        for position, number in (position for name in call.hashes for position in on_branch(name, chain)):
            if read_receipts(chain(receipts_key(position.name)) or b"")[position.at].ok:
                yield _Included(what, number, position.name, position.at)


def _newest(rows: RowSource) -> ChainProof:
    row = rows.get(PROOF, (NEWEST,))
    if row is None:
        raise NotFinalError("this node has not seen a finalised checkpoint yet")
    try:
        return replace(unpack(ChainProof, row), hand_overs=())  # earlier releases stored them in the row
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


def load_block(rows: RowSource, height: int) -> Block:
    """Return the block at a height. Raises NotAnchoredError."""
    data = rows.get("blocks", (_block(rows, height),))
    if data is None:
        raise NotAnchoredError(f"this node has no block {height}: it started from a later checkpoint")
    return read_block(expand(data))


def _anchor(transaction: _Included, rows: RowSource, chain: Get) -> Anchor:
    block = chain(payload_key(transaction.name)) or b""
    receipts = encode_receipts(read_receipts(chain(receipts_key(transaction.name)) or b""), kinds_of(block))
    return Anchor(
        _block(rows, transaction.number),
        chain(transaction.name) or b"",
        transaction.at,
        proof(receipts, transaction.at),
    )

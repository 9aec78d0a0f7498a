"""Finding a session's calls on the chain, for a node that has lost its own records. Runs in the execution worker.

The contracts record when a session was opened, whether it is closed and how many chunks are committed. The search
therefore starts at the opening and stops at the last call.
"""

from collections.abc import Iterator
from typing import Any, Final

import rlp

from consensus.ids import Digest
from consensus.rewards.facts import NOBODY
from node.chain.contract_calls import (
    HeadAnchoredLog,
    SessionClosedLog,
    SessionOpenedLog,
    calldata,
    decode_anchor_event,
    topic,
)
from node.chain.execution.evm import Evm
from node.chain.execution.genesis import PLACES
from node.chain.execution.index import read_receipts, receipts_key
from node.chain.execution.rlp_limits import decode_rlp
from node.chain.execution.worker_protocol import number_of
from node.chain.outbox_rows import CLOSE, COMMIT, HEAD, OPEN
from node.chain.token_holders import blocks_between

PAGE_BLOCKS: Final = 2_000
"""The number of blocks scanned per request, so that new blocks are delayed only briefly."""


def session_state(evm: Evm, session: bytes) -> list[Any] | None:
    """Return [first block to search, whether the session is closed, committed chunks], or None if never opened."""
    view = evm.at(evm.head)
    found = view.call(NOBODY, PLACES["LucidAnchors"], calldata("LucidAnchors", "sessionOf", session))
    if not found.ok:
        return None
    chunks = view.call(NOBODY, PLACES["LucidChunkStore"], calldata("LucidChunkStore", "committed", session))
    opened_s = number_of(found.output[32:64])
    return [blocks_between(evm, opened_s, opened_s)[0], any(found.output[64:]), number_of(chunks.output)]


def session_calls(evm: Evm, session: bytes, first: int) -> list[Any]:
    """Return the session's calls in the next canonical block that has any, and the number to resume at, or None."""
    for number in range(first, first + PAGE_BLOCKS):
        name = evm.canonical_hash(number)
        if name is None:
            return [[], None]
        if calls := [*_calls_in(evm, name, session)]:
            return [calls, number + 1]
    return [[], first + PAGE_BLOCKS]


def _calls_in(evm: Evm, name: Digest, session: bytes) -> Iterator[list[Any]]:
    """Yield each call's kind, number, transaction and committed chunks."""
    row = evm.node(receipts_key(name)) or b""
    if session not in row:
        return
    for receipt, sent in zip(read_receipts(row), decode_rlp(evm.payload(name) or b"")[1], strict=True):
        logs = [log for log in receipt.logs if log.topics[1:2] == (session,)]
        if not logs:
            continue
        transaction = sent if isinstance(sent, bytes) else rlp.encode(sent)
        match decode_anchor_event(logs[0]):
            case SessionOpenedLog():
                yield [OPEN, 0, transaction, []]
            case HeadAnchoredLog(_, number):
                yield [HEAD, number, transaction, []]
            case SessionClosedLog():
                yield [CLOSE, 0, transaction, []]
            case _ if logs[0].topics[0] == topic("LucidChunkStore", "ChunkCommitted"):
                yield [COMMIT, number_of(logs[0].data[:32]), transaction, [log.topics[2] for log in logs]]
            case _:
                pass

"""Sends a transaction that several people hold, and that any of their nodes may be sending at the same time."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import trio

from node.exits import CommandError, UnavailableError
from node.payouts.multisig.expiry import describe_expiry
from node.tron.nodes.quorum import BroadcastRefusedError
from node.tron.outbox import TronOutbox, TronOutboxEntry
from node.tron.responses import Outcome, OutcomeState
from node.tron.transactions import SignedTransaction, read, txid
from node.tron.worker_client import Tron

SIGNED: Final = "signed"
"""The prefix of the outbox keys of these transactions. The rest of the key is the transaction ID."""
_IN_A_BLOCK: Final = (OutcomeState.SOLID, OutcomeState.FAILED)


async def send_shared(
    tron: Tron, outbox: TronOutbox, raw: bytes, approve: Callable[[], Awaitable[SignedTransaction]]
) -> TronOutboxEntry | Outcome:
    """Wait until a transaction has succeeded. The result is an `Outcome` if only other nodes have sent it.

    `approve` checks it just before this node sends it, and returns it with its signatures. Raises CommandError.
    """
    try:
        outcome = await _send(tron, outbox, raw, approve)
    except CommandError:
        # A transaction that has taken effect fails its own checks a minute before TRON reports it as final.
        if (elsewhere := await _wait_if_included(tron, raw, outbox.look_s)) is None:
            raise
        outcome = elsewhere
    if outcome.state is not OutcomeState.SOLID:
        why = describe_expiry(raw) if outcome.state is OutcomeState.EXPIRED else outcome.reason
        raise UnavailableError(f"TRON did not execute the transaction: {why}")
    return outcome


async def _send(
    tron: Tron, outbox: TronOutbox, raw: bytes, approve: Callable[[], Awaitable[SignedTransaction]]
) -> TronOutboxEntry | Outcome:
    key = (SIGNED, txid(raw))
    if outbox.status(key) is not None:
        outbox.retry([key])
    elif (outcome := await _outcome(tron, raw)).state in _IN_A_BLOCK:
        return outcome
    else:
        await outbox.put({key: await approve()})
    try:
        return await outbox.wait_settled(key)
    except BroadcastRefusedError as error:
        raise UnavailableError(f"TRON rejected the transaction: {error}") from error


async def _wait_if_included(tron: Tron, raw: bytes, block_s: float) -> Outcome | None:
    """Return the final outcome of a transaction that is in a block; None if it is in none, or TRON does not say."""
    await trio.sleep(2 * block_s)  # a node's state includes the transactions that wait for the next block
    with suppress(UnavailableError):
        while (outcome := (await tron.locate([(txid(raw), read(raw).expires_ms)]))[0]).is_included:
            if outcome.state in _IN_A_BLOCK:
                return outcome
            if outcome.reason:
                break
            await trio.sleep(block_s)
    return None


async def _outcome(tron: Tron, raw: bytes) -> Outcome:
    (outcome,) = await tron.outcomes([(txid(raw), read(raw).expires_ms)])
    return outcome

"""Sends operations to a running sandbox with the faucet key."""

from typing import Any

from consensus.ids import Digest
from node.ethereum.secp256k1 import sign_digest
from node.testbed.sandbox.process import RunningSandbox
from node.tron.transactions import BlockRef, SignedTransaction, draft, txid


async def _send(box: RunningSandbox, operation: Any, fee_limit: int = 0) -> SignedTransaction:
    """Sign an operation with the faucet key, broadcast it, and check that it was acknowledged."""
    head = await box.ask("sandbox/head")
    ref = BlockRef(head["head"], Digest(bytes.fromhex(head["id"])))
    raw = draft(operation, ref, head["ms"], head["ms"] + 60_000, fee_limit)
    one = SignedTransaction(raw, (sign_digest(box.faucet, txid(raw)),))
    said = await box.ask("wallet/broadcasthex", transaction=one.wire.hex())
    assert said["result"], said
    return one

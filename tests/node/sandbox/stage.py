"""An in-process sandbox with a manually advanced clock, and a signing client."""

from pathlib import Path
from typing import Any

from consensus.ids import Address, Digest, keccak256
from node.ethereum.secp256k1 import address_of, sign_digest
from node.testbed.sandbox.blocks import FAUCET, FAUCET_ADDRESS, Sandbox
from node.testbed.sandbox.wallet_api import WalletApi
from node.tron.addresses import format_address
from node.tron.transactions import BlockRef, Operation, SignedTransaction, TrxTransfer, draft, txid

BEGAN_MS = 1_800_000_000_000
TRX = 1_000_000
KEYS = [keccak256(bytes([number])) for number in range(6)]
PEOPLE = [address_of(key) for key in KEYS]
STORES = bytes.fromhex("602035600035556000356000600" + "0a100")
"""A contract that stores its second word in the slot given by its first, and logs the first: 774 energy plus
storage.
"""


def creation(code: bytes) -> bytes:
    """Return the creation code that deploys this runtime code."""
    return bytes([0x60, len(code), 0x80, 0x60, 0x0B, 0x60, 0, 0x39, 0x60, 0, 0xF3]) + code


class Stage:
    """One sandbox, its clock and its endpoints."""

    def __init__(self, path: Path, lag: int = 2, height: int = 0) -> None:
        self.ms, self.path = BEGAN_MS, path
        self.box = Sandbox(path, lambda: self.ms, lag, height)
        self.wallet, self.solid = (WalletApi(self.box, is_solid=one) for one in (False, True))

    def signed(
        self,
        operation: Operation,
        *keys: bytes,
        fee_limit: int = 0,
        permission: int = 0,
        memo: bytes = b"",
        lives_ms: int = 60_000,
    ) -> SignedTransaction:
        ref, now = BlockRef(self.box.head.number, Digest(self.box.head.id)), self.box.ms
        raw = draft(operation, ref, now, now + lives_ms, fee_limit, permission, memo)
        return SignedTransaction(raw, tuple(sign_digest(key, txid(raw)) for key in keys))

    def broadcast(self, one: SignedTransaction) -> str:
        """Broadcast a transaction. Return an empty string if it was accepted, otherwise the reason."""
        said = self.wallet.broadcasthex({"transaction": one.wire.hex()})
        assert said["txid"] == txid(one.raw).hex()
        return "" if said.get("result") else f"{said['code']}: {said['message']}"

    def outcome(self, one: SignedTransaction, *, solid: bool = False) -> dict[str, Any]:
        return (self.solid if solid else self.wallet).gettransactioninfobyid({"value": txid(one.raw).hex()})

    def done(self, operation: Operation, *keys: bytes, **more: Any) -> dict[str, Any]:
        """Broadcast an operation, mine a block, and return the transaction info."""
        one = self.signed(operation, *keys, **more)
        assert self.broadcast(one) == ""
        self.ms += 3_000
        self.box.mine()
        return self.outcome(one)

    def fund(self, *people: Address, trx: int = 1_000) -> None:
        for one in people:
            assert self.done(TrxTransfer(FAUCET_ADDRESS, one, trx * TRX), FAUCET)["fee"] == 1_100_000

    def account(self, address: Address, *, solid: bool = False) -> dict[str, Any]:
        return (self.solid if solid else self.wallet).getaccount({"address": format_address(address), "visible": True})

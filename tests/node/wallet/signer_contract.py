"""The check that every TRON signer's signatures must pass."""

from hashlib import sha256

from eth_keys.datatypes import Signature

from consensus.ids import keccak256
from node.wallet.signers import TronSigner

HALF_ORDER = 0xFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFEBAAEDCE6AF48A03BBFD25E8CD0364141 // 2


def check(one: TronSigner, raw: bytes) -> None:
    """Check a signature against the `TronSigner` contract."""
    signature = one.sign(raw)
    assert len(signature) == 65
    assert signature[64] in {0, 1}
    assert int.from_bytes(signature[32:64], "big") <= HALF_ORDER
    public = b"\x04" + Signature(signature).recover_public_key_from_msg_hash(sha256(raw).digest()).to_bytes()
    assert keccak256(public[1:])[12:] == one.address

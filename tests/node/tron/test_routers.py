"""The compliance key's attestation matches the message signature that a wallet produces."""

import json
from pathlib import Path

from consensus.ids import Address, Digest
from node.ethereum.secp256k1 import sign_digest
from node.tron.routers import Disbursement, attestation, chain_id

GOLDEN = json.loads((Path(__file__).parents[2] / "vectors" / "tron.json").read_text())


def test_attestation_matches_tronwebs_signed_message() -> None:
    said, (compliance, *_) = GOLDEN["attestation"], GOLDEN["addresses"]
    genesis = Digest(bytes(28) + said["chain"].to_bytes(4, "big"))
    assert chain_id(genesis) == said["chain"]
    router, name, to, kyc = (bytes.fromhex(said[key]) for key in ("router", "id", "to", "kyc"))
    payment = Disbursement(Digest(name), Address(to), said["amount"])
    digest = attestation(genesis, Address(router), payment, Digest(kyc), said["expires_s"])
    signature = bytes.fromhex(said["signature"])
    assert sign_digest(bytes.fromhex(compliance["secret"]), digest) == signature[:64] + bytes([signature[64] - 27])

"""Generator for `witness_v1.json`: witness protocol frames, a claim root, and an era's encrypted keys."""

from typing import Any, Final

from nacl.bindings import crypto_aead_xchacha20poly1305_ietf_encrypt

from consensus.ids import Digest
from consensus.members.report import sign_statement
from consensus.members.tally import Work
from consensus.records import pack
from consensus.replicas.deposits import prove_segments
from consensus.signing import KeyPair
from node.overlay.consensus.witness_frames import (
    Claim,
    ClaimAsked,
    Next,
    NextAsked,
    SampleAsked,
    ShownReplica,
    ShownSegment,
    Stated,
    Taken,
    WitnessSample,
    claim_root,
    read_witness,
    write_witness,
)
from pipeline.sealing.seal import expand, extract
from tests.vectors.beacon import DEPOSIT, HOLDER, NETWORK, OWNER, RECEIPT, REPLICA
from tests.vectors.spoken import RECEIPT_SIGNED, SIGNED_DEPOSIT, Entry, text

EPOCH: Final = 1 << 33
NAMES: Final = tuple(sorted((RECEIPT.root, Digest(text(0x21)))))
CLAIM: Final = Claim(b"".join(NAMES), (RECEIPT.size, 1 << 24))
ROOT: Final = claim_root(CLAIM, NETWORK)
STATEMENT: Final = sign_statement(OWNER, NETWORK, RECEIPT.holder, EPOCH, ROOT, Work(70_000, 3, 666))
SHOWN: Final = tuple(ShownSegment(*segment) for segment in prove_segments(REPLICA, (0, 2)))
PROMISED: Final = (pack(RECEIPT), RECEIPT_SIGNED.signature, pack(DEPOSIT), SIGNED_DEPOSIT)


def _frame(thing: Any) -> Entry:
    return Entry(type(thing).__name__, thing, write_witness, read_witness)


WITNESSED: Final = (
    _frame(ClaimAsked(EPOCH)),
    _frame(CLAIM),
    _frame(SampleAsked(EPOCH, NAMES)),
    _frame(WitnessSample((ShownReplica(*PROMISED, SHOWN),))),
    _frame(NextAsked(EPOCH)),
    _frame(Next(ROOT)),
    _frame(Stated(EPOCH, 8, STATEMENT)),
    _frame(Taken()),
)

ERA: Final = 1 << 20
SEEDS: Final = text(0x30) + text(0x50)


def sealed_era() -> bytes:
    """Build an era key file independently, encrypted under the storage node's identity with a fixed nonce."""
    label, nonce = b"lucid/era keys/v1" + NETWORK, text(0x90, 24)
    key = expand(extract(NETWORK, HOLDER.secret[:32]), label, 32)
    return nonce + crypto_aead_xchacha20poly1305_ietf_encrypt(SEEDS, label, nonce, key)


def witness_v1() -> dict[str, Any]:
    """Return the frames, the claim root, and the encrypted era keys with the seed that decrypts them."""
    return {
        "origin": (
            "Frames and sealed era keys of version 1 as first released, made by witnessed.py; "
            "the sealed file spelt out there."
        ),
        "network": NETWORK.hex(),
        "entries": [{"name": one.name, "bytes": one.write(one.thing).hex()} for one in WITNESSED],
        "claim_root": ROOT.hex(),
        "era_keys": {
            "era": ERA,
            "identity_seed": HOLDER.secret[:32].hex(),
            "signing_public": KeyPair.from_seed(SEEDS[:32]).public.hex(),
            "vrf_secret": SEEDS[32:].hex(),
            "file": sealed_era().hex(),
        },
    }

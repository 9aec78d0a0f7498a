"""Signatures are the same with coincurve and without it, as on Python 3.14."""

from hashlib import sha256
from importlib import import_module
from random import Random

import pytest
from eth_keys.backends import CoinCurveECCBackend, NativeECCBackend, get_backend
from eth_keys.datatypes import Signature
from eth_keys.exceptions import BadSignature

from consensus.encoding import MalformedError
from node.chain.execution.sender_recovery import RecoveringBackend
from node.ethereum import secp256k1
from node.ethereum.secp256k1 import HALF_ORDER, address_of, sign_digest, signer_of_digest

GENERATOR_X = 0x79BE667EF9DCBBAC55A06295CE870B07029BFCDB2DCE28D959F2815B16F81798
INSTALLED = {"coincurve": True, "openssl": False} if secp256k1.HAS_COINCURVE else {"openssl": False}
RESULTS_OF_COINCURVE = "9aa0e1849dfddbe8b2731e84abb958c70b19b852e294da142393f98317a2f42a"
"""The digest of the results in the last test, as coincurve 21 computes them."""


@pytest.fixture(params=INSTALLED.values(), ids=INSTALLED)
def library(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(secp256k1, "HAS_COINCURVE", request.param)


def signature(r: int, s: int, v: int) -> bytes:
    return r.to_bytes(32, "big") + s.to_bytes(32, "big") + bytes([v])


@pytest.mark.usefixtures("library")
def test_the_example_of_eip_155() -> None:
    secret = bytes([0x46]) * 32
    digest = bytes.fromhex("daf5a779ae972f972197303d7b574746c7ef83eadac0f2791ad23db92e4c8e53")
    r = 18515461264373351373200002665853028612451056578545711640558177340181847433846
    s = 46948507304638947509940763649030358759909902576025900602547168820602576006531
    assert sign_digest(secret, digest) == signature(r, s, 0)
    assert signer_of_digest(digest, signature(r, s, 0)) == address_of(secret)


@pytest.mark.usefixtures("library")
@pytest.mark.parametrize(
    "r", [5, 2 * HALF_ORDER + 1, 2**256 - 1, GENERATOR_X], ids=["no point", "the order", "too large", "infinity"]
)
def test_a_signature_without_a_key_is_refused(r: int) -> None:
    with pytest.raises(MalformedError, match="no public key"):
        signer_of_digest((1).to_bytes(32, "big"), signature(r, 1, 0))


@pytest.mark.usefixtures("library")
def test_py_evm_recovers_the_same_senders_as_eth_keys_alone():
    def sender(backend):
        try:
            return backend.ecdsa_recover(digest, signed)
        except BadSignature:
            return None

    random, senders = Random(2), []
    for r, s in [(GENERATOR_X, 1), *((random.getrandbits(255), random.getrandbits(255)) for _ in range(10))]:
        digest, signed = (1).to_bytes(32, "big"), Signature(signature(r, s, 0))
        senders.append(sender(RecoveringBackend()))
        assert senders[-1] == sender(NativeECCBackend())
    assert 1 < senders.count(None) < len(senders)


@pytest.mark.usefixtures("library")
@pytest.mark.parametrize(("digest_bytes", "v"), [(31, b"\0"), (32, b""), (32, b"\0\0"), (32, b"\4")])
def test_malformed_arguments_recover_no_key(digest_bytes, v):
    pair = sign_digest(bytes([1]) * 32, bytes(32))[:64]
    assert secp256k1.recover_public_key(bytes(digest_bytes), pair + v) is None


def test_py_evm_never_recovers_in_python():
    import_module("node.chain.execution.evm")
    assert type(get_backend()) is (CoinCurveECCBackend if secp256k1.HAS_COINCURVE else RecoveringBackend)


@pytest.mark.usefixtures("library")
def test_the_libraries_agree() -> None:
    random, found = Random(1), sha256()
    for _ in range(20):
        secret, digest = random.randbytes(32), random.randbytes(32)
        found.update(address_of(secret) + sign_digest(secret, digest))
        try:
            found.update(signer_of_digest(digest, signature(random.getrandbits(256), random.getrandbits(250), 1)))
        except MalformedError:
            found.update(b"no signer")
    assert found.hexdigest() == RESULTS_OF_COINCURVE

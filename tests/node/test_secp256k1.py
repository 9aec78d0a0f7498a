"""Signatures are the same with coincurve and without it, as on Python 3.14."""

from hashlib import sha256
from random import Random

import pytest

from consensus.encoding import MalformedError
from node.ethereum import secp256k1
from node.ethereum.secp256k1 import HALF_ORDER, address_of, sign_digest, signer_of_digest

GENERATOR_X = 0x79BE667EF9DCBBAC55A06295CE870B07029BFCDB2DCE28D959F2815B16F81798
NEEDS_COINCURVE = pytest.mark.skipif(not secp256k1.HAS_COINCURVE, reason="coincurve has no wheel for this Python")


@pytest.fixture(params=[pytest.param(True, marks=NEEDS_COINCURVE), False], ids=["coincurve", "eth-keys"])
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


@NEEDS_COINCURVE
def test_both_libraries_agree(monkeypatch: pytest.MonkeyPatch) -> None:
    def results(has_coincurve: bool) -> list[object]:
        monkeypatch.setattr(secp256k1, "HAS_COINCURVE", has_coincurve)
        random, found = Random(1), list[object]()
        for _ in range(20):
            secret, digest = random.randbytes(32), sha256(random.randbytes(8)).digest()
            found += [address_of(secret), sign_digest(secret, digest)]
            try:
                found.append(signer_of_digest(digest, signature(random.getrandbits(256), random.getrandbits(250), 1)))
            except MalformedError:
                found.append(None)
        return found

    assert results(True) == results(False)

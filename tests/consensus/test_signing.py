"""Signatures are bound to one key, domain, network and message; edge-case encodings are handled as in libsodium."""

from typing import Any

import pytest
from blake3 import blake3
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from hypothesis import given
from hypothesis import strategies as st

from consensus import signing
from consensus.ids import Network
from consensus.signing import KeyPair, digest, domain, verify
from tests.vectors.stored import vector

VECTORS = vector("ed25519")
NETWORK, OTHER = Network(bytes(range(32))), Network(bytes(range(1, 33)))
KEY = KeyPair.from_seed(b"\x07" * 32)
ORDER = 2**252 + 27742317777372353535851937790883648493
"""The order of the Ed25519 base point (RFC 8032 §5.1)."""


@pytest.fixture
def bare(monkeypatch: pytest.MonkeyPatch) -> None:
    """An empty signing domain, because the published vectors sign bare messages."""
    monkeypatch.setattr(signing, "domain", lambda name, network: b"")


@pytest.mark.usefixtures("bare")
@pytest.mark.parametrize("case", VECTORS["signatures"], ids=lambda case: case["public"][:8])
def test_keys_and_signatures_match_rfc_vectors(case: dict[str, str]) -> None:
    seed, public, message, signature = (
        bytes.fromhex(case[name]) for name in ("seed", "public", "message", "signature")
    )
    key = KeyPair.from_seed(seed)
    assert (key.public, key.secret) == (public, seed + public)
    assert key.sign("", NETWORK, message) == signature
    assert verify(public, signature, "", NETWORK, message)
    assert not verify(public, signature, "", NETWORK, message + b"\x00")


@pytest.mark.usefixtures("bare")
@pytest.mark.parametrize("case", VECTORS["edges"], ids=lambda case: str(case["number"]))
def test_small_order_and_non_canonical_cases_match_libsodium(case: dict[str, Any]) -> None:
    public, message, signature = (bytes.fromhex(case[name]) for name in ("public", "message", "signature"))
    assert verify(public, signature, "", NETWORK, message) is case["accepted"]


def test_edge_case_vectors_are_complete() -> None:
    assert [case["accepted"] for case in VECTORS["edges"]] == [number == 3 for number in range(12)]


@given(st.binary(max_size=100))
def test_signature_covers_domain_and_message(message: bytes) -> None:
    other = Ed25519PrivateKey.from_private_bytes(b"\x07" * 32)
    signature = KEY.sign("head", NETWORK, message)
    assert signature == other.sign(b"lucid/head/v1" + NETWORK + message)
    assert verify(KEY.public, signature, "head", NETWORK, message)
    assert digest("head", NETWORK, message) == blake3(b"lucid/head/v1" + NETWORK + message).digest()
    assert domain("head", NETWORK) == b"lucid/head/v1" + NETWORK


def test_signature_is_bound_to_key_domain_network_and_message() -> None:
    signature = KEY.sign("head", NETWORK, b"message")
    stranger = KeyPair.from_seed(b"\x08" * 32)
    assert verify(KEY.public, signature, "head", NETWORK, b"message")
    assert not verify(KEY.public, signature, "manifest", NETWORK, b"message")
    assert not verify(KEY.public, signature, "head", OTHER, b"message")
    assert not verify(KEY.public, signature, "head", NETWORK, b"massage")
    assert not verify(KEY.public, signature, "head", NETWORK, b"")
    assert not verify(stranger.public, signature, "head", NETWORK, b"message")


def test_any_flipped_signature_or_key_bit_fails_verification() -> None:
    signature = KEY.sign("head", NETWORK, b"message")
    both = signature + KEY.public
    for bit in range(8 * len(both)):
        flipped = (int.from_bytes(both, "big") ^ 1 << bit).to_bytes(len(both), "big")
        assert not verify(flipped[64:], flipped[:64], "head", NETWORK, b"message")


@given(st.binary(max_size=40), st.integers(1, 15))
def test_signature_is_not_malleable(message: bytes, times: int) -> None:
    signature = KEY.sign("head", NETWORK, message)
    larger = int.from_bytes(signature[32:], "little") + times * ORDER
    if larger < 1 << 256:
        assert not verify(KEY.public, signature[:32] + larger.to_bytes(32, "little"), "head", NETWORK, message)


@pytest.mark.parametrize("size", [0, 1, 31, 33, 64])
def test_key_of_wrong_size_fails_verification(size: int) -> None:
    signature = KEY.sign("head", NETWORK, b"message")
    assert not verify((KEY.public * 2)[:size], signature, "head", NETWORK, b"message")


@pytest.mark.parametrize("size", [0, 32, 63, 65, 128])
def test_signature_of_wrong_size_fails_verification(size: int) -> None:
    signature = (KEY.sign("head", NETWORK, b"message") * 2)[:size]
    assert not verify(KEY.public, signature, "head", NETWORK, b"message")


def test_signed_bytes_cannot_shift_into_signature() -> None:
    # verify concatenates signature, domain and message for libsodium, so the signature length must fix the boundary.
    whole = KEY.sign("head", NETWORK, b"message") + domain("head", NETWORK)
    assert not verify(KEY.public, whole[:65], "head", NETWORK, b"message")
    assert not verify(KEY.public, whole, "head", NETWORK, b"message")


@pytest.mark.parametrize("size", [0, 31, 33, 64])
def test_seed_of_wrong_size_is_rejected(size: int) -> None:
    with pytest.raises(ValueError):
        KeyPair.from_seed(bytes(size))


def test_key_pair_repr_omits_secret() -> None:
    assert KEY.secret.hex() not in repr(KEY)
    assert repr(KEY) == f"KeyPair(public={KEY.public!r})"

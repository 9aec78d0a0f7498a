from random import Random

import pytest
from Crypto.Cipher import ChaCha20
from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import Digest
from consensus.merkle import SEGMENT, segment_root
from consensus.replicas.deposits import replica_key
from pipeline.sealing.replica import BLOCK, encode, replica_secret, roots

SECRET, CHUNK = bytes(range(32)), Digest(bytes(32))


@given(st.binary(max_size=1000))
def test_encoding_is_its_own_inverse(data: bytes) -> None:
    key = replica_key(SECRET, CHUNK, 1)
    assert encode(encode(data, key), key) == data


@given(st.integers(1, 20), st.integers(1, 5 * BLOCK), st.integers(0, 5 * BLOCK))
def test_block_aligned_range_can_be_encoded_independently(blocks: int, size: int, after: int) -> None:
    key, start = replica_key(SECRET, CHUNK, 1), blocks * BLOCK
    data = Random(size).randbytes(start + size + after)
    assert encode(data[start : start + size], key, start) == encode(data, key)[start : start + size]


@pytest.mark.parametrize("offset", [1, BLOCK - 1, BLOCK + 1])
def test_unaligned_offset_is_rejected(offset: int) -> None:
    with pytest.raises(ValueError, match="a multiple of 64 bytes"):
        encode(b"x", bytes(32), offset)


@given(st.binary(min_size=1, max_size=300))
def test_cipher_matches_independent_chacha20(data: bytes) -> None:
    key = replica_key(SECRET, CHUNK, 0)
    assert encode(data, key) == ChaCha20.new(key=key, nonce=bytes(8)).encrypt(data)


def test_each_replica_has_a_distinct_root() -> None:
    sealed = bytes(3 * SEGMENT + 5)
    actual = roots(sealed, SECRET, CHUNK)
    assert len(set(actual)) == 3
    assert actual[2] == segment_root(encode(sealed, replica_key(SECRET, CHUNK, 2)))


def test_replica_secret_differs_per_session() -> None:
    assert replica_secret(SECRET, bytes(32)) != replica_secret(SECRET, bytes(31) + b"\1")


def test_keystream_matches_rfc_8439_appendix_a_1() -> None:
    keystream = encode(bytes(64), bytes(32)).hex()
    assert keystream.startswith("76b8e0ada0f13d90405d6ae55386bd28bdd219b8a08ded1aa836efcc8b770dc7")

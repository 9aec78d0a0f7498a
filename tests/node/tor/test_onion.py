"""Validation of onion addresses and rotation records."""

import base64
import hashlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.signing import KeyPair
from node.tor.onion import (
    BadOnionError,
    address_of,
    expand,
    key_of,
    onion_of,
    parse_onion,
    reader_key,
)
from node.tor.rotation import OnionKeys
from tests.vectors.onion import ROTATION
from tests.vectors.stored import vector

VECTORS = vector("onion_v1")


@pytest.mark.parametrize("entry", VECTORS["addresses"], ids=lambda entry: entry["address"][:6])
def test_addresses_from_specification_and_tor_round_trip(entry: dict[str, str]) -> None:
    onion = parse_onion(entry["address"] + ".onion")
    assert onion == entry["address"] == parse_onion(entry["address"])
    assert key_of(onion).hex() == entry["key"]
    assert address_of(key_of(onion)) == onion


@given(st.binary(min_size=32, max_size=32))
def test_seed_yields_address_and_rfc_8032_expanded_key(seed: bytes) -> None:
    onion = onion_of(seed)
    assert parse_onion(onion) == onion
    assert key_of(onion) == KeyPair.from_seed(seed).public
    scalar = int.from_bytes(expand(seed)[:32], "little")
    assert scalar % 8 == 0
    assert scalar >> 254 == 1
    assert expand(seed)[32:] == hashlib.sha512(seed).digest()[32:]


@given(st.integers(0, 55), st.sampled_from("abcdefghijklmnopqrstuvwxyz234567"))
def test_changing_one_character_invalidates_address(offset: int, character: str) -> None:
    good = onion_of(bytes(32))
    changed = good[:offset] + character + good[offset + 1 :]
    if changed != good:
        with pytest.raises(BadOnionError):
            parse_onion(changed)


def encode_address(key: bytes, version: int = 3) -> str:
    checksum = hashlib.sha3_256(b".onion checksum" + key + bytes([version])).digest()[:2]
    return base64.b32encode(key + checksum + bytes([version])).decode().lower()


SMALL_ORDER = bytes.fromhex("c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac037a")
NOT_A_POINT = bytes([2]) + bytes(31)
NON_CANONICAL = bytes.fromhex("ee" + "ff" * 30 + "7f")


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("", "56 characters"),
        (onion_of(bytes(32)).upper(), "56 characters"),
        (onion_of(bytes(32)) + "\n", "56 characters"),
        (onion_of(bytes(32)) + ".onion.onion", "56 characters"),
        ("expyuzz4wqqyqhjn.onion", "56 characters"),
        ("example.com", "56 characters"),
        (encode_address(KeyPair.from_seed(bytes(32)).public, 4), "version 4"),
        (encode_address(SMALL_ORDER), "not a point"),
        (encode_address(NOT_A_POINT), "not a point"),
        (encode_address(NON_CANONICAL), "not a point"),
    ],
)
def test_invalid_v3_address_is_rejected_with_reason(text: str, why: str) -> None:
    with pytest.raises(BadOnionError, match=why):
        parse_onion(text)


def test_client_authorisation_key_matches_rfc_7748_vector() -> None:
    alice = bytes.fromhex("77076d0a7318a57d3c16c17251b26645df4c2f87ebc0992ab177fba51db92c2a")
    public = bytes.fromhex("8520f0098930a754748b7ddcb43ef75a0dbf3a0d26381af4eba4a98eaa9b4e6a")
    assert base64.b32decode(reader_key(alice) + "====") == public


@pytest.mark.parametrize("name", ["rotation", "emergency"])
def test_record_of_an_earlier_release_dates_the_address(name: str) -> None:
    assert OnionKeys(bytes(32), record=bytes.fromhex(VECTORS[name])).since == ROTATION.not_before

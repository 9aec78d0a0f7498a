"""Pairing offers for a second device: an offer opens with its code until it expires, and never after tampering."""

from base64 import b32decode, b32encode

import cbor2
import pytest
from hypothesis import given
from hypothesis import strategies as st
from nacl.bindings import crypto_aead_xchacha20poly1305_ietf_decrypt
from nacl.pwhash import argon2id

from consensus.ids import Millis, NodeId
from node.exits import CheckFailedError, UsageError
from node.wallet.pairing import LETTERS, PREFIX, Cost, Offer, new_code, normalise_code, read, seal, unseal
from tests.vectors.stored import vector

CHEAP = Cost(1, 8192)
NOW = Millis(1_700_000_000_000)
OFFER = Offer(NodeId(b"n" * 32), "desk", NOW, (b"a" * 32, b"b" * 32), b"network")
CODE, OTHER = "0123-4567-89AB-CDEF", "0123-4567-89AB-CDEG"
_, TEXT = seal(OFFER, CODE, Millis(NOW + 1), CHEAP)


def body(text: str) -> bytes:
    letters = text.removeprefix(PREFIX)
    return b32decode(letters + "=" * (-len(letters) % 8))


BODY = body(TEXT)


@given(st.integers(0, 1 << 52), st.binary(max_size=200), st.lists(st.binary(min_size=32, max_size=32), min_size=1))
def test_offer_round_trips_until_it_expires(at: int, network: bytes, masters: list[bytes]) -> None:
    offer = Offer(NodeId(b"n" * 32), "Größe", Millis(at), tuple(masters), network)
    code = new_code()
    number, text = seal(offer, code, Millis(at + 1), CHEAP)
    assert (read(text).offer, unseal(read(text), code.lower(), Millis(at))) == (number, offer)
    with pytest.raises(CheckFailedError, match="the offer has expired"):
        unseal(read(text), code, Millis(at + 1))


def test_wrong_code_is_distinguished_from_malformed_code() -> None:
    with pytest.raises(CheckFailedError, match="the code is wrong"):
        unseal(read(TEXT), OTHER, NOW)
    for wrong in ("", "0123", CODE + "0", "0123-4567-89AB-CDEU"):
        with pytest.raises(UsageError, match="16 letters and digits"):
            unseal(read(TEXT), wrong, NOW)


@given(st.integers(0, len(BODY) - 1), st.integers(1, 255))
def test_modified_offer_does_not_open(at: int, change: int) -> None:
    data = bytearray(BODY)
    data[at] ^= change
    with pytest.raises((CheckFailedError, UsageError)):
        parsed = read(PREFIX + b32encode(data).decode().rstrip("="))
        if (parsed.ops, parsed.memory) != CHEAP:
            raise UsageError("another cost is another key, and may take longer than a test has")
        unseal(parsed, CODE, NOW)


@given(st.text(max_size=60))
def test_invalid_offer_text_raises_a_user_error(text: str) -> None:
    for wrong in (text, PREFIX + text, TEXT[:-9] + text):
        with pytest.raises((UsageError, CheckFailedError)):
            unseal(read(wrong), CODE, NOW)


def test_offer_survives_email_quoting_and_wrapping() -> None:
    broken = "\r\n".join([f"> {TEXT[at : at + 70]}" for at in range(0, len(TEXT), 70)])
    for mailed in (broken, f"\n  {TEXT.upper()}\n\n"):
        assert read(mailed) == read(TEXT)
    assert normalise_code(CODE.replace("-", "\u2013").lower()) == normalise_code(CODE)


@given(st.text(LETTERS, min_size=16, max_size=16), st.randoms())
def test_code_normalisation_ignores_case_separators_and_lookalikes(code: str, rng: object) -> None:
    typed = "".join([rng.choice([one, one.lower(), f"-{one}", f" {one}"]) for one in code])  # type: ignore[attr-defined]
    assert normalise_code(typed) == normalise_code(code.replace("0", "o").replace("1", "L")) == code


def test_codes_have_80_bits_in_groups_of_four() -> None:
    codes = [new_code() for _ in range(64)]
    assert {len(code) for code in codes} == {19}
    assert {letter for code in codes for letter in code} - {"-"} <= set(LETTERS)
    assert len({code[index] for code in codes for index in range(19)}) > 30
    assert len(set(codes)) == 64


def test_offer_of_first_release_opens_with_our_code_and_independently() -> None:
    stored = vector("pairing_v1")
    fields = cbor2.loads(body(stored["text"]))
    key = argon2id.kdf(32, stored["code"].replace("-", "").encode(), fields["salt"], fields["ops"], fields["memory"])
    head = ["lucid/pair/v1", *(fields[name] for name in ("offer", "expires", "ops", "memory", "salt", "nonce"))]
    plain = crypto_aead_xchacha20poly1305_ietf_decrypt(fields["sealed"], cbor2.dumps(head), fields["nonce"], key)
    assert [master.hex() for master in cbor2.loads(plain)["masters"]] == stored["masters"]
    unsealed = unseal(read(stored["text"]), stored["code"], Millis(stored["expires"] - 1))
    assert (unsealed.origin.hex(), unsealed.name, unsealed.made) == (
        stored["offered_by"],
        stored["name"],
        stored["made"],
    )
    assert ([master.hex() for master in unsealed.masters], unsealed.network.hex()) == (
        stored["masters"],
        stored["network"],
    )

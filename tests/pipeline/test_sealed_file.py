"""The header of a sealed chunk: its exact layout, and the rejection of invalid headers."""

import random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.encoding import MalformedError
from consensus.ids import Network, SessionId
from pipeline.sealing.sealed_file import HEADER_BYTES, OVERHEAD, PLAIN_BYTES_MAX, TAG_BYTES, Flags, Header, parse
from pipeline.stream import Stream

NETWORK, SESSION, NONCE = bytes(range(32)), bytes(range(32, 64)), bytes(range(64, 88))
RAW = Flags.LAST | Flags.RAW


def header(flags: Flags = RAW, plain: int = 5) -> Header:
    return Header(Network(NETWORK), SessionId(SESSION), Stream.AUDIT, 0x0102030405060708, flags, 0x0A0B0C0D, plain)


VALID = header().spell(NONCE) + bytes(5 + TAG_BYTES)


def changed(at: int, new: bytes, data: bytes = VALID) -> bytes:
    return data[:at] + new + data[at + len(new) :]


def test_layout_matches_documentation() -> None:
    assert (HEADER_BYTES, TAG_BYTES, OVERHEAD, PLAIN_BYTES_MAX) == (116, 16, 132, 64_000_000)
    assert header().spell(NONCE) == (
        b"LUCD\x02\x01\x03\x00"
        + bytes.fromhex("0a0b0c0d0102030405060708")
        + (5).to_bytes(8, "big")
        + NETWORK
        + SESSION
        + NONCE
    )
    assert header().associated() == (
        b"lucid/chunk/v2"
        + NETWORK
        + SESSION
        + b"\x01"
        + bytes.fromhex("0102030405060708")
        + b"\x03"
        + bytes.fromhex("0a0b0c0d")
        + (5).to_bytes(8, "big")
    )


ids = st.binary(min_size=32, max_size=32)
headers = st.builds(
    Header,
    network=ids,
    session=ids,
    stream=st.sampled_from(Stream),
    index=st.integers(0, (1 << 64) - 1),
    flags=st.sampled_from([Flags.NONE, Flags.LAST, Flags.RAW, RAW]),
    gaps=st.integers(0, (1 << 32) - 1),
    plain=st.integers(1, 300),
    version=st.integers(1, 2),
)


@given(headers, st.binary(min_size=24, max_size=24), st.integers(0, 300))
def test_header_round_trips(spelt: Header, nonce: bytes, packed: int) -> None:
    payload = spelt.plain if spelt.flags & Flags.RAW else min(packed, spelt.plain - 1)
    data = spelt.spell(nonce) + bytes(payload + TAG_BYTES)
    parsed, parsed_nonce = parse(data)
    assert (parsed, parsed_nonce) == (spelt, nonce)
    assert (type(parsed.stream), type(parsed.flags)) == (Stream, Flags)
    assert parse(memoryview(data)) == (parsed, nonce)


@given(headers, headers)
def test_different_headers_have_different_associated_data(one: Header, other: Header) -> None:
    assert (one.associated() == other.associated()) == (one == other)


@pytest.mark.parametrize("size", [0, 1, 4, HEADER_BYTES - 1, HEADER_BYTES, OVERHEAD - 1])
def test_short_input_is_malformed(size: int) -> None:
    with pytest.raises(MalformedError, match=f"^{size} bytes are too few"):
        parse(VALID[:size])


@pytest.mark.parametrize(
    ("data", "sentence"),
    [
        (changed(0, b"M"), "wrong magic number"),
        (changed(3, b"\x00"), "wrong magic number"),
        (changed(4, b"\x00"), "version 0"),
        (changed(4, b"\x03"), "version 3; this program reads up to version 2"),
        (changed(5, bytes([len(Stream)])), "out of range"),
        (changed(5, b"\xff"), "out of range"),
        *[(changed(6, bytes([3 | 1 << bit])), "out of range") for bit in range(2, 8)],
        *[(changed(6, bytes([1 << bit])), "out of range") for bit in range(2, 8)],
        *[(changed(7, bytes([1 << bit])), "out of range") for bit in range(8)],
        (changed(20, b"\x80"), "out of range"),
        (changed(20, (PLAIN_BYTES_MAX + 1).to_bytes(8, "big")), "out of range"),
        (changed(20, PLAIN_BYTES_MAX.to_bytes(8, "big")), "size does not match"),
        (changed(27, b"\x04"), "size does not match"),
        (changed(27, b"\x06"), "size does not match"),
        (VALID[:-1], "size does not match"),
        (VALID + b"\x00", "size does not match"),
    ],
)
def test_out_of_range_field_is_malformed(data: bytes, sentence: str) -> None:
    parse(VALID)
    with pytest.raises(MalformedError, match=sentence):
        parse(data)


def test_compressed_payload_must_be_shorter_than_plaintext() -> None:
    spelt = header(Flags.NONE, 5).spell(NONCE)
    for size in range(5):
        assert parse(spelt + bytes(size + TAG_BYTES))[0].plain == 5
    for size in (5, 6, 10_000):
        with pytest.raises(MalformedError, match="not shorter"):
            parse(spelt + bytes(size + TAG_BYTES))
    with pytest.raises(MalformedError, match="not shorter"):
        parse(header(Flags.NONE, 0).spell(NONCE) + bytes(TAG_BYTES))
    assert parse(header(Flags.RAW, 0).spell(NONCE) + bytes(TAG_BYTES))[0].plain == 0


def parses(data: bytes) -> bool:
    """Return whether the data parses. If it does, check that the header encodes to the same bytes."""
    try:
        parsed, nonce = parse(data)
    except MalformedError:
        return False
    assert parsed.spell(nonce) == data[:HEADER_BYTES]
    assert 0 <= len(data) - OVERHEAD <= parsed.plain <= PLAIN_BYTES_MAX
    return True


def test_first_eight_bytes_accept_only_documented_values() -> None:
    sound: list[Any] = [(at, byte) for at in range(8) for byte in range(256) if parses(changed(at, bytes([byte])))]
    flags = [(6, 2), (6, 3)]  # without RAW the payload would have to be shorter
    assert sound == [(0, 0x4C), (1, 0x55), (2, 0x43), (3, 0x44), (4, 1), (4, 2), (5, 0), (5, 1), (5, 2), *flags, (7, 0)]


def test_random_and_damaged_bytes_parse_or_are_malformed() -> None:
    rng = random.Random(2)
    outcomes = set()
    for _ in range(3000):
        data = bytearray(VALID)
        for _ in range(rng.randint(1, 3)):
            data[rng.randrange(len(data))] = rng.randrange(256)
        outcomes.add(parses(bytes(data[: rng.choice([None, None, rng.randrange(len(data))])])))
        assert not parses(rng.randbytes(rng.randint(0, 300)))
        parses(b"LUCD\x01" + rng.randbytes(rng.randint(0, 300)))
    assert outcomes == {False, True}

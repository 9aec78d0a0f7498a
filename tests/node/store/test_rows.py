import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.store import Key
from node.store.rows import KEY_BYTES_MAX, decode, encode, row_key

PARTS = st.integers(0, 2**64 - 1) | st.binary(max_size=6) | st.text(max_size=6)
# Zero bytes, their escapes and adjacent values, which random bytes rarely produce.
EDGES = st.sampled_from(
    [0, 1, 255, 256, 2**63, b"", b"\0", b"\0\xff", b"\0\0", b"\xff", "", "\0", "a", "a\0", "\U00010000"]
)
KEYS = st.lists(PARTS | EDGES, max_size=4).map(tuple)


def sort_key(key: Key) -> list[tuple[int, int | str | bytes]]:
    """Return a sort key for the specified order: by type, then by value."""
    return [(0 if isinstance(part, int) else 1 if isinstance(part, bytes) else 2, part) for part in key]


@given(KEYS, KEYS)
def test_encoded_keys_sort_as_keys_do(one: Key, other: Key) -> None:
    assert (encode(one) < encode(other)) == (sort_key(one) < sort_key(other))


@given(KEYS)
def test_keys_round_trip(key: Key) -> None:
    assert decode(encode(key)) == key
    assert [type(part) for part in decode(encode(key))] == [type(part) for part in key]


@given(KEYS, KEYS)
def test_key_prefix_matches_exactly_when_encoded_prefix_does(prefix: Key, key: Key) -> None:
    assert encode(prefix + key) == encode(prefix) + encode(key)
    assert encode(key).startswith(encode(prefix)) == (sort_key(key)[: len(prefix)] == sort_key(prefix))


@given(st.binary(max_size=12) | st.binary(max_size=12).map(lambda tail: b"\x06a\0\xff" + tail))
def test_bytes_decode_only_if_a_key_encodes_to_them(encoded: bytes) -> None:
    try:
        key = decode(encoded)
    except ValueError:
        return
    assert encode(key) == encoded


@pytest.mark.parametrize("part", [-1, 2**64, "\ud800"])
def test_unencodable_value_is_rejected(part: int | str) -> None:
    with pytest.raises(ValueError):
        encode((part,))


@pytest.mark.parametrize("part", [True, 1.0, None, ()])
def test_unsupported_type_is_rejected(part: object) -> None:
    with pytest.raises(TypeError, match="components are integers, text and bytes"):
        encode((part,))  # type: ignore[arg-type]


def test_row_key_is_limited_to_511_bytes() -> None:
    room = KEY_BYTES_MAX - len(row_key("t", (b"",)))
    assert len(row_key("t", (b"x" * room,))) == KEY_BYTES_MAX
    with pytest.raises(ValueError, match="has 512 bytes, but the limit is 511"):
        row_key("t", (b"x" * (room + 1),))

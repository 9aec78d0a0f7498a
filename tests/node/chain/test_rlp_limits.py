"""Untrusted RLP decodes as in the library, and input nested too deeply never reaches the library."""

from typing import Any

import pytest
import rlp
from hypothesis import given
from hypothesis import strategies as st

from consensus.encoding import MalformedError
from node.chain.execution.rlp_limits import DEPTH_MAX, check_depth, decode_rlp, encode_rlp
from tests.node.chain.nested_rlp import nested

TREES = st.recursive(st.binary(max_size=80), lambda inner: st.lists(inner, max_size=5), max_leaves=20)


def depth_of(tree: Any) -> int:
    return 1 + max(map(depth_of, tree), default=0) if isinstance(tree, list) else 0


@given(TREES)
def test_decoding_matches_library_within_depth_limit(tree: Any) -> None:
    data = bytes(rlp.encode(tree))
    assert encode_rlp(tree) == data
    if depth_of(tree) <= DEPTH_MAX:
        assert decode_rlp(data) == tree
    else:
        with pytest.raises(MalformedError, match="nested deeper"):
            decode_rlp(data)


@given(st.binary(max_size=120))
def test_arbitrary_bytes_round_trip_or_are_rejected(data: bytes) -> None:
    try:
        assert rlp.encode(decode_rlp(data)) == data
    except MalformedError:
        return


def test_encoding_matches_library_at_every_boundary() -> None:
    for item in (*range(300), 2**256 - 1, *map(bytes, (*range(300), 65_535, 65_536))):
        assert (encode_rlp(item), encode_rlp([item])) == (rlp.encode(item), rlp.encode([item]))


def test_excess_depth_is_detected_at_any_position() -> None:
    check_depth(nested(DEPTH_MAX))
    for data in (nested(DEPTH_MAX + 1), bytes(rlp.encode([b"x" * 99, [b""]])) + nested(50_000)):
        with pytest.raises(MalformedError, match="nested deeper"):
            check_depth(data)

"""Session events in a payload: canonical encoding, and rejection of blocks with malformed events."""

import pytest
from blake3 import blake3
from hypothesis import given
from hypothesis import strategies as st

from consensus.blocks.block import BlockBody, read_block
from consensus.encoding import MalformedError, Value, encode
from consensus.ids import Address, Digest, SessionId
from consensus.records import pack
from consensus.replicas.session_events import (
    BUSY,
    IDLE,
    ChunkNamed,
    ChunksNamed,
    ReplicasHeld,
    ReplicaShown,
    SessionEnded,
    SessionEvent,
    encode_payload,
    is_busy,
    roots_digest,
    split,
)
from tests.consensus.worlds import ChainBuilder

digests = st.binary(min_size=32, max_size=32).map(Digest)
sessions = digests.map(SessionId)
accounts = st.binary(min_size=20, max_size=20).map(Address)
numbers = st.integers(0, (1 << 64) - 1)
chunks = st.builds(ChunkNamed, digests, numbers, digests)
EVENTS = st.one_of(
    st.builds(SessionEnded, sessions, accounts),
    st.builds(ChunksNamed, sessions, accounts, numbers, st.lists(chunks, min_size=1, max_size=4).map(tuple)),
    st.builds(ReplicasHeld, sessions, accounts, st.integers(0, 255), numbers, st.integers(1, (1 << 256) - 1)),
    st.builds(ReplicaShown, sessions, numbers, st.integers(0, 255), accounts, accounts),
)
S, A, H = bytes(32), bytes(20), b"\1" * 32


@given(st.lists(EVENTS, min_size=1, max_size=6), st.binary(max_size=40))
def test_events_and_block_round_trip_through_payload(events: list[SessionEvent], block: bytes) -> None:
    payload = encode_payload(events, block)
    assert split(payload) == (tuple(events), block)
    assert is_busy(payload)


@given(st.binary(max_size=60))
def test_other_payloads_have_no_events_and_invalid_events_are_malformed(data: bytes) -> None:
    assert split(IDLE + data) == split(BUSY + data) == ((), data)
    assert split(b"") == ((), b"")
    try:
        events, block = split(b"\2" + data)
    except MalformedError:
        return
    assert encode_payload(events, block) == b"\2" + data


def events_payload(*items: Value) -> bytes:
    said = encode(list(items))
    return b"\2" + len(said).to_bytes(4, "big") + said


@pytest.mark.parametrize(
    "wrong",
    [
        b"\2",
        b"\2\0\0\0\0",
        b"\2\0\0\0\5\x80",
        events_payload(),
        b"\2" + (1).to_bytes(4, "big") + encode(7),
        events_payload(7),
        events_payload([0, S]),
        events_payload([0, S, A, A]),
        events_payload([0, A, A]),
        events_payload([0, S, S]),
        events_payload([1, S, A, 0, []]),
        events_payload([1, S, A, -1, [[S, 1, S]]]),
        events_payload([1, A, A, 0, [[S, 1, S]]]),
        events_payload([1, S, A, 0, [[S, 1, A]]]),
        events_payload([1, S, A, 0, [[S, True, S]]]),
        events_payload([1, S, A, 0, [[S, 1, S], 5]]),
        events_payload([2, S, A, 0, 0, S]),
        events_payload([2, S, A, 0, 0, b"\1"]),
        events_payload([2, S, A, True, 0, H]),
        events_payload([3, S, 0, 0, A]),
        events_payload([3, S, 0, False, A, A]),
        events_payload([3, S, -1, 0, A, A]),
        events_payload([3, S, 0, 0, A, S]),
        events_payload([4, S, A]),
        events_payload([0, S, A])[:-1],
    ],
)
def test_non_canonical_events_are_malformed(wrong: bytes) -> None:
    with pytest.raises(MalformedError):
        split(wrong)


def test_block_with_malformed_events_is_malformed() -> None:
    builder = ChainBuilder(2)
    good = builder.block(builder.genesis, 1, BlockBody(payload=events_payload([0, S, A]) + b"block"))
    assert read_block(pack(good)).body.payload == events_payload([0, S, A]) + b"block"
    wrong = builder.block(builder.genesis, 1, BlockBody(payload=events_payload([0, S, A])[:-1]))
    with pytest.raises(MalformedError):
        read_block(pack(wrong))


def test_roots_digest_depends_on_replica_order() -> None:
    one, two = b"\1" * 32, b"\2" * 32
    assert roots_digest([one, two]) == Digest(blake3(one + two).digest()) != roots_digest([two, one])

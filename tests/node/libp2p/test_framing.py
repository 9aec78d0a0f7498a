"""Framing and protocol negotiation over byte streams split at arbitrary points."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.encoding import MalformedError
from node.libp2p.framing import Frames, prefix_length
from node.libp2p.multistream import (
    PROPOSALS_MAX,
    NegotiationInitiator,
    NegotiationResponder,
    UnsupportedProtocolError,
    proposal,
)


@given(st.lists(st.binary(max_size=300)), st.integers(1, 50))
def test_frames_round_trip(bodies: list[bytes], cut: int) -> None:
    data, frames, got = b"".join(map(prefix_length, bodies)), Frames(300), []
    for at in range(0, len(data), cut):
        frames.feed(data[at : at + cut])
        got += list(frames)
    assert got == bodies
    assert len(frames) == 0


def test_a_length_is_a_varint() -> None:
    assert prefix_length(bytes(300)) == b"\xac\x02" + bytes(300)
    assert prefix_length(b"") == b"\x00"


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (prefix_length(bytes(11))[:1], "a frame of 11 bytes exceeds the limit of 10"),
        (b"\xff\xff\xff\xff\x0f", "a frame of 4294967295 bytes exceeds the limit of 10"),
        (b"\xff" * 5, "a frame's length is over 32 bits"),
        (b"\x80" * 6, "a frame's length is over 32 bits"),
    ],
)
def test_excessive_length_is_rejected_before_body_arrives(data: bytes, reason: str) -> None:
    frames = Frames(10)
    frames.feed(data)
    with pytest.raises(MalformedError, match=reason):
        frames.pop()


@given(st.integers(1, 40), st.binary(max_size=40))
def test_protocol_is_negotiated_with_pipelined_data(cut: int, more: bytes) -> None:
    said = proposal("/a/1") + more
    accepting, answer, rest = NegotiationResponder({"/a/1", "/b/1"}), b"", b""
    for at in range(0, len(said), cut):
        if accepting.chosen is None:
            part, rest = accepting.feed(said[at : at + cut])
            answer += part
        else:
            rest += said[at : at + cut]
    assert (accepting.chosen, rest) == ("/a/1", more)
    proposed, back = NegotiationInitiator("/a/1"), answer + more
    got: bytes | None = None
    for at in range(0, len(back), cut):
        got = proposed.feed(back[at : at + cut]) if got is None else got + back[at : at + cut]
    assert got == more


def test_unknown_protocol_is_refused_and_next_proposal_accepted() -> None:
    accepting = NegotiationResponder({"/b/1"})
    answer, rest = accepting.feed(proposal("/a/1") + prefix_length(b"/b/1\n") + b"data")
    assert (accepting.chosen, rest) == ("/b/1", b"data")
    assert answer == prefix_length(b"/multistream/1.0.0\n") + prefix_length(b"na\n") + prefix_length(b"/b/1\n")
    with pytest.raises(UnsupportedProtocolError):
        NegotiationInitiator("/a/1").feed(answer)


@pytest.mark.parametrize(
    ("data", "to_who_accepts", "to_who_proposed"),
    [
        (
            b"GET / HTTP/1.1\r\nHost: example.org\r\nAccept: text/html, image/png, */*\r\n\r\n",
            "does not begin with multistream-select",
            "the peer confirmed a protocol that was not proposed",
        ),
        (
            prefix_length(b"/multistream/2.0.0\n"),
            "does not begin with multistream-select",
            "the peer confirmed a protocol that was not proposed",
        ),
        (
            prefix_length(b"/multistream/1.0.0\n") + prefix_length(b"/x\n") * (PROPOSALS_MAX + 1),
            "over 16 proposals",
            "the peer confirmed a protocol that was not proposed",
        ),
        (
            prefix_length(b"/multistream/1.0.0\n") + prefix_length(bytes(300)),
            "a frame of 300 bytes exceeds the limit of 256",
            "a frame of 300 bytes exceeds the limit of 256",
        ),
    ],
)
def test_invalid_negotiation_is_rejected(data: bytes, to_who_accepts: str, to_who_proposed: str) -> None:
    with pytest.raises(MalformedError, match=to_who_accepts):
        NegotiationResponder({"/a/1"}).feed(data)
    with pytest.raises(MalformedError, match=to_who_proposed):
        NegotiationInitiator("/a/1").feed(data)


@given(st.binary(max_size=200))
def test_arbitrary_bytes_raise_only_expected_errors(data: bytes) -> None:
    for side in (NegotiationResponder({"/a/1"}), NegotiationInitiator("/a/1")):
        with suppress(MalformedError, UnsupportedProtocolError):
            side.feed(data)

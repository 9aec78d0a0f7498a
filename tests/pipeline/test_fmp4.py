from itertools import islice, pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pipeline.video.fmp4 import PIECE_BYTES_MAX, MalformedVideoError, boxes, segment_offsets


def box(name: bytes, body: bytes = b"", *, long: bool = False) -> bytes:
    if long:
        return (1).to_bytes(4, "big") + name + (16 + len(body)).to_bytes(8, "big") + body
    return (8 + len(body)).to_bytes(4, "big") + name + body


bodies = st.binary(max_size=40)
others = st.lists(
    st.builds(box, st.sampled_from([b"styp", b"sidx", b"free", b"uuid"]), bodies, long=st.booleans()), max_size=2
)
fragments = st.builds(
    lambda before, moof, between, mdat, long: (
        b"".join(before) + box(b"moof", moof) + b"".join(between) + box(b"mdat", mdat, long=long)
    ),
    others,
    bodies,
    others,
    bodies,
    st.booleans(),
)
heads = st.builds(lambda ftyp, moov: box(b"ftyp", ftyp) + box(b"moov", moov), bodies, bodies)


@st.composite
def portions(draw: st.DrawFn, data: bytes) -> list[bytes]:
    cuts = sorted(draw(st.lists(st.integers(0, len(data)), max_size=12)))
    return [data[a:b] for a, b in pairwise([0, *cuts, len(data)])]


@pytest.mark.parametrize(
    "garbage",
    [
        (0).to_bytes(4, "big") + b"mdat" + bytes(8),
        (7).to_bytes(4, "big") + b"mdat" + bytes(8),
        (1).to_bytes(4, "big") + b"mdat" + (15).to_bytes(8, "big"),
        (PIECE_BYTES_MAX + 1).to_bytes(4, "big") + b"mdat",
        (1).to_bytes(4, "big") + b"mdat" + (1 << 63).to_bytes(8, "big"),
        (16).to_bytes(4, "big") + b"\x00\x01\x02\x03" + bytes(8),
    ],
)
def test_garbage_is_rejected_after_complete_boxes_are_yielded(garbage: bytes) -> None:
    good = box(b"ftyp") + box(b"moov") + box(b"moof") + box(b"mdat", b"frame")
    parsed = boxes([good + garbage])
    assert [name for name, _, _, _ in islice(parsed, 4)] == [b"ftyp", b"moov", b"moof", b"mdat"]
    with pytest.raises(MalformedVideoError):
        next(parsed)


@given(st.data(), st.lists(st.tuples(heads, st.lists(fragments, max_size=3)), max_size=4), st.binary(max_size=7))
def test_segments_start_only_at_top_level_ftyp_boxes(
    data: st.DataObject, parts: list[tuple[bytes, list[bytes]]], tail: bytes
) -> None:
    whole, starts = b"", []
    for head, body in parts:
        starts.append(len(whole))
        # An ftyp box inside frame data does not start a segment.
        whole += head + b"".join(body) + box(b"moof") + box(b"mdat", box(b"ftyp", b"isom"))
    assert list(segment_offsets(data.draw(portions(whole + tail)))) == starts

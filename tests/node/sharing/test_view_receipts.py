"""A guest signs receipts for exactly the frames that were displayed."""

import json
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import Network, NodeId, SessionId
from consensus.records import pack
from consensus.signing import KeyPair
from node.sharing.view_receipts import (
    GuestReceipt,
    SeenFrames,
    ShownFrames,
    ViewCount,
    compare_receipts,
    frames,
    receipts,
)
from pipeline.sources.activity.audit_buffer import line
from pipeline.video.boxes import frame, segment_header

NETWORK, SESSION = Network(bytes(32)), SessionId(b"s" * 32)
GUEST = KeyPair.from_seed(b"g" * 32)
NODE = NodeId(GUEST.public)
SPS, PPS = bytes.fromhex("6742c00ad90b09a8"), bytes.fromhex("68cb83cb20")


def make_frames(count: int) -> list[bytes]:
    return [frame(number, 40 * number, b"%d" % number, key=number == 1) for number in range(1, count + 1)]


def signed(seen: SeenFrames) -> GuestReceipt:
    return GuestReceipt(NODE, seen, GUEST.sign("seen", NETWORK, pack(seen)))


@given(st.integers(1, 30), st.data())
def test_shown_frames_are_signed_in_contiguous_runs(count: int, data: st.DataObject) -> None:
    taken, run, made = make_frames(count), ShownFrames(SESSION), list[SeenFrames | None]()
    shown = [n for n in range(1, count + 1) if data.draw(st.integers(0, 4))]
    for number in range(1, count + 1):
        run.record_received(number, taken[number - 1])
        if number in shown:
            made.append(run.record_shown(number))
    made.append(run.end())
    issued = [one for one in made if one is not None]
    assert sum(one.frames for one in issued) == len(shown)
    assert all(b.first > a.last for a, b in pairwise(issued))
    recorded = [*frames([segment_header([SPS, PPS], 64, 48), *taken])]
    expected = {NODE: ViewCount(len(shown), len(shown))} if shown else {}
    assert compare_receipts(map(signed, issued), recorded, NETWORK) == expected


def test_changed_or_missing_frame_or_bad_signature_fails_comparison() -> None:
    taken, run = make_frames(5), ShownFrames(SESSION)
    for number, one in enumerate(taken, 1):
        run.record_received(number, one)
        assert run.record_shown(number) is None
    seen = run.end()
    assert seen is not None
    assert (seen.first, seen.last, seen.frames) == (40, 200, 5)
    receipt, whole = signed(seen), [*frames(taken)]
    assert compare_receipts([receipt], whole, NETWORK) == {NODE: ViewCount(5, 5)}
    other = [*taken[:2], frame(3, 120, b"another", key=False), *taken[3:]]
    for recorded in (frames(other), frames(taken[:2] + taken[3:]), frames([])):
        assert compare_receipts([receipt], [*recorded], NETWORK) == {NODE: ViewCount(5, 0)}
    assert compare_receipts([receipt._replace(signature=bytes(64))], whole, NETWORK) == {NODE: ViewCount(5, 0)}


@pytest.mark.parametrize("size", [1, 7, 1000])
def test_receipts_are_parsed_from_trail_in_pieces_of_any_size(size: int) -> None:
    run = ShownFrames(SESSION)
    run.record_received(1, make_frames(1)[0])
    run.record_shown(1)
    seen = run.end()
    assert seen is not None
    receipt = signed(seen)
    fields = {"first": seen.first, "last": seen.last, "frames": 1, "digest": seen.digest.hex()}
    more = line("seen", 5, node=NODE.hex(), signature=receipt.signature.hex(), **fields)
    trail = line("start", 0, display=":0") + more + line("end", 9)
    assert json.loads(more)["k"] == "seen"
    portions = [trail[at : at + size] for at in range(0, len(trail), size)]
    assert [*receipts(portions, SESSION)] == [receipt]


def test_receipt_matches_golden_vector() -> None:
    run = ShownFrames(SESSION)
    for number, one in enumerate(make_frames(2), 1):
        run.record_received(number, one)
        run.record_shown(number)
    seen = run.end()
    assert seen is not None
    assert seen.digest.hex() == "09b25c55ed32dbd958acf3086cd6dc269bcbe2c240651368058efa86580e4083"
    assert GUEST.sign("seen", NETWORK, pack(seen)).hex() == (
        "14c5ac4bec30ff3bc705994a58e649aa57e660244e7d114dee78e9ca9e728c22"
        "769937d34f89d610d5671f84d966e1708aaa548b2fef74661ec9bb5054d43f0b"
    )

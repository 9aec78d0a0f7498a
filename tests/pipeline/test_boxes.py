"""MP4 boxes checked against FFmpeg's demuxer, and property tests for splitting NAL units."""

import json
import struct
import subprocess
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pipeline.video.boxes import BRAND, STILL_MS, box, frame, segment_header, split_access_unit, split_fragment
from pipeline.video.fmp4 import boxes, segment_offsets

SPS, PPS = bytes.fromhex("6742c00ad90b09a8"), bytes.fromhex("68cb83cb20")

units = st.binary(min_size=1, max_size=30).map(lambda data: bytes((data[0] | 1,)) + data.replace(b"\0", b"\1") + b"\1")


def test_box_is_length_name_and_payload() -> None:
    assert box(b"free") == b"\0\0\0\x08free"
    assert box(b"test", 1, b"ab") == b"\0\0\0\x0etest\0\0\0\1ab"


@given(st.integers(1, 2**32 - 1), st.integers(0, 2**63), st.binary(max_size=50), st.booleans())
def test_frame_encodes_number_time_offset_and_flags(number: int, ms: int, picture: bytes, key: bool) -> None:
    data = frame(number, ms, picture, key=key)
    assert int.from_bytes(data[data.index(b"mfhd") + 8 :][:4], "big") == number
    assert struct.unpack_from(">IQ", data, data.index(b"tfdt") + 4) == (1 << 24, ms)
    offset, lasts, size, flags = struct.unpack_from(">4I", data, data.index(b"trun") + 12)
    assert (data[offset:], lasts, size) == (picture, STILL_MS, len(picture))
    assert bool(flags & 0x10000) is not key


def test_segment_is_header_followed_by_one_fragment_per_frame() -> None:
    head, frames = segment_header([SPS, PPS], 64, 48), [frame(n, 10 * n, b"x" * n, key=n == 1) for n in range(1, 4)]
    assert [name for name, _, _, _ in boxes([head, *frames])] == [b"ftyp", b"moov", *[b"moof", b"mdat"] * 3]
    assert list(segment_offsets([head, *frames, head, *frames])) == [0, len(head + b"".join(frames))]
    assert head[8:12] == b"iso5"
    assert BRAND in head[16 : int.from_bytes(head[:4], "big")]


@given(st.lists(units, max_size=6), st.data())
def test_no_nal_unit_is_lost_with_either_start_code(parts: list[bytes], data: st.DataObject) -> None:
    stream = b"".join(data.draw(st.sampled_from([b"\0\0\1", b"\0\0\0\1"])) + unit for unit in parts)
    parameters, picture, key = split_access_unit(stream)
    kinds = [unit[0] & 31 for unit in parts]
    assert parameters == [unit for unit, kind in zip(parts, kinds, strict=True) if kind in (7, 8)]
    kept = [unit for unit, kind in zip(parts, kinds, strict=True) if kind not in (7, 8, 9)]
    assert picture == b"".join(len(unit).to_bytes(4, "big") + unit for unit in kept)
    assert key is (5 in kinds)


@pytest.mark.component
@pytest.mark.parametrize("profile", ["baseline", "main", "high"])
def test_ffmpeg_reads_size_colours_times_and_keyframes(profile: str, tmp_path: Path) -> None:
    encode = ["ffmpeg", "-v", "error", "-f", "lavfi", "-i", "testsrc2=size=70x50:rate=10:duration=1"]
    encode += ["-pix_fmt", "yuv420p", "-c:v", "libx264", "-profile:v", profile, "-g", "5", "-bf", "0"]
    encode += ["-x264-params", "aud=1:slices=1", "-f", "h264", "-"]
    stream = subprocess.run(encode, check=True, capture_output=True, stdin=subprocess.DEVNULL).stdout
    pictures = [split_access_unit(b"\0\0\1\x09" + part) for part in stream.split(b"\0\0\0\1\x09")[1:]]
    times = [7, 20, 90, 100, 700, 1200, 1210, 1300, 1310, 2**33]
    out = tmp_path / "frames.mp4"
    frames = [
        frame(n, ms, data, key=key) for n, (ms, (_, data, key)) in enumerate(zip(times, pictures, strict=True), 1)
    ]
    out.write_bytes(segment_header(pictures[0][0], 70, 50) + b"".join(frames))
    shown = ["-show_streams", "-show_packets", "-of", "json", str(out)]
    probe = subprocess.run(["ffprobe", "-v", "error", *shown], check=True, capture_output=True)
    assert probe.stderr == b""
    parsed = json.loads(probe.stdout)
    (video,) = parsed["streams"]
    assert (video["codec_name"], video["width"], video["height"], video["time_base"]) == ("h264", 70, 50, "1/1000")
    assert {video[name] for name in ("color_space", "color_transfer", "color_primaries")} == {"bt709"}
    assert video["color_range"] == "tv"
    packets = parsed["packets"]
    assert [packet["pts"] for packet in packets] == times
    assert [packet["flags"][0] == "K" for packet in packets] == [n % 5 == 0 for n in range(10)]
    decode = [
        "ffmpeg",
        "-v",
        "error",
        "-xerror",
        "-i",
        str(out),
        "-fps_mode",
        "passthrough",
        "-enc_time_base",
        "1:1000",
        "-f",
        "null",
        "-",
    ]
    assert subprocess.run(decode, check=True, capture_output=True, stdin=subprocess.DEVNULL).stderr == b""


@given(st.binary(max_size=50), st.booleans(), st.booleans())
def test_fragment_splits_into_segment_header_and_frame(picture: bytes, key: bool, first: bool) -> None:
    head, one = segment_header([SPS, PPS], 64, 48) if first else b"", frame(1, 10, picture, key=key)
    assert split_fragment(head + one) == (head, one, key)

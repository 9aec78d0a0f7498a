"""Synthetic MP4 recordings for playback tests, and an MP4 reader that shares no code with the writer."""

import struct
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from pipeline.video.boxes import box, frame, segment_header

CONTAINERS = {b"moov", b"trak", b"mdia", b"minf", b"stbl", b"edts"}
SETS = {size: [bytes((0x67, 0x42, 0xC0, size)), bytes((0x68, size))] for size in (1, 2, 3)}
"""Three distinct H.264 parameter sets."""


def recorded(times: Mapping[int, bytes], size: int = 1) -> bytes:
    """Build a segment in the recorder's format. `times` maps ms to frame data; keyframes start with K."""
    frames = (frame(n, ms, data, key=data[:1] == b"K") for n, (ms, data) in enumerate(times.items(), 1))
    return segment_header(SETS[size], 100 * size, 80 * size) + b"".join(frames)


def encoded(scale: int, lasts: int, frames: Sequence[bytes], *, wide: bool = True, size: int = 1) -> bytes:
    """Build a segment in FFmpeg's format: its own time scale, times starting at 0, and two frames per fragment."""
    head = segment_header(SETS[size], 100 * size, 80 * size).replace(b"lucd", b"isom")
    at = head.index(b"mdhd") + 16
    parts = [head[:at] + struct.pack(">I", scale) + head[at + 4 :]]
    for first in range(0, len(frames), 2):
        held = frames[first : first + 2]
        tfhd = box(b"tfhd", 0x20038, 1, lasts, len(held[0]), 0x1010000)
        tfdt = box(b"tfdt", wide << 24, struct.pack(">Q" if wide else ">I", first * lasts))
        flags = 0x2000000 if held[0][:1] == b"K" else 0x1010000
        sizes = [len(data) for data in held]
        run = [0x205, len(held), 0, flags, *sizes]
        run[2] = 8 + 16 + 8 + len(tfhd) + len(tfdt) + 8 + 4 * len(run) + 8
        moof = box(b"moof", box(b"mfhd", 0, first), box(b"traf", tfhd, tfdt, box(b"trun", *run)))
        parts.append(moof + box(b"mdat", *held))
    return b"".join(parts)


@dataclass(frozen=True, slots=True)
class Track:
    """A track as a player sees it."""

    scale: int
    delay_ms: int
    duration: int
    sides: tuple[int, int]
    entries: list[bytes]
    samples: list[tuple[int, bytes, bool]]
    """The decode time, data and sync flag of each sample."""


def leaves(data: bytes, at: int, end: int) -> Iterator[tuple[bytes, bytes]]:
    while at < end:
        size, name = struct.unpack_from(">I4s", data, at)
        head = 8
        if size == 1:
            (size,), head = struct.unpack_from(">Q", data, at + 8), 16
        assert at + size <= end
        if name in CONTAINERS:
            yield name, b""
            yield from leaves(data, at + head, at + size)
        else:
            yield name, data[at + head : at + size]
        at += size


def numbers(body: bytes, at: int, kind: str = "I") -> list[int]:
    return list(struct.unpack_from(f">{(len(body) - at) // struct.calcsize(kind)}{kind}", body, at))


def tracks(film: bytes) -> list[Track]:
    """Parse the tracks of an MP4 file using only its sample tables."""
    boxes = list(leaves(film, 0, len(film)))
    assert [name for name, _ in boxes if name in {b"ftyp", b"moov", b"mdat"}] == [b"ftyp", b"moov", b"mdat"]
    starts = [index for index, (name, _) in enumerate(boxes) if name == b"trak"]
    return [
        track(film, dict(boxes[first:after])) for first, after in zip(starts, [*starts[1:], len(boxes)], strict=True)
    ]


def track(film: bytes, children: dict[bytes, bytes]) -> Track:
    durations = [ticks for count, ticks in pairs(numbers(children[b"stts"], 8)) for _ in range(count)]
    sizes, offsets, of_chunks = (
        numbers(children[b"stsz"], 12),
        numbers(children[b"co64"], 8, "Q"),
        numbers(children[b"stsc"], 8),
    )
    rows = list(zip(of_chunks[::3], of_chunks[1::3], strict=True))
    keys = set(numbers(children[b"stss"], 8)) if b"stss" in children else set(range(1, len(sizes) + 1))
    samples, time = list[tuple[int, bytes, bool]](), 0
    for chunk, offset in enumerate(offsets, 1):
        position = offset
        for _ in range(next(count for first, count in reversed(rows) if first <= chunk)):
            size = sizes[len(samples)]
            samples.append((time, film[position : position + size], len(samples) + 1 in keys))
            time, position = time + durations[len(samples) - 1], position + size
    assert len(samples) == len(sizes) == len(durations)
    edits = [struct.unpack_from(">QqI", children[b"elst"], at) for at in range(8, len(children[b"elst"]), 20)]
    entry, entries = 8, []
    while entry < len(children[b"stsd"]):
        size = int.from_bytes(children[b"stsd"][entry : entry + 4], "big")
        entries.append(children[b"stsd"][entry : entry + size])
        entry += size
    width, height = struct.unpack(">II", children[b"tkhd"][-8:])
    (scale,) = struct.unpack_from(">I", children[b"mdhd"], 20)
    delay = sum(lasts for lasts, begins, _ in edits if begins < 0)
    return Track(scale, delay, time, (width >> 16, height >> 16), entries, samples)


def pairs(values: list[int]) -> list[tuple[int, int]]:
    return list(zip(values[::2], values[1::2], strict=True))


def ffmpeg(*options: str) -> bytes:
    """Run FFmpeg and return fragmented MP4 in the format that released recorders wrote."""
    fragmented = ["-f", "mp4", "-movflags", "+frag_keyframe+empty_moov+default_base_moof+skip_trailer"]
    command = ["ffmpeg", "-v", "error", "-nostdin", *options, *fragmented, "-frag_duration", "500000", "-"]
    return subprocess.run(command, check=True, capture_output=True).stdout


def picture(size: str, rate: int, seconds: int) -> bytes:
    """Return a test pattern, encoded with the settings for a desktop."""
    source = f"testsrc=size={size}:rate={rate}:duration={seconds}"
    encoder = ["-c:v", "libx264", "-preset", "ultrafast", "-tune", "zerolatency", "-pix_fmt", "yuv420p", "-g", "30"]
    return ffmpeg("-f", "lavfi", "-i", source, *encoder)


def tone(frequency: int, seconds: int, codec: str) -> bytes:
    """Return a constant stereo tone."""
    return ffmpeg("-f", "lavfi", "-i", f"sine={frequency}:r=48000:d={seconds}", "-ac", "2", "-c:a", codec)


def since_opening(recording: bytes, ms: int) -> bytes:
    """Shift FFmpeg's timestamps to count from the session's opening, `ms` before the first sample."""
    (scale,) = struct.unpack_from(">I", recording, recording.index(b"mdhd") + 16)
    assert recording[20:24] == b"iso6", "a compatible brand that nobody asks for"
    data, at = bytearray(recording[:20] + b"lucd" + recording[24:]), 0
    while (at := data.find(b"tfdt", at + 1)) >= 0:
        (time,) = struct.unpack_from(">Q", data, at + 8)
        struct.pack_into(">Q", data, at + 8, time + ms * scale // 1000)
    return bytes(data)

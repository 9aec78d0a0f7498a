"""The video of an exhibit, for streams with unusual times or a broken end."""

from io import BytesIO

import av
import pytest

from pipeline.exhibits.video import ExhibitVideo
from pipeline.sources import sound
from pipeline.stream import Stream
from pipeline.video.boxes import frame
from pipeline.video.fmp4 import MalformedVideoError
from tests.pipeline.excerpts import HEADERS

FIRST = HEADERS[0] + frame(1, 700, b"first", key=True)


def mp4(video, audio=b""):
    streams = {Stream.VIDEO: video, Stream.SOUND: audio}
    return b"".join(ExhibitVideo(lambda stream: [streams[stream]], lambda _done: None).parts())


def packets(data, kind):
    with av.open(BytesIO(data), options={"fflags": "noparse+nofillin"}) as file:
        return [(packet.pts, bytes(packet)) for packet in file.demux(**{kind: 0}) if packet.size]


def test_frames_with_the_same_or_an_earlier_time_are_all_kept():
    video = FIRST + b"".join(frame(2, ms, b"next", key=False) for ms in (700, 100, 900))
    assert [time for time, _ in packets(mp4(video), "video")] == [0, 1, 2, 200]


def test_the_first_frame_covers_earlier_sound():
    audio = sound.segment_header() + sound.fragment(1, 48 * 400, [b"a"])
    assert [time for time, _ in packets(mp4(FIRST + frame(2, 900, b"next", key=False), audio), "video")] == [0, 500]


def test_sound_is_filled_and_thinned_to_stay_in_step():
    start = 48 * 700
    fragments = [(start, b"a"), (start + 1024 + 2400, b"b"), (start + 2048 + 2401, b"c")]
    fragments += [(start + 5 * 1024 - 2401, b"late"), (start + 5 * 1024 - 2400, b"d")]
    audio = sound.segment_header() + b"".join(sound.fragment(1, ticks, [data]) for ticks, data in fragments)
    silence = bytes.fromhex("210049900219002380")
    expected = [b"a", b"b", silence, silence, b"c", b"d"]
    assert packets(mp4(FIRST, audio), "audio") == [(1024 * number, data) for number, data in enumerate(expected)]


def test_a_fragment_that_a_crash_cut_off_is_left_out():
    rest = HEADERS[1] + frame(1, 900, b"second", key=True)
    assert {mp4(FIRST + rest[:length]) for length in range(0, len(rest), 7)} == {mp4(FIRST)}


@pytest.mark.parametrize(
    ("video", "audio", "cause"),
    [
        (HEADERS[0], b"", "no complete frame"),
        (FIRST.replace(b"lucd", b"isom"), b"", "Lucid's own format"),
        (FIRST.replace(b"tfdt", b"tfdx"), b"", "Lucid's own format"),
        (FIRST.replace(b"avcC", b"hvcC"), b"", "not H.264"),
        (FIRST.replace(b"stsd", b"stsx"), b"", "no track settings"),
        (FIRST + frame(2, 200 + (1 << 32), b"", key=False), b"", "longer than 49 days"),
        (
            FIRST,
            sound.segment_header() + sound.fragment(1, 0, [b"a"]).replace(b"\1\0\0\0\tmdat", b"\2\0\0\0\tmdat"),
            "size",
        ),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_other_streams_have_no_exhibit(video, audio, cause):
    with pytest.raises(MalformedVideoError, match=cause):
        mp4(video, audio)

"""A clip has the requested duration and contains nothing from outside its span, even if edit lists are ignored."""

from array import array
from pathlib import Path

import pytest

from pipeline.video.playback import RecordedStream, movie
from tests.pipeline.films import ffmpeg, since_opening, tracks
from tests.pipeline.numbered_videos import ENCODERS, decode, duration_ms, numbered, numbers

pytestmark = pytest.mark.component


def clip(folder: Path, takes: list[RecordedStream], span: tuple[int, int]) -> Path:
    made, file = movie(takes, (), span), folder / "clip.mp4"
    file.write_bytes(b"".join(made.parts))
    assert file.stat().st_size == made.size
    return file


@pytest.mark.parametrize(
    ("encoder", "since", "until"),
    [
        ("recorder", 1500, 1700),
        ("recorder", 1550, 4450),
        ("recorder", 2050, 4000),
        ("recorder", 1900, 2000),
        ("recorder", 5310, 5350),
        ("recorder", 4500, 60_000),
        ("reordered", 1550, 4450),
        ("reordered", 0, 1300),
        ("mpeg4", 1550, 4450),
    ],
)
def test_a_clip_has_exactly_the_frames_of_its_span(encoder: str, since: int, until: int, tmp_path: Path) -> None:
    video = since_opening(numbered(6, ENCODERS[encoder]), 700)
    file, end = clip(tmp_path, [RecordedStream(lambda: [video])], (since, until)), min(until, 6000)
    assert numbers(file) == list(range(since // 100, -(-end // 100)))
    assert duration_ms(file) == pytest.approx(end - since, abs=1)


def test_frames_from_next_keyframe_are_copied_across_resize(tmp_path: Path) -> None:
    video = since_opening(numbered(3), 0) + since_opening(numbered(2, size="96x64"), 3000)
    takes = [RecordedStream(lambda: [video], piece=lambda offset, size: video[offset : offset + size])]
    (whole,) = tracks(b"".join(movie(takes).parts))
    file = clip(tmp_path, takes, (1500, 3500))
    assert numbers(file) == [*range(15, 30), *range(5)]
    assert [data for _, data, _ in tracks(file.read_bytes())[0].samples[5:]] == [
        data for _, data, _ in whole.samples[20:35]
    ]


@pytest.mark.parametrize(
    ("span", "expected"), [((3000, 5200), [None, 0, 1]), ((3000, 4000), [None]), ((4950, 5100), [None, 0])]
)
def test_clip_starting_in_gap_omits_frame_before_gap(
    span: tuple[int, int], expected: list[int | None], tmp_path: Path
) -> None:
    video = since_opening(numbered(1), 0) + since_opening(numbered(1), 5000)
    file = clip(tmp_path, [RecordedStream(lambda: [video], gaps=[(900, 4900)])], span)
    assert (numbers(file), duration_ms(file)) == (expected, span[1] - span[0])


@pytest.mark.parametrize("with_video", [True, False])
@pytest.mark.parametrize(("codec", "delay_ms"), [("aac", 22), ("libopus", 7)])
def test_no_sound_from_outside_the_span_is_in_a_clip(
    codec: str, delay_ms: int, with_video: bool, tmp_path: Path
) -> None:
    """The recording is loud right up to both cuts, and quiet between them. The encoder delays it by `delay_ms`."""
    source = "aevalsrc='sin(2*PI*440*t)*if(between(t,1.5,3.5),0.02,0.9)':s=48000:d=5"
    sound = since_opening(ffmpeg("-f", "lavfi", "-i", source, "-ac", "2", "-c:a", codec), 0)
    video = since_opening(numbered(5), 0)
    takes = [RecordedStream(lambda: [video])] * with_video + [RecordedStream(lambda: [sound])]
    file = clip(tmp_path, takes, (1500 + delay_ms, 3499 + delay_ms))
    heard = array("f", decode(file, "-vn", "-ac", "1", "-f", "f32le"))
    assert 0.01 < max(heard) < 0.06
    assert len(heard) / 48 == pytest.approx(2000, abs=45)
    assert duration_ms(file) == pytest.approx(1999, abs=1)

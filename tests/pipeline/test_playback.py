import json
import random
import struct
import subprocess
from collections.abc import Mapping
from itertools import accumulate, pairwise
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pipeline.video.fmp4 import MalformedVideoError
from pipeline.video.playback import RecordedStream, join_epochs, movie, seekable
from pipeline.video.track_boxes import SAMPLES_MAX
from tests.pipeline.films import SETS, Track, encoded, picture, recorded, since_opening, tone, tracks


def build_mp4(
    data: bytes, starts: Mapping[int, int] | None = None, ends: int = 0, sizes: list[int] | None = None
) -> bytes:
    cuts = [0, *sorted({min(size, len(data)) for size in sizes or []}), len(data)]
    parts = [data[a:b] for a, b in pairwise(cuts)]
    made = movie([RecordedStream(lambda: parts, starts or {}, ends)])
    whole = b"".join(made.parts)
    assert len(whole) == made.size
    return whole


def only_track(*given: object) -> Track:
    (track,) = tracks(build_mp4(*given))  # type: ignore[arg-type]
    return track


def sets(size: int) -> bytes:
    return b"".join(len(one).to_bytes(4, "big") + one for one in SETS[size])


pictures = st.tuples(st.integers(1, 3000), st.sampled_from([b"K", b"p"]), st.binary(max_size=9))


@given(st.lists(pictures, min_size=1, max_size=30), st.integers(0, 10_000), st.lists(st.integers(0, 9000), max_size=9))
def test_frames_keep_their_times_with_any_input_fragmentation(
    steps: list[tuple[int, bytes, bytes]], opened: int, sizes: list[int]
) -> None:
    times = list(accumulate((step for step, _, _ in steps), initial=opened))
    frames = {ms: key + data for ms, (_, key, data) in zip(times, steps, strict=False)}
    track = only_track(recorded(frames), None, 0, sizes)
    assert track.samples == [(ms - times[0], data, data[:1] == b"K") for ms, data in frames.items()]
    assert (track.scale, track.delay_ms, track.duration) == (1000, 0, times[len(frames) - 1] - times[0] + 500)


def test_resize_continues_track_with_parameter_sets_in_keyframes() -> None:
    first, second = recorded({40: b"Ka", 90: b"pb"}), recorded({900: b"Kc", 950: b"pd", 990: b"Ke"}, 3)
    track = only_track(first + second + recorded({2000: b"Kf"}))
    expected = [(0, sets(1) + b"Ka", True), (50, b"pb", False), (860, sets(3) + b"Kc", True), (910, b"pd", False)]
    assert track.samples == [*expected, (950, sets(3) + b"Ke", True), (1960, sets(1) + b"Kf", True)]
    assert (track.sides, len(track.entries)) == ((100, 80), 1)


def test_encoder_restart_with_same_settings_adds_no_parameter_sets() -> None:
    track = only_track(recorded({0: b"Ka"}) + recorded({700: b"Kb"}))
    assert track.samples == [(0, b"Ka", True), (700, b"Kb", True)]


@pytest.mark.parametrize("wide", [False, True])
def test_ffmpeg_segments_with_different_time_scales_keep_their_speed(wide: bool) -> None:
    """Applying the first segment's time scale to all segments would change the duration, from 30 s to 37.6 s."""
    first = encoded(15_360, 1024, [b"Ka", b"pb", b"pc"], wide=wide)
    second = encoded(12_288, 1024, [b"Kd", b"pe", b"pf"], wide=wide)
    third = encoded(90_000, 9000, [b"Kg"], wide=wide)
    starts = {0: 0, len(first): 3000, len(first + second): 8500}
    track = only_track(first + second + third, starts, 12_000)
    times = [0, 1024, 2048, *(46_080 + 1280 * n for n in range(3)), 130_560]
    assert [(time, data[-2:]) for time, data, _ in track.samples] == list(
        zip(times, [b"Ka", b"pb", b"pc", b"Kd", b"pe", b"pf", b"Kg"], strict=True)
    )
    assert track.duration == 12 * 15_360, "the last picture stands for the gap at the end"


@given(st.lists(pictures, min_size=1, max_size=30), st.integers(0, 4_000), st.integers(0, 4_000), st.integers(1, 50))
def test_any_byte_range_can_be_read_independently(
    steps: list[tuple[int, bytes, bytes]], first: int, length: int, most: int
) -> None:
    times = accumulate(step for step, _, _ in steps)
    data = recorded({ms: key + data for ms, (_, key, data) in zip(times, steps, strict=True)})
    take = RecordedStream(lambda: [data], piece=lambda offset, size: data[offset : offset + min(size, most)])
    whole, made = b"".join(movie([take]).parts), seekable([take])
    assert made.size == len(whole)
    assert b"".join(made.read(first, first + length)) == whole[first : first + length]


def test_times_are_monotonic() -> None:
    first, second = encoded(1000, 100, [b"Ka", b"pb"]), encoded(1000, 100, [b"Kc", b"pd"])
    assert [time for time, _, _ in only_track(first + second, {0: 0, len(first): 50}).samples] == [0, 100, 101, 201]
    assert [time for time, _, _ in only_track(first + second).samples] == [0, 100, 200, 300], "one follows the other"
    back = recorded({5000: b"Ka", 5100: b"pb"}) + recorded({100: b"Kc", 250: b"pd"})
    assert [time for time, _, _ in only_track(back).samples] == [0, 100, 101, 251]


def test_gap_of_weeks_falls_back_to_millisecond_time_scale() -> None:
    first, weeks = encoded(90_000, 6000, [b"Ka", b"pb", b"pc"]), 30 * 86_400_000
    track = only_track(first + encoded(90_000, 6000, [b"Kd"]), {0: 0, len(first): weeks})
    assert (track.scale, [time for time, _, _ in track.samples]) == (1000, [0, 67, 133, weeks])
    assert track.duration == weeks + 67


@given(st.integers(1, 200))
def test_truncated_last_fragment_is_omitted(less: int) -> None:
    whole = recorded({0: b"Ka", 70: b"pb" * 20, 1100: b"pc" * 20})
    kept = 2 if less <= 148 else 1
    assert [time for time, _, _ in only_track(whole[:-less]).samples] == [0, 70][:kept]


@given(st.binary(max_size=300))
def test_arbitrary_bytes_raise_only_malformed_error(data: bytes) -> None:
    for prefix in (b"", recorded({0: b"Ka"}), recorded({}) * 2, encoded(1000, 9, [b"K"])):
        try:
            build_mp4(prefix + data)
        except MalformedVideoError:
            continue


@given(st.integers(0, 3000), st.integers(1, 255), st.integers(0, 60))
def test_damaged_box_raises_only_malformed_error(at: int, change: int, less: int) -> None:
    data = bytearray(recorded({0: b"Ka", 2**32 - 1: b"pb"}) + encoded(1000, 9, [b"K", b"p", b"p"], size=2))
    data[at % len(data)] ^= change
    try:
        build_mp4(bytes(data[: len(data) - less]), {0: 2**40})
    except MalformedVideoError:
        return


def test_excessive_sample_count_is_rejected_immediately() -> None:
    whole = encoded(1000, 9, [b"K", b"p"])
    at = whole.index(b"trun") + 4
    for flags in (b"\0\0\0\1", b"\0\0\2\5"):
        claim = flags + (SAMPLES_MAX + 1).to_bytes(4, "big")
        with pytest.raises(MalformedVideoError):
            build_mp4(whole[:at] + claim + whole[at + 8 :])


def test_clip_starting_during_a_keyframe_is_copied() -> None:
    first = recorded({ms: (b"K" if ms % 1000 == 500 else b"p") + b"%d" % ms for ms in range(500, 6500, 250)})
    second = recorded({ms: (b"K" if ms % 1000 == 500 else b"p") + b"%d" % ms for ms in range(6500, 9000, 250)}, 2)

    def part(since: int, until: int) -> list[tuple[int, bytes]]:
        chapters = [(500, "recording"), (7000, "nothing"), (8000, "recording")]
        (track,) = tracks(b"".join(movie([RecordedStream(lambda: [first + second])], chapters, (since, until)).parts))
        assert track.duration == min(until, 8750) - since
        return [(ms, data[-4:]) for ms, data, _ in track.samples]

    assert part(1200, 1900) == [(0, b"1500"), (50, b"1750"), (300, b"2000"), (550, b"2250")]
    assert [data for _, data in part(5100, 6600)] == [b"5500", b"5750", b"6000", b"6250", b"6500", b"6750", b"7000"]
    assert part(0, 1) == [(0, b"K500")]
    assert len(part(0, 99_000)) == 34
    with pytest.raises(MalformedVideoError, match="ends before"):
        part(9000, 10_000)


def test_segments_in_memory_can_be_joined() -> None:
    first, second = encoded(1000, 100, [b"Ka"]), encoded(500, 50, [b"Kb"])
    (track,) = tracks(b"".join(join_epochs([first, second], [0, 400])))
    assert track.samples == [(0, b"Ka", True), (400, b"Kb", True)]


@pytest.mark.component
def test_chapters_are_readable_and_long_titles_are_truncated(tmp_path: Path) -> None:
    chapters = [(0, "recording"), (700, "nothing for 0:02: " + "é" * 200), (2700, "recording")]
    file = tmp_path / "film.mp4"
    file.write_bytes(b"".join(movie([RecordedStream(lambda: [recorded({500: b"Ka", 3000: b"Kb"})])], chapters).parts))
    command = ["ffprobe", "-v", "error", "-show_chapters", "-of", "json", str(file)]
    parsed = json.loads(subprocess.run(command, check=True, capture_output=True).stdout)["chapters"]
    starts = [float(one["start_time"]) for one in parsed]
    assert starts == [0, 0.2, 2.2], "the film begins with its first picture"
    assert [one["tags"]["title"] for one in parsed] == ["recording", "nothing for 0:02: " + "é" * 118, "recording"]


def probed(file: Path) -> tuple[dict[str, list[float]], float]:
    """Return the presentation times of the packets by codec, and the total duration."""
    command = ["ffprobe", "-v", "error", "-show_packets", "-show_format", "-show_streams", "-of", "json", str(file)]
    done = subprocess.run(command, check=True, capture_output=True)
    assert done.stderr == b""
    parsed = json.loads(done.stdout)
    times: dict[str, list[float]] = {stream["codec_name"]: [] for stream in parsed["streams"]}
    for packet in parsed["packets"]:
        times[parsed["streams"][packet["stream_index"]]["codec_name"]].append(float(packet["pts_time"]))
    return times, float(parsed["format"]["duration"])


def decoded(file: Path, *options: str) -> str:
    """Decode the file with FFmpeg, failing on the first error, and return its stderr."""
    command = [
        "ffmpeg",
        "-nostdin",
        "-hide_banner",
        "-nostats",
        "-xerror",
        "-i",
        str(file),
        *options,
        "-f",
        "null",
        "-",
    ]
    return subprocess.run(command, check=True, capture_output=True, text=True).stderr


@pytest.mark.component
def test_recordings_of_two_sizes_and_speeds_play_as_one(tmp_path: Path) -> None:
    small, large = picture("64x48", 10, 2), picture("160x120", 15, 3)
    rng = random.Random(3)
    file = tmp_path / "film.mp4"
    file.write_bytes(build_mp4(small + large, {0: 0, len(small): 6500}, 0, [rng.randrange(60_000) for _ in range(9)]))
    times, lasts = probed(file)
    assert times["h264"] == pytest.approx([n / 10 for n in range(20)] + [6.5 + n / 15 for n in range(45)], abs=0.001)
    assert lasts == pytest.approx(9.5, abs=0.001)
    frames = decoded(file, "-noautoscale", "-vf", "showinfo")
    assert (frames.count(" s:64x48 "), frames.count(" s:160x120 ")) == (20, 45)


@pytest.mark.component
@pytest.mark.parametrize("codec", ["aac", "libopus"])
def test_audio_is_in_sync_with_video_and_gaps_are_silent(codec: str, tmp_path: Path) -> None:
    """Gaps must contain encoded silence: browsers skip a gap that exists only in the sample table."""
    video = since_opening(picture("64x48", 10, 4), 300)
    sound = since_opening(tone(440, 1, codec), 100) + since_opening(tone(880, 1, codec), 3100)
    file = tmp_path / "film.mp4"
    made = movie([RecordedStream(lambda: [video]), RecordedStream(lambda: [sound])])
    file.write_bytes(b"".join(made.parts))
    times, lasts = probed(file)
    assert times.pop("h264") == pytest.approx([0.2 + n / 10 for n in range(40)], abs=0.001)
    (heard,) = times.values()
    assert max(later - earlier for earlier, later in pairwise(heard)) < 0.04
    assert lasts == pytest.approx(4.2, abs=0.001) == made.duration_ms / 1000
    output = decoded(file, "-af", "silencedetect=n=-60dB:d=0.5")
    silent = [float(line.split("silence_")[1].split()[1]) for line in output.splitlines() if "silence_" in line]
    assert silent == pytest.approx([1, 3], abs=0.05)


@pytest.mark.component
@pytest.mark.parametrize("drift", [-480, 480])
def test_sound_card_clock_drift_does_not_desynchronise_audio(drift: int) -> None:
    """Browsers play every audio frame in full, so frames are dropped or inserted where the clocks diverge."""
    sound, at = bytearray(since_opening(tone(440, 20, "aac"), 0)), 0
    times = list[int]()
    while (at := sound.find(b"tfdt", at + 1)) >= 0:
        (time,) = struct.unpack_from(">Q", sound, at + 8)
        times.append(time + drift * len(times))
        struct.pack_into(">Q", sound, at + 8, times[-1])
    (heard,) = tracks(build_mp4(bytes(sound)))
    assert abs(drift) * len(times) > 48_000 / 4, "a quarter of a second"
    assert abs(1024 * len(heard.samples) - heard.duration) < 48_000 / 10


@pytest.mark.component
def test_clips_play_from_recording_too_long_for_the_index(monkeypatch: pytest.MonkeyPatch) -> None:
    """Both tracks have a gap and several segments. Each clip must equal the one made with a full index."""
    epochs = ((range(300, 15_300, 20), 1), (range(15_300, 30_000, 20), 2), (range(50_000, 70_000, 20), 1))
    video = b"".join(
        recorded({ms: (b"p" if (ms - times[0]) % 1000 else b"K") + b"%d" % ms for ms in times}, size)
        for times, size in epochs
    )
    heard = tone(440, 20, "aac")
    sound = since_opening(heard, 100) + since_opening(heard, 49_000)
    takes = [RecordedStream(lambda: [video]), RecordedStream(lambda: [sound])]
    spans = [(since, since + 2_000) for since in (*range(200, 28_000, 2_000), *range(49_900, 69_000, 2_000))]
    expected = [b"".join(movie(takes, (), span).parts) for span in spans]
    monkeypatch.setattr("pipeline.video.samples.SAMPLES_MAX", 250)
    assert [
        span for span, one in zip(spans, expected, strict=True) if b"".join(movie(takes, (), span).parts) != one
    ] == []
    for span in (None, (10_200, 20_000)):
        with pytest.raises(MalformedVideoError, match=r"more than 250 frames.*--from and --to"):
            movie(takes, (), span)


def test_last_chapter_counts_the_chapters_that_do_not_fit() -> None:
    chapters = [(10 * number, f"gap {number}") for number in range(300)]
    made = b"".join(movie([RecordedStream(lambda: [recorded({0: b"Ka", 3000: b"Kb"})])], chapters).parts)
    assert b"(45 later chapters do not fit into an MP4) gap 254" in made

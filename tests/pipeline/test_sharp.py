"""Videos with the tiles drawn in, the comparison of tiles and video, and the tiles in ordinary clips."""

import subprocess
from contextlib import closing
from dataclasses import replace

import av
import numpy as np
import pytest

from pipeline.sources.encoding.encoders import BASELINE, ENCODERS, Encoder
from pipeline.video import boxes, sharp_encoder
from pipeline.video.fmp4 import MalformedVideoError
from pipeline.video.playback import RecordedStream, movie
from pipeline.video.sharp import TileReport, contains_tiles
from pipeline.video.spool import Spool
from pipeline.video.tile_layer import TileLayer
from pipeline.video.tiles import UUID, payloads
from pipeline.video.track_boxes import EMPTY_FRAME
from tests.pipeline.films import since_opening, tone, tracks
from tests.pipeline.numbered_videos import ENCODERS as OLD_ENCODERS
from tests.pipeline.numbered_videos import duration_ms, numbered, numbers
from tests.pipeline.screencast import Screencast, pictures
from tests.pipeline.sharpening import CARD, OTHER, forged, sharpen
from tests.pipeline.textcard import HEIGHT, LEGIBLE_DB, LINE, WIDTH, as_bgra, psnr, text_card

pytestmark = pytest.mark.component


def test_sharp_video_keeps_sound_chapters_times_and_sizes(tmp_path):
    small, large = Screencast(WIDTH, HEIGHT, at=300), Screencast(WIDTH + 51, HEIGHT + 21, BASELINE, at=3000)
    small.show(CARD)
    large.show(OTHER)
    video, sound = small.mp4() + large.mp4(), since_opening(tone(440, 4, "aac"), 0)
    others, chapters = [RecordedStream(lambda: [sound])], [(0, "recording"), (1300, "nothing"), (3000, "again")]
    plain = b"".join(movie([RecordedStream(lambda: [video]), *others], chapters).parts)
    file, report = sharpen(tmp_path, video, others=others, chapters=chapters)
    sharp = file.read_bytes()
    (old, old_sound), (new, new_sound) = tracks(plain), tracks(sharp)
    assert new_sound == old_sound
    assert (new.delay_ms, new.duration) == (old.delay_ms, old.duration)
    assert [ms for ms, _, _ in new.samples] == [ms for ms, _, _ in old.samples]
    assert sharp.partition(b"chpl")[2][:50] == plain.partition(b"chpl")[2][:50] != b""
    assert (contains_tiles(plain), UUID in sharp) == (True, False)
    with av.open(str(file)) as source:
        assert {(frame.width, frame.height) for frame in source.decode(video=0)} == {(WIDTH, HEIGHT), (500, 86)}
    shown = pictures(file, WIDTH, HEIGHT)
    assert psnr(shown[len(small.fragments) - 1], CARD) >= LEGIBLE_DB
    assert psnr(shown[-1], OTHER) >= LEGIBLE_DB
    assert (report.frames_with_tiles > 0, report.disagreements, report.coarse_frames) == (True, (), 0)


@pytest.fixture(scope="module")
def story():
    """Other text until 1 s and from 3 s, the card in between, and a keyframe at 2 s."""
    cast = Screencast(WIDTH, HEIGHT)
    cast.show(OTHER)
    cast.show(CARD)
    cast.step(key=True)
    cast.show(CARD, 900)
    cast.show(OTHER)
    return cast.mp4()


@pytest.mark.parametrize("since", [1650, 2000])
def test_sharp_clip_is_legible_from_its_first_frame_and_has_nothing_else(story, since, tmp_path):
    file, _ = sharpen(tmp_path, story, (since, 3000))
    assert min(psnr(picture, CARD) for picture in pictures(file, WIDTH, HEIGHT)) >= LEGIBLE_DB
    assert duration_ms(file) == 3000 - since
    assert UUID not in file.read_bytes()


def test_sharp_clip_that_starts_in_a_gap_has_no_tiles_from_before_it(tmp_path):
    before, after = Screencast(WIDTH, HEIGHT), Screencast(WIDTH, HEIGHT, at=5000)
    before.show(OTHER)
    after.show(CARD)
    file, _ = sharpen(tmp_path, before.mp4() + after.mp4(), (3000, 6000), gaps=[(1000, 5000)])
    shown = pictures(file, WIDTH, HEIGHT)
    assert shown[0, ..., :3].max() <= 2
    assert psnr(shown[-1], CARD) >= LEGIBLE_DB
    with pytest.raises(MalformedVideoError, match="ends before"):
        sharpen(tmp_path, before.mp4(), (3000, 6000))


@pytest.mark.parametrize("since", [1050, 2000])
def test_ordinary_clip_contains_only_tiles_of_its_span(story, since):
    (track,) = tracks(b"".join(movie([RecordedStream(lambda: [story])], (), (since, 3000)).parts))
    layer = TileLayer(WIDTH, HEIGHT)
    for ms, data, is_key in track.samples:
        assert (UUID in data) <= (since + ms >= 2000), "the re-encoded frames have no updates"
        layer.advance([*payloads(data)], is_key=is_key)
        is_tile = layer.shown[..., 3] > 0
        assert np.array_equal(layer.shown[is_tile], CARD[is_tile])
    assert is_tile.any()


@pytest.mark.parametrize(
    ("encoder", "span"), [("recorder", None), ("reordered", (550, 1450)), ("reordered", None), ("mpeg4", None)]
)
def test_recording_without_tiles_keeps_its_frames(encoder, span, tmp_path):
    file, report = sharpen(tmp_path, since_opening(numbered(2, OLD_ENCODERS[encoder]), 700), span)
    assert numbers(file) == list(range(5, 15) if span else range(20))
    assert report == TileReport()


def with_the_same_luma():
    """Return the card with a red mark that changes no pixel's brightness."""
    picture = CARD.copy()
    picture[48:56, 432:440, :3] = 0, 0, 81
    return picture


@pytest.mark.parametrize(
    "shown",
    [OTHER, with_the_same_luma(), np.concatenate([CARD[:16], OTHER[16:32], CARD[32:]]), as_bgra(text_card(LINE[:-1]))],
    ids=["other text", "colour only", "one blue line", "one character less"],
)
def test_tiles_that_differ_from_the_video_are_reported(shown, tmp_path):
    _, report = sharpen(tmp_path, forged(shown, (500, 900), (2000, 2040)), (100, 9000))
    assert [period[:2] for period in report.disagreements] == [(400, 800), (1900, 1940)]


def test_disagreements_beyond_the_list_are_counted(tmp_path):
    periods = [(100 * number, 100 * number + 50) for number in range(sharp_encoder.DISAGREEMENTS_LISTED + 2)]
    _, report = sharpen(tmp_path, forged(OTHER, *periods))
    assert ([period[:2] for period in report.disagreements], report.unlisted) == (periods[:-2], 2)


HONEST = {
    "main": ENCODERS[0],
    "baseline": BASELINE,
    "coarsest": replace(ENCODERS[0], options=(*ENCODERS[0].options, ("qp", "51"))),
    # Like a hardware encoder: 8×8 transforms, deblocking, and a quantiser that follows a starved bit rate.
    "rate control": Encoder("libx264", (("preset", "medium"), ("tune", "zerolatency"), ("b", "60000"))),
}


@pytest.mark.parametrize("name", HONEST)
def test_honest_recording_has_no_disagreements(name, tmp_path):
    rng, cast = np.random.default_rng(35), Screencast(WIDTH - 3, 125, HONEST[name])
    stripes = as_bgra(255 * rng.integers(0, 2, (2, WIDTH, 3), np.uint8).repeat(32, 0))
    page = np.vstack([CARD, 255 - OTHER, stripes, as_bgra(255 * rng.integers(0, 2, (64, WIDTH, 3), np.uint8))])
    for top in (0, 7, 70, 131, 130, 0):
        cast.show(page[top : top + 125, : WIDTH - 3], 600)
        cast.step(key=top == 70)
    _, report = sharpen(tmp_path, cast.mp4())
    assert (report.frames_with_tiles > 5, report.disagreements) == (True, ())
    assert (report.coarse_frames > 0) == (name in {"coarsest", "rate control"})


def test_damaged_tiles_and_frames_are_refused(story, tmp_path):
    with pytest.raises(MalformedVideoError, match="not a lossless WebP image"):
        sharpen(tmp_path, story.replace(b"WEBPVP8L", b"WEBPVP8X"))
    header, fragment, _ = boxes.split_fragment(forged(CARD))
    picture = fragment[len(EMPTY_FRAME) :]
    with pytest.raises(MalformedVideoError, match="cannot be decoded"):
        sharpen(tmp_path, header + boxes.frame(1, 0, picture[:-3000] + bytes(3000), key=True))


def test_oversized_frame_is_refused(tmp_path):
    source = ["-f", "lavfi", "-i", "color=size=8400x8400", "-frames:v", "1", "-preset", "ultrafast", "-f", "h264", "-"]
    stream = subprocess.run(["ffmpeg", "-v", "error", "-nostdin", *source], check=True, capture_output=True).stdout
    parameters, picture, _ = boxes.split_access_unit(stream)
    with pytest.raises(MalformedVideoError, match="more than 70,000,000 pixels"):
        sharpen(tmp_path, boxes.segment_header(parameters, 8400, 8400) + boxes.frame(1, 0, picture, key=True))


def test_spool_has_no_name_and_no_plaintext(tmp_path):
    parts = [b"secret" * 100, b"secret" * 100, b"end"]
    with closing(Spool(tmp_path)) as spool:
        for part in parts:
            spool.append(part)
        assert [*spool.parts()] == [*spool.parts()] == parts
        spool._file.seek(0)
        stored = spool._file.read()
        assert (b"secret" in stored, stored.count(stored[:16]), [*tmp_path.iterdir()]) == (False, 1, [])

"""The shortcuts of conversion and encoding give the same pictures as the long way."""

import random

import av
import numpy as np
import pytest

from pipeline.sources.encoding import cells, x264
from pipeline.sources.encoding.encoders import BASELINE, ENCODERS, Search
from pipeline.sources.encoding.frame_buffer import FrameBuffer
from pipeline.sources.encoding.library_encoder import LibraryEncoder
from pipeline.sources.encoding.still_frames import StillFrames
from pipeline.sources.messages import Flag
from pipeline.sources.source import Picture
from tests.pipeline.tile_recordings import Recording

WIDTH, HEIGHT = 400, 320


def page(width, height):
    """Return grey detail without repetition."""
    return np.random.default_rng(1).integers(0, 256, (height, width, 1), np.uint8).repeat(4, 2)


def waves(step):
    y, x = np.mgrid[:HEIGHT, :WIDTH]
    return (128 + 100 * np.sin((x + y + 9 * step) / 40)).astype(np.uint8)[..., None].repeat(4, 2)


@pytest.mark.parametrize("width", [1, 16, 17, 35])
def test_each_pixel_is_compared_in_its_own_cell(width):
    old = np.zeros((18, width + 1, 4), np.uint8)[:, 1:]
    for y, x in np.ndindex(old.shape[:2]):
        new = old.copy()
        new[y, x, x % 3] = 1
        assert np.argwhere(cells.differing(new, old)).tolist() == [[y // 16, x // 16]]


@pytest.mark.parametrize(("width", "height"), [(WIDTH, HEIGHT), (WIDTH + 3, HEIGHT + 7)])
@pytest.mark.parametrize("shift", [36, -18, 7, 2, -150])
def test_scrolled_picture_converts_like_a_new_one(width, height, shift, monkeypatch):
    long = np.random.default_rng(2).integers(0, 256, (3 * height, width, 4), np.uint8)
    before, after = long[height : 2 * height].copy(), long[height + shift : 2 * height + shift].copy()
    before[20:30, 50:90] = after[20:30, 50:90] = 9  # something that does not scroll
    buffer, fresh, converted = FrameBuffer(width, height), FrameBuffer(width, height), []
    buffer.update(Picture(before))
    fresh.update(Picture(after))
    convert = buffer._convert
    monkeypatch.setattr(buffer, "_convert", lambda block: (converted.append(block.size[1]), convert(block)))
    buffer.update(Picture(after))
    assert abs(buffer.frame.to_ndarray().astype(int) - fresh.frame.to_ndarray()).max() <= 1
    assert (sum(converted) < height // 16) == (shift % 2 == 0)


@pytest.mark.parametrize("encoder", [ENCODERS[0], BASELINE], ids=["main", "baseline"])
def test_stream_with_copied_still_frames_decodes_like_the_encoders_own(encoder, monkeypatch):
    submit, decoder, own = LibraryEncoder._submit, av.CodecContext.create("h264", "r"), []
    decoder.thread_count = 1

    def submit_and_decode(*args, key):
        packets = submit(*args, key=key)
        own.extend(frame.to_ndarray(format="bgra") for frame in decoder.decode(av.Packet(bytes(packets[0]))))
        return packets

    monkeypatch.setattr(LibraryEncoder, "_submit", submit_and_decode)
    recording, draw = Recording(WIDTH, HEIGHT, encoder), random.Random(3)
    recording.screen[:] = page(WIDTH, HEIGHT)
    for step in range(150):
        if draw.random() < 0.2:
            recording.screen[draw.randrange(HEIGHT) :, : draw.randrange(WIDTH)] += 40
        recording.step(Flag(Flag.KEY * (draw.random() < 0.03)), due=True)
        assert np.array_equal(recording.viewers[0].video, own[-1]), step
    assert len(own) < 50


def test_unknown_slice_header_is_passed_on_and_never_copied():
    stills, other = StillFrames(), b"\0\0\0\1\x41\xe0\x20\x01\x80"
    assert [stills.follow(other, is_key=False, is_still=True) for _ in range(3)] == [other] * 3
    assert stills.copy() is None


def test_search_for_motion_follows_the_kind_of_change():
    long, buffer = page(WIDTH, 2 * HEIGHT), FrameBuffer(WIDTH, HEIGHT)
    searches = []
    for picture in (waves(0), waves(1), *(long[top : top + HEIGHT] for top in (0, 35, 110, 260))):
        buffer.update(Picture(picture))
        searches.append(buffer.take_changes().search)
    assert searches == [Search.WIDE, Search.NARROW, Search.WIDE, Search.NEAR, Search.WIDE, Search.FAR]


def test_encoder_changes_its_search_between_frames():
    long, buffer, encoder = (
        page(WIDTH, 2 * HEIGHT),
        FrameBuffer(WIDTH, HEIGHT),
        LibraryEncoder(ENCODERS[0], WIDTH, HEIGHT, 25),
    )
    sizes = []
    for number, search in enumerate((Search.WIDE, Search.NARROW, Search.WIDE)):
        buffer.update(Picture(long[36 * number :][:HEIGHT]))
        sizes.append(len(encoder.encode(buffer.frame, 40 * number, key=not number, search=search)[0][1]))
    assert sizes[2] < sizes[1] / 3


def brightness_after_unreported_change():
    """Encode a dark frame, then a bright one that is declared unchanged. Return the decoded brightness."""
    encoder, decoder = LibraryEncoder(ENCODERS[0], WIDTH, HEIGHT, 25), av.CodecContext.create("h264", "r")
    decoder.thread_count = 1
    for number, brightness in enumerate((40, 40, 200)):
        frame = av.VideoFrame.from_ndarray(np.full((HEIGHT * 3 // 2, WIDTH), brightness, np.uint8), "yuv420p")
        ((_, stream),) = encoder.encode(frame, number, key=not number, changed=[], search=Search.NARROW)
        (decoded,) = decoder.decode(av.Packet(stream))
    return round(decoded.to_ndarray().mean(), -1)


def test_encoder_skips_what_is_declared_unchanged():
    assert brightness_after_unreported_change() == 40


@pytest.mark.parametrize("offset", [0, 8, 16, 32, 40, 1 << 60])
def test_encoder_examines_whole_frames_if_pyav_has_another_layout(offset, monkeypatch):
    monkeypatch.setattr(x264, "_FIRST_FIELD", offset)
    assert brightness_after_unreported_change() == 200


@pytest.mark.parametrize(("name", "value"), [("library_versions", {"libavcodec": (99, 0, 0)}), ("_core", None)])
def test_encoder_examines_whole_frames_with_another_ffmpeg(name, value, monkeypatch):
    monkeypatch.setattr(av, name, value)
    monkeypatch.setattr(x264, "_libraries", x264._load_libraries())
    assert brightness_after_unreported_change() == 200

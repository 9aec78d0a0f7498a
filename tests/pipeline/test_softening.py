"""Large changes on a slow link: soft at first, and as sharp as ever soon afterwards."""

from math import inf
from random import Random
from string import ascii_lowercase

import numpy as np
import pytest
from PIL import Image, ImageDraw

from pipeline.sources.encoding.softening import SHARP_S
from pipeline.sources.messages import RATE_MIN, UNLIMITED_LINK, Flag, link_code, link_rate
from tests.pipeline.textcard import as_bgra, monospace, psnr
from tests.pipeline.tile_recordings import STEP_MS, Recording

WIDTH, HEIGHT = 640, 368
RATE = 30_000
"""As slow for this screen as 1 Mbit/s is for 720p."""
SHARP_DB = 34


@pytest.fixture(scope="module")
def page():
    """Grey text, which gets no tiles."""
    draw, picture = Random(1), Image.new("L", (WIDTH, 3 * HEIGHT), 245)
    for top in range(0, picture.height, 18):
        ImageDraw.Draw(picture).text((4, top), "".join(draw.choices(ascii_lowercase + "    ", k=80)), 32, monospace(13))
    return as_bgra(np.asarray(picture.convert("RGB")))


def recording_at(rate):
    recording = Recording(WIDTH, HEIGHT)
    recording.rate = rate
    recording.step()
    return recording


def quality(recording):
    return psnr(recording.viewers[0].video, recording.screen)


def test_page_of_text_does_not_block_a_slow_link_and_becomes_sharp(page):
    fast, slow = recording_at(1_000_000), recording_at(RATE)
    for recording in (fast, slow):
        recording.screen[:] = page[:HEIGHT]
        recording.step()
    assert len(fast.frames[-1].body) > SHARP_S * RATE > len(slow.frames[-1].body)
    assert quality(fast) > SHARP_DB > quality(slow)
    slow.rest(4_000)
    assert quality(slow) > SHARP_DB
    assert max(len(frame.body) for frame in slow.frames[2:]) < 0.3 * RATE
    assert slow.encoder.tiles_due is None


def test_small_change_is_sharp_at_once_beside_soft_ones(page):
    recording = recording_at(RATE)
    recording.screen[:] = page[:HEIGHT]
    recording.step()
    word = slice(320, 352), slice(32, 128)
    recording.screen[word] = page[5:37, :96]
    recording.step()
    assert psnr(recording.viewers[0].video[word], recording.screen[word]) > SHARP_DB - 2


@pytest.mark.parametrize("shift", [8, 9])
def test_soft_page_scrolls_as_cheaply_as_a_sharp_one(page, shift):
    recording = recording_at(RATE)
    for top in range(0, 10 * shift, shift):
        recording.screen[:] = page[top : top + HEIGHT]
        recording.step()
    assert max(len(frame.body) for frame in recording.frames[2:]) < 0.3 * RATE


def test_scrolling_is_soft_while_the_link_is_congested_and_a_still_page_becomes_sharp_anyway(page):
    sizes = {}
    for rate in (1_000_000, 0):
        recording = recording_at(inf)
        for top in range(0, 360, 72):
            recording.screen[:] = page[top : top + HEIGHT]
            recording.step()
            recording.rate = rate
        sizes[rate] = sum(len(frame.body) for frame in recording.frames[2:])
    assert sizes[0] < sizes[1_000_000] / 2
    recording.rest(5_000)
    assert quality(recording) > SHARP_DB


def test_recording_ends_sharp(page):
    recording = recording_at(RATE)
    recording.screen[:] = page[:HEIGHT]
    recording.step()
    recording.step(Flag.LAST)
    assert quality(recording) > SHARP_DB


@pytest.mark.parametrize("seed", range(4))
def test_random_changes_leave_nothing_soft(page, seed):
    draw, recording, top = Random(seed), recording_at(RATE), 200
    for _ in range(25):
        top = min(max(0, top + draw.choice([-36, -7, 0, 4, 18, 150])), len(page) - HEIGHT)
        rows = slice(draw.choice([0, 0, 100]), HEIGHT)
        recording.screen[rows] = page[top : top + HEIGHT][rows]
        recording.rate = draw.choice([RATE, RATE, inf, 0])
        recording.rest(draw.choice([1, 1, 8]) * STEP_MS)
    recording.rest(5_000)
    sharp = recording_at(inf)
    sharp.screen[:] = recording.screen
    sharp.step()
    assert (
        np.abs(recording.encoder.buffer.frame.to_ndarray().astype(int) - sharp.encoder.buffer.frame.to_ndarray()).max()
        <= 1
    )


def test_rate_reaches_the_screen_process_roughly_and_has_a_floor():
    assert [link_rate(link_code(rate)) for rate in (0, 1, inf)] == [0, RATE_MIN, inf]
    assert link_code(1e30) == UNLIMITED_LINK
    for rate in (70_000, 125_000, 500_000, 1e8):
        assert link_rate(link_code(rate)) == pytest.approx(rate, rel=0.05)

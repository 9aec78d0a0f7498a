"""The batches of tile updates for the player: where they start, where they end, and their times."""

import struct

import pytest

from node.web.playback import recordings
from node.web.playback.recordings import BATCH_FRAMES, NEVER, RESEND_FRAMES, TileFeed
from pipeline.sources import sound
from pipeline.video.boxes import frame, segment_header
from pipeline.video.playback import RecordedStream, seekable
from pipeline.video.tiles import TileUpdate, pack_update, parse_update
from tests.pipeline.films import SETS

FRAMES, KEY_EVERY, RESIZED, STEP_MS, FIRST_MS = 3_000, 200, 2_000, 40, 700
SLICE = b"\0\0\0\2\x65\x88"


def stream(data):
    return RecordedStream(lambda: [data], piece=lambda offset, size: data[offset : offset + size])


def feed_of(*others):
    """Return the feed of a video in which every tenth frame has an update, whose serial is the frame's number."""
    parts = []
    for number in range(FRAMES):
        if number in {0, RESIZED}:
            parts.append(segment_header(SETS[2], 320, 200) if number else segment_header(SETS[1], 640, 480))
        picture = (b"" if number % 10 else pack_update(number, TileUpdate())) + SLICE
        parts.append(frame(number + 1, FIRST_MS + STEP_MS * number, picture, key=number % KEY_EVERY == 0))
    return TileFeed(seekable([stream(b"".join(parts)), *others]))


def decode(batch):
    frames, at = [], 24
    while at < len(batch):
        time, width, height, is_key, count, size = struct.unpack_from(">QHH?HI", batch, at)
        assert count == 1
        at += 19 + size
        frames.append((parse_update(batch[at - size : at], width, height)[0], time, width, is_key))
    return struct.unpack_from(">IIQQ", batch), frames


def test_batches_continue_each_other_to_the_end():
    feed, after, frames = feed_of(), 0, []
    while after < FRAMES:
        (first, end, _, until), tiles = decode(feed.batch(0, after))
        assert (first, end, until) == (after, after + BATCH_FRAMES, NEVER if end == FRAMES else STEP_MS * end)
        after, frames = end, frames + tiles
    assert frames == [(n, STEP_MS * n, 640 if n < RESIZED else 320, n % KEY_EVERY == 0) for n in range(0, FRAMES, 10)]
    assert decode(feed.batch(0, 10**30)) == ((FRAMES, FRAMES, NEVER, NEVER), [])


@pytest.mark.parametrize(
    ("shown", "resume", "first"),
    [(5, None, 0), (1_001, None, 800), (1_000 + RESEND_FRAMES, None, 1_000), (1_001, 30, 800), (10**20, None, 2_800)],
)
def test_batch_starts_at_a_keyframe_whose_tiles_have_been_sent_again(shown, resume, first):
    assert decode(feed_of().batch(STEP_MS * shown, resume))[0][0] == first


@pytest.mark.parametrize("limit", ["BATCH_BYTES", "BATCH_VIDEO_BYTES"])
def test_batch_ends_early_if_it_is_large(limit, monkeypatch):
    monkeypatch.setattr(recordings, limit, 1)
    assert decode(feed_of().batch(0)) == ((0, 1, 0, STEP_MS), [(0, 0, 640, True)])


def test_times_count_from_the_sound_if_that_starts_first():
    feed = feed_of(stream(sound.segment_header() + sound.fragment(1, 0, [b"sound"] * 4)))
    assert decode(feed.batch(0))[1][1] == (10, FIRST_MS + 10 * STEP_MS, 640, False)

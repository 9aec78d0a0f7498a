"""For guests, the encoder looks for letters that the screen already shows."""

from pathlib import Path

import av
import numpy as np
import pytest
from PIL import Image, ImageDraw, ImageFont

from pipeline.sources.encoding.encoders import BASELINE, ENCODERS, FAR_PIXELS, Search
from pipeline.sources.encoding.frame_buffer import Changes, FrameBuffer
from pipeline.sources.encoding.library_encoder import LibraryEncoder
from pipeline.sources.encoding.segment import SegmentEncoder
from pipeline.sources.encoding.thorough_search import CELLS_AT_ONCE, CELLS_PER_MS, ThoroughSearch
from pipeline.sources.messages import Flag
from pipeline.sources.source import Picture
from pipeline.sources.x11.viewport import Area

WIDTH, HEIGHT, LINE = 640, 400, 18
STEPS = 6


@pytest.fixture(scope="module")
def text():
    picture, font = Image.new("L", (WIDTH, 4 * HEIGHT), 245), ImageFont.load_default(13)
    words = (Path(__file__).parents[2] / "LICENSE").read_text().split()
    for line in range(picture.height // LINE):
        begin = 13 * line % (len(words) - 13)
        ImageDraw.Draw(picture).text((10, line * LINE), " ".join(words[begin : begin + 13]), 32, font)
    return np.asarray(picture)[..., None].repeat(4, 2)


def scroll(text, chosen, step, search):
    """Return the bytes of the last frames, and the mean squared error of the last picture."""
    buffer, encoder = FrameBuffer(WIDTH, HEIGHT), LibraryEncoder(chosen, WIDTH, HEIGHT, 10)
    decoder, sizes = av.CodecContext.create("h264", "r"), []
    decoder.thread_count = 1
    for number in range(STEPS):
        buffer.update(Picture(text[step * number :][:HEIGHT]))
        ((_, stream),) = encoder.encode(buffer.frame, 100 * number, key=not number, search=search)
        sizes.append(len(stream))
        (decoded,) = decoder.decode(av.Packet(stream))
    difference = decoded.to_ndarray().astype(int) - buffer.frame.to_ndarray()
    return sum(sizes[2:]), (difference[:HEIGHT] ** 2).mean()


@pytest.mark.parametrize("chosen", [ENCODERS[0], BASELINE], ids=["main", "baseline"])
@pytest.mark.parametrize("step", [2 * LINE, 37, FAR_PIXELS])
def test_scrolled_text_takes_fewer_bytes_and_is_no_less_exact(text, chosen, step):
    size, error = scroll(text, chosen, step, Search.FAR)
    thorough_size, thorough_error = scroll(text, chosen, step, Search.THOROUGH)
    assert thorough_size < 0.85 * size
    assert thorough_error <= error


def test_only_a_shared_desktop_pays_for_the_search(text):
    def size(*, is_live):
        segment, messages = SegmentEncoder(Area(0, 0, WIDTH, HEIGHT), ENCODERS[0], 10, 0, is_live=is_live), []
        for number in range(STEPS):
            segment.buffer.update(Picture(text[2 * LINE * number :][:HEIGHT]))
            segment.encode(100 * number, Flag.CHANGED, messages.append)
        return sum(len(message.body) for message in messages[-3:])

    assert size(is_live=True) < 0.85 * size(is_live=False)


def test_playing_video_cannot_exceed_the_budget():
    budget, video = ThoroughSearch(0), Changes(np.ones((1, 1), np.bool_), [], Search.WIDE, 3_600)
    searches = [budget.choose(video, at) for at in range(0, 60_000, 40)]
    assert searches.count(Search.THOROUGH) * video.new_cells <= CELLS_AT_ONCE + 60_000 * CELLS_PER_MS
    assert {*searches[-25:]} == {Search.THOROUGH, Search.WIDE}
    assert budget.choose(video._replace(search=Search.NARROW), 100_000) is Search.NARROW

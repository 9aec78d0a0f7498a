"""Screens with the text card, encoded as the screen process does, and found again in screenshots of an X server."""

from dataclasses import dataclass

import numpy as np
import trio
from PIL import ImageGrab

from consensus.ids import Millis
from pipeline.sources.encoding.encoders import BASELINE
from pipeline.sources.encoding.segment import SegmentEncoder
from pipeline.sources.messages import Flag, MessageKind
from pipeline.sources.source import Picture
from pipeline.sources.x11.viewport import Area
from pipeline.stream import Fragment
from pipeline.video.boxes import STILL_MS, frame
from tests.pipeline.textcard import HEIGHT, LEGIBLE_DB, WIDTH, as_bgra, psnr, text_card
from tests.system.waiting import within

STEP_MS = 40
LEFT = 21
CARD = text_card()
BORDER = 8
TOLERANCE = 24
STALE = 100
"""A pixel of the empty background that is brighter than this is left over from the card."""


@dataclass(frozen=True)
class Scene:
    """A black screen with the card at some heights. The colour of its top border tells it from the other scenes."""

    colour: tuple[int, int, int]
    tops: tuple[int, ...]
    size: tuple[int, int] = (650, 360)
    left: int = LEFT

    def pixels(self):
        pixels = np.zeros((*self.size[::-1], 3), np.uint8)
        pixels[:BORDER] = self.colour
        for top in self.tops:
            pixels[self._card(top)] = CARD
        return pixels

    def find(self, screenshot):
        """Return the part of a screenshot from this scene's top left corner on and its scale, or None."""
        is_border = np.ones(screenshot.shape[:2], np.bool_)
        for channel, value in enumerate(self.colour):
            is_border &= abs(screenshot[..., channel].astype(np.int16) - value) < TOLERANCE
        if not (rows := np.flatnonzero(is_border.sum(axis=1) > WIDTH)).size:
            return None
        columns = np.flatnonzero(is_border[rows[0]])
        return screenshot[rows[0] :, columns[0] :], columns.size / self.size[0]

    def check(self, shown):
        """Assert that the upper half has no trace of an earlier card. Return the lowest PSNR of the present ones."""
        rest = shown[BORDER + 4 : 180, : LEFT + WIDTH].copy()
        for top in self.tops:
            rest[max(0, top - BORDER - 8) : top + HEIGHT - BORDER] = 0
        assert rest.max() < STALE, "a tile covers a part that has changed"
        return min((psnr(shown[self._card(top)], CARD) for top in self.tops), default=99)

    def _card(self, top):
        return np.s_[top : top + HEIGHT, self.left : self.left + WIDTH]


UPPER = Scene((40, 200, 120), (27,))
BOTH = Scene((220, 200, 40), (27, 110))
LOWER = Scene((40, 200, 220), (110,))
SCROLLED = Scene((230, 130, 40), (65,))


def screenshot(display):
    return np.asarray(ImageGrab.grab(xdisplay=display))


async def sees(display, scene, *, least=LEGIBLE_DB):
    """Wait until a display shows a scene at its actual size with this PSNR, and never with a stale tile."""

    def measure():
        position = scene.find(screenshot(display))
        return scene.check(position[0]) if position and position[1] == 1 else None

    quality = None
    with within(lambda: f"{scene} is shown with {quality} dB"):
        while quality is None or quality < least:
            await trio.sleep(0.05)
            try:
                quality = await trio.to_thread.run_sync(measure)
            except AssertionError:  # without a compositor, one screenshot can show parts of two frames
                quality = await trio.to_thread.run_sync(measure)
    return quality


class SceneEncoder:
    """Encodes `scene`, and passes each fragment to `send`. A scene of another size starts a segment."""

    def __init__(self, send, encoder=BASELINE, *, is_live=True):
        self.scene = UPPER
        self.at = 0
        self._send, self._encoder, self._is_live = send, encoder, is_live
        self._segment = self._encoded = None
        self._header, self._number, self._sent_at = b"", 0, 0

    def step(self, *, key=False, forced=False):
        """Advance by one frame interval, and encode a frame if the screen process would."""
        self.at += STEP_MS
        if is_new := self.scene != self._encoded:
            if not self._encoded or self._encoded.size != self.scene.size:
                area = Area(0, 0, *self.scene.size)
                self._segment = SegmentEncoder(area, self._encoder, 25, self.at, is_live=self._is_live)
            self._segment.buffer.update(Picture(as_bgra(self.scene.pixels())))
            self._encoded = self.scene
        is_due = is_new or key or forced or self.at - self._sent_at >= STILL_MS
        tiles_due = self._segment.tiles_due
        if is_due or (tiles_due is not None and tiles_due <= self.at):
            self._segment.encode(self.at, Flag.KEY if key else Flag(0), self._receive, only_with_tiles=not is_due)

    async def run(self, wants_key=lambda: False):
        """Encode in real time."""
        began = trio.current_time() - self.at / 1000
        while True:
            self.step(key=wants_key())
            await trio.sleep_until(began + self.at / 1000)

    def _receive(self, message):
        if message.kind is MessageKind.EPOCH:
            self._header, self._number = message.body, 0
            return
        self._number += 1
        self._sent_at = self.at
        data = self._header + frame(self._number, self.at, message.body, key=Flag.KEY in message.flags)
        self._header = b""
        self._send(Fragment(data, Millis(self.at), Millis(self.at)))

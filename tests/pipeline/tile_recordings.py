"""Recordings with lossless tiles, and a viewer that draws them."""

from math import inf

import av
import numpy as np

from pipeline.sources.encoding.encoders import BASELINE
from pipeline.sources.encoding.segment import SegmentEncoder
from pipeline.sources.messages import Flag, MessageKind
from pipeline.sources.source import Picture
from pipeline.sources.x11.viewport import Area
from pipeline.video.tile_layer import TileLayer
from pipeline.video.tiles import parse_update, payloads

STEP_MS = 40
NO_FLAGS = Flag(0)


class Viewer:
    """Decodes frames from a keyframe on."""

    def __init__(self, header, size):
        at = header.index(b"avcC")
        self._decoder = av.CodecContext.create("h264", "r")
        self._decoder.extradata = header[at + 4 : at - 4 + int.from_bytes(header[at - 4 : at], "big")]
        self._decoder.thread_count = 1
        self.layer = TileLayer(*size)

    def show(self, message):
        (frame,) = self._decoder.decode(av.Packet(message.body))
        self.video = frame.to_ndarray(format="bgra")
        self.layer.advance([*payloads(message.body)], is_key=Flag.KEY in message.flags)
        self.sharp = self.video.copy()
        self.layer.draw(self.sharp)


class Recording:
    """Encodes `screen` as the screen process does, and shows each frame to the viewers."""

    def __init__(self, width, height, encoder=BASELINE, *, is_live=True):
        self.screen = np.zeros((height, width, 4), np.uint8)
        self.encoder = SegmentEncoder(Area(0, 0, width, height), encoder, 25, 0, is_live=is_live)
        self.at, self.rate = 0, inf
        self.frames = []
        self.viewers = []

    def step(self, flags=NO_FLAGS, *, due=False):
        self.at += STEP_MS
        new = self.encoder.buffer.update(Picture(self.screen))
        tiles_due = self.encoder.tiles_due
        if new or flags or due or (tiles_due is not None and tiles_due <= self.at):
            self.encoder.encode(
                self.at, flags, self._receive, only_with_tiles=not (new or flags or due), rate=self.rate
            )

    def rest(self, ms=1000):
        for _ in range(ms // STEP_MS):
            self.step()

    def join(self):
        self.viewers.append(Viewer(self._header, self.encoder.buffer.size))
        self.step(Flag.KEY)

    def images(self, since=0):
        encoded = (payload for frame in self.frames[since:] for payload in payloads(frame.body))
        return [image for one in encoded for image in parse_update(one, *self.encoder.buffer.size)[1].images]

    def _receive(self, message):
        if message.kind is MessageKind.EPOCH:
            self._header = message.body
            self.viewers = [Viewer(message.body, self.encoder.buffer.size)]
            return
        self.frames.append(message)
        for viewer in self.viewers:
            viewer.show(message)

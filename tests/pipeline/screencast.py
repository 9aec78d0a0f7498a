"""Recordings of drawn pictures, made by the real encoder in simulated time, and their decoding by ffmpeg."""

import subprocess

import numpy as np

from pipeline.sources.encoding.encoders import ENCODERS
from pipeline.sources.encoding.segment import SegmentEncoder
from pipeline.sources.messages import Flag, MessageKind
from pipeline.sources.source import Picture
from pipeline.sources.x11.viewport import Area
from pipeline.video import boxes


class Screencast:
    """One segment. Draw on `screen`, then let time pass; `fragments` holds each frame's time and MP4 boxes."""

    def __init__(self, width, height, encoder=ENCODERS[0], *, at=0, fps=10, is_live=False):
        self.screen = np.zeros((height, width, 4), np.uint8)
        self.fragments = []
        self.at = at
        self._step_ms = 1000 // fps
        self._encoder = SegmentEncoder(Area(0, 0, width, height), encoder, fps, at, is_live=is_live)
        self._header = b""
        self._sent_at = at

    def step(self, *, key=False):
        """Encode a frame if the screen process would, and advance by one frame interval."""
        is_new = bool(self._encoder.buffer.update(Picture(self.screen)))
        is_due = is_new or key or self.at + self._step_ms - self._sent_at > boxes.STILL_MS
        tiles_due = self._encoder.tiles_due
        if is_due or (tiles_due is not None and tiles_due <= self.at):
            self._encoder.encode(self.at, Flag(Flag.KEY * key), self._receive, only_with_tiles=not is_due)
        self.at += self._step_ms

    def show(self, picture, ms=1000):
        """Show a picture at the top left for some time."""
        self.screen[: picture.shape[0], : picture.shape[1]] = picture
        for _ in range(ms // self._step_ms):
            self.step()

    def mp4(self):
        return b"".join(data for _, data in self.fragments)

    def _receive(self, message):
        if message.kind is MessageKind.EPOCH:
            self._header = message.body
            return
        frame = boxes.frame(len(self.fragments) + 1, message.at, message.body, key=Flag.KEY in message.flags)
        self.fragments.append((message.at, self._header + frame))
        self._header, self._sent_at = b"", message.at


def pictures(file, width, height):
    """Return all frames of a video as BGRA, cropped or padded to a size. Any decoder error raises."""
    fit = f"format=bgra,crop='min(iw,{width})':'min(ih,{height})':0:0,pad={width}:{height}"
    flags = ["-sws_flags", "accurate_rnd+full_chroma_int", "-fps_mode", "passthrough", "-enc_time_base", "1:1000"]
    command = ["ffmpeg", "-v", "error", "-xerror", "-nostdin", "-ignore_editlist", "1", "-i", str(file), "-vf", fit]
    done = subprocess.run([*command, *flags, "-f", "rawvideo", "-"], check=True, capture_output=True)
    assert done.stderr == b""
    return np.frombuffer(done.stdout, np.uint8).reshape(-1, height, width, 4)

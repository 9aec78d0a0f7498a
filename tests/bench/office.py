"""`./lucid bench office`: the stored bytes of office work, with today's encoder and with that of release 7bd35fb.

Time is simulated and the pictures are seeded (tests.bench.office_work), so the result does not depend on the machine.
"""

from collections.abc import Iterable
from pathlib import Path
from typing import Final

import av
import numpy as np

from consensus.ids import Millis
from pipeline import stream as streams
from pipeline.sealing.chunk import Bounds, Cutter, compress
from pipeline.sealing.cut_points import Padder
from pipeline.sealing.sealed_file import OVERHEAD
from pipeline.sources.encoding.encoders import BASELINE, ENCODERS, Encoder
from pipeline.sources.encoding.library_encoder import LibraryEncoder
from pipeline.stream import Stream
from pipeline.video import boxes
from pipeline.video.tile_layer import Pixels
from tests.bench.measure import table
from tests.bench.office_work import ACTIVITIES, HEIGHT, WIDTH, Office
from tests.pipeline.screencast import Screencast

TARGET: Final = 1.5
IDLE_MINUTES: Final = 15
SEED: Final = 35
MODES: Final = {"record": (ENCODERS[0], 15, False), "share --link": (BASELINE, 25, True)}
"""The encoder, the default frame rate, and whether guests watch."""

# Source: pipeline/sources/encoding/encoders.py and screen.py at 7bd35fb.
_RELEASED: Final = Encoder(
    "libx264",
    (
        ("preset", "superfast"),
        ("tune", "zerolatency"),
        ("qp", "26"),
        ("threads", "1"),
        ("x264-params", "me=umh:merange=64:ipratio=0.7:scenecut=0:weightp=0"),
    ),
)
_KEY_MS, _KEY_FRAMES = 20_000, 120

Fragment = tuple[int, bytes]


class ReleasedRecorder:
    """Encodes as release 7bd35fb does: whole frames, when the screen has changed or has been still for too long."""

    def __init__(self, fps: int) -> None:
        self.fragments = list[Fragment]()
        self._encoder = LibraryEncoder(_RELEASED, WIDTH, HEIGHT, fps)
        self._step_ms = 1000 // fps
        self._last = np.zeros((HEIGHT, WIDTH, 4), np.uint8)
        self._key_at = self._since_key = 0

    def step(self, screen: Pixels, at: int) -> None:
        """Look at the screen at a time in ms."""
        is_due = not self.fragments or at + self._step_ms - self.fragments[-1][0] > boxes.STILL_MS
        if not is_due and np.array_equal(screen.view(np.uint32), self._last.view(np.uint32)):
            return
        self._last[:] = screen
        picture = av.VideoFrame.from_numpy_buffer(self._last, "bgra").reformat(
            format="yuv420p", dst_colorspace="ITU709", dst_color_range="MPEG", threads=1
        )
        key = not self.fragments or at - self._key_at >= _KEY_MS or self._since_key >= _KEY_FRAMES
        ((_, stream),) = self._encoder.encode(picture, at, key=key)
        parameters, data, is_key = boxes.split_access_unit(stream)
        self._key_at, self._since_key = (at, 1) if is_key else (self._key_at, self._since_key + 1)
        header = b"" if self.fragments else boxes.segment_header(parameters, WIDTH, HEIGHT)
        self.fragments.append((at, header + boxes.frame(len(self.fragments) + 1, at, data, key=is_key)))


def stored_bytes(fragments: Iterable[Fragment], *, is_padded: bool) -> int:
    """Return the size of the sealed chunks that hold these fragments."""
    cutter = Cutter(Bounds(), bytes(32), Stream.VIDEO)
    padder = Padder(Stream.VIDEO)
    chunks, begun = [bytearray()], 0
    for at, data in fragments:
        if chunks[-1] and (cutter.size >= cutter.target or at - begun >= cutter.bounds.age_ms):
            cutter.cut()
            chunks.append(bytearray())
        begun = begun if chunks[-1] else at
        fragment = streams.Fragment(data, Millis(at), Millis(at))
        stored = padder.pad(fragment, cutter.size, bytes(32), cutter.bounds.high) if is_padded else data
        chunks[-1] += stored
        cutter.take(len(stored))
    return sum(OVERHEAD + len(compress(memoryview(chunk), always=is_padded) or chunk) for chunk in chunks)


def _measure(mode: str, rounds: int) -> None:
    encoder, fps, is_live = MODES[mode]
    office, released = Office(SEED, fps), ReleasedRecorder(fps)
    today = Screencast(WIDTH, HEIGHT, encoder, fps=fps, is_live=is_live)
    activity_at = dict[int, str]()
    for _ in range(rounds):
        for activity, screen in office.round():
            activity_at[today.at] = activity
            released.step(screen, today.at)
            today.screen = screen
            today.step()
    rows = [[f"{mode}, {fps} fps", "seconds", "7bd35fb, kB", "today, kB", "ratio"]]
    for name, seconds in (*ACTIVITIES.items(), ("all", sum(ACTIVITIES.values()))):
        old, new = (
            stored_bytes(
                (fragment for fragment in recorder.fragments if name in {"all", activity_at[fragment[0]]}),
                is_padded=recorder is today,
            )
            for recorder in (released, today)
        )
        rows.append([name, str(rounds * seconds), f"{old / 1000:,.0f}", f"{new / 1000:,.0f}", f"{new / old:.2f}"])
    table(rows)
    hours = today.at / 3_600_000
    verdict = "met" if new <= TARGET * old else "MISSED"
    print(
        f"  per hour: {old / hours / 1e6:.0f} MB then, {new / hours / 1e6:.0f} MB today; target of {TARGET} {verdict}"
    )
    idle = Screencast(WIDTH, HEIGHT, encoder, fps=1000 // boxes.STILL_MS, is_live=is_live)
    idle.show(today.screen, IDLE_MINUTES * 60_000)
    idle_bytes = stored_bytes(idle.fragments, is_padded=True) * 60 / IDLE_MINUTES
    print(f"  idle, showing the last picture: {idle_bytes / 1e6:.2f} MB per hour")


def main(_folder: Path, _rounds: int, *, hour: bool = False) -> None:
    """Measure one round of all activities, or a whole hour of them."""
    for mode in MODES:
        _measure(mode, 3600 // sum(ACTIVITIES.values()) if hour else 1)

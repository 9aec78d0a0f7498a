"""The screen process: grabs frames and encodes them with FFmpeg's libraries, which may crash it.

`python -P -m pipeline.sources.screen` has three modes:

    --display :0 --encoder libx264 --wishes FD     write frames to stdout (see pipeline.sources.messages)
    --display :0                                   print the size of one grabbed frame, or why grabbing fails
    --encoder libx264                              test the encoder

Each frame is sent as soon as it is encoded, with the time at which it was grabbed. An unchanged screen is encoded only
once every STILL_MS. If frames were missed, the process reports the reason and starts a new segment.
"""

import argparse
import ctypes
import json
import os
import select
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from fractions import Fraction
from typing import Any, Final

import av
from av.video.frame import PictureType

from pipeline.sources.display import NoDisplayError
from pipeline.sources.encoders import BASELINE, Encoder, encoder
from pipeline.sources.ffmpeg import FfmpegEncoder, FfmpegError
from pipeline.sources.grabbers import Grabber, WaylandScreen, XScreen, apply_filters, open_screen
from pipeline.sources.messages import KEYFRAME, NO_SERVER, Flag, MessageKind, ScreenMessage
from pipeline.sources.redaction import RedactionRules
from pipeline.sources.viewport import Area, CaptureTarget, NoXServerError
from pipeline.video.boxes import STILL_MS, segment_header, split_access_unit

KEY_MS = 20_000
KEY_PICTURES = 120
"""Maximum time and number of frames between keyframes. This limits how much a player must decode to seek."""
MISSING_MS: Final = 2 * STILL_MS
"""An interval between frames of this length or more is a gap."""
DARK_MS: Final = 30_000
"""A screen that stays black for this long is treated as a gap."""
TRIAL_FRAMES: Final = 8
TRIAL_FPS: Final = 15
TRIAL_FRAMES_MAX: Final = 10 * TRIAL_FPS
"""How many frames an encoder gets before its first keyframe. FFmpeg 7 accepts dozens while it is still starting."""
DOUBT_MS: Final = 5_000
"""How long every frame is compared after a change that the server did not report."""
BACKOFF_S: Final = (0.1, 2.0)
AHEAD: Final = 2
"""Frames that may be sent ahead of the frame rate, so that a key typed while a page scrolls appears immediately."""
CALM_MS: Final = (1_000, 230)
"""Idle time after which the pointer, whose motion is not reported, is polled less often; and the interval used then."""
DRAWN_MS: Final = 4
"""Time allowed for an application to finish drawing one update."""

_memcmp: Final = ctypes.CDLL(None).memcmp
_memcmp.argtypes = [ctypes.c_void_p, ctypes.c_void_p, ctypes.c_size_t]

SendMessage = Callable[[ScreenMessage], None]


def clock(which: int = time.CLOCK_BOOTTIME) -> int:
    """Return the milliseconds since boot, by default including suspends."""
    return time.clock_gettime_ns(which) // 1_000_000


class ParentRequests:
    """Reads the parent's requests while waiting for the next frame."""

    def __init__(self, fd: int, fps: int) -> None:
        self._fd = fd
        self.fps = fps
        self.key = False
        self.stopped = False

    def wait(self, seconds: float, news: int | None = None) -> None:
        """Wait until the timeout expires, `news` becomes readable, or the parent requests a keyframe or exit."""
        until = time.monotonic() + seconds
        both = [self._fd] if news is None else [self._fd, news]
        while not self.stopped:
            ready = select.select(both, [], [], max(0.0, until - time.monotonic()))[0]
            if self._fd not in ready:
                return
            asked = os.read(self._fd, 64)
            self.stopped = not asked
            self.fps = ([self.fps] + [wish for wish in asked if wish != KEYFRAME])[-1]
            if KEYFRAME in asked:
                self.key = True
                return


class LibraryEncoder:
    """An encoder from FFmpeg's libraries."""

    def __init__(self, chosen: Encoder, width: int, height: int, fps: int) -> None:
        context: Any = av.CodecContext.create(chosen.name, "w")
        context.width = width
        context.height = height
        context.pix_fmt = "yuv420p"
        context.time_base = Fraction(1, 1000)
        context.framerate = Fraction(fps)
        context.color_range = context.colorspace = context.color_primaries = context.color_trc = 1  # BT.709, limited
        context.options = dict(chosen.options)
        context.max_b_frames = 0
        context.gop_size = 1 << 20
        context.open()
        self._context = context

    def encode(self, picture: av.VideoFrame, at: int, *, key: bool) -> list[tuple[int, bytes]]:
        """Submit a frame, and return the time and byte stream of each frame that is ready."""
        picture.pts, picture.time_base = at, Fraction(1, 1000)
        picture.pict_type = PictureType.I if key else PictureType.NONE
        return [(packet.pts, bytes(packet)) for packet in self._context.encode(picture)]

    def close(self) -> None:
        """Do nothing: this encoder buffers no frames."""


class SegmentEncoder:
    """Grabs and encodes one video segment: a run of frames of an area whose size does not change."""

    def __init__(self, screen: XScreen | WaylandScreen, chosen: Encoder, fps: int) -> None:
        self.area = area = screen.area()
        self._screen = screen
        self._grabber = screen.grabber(area)
        self._size = area.width + area.width % 2, area.height + area.height % 2  # H.264 requires even sizes
        self._encoder = (FfmpegEncoder if chosen.program else LibraryEncoder)(chosen, *self._size, fps)
        self._repeats_parameters = chosen.is_baseline
        """Whether keyframes carry the parameter sets, so that players follow size changes in a link guest's file."""
        self._begun = clock()
        self._keyed = 0
        self._since_key = 0
        self._light = self._begun
        """The last time at which the screen changed or was found not to be black."""
        self._parameters: list[bytes] = []
        self._last: av.VideoFrame | None = None
        self._picture: av.VideoFrame | None = None

    def close(self) -> None:
        """Close the grabber and the encoder."""
        if isinstance(self._grabber, Grabber):
            self._grabber.close()
        self._encoder.close()

    @property
    def is_fresh(self) -> bool:
        """Whether nothing of this segment has been sent yet."""
        return not self._parameters

    def grab(self) -> bool:
        """Grab a frame and return whether it differs from the previous one."""
        frame = self._grabber.grab()
        last = self._last
        self._last = frame
        if last is not None:
            new = frame.planes[0]
            old = last.planes[0]
            if not _memcmp(new.buffer_ptr, old.buffer_ptr, min(new.buffer_size, old.buffer_size)):
                return False
        self._picture, self._light = None, clock()
        return True

    def encode(self, at: int, flags: Flag, send: SendMessage) -> None:
        """Encode and send the last frame, grabbed at time `at`, preceded by a segment header if it needs one."""
        if self._picture is None:
            assert self._last is not None
            self._picture = self._convert(self._last)
        overdue = at - self._keyed >= KEY_MS or self._since_key >= KEY_PICTURES
        key = not self._parameters or overdue or Flag.KEY in flags
        for ms, stream in self._encoder.encode(self._picture, at - self._begun, key=key):
            parameters, data, is_key = split_access_unit(stream)
            if parameters and parameters != self._parameters:
                self._parameters = parameters
                send(ScreenMessage(MessageKind.EPOCH, self._begun + ms, segment_header(parameters, *self._size)))
            self._since_key += 1
            if is_key:
                self._keyed = self._begun + ms
                self._since_key = 1
                if self._repeats_parameters:
                    data = b"".join(len(unit).to_bytes(4, "big") + unit for unit in self._parameters) + data
            frame_flags = flags & ~Flag.KEY | (Flag.KEY if is_key else Flag(0))
            send(ScreenMessage(MessageKind.PICTURE, self._begun + ms, data, frame_flags))

    def has_been_dark(self, at: int) -> bool:
        """Return whether the screen has been black for DARK_MS. Call this while it is not changing."""
        if at < self._light + DARK_MS:
            return False
        if self._screen.is_dark(self.area):
            return True
        self._light = at
        return False

    def _convert(self, frame: av.VideoFrame) -> av.VideoFrame:
        if (frame.width, frame.height) != self._size:
            frame = apply_filters(frame, f"pad={self._size[0]}:{self._size[1]}")
        return frame.reformat(format="yuv420p", dst_colorspace="ITU709", dst_color_range="MPEG", threads=1)


class ScreenCapture:
    """Captures one display until the parent requests exit, recovering from any interruption."""

    def __init__(
        self,
        display: str,
        part: CaptureTarget,
        chosen: Encoder,
        wishes: ParentRequests,
        send: SendMessage,
        hidden: RedactionRules = RedactionRules(),  # noqa: B008 - it never changes
    ) -> None:
        self._display = display
        self._part = part
        self._encoder = chosen
        self._wishes = wishes
        self._send_message = send
        self._hidden = hidden
        self._area: Area | None = None
        """The area of the last attempt to grab a frame."""
        self._at = 0
        """The time at which the last frame was grabbed."""
        self._awake = 0
        """The same time on the monotonic clock, which stops during a suspend."""
        self._paced = 0
        """The time of the next frame at a constant frame rate."""
        self._slowest = (0, "")
        self._why = ""
        self._lost = False
        """Whether frames are missing since the last one, so that the next frame starts a new segment."""

    def run(self) -> None:
        """Capture until the parent requests exit. Failures are reported and retried."""
        wait = BACKOFF_S[0]
        while not self._wishes.stopped:
            before = self._at
            try:
                with closing(open_screen(self._display, self._part, self._hidden)) as view:
                    self._watch_across_resizes(view)
            except (NoDisplayError, FfmpegError, av.FFmpegError) as problem:
                # If the server is already known to be gone, keep the original reason.
                self._report_gap(self._why if self._lost and isinstance(problem, NoXServerError) else str(problem))
                wait = BACKOFF_S[0] if self._at > before else min(2 * wait, BACKOFF_S[1])
                self._wishes.wait(wait)

    def _watch_across_resizes(self, view: XScreen | WaylandScreen) -> None:
        """Capture like `_watch`. A grab that fails because the screen has just shrunk is not a gap."""
        while True:
            try:
                self._watch(view)
            except av.FFmpegError:
                if view.area() == self._area:
                    raise
            else:
                return

    def _watch(self, view: XScreen | WaylandScreen) -> None:
        """Capture on one connection until exit is requested, then send a last frame of the screen at that time."""
        reel: SegmentEncoder | None = None
        doubtful = 0
        try:
            while True:
                last = self._wishes.stopped
                begun = clock()
                interval = 1000 // self._wishes.fps
                again = interval if begun < self._paced + CALM_MS[0] else max(interval, CALM_MS[1])
                with self._during(f"the X server of {self._display} did not answer"):
                    area = self._area = view.area()
                    changed = view.changed()
                    if reel is None or reel.area != area or self._lost:
                        if reel is not None:
                            reel.close()
                        reel = SegmentEncoder(view, self._encoder, self._wishes.fps)
                    fresh = reel.is_fresh
                    due = fresh or last or self._wishes.key or begun + again - self._at >= STILL_MS
                    new = (changed or due or begun < doubtful) and reel.grab()
                    at = clock()  # the frame shows nothing later than this
                    if view.area() != area:
                        continue  # the size of that frame is unknown
                if self._detect_gap(at):
                    continue
                if new and not changed and not fresh:
                    doubtful = at + DOUBT_MS
                if new or due:
                    self._send_frame(reel, at, new=new, last=last)
                if last:
                    return
                if not new and reel.has_been_dark(at):
                    self._wait_for_light(view, reel)
                if new:
                    self._paced = max(self._paced, at) + interval
                self._rest(view, begun + again, interval)
        finally:
            if reel is not None:
                reel.close()

    def _rest(self, view: XScreen | WaylandScreen, until: int, interval: int) -> None:
        """Wait for the next change, as far as the frame rate allows, or until the next poll is due."""
        if (early := self._paced - AHEAD * interval - clock()) > 0:
            self._wishes.wait(early / 1000)
        if (news := view.change_fd()) is not None:
            self._wishes.wait((until - DRAWN_MS - clock()) / 1000, news)
        self._wishes.wait(DRAWN_MS / 1000)

    def _send_frame(self, reel: SegmentEncoder, at: int, *, new: bool, last: bool) -> None:
        wanted = Flag(Flag.CHANGED * new | Flag.KEY * self._wishes.key | Flag.LAST * last)
        self._wishes.key = self._lost = False
        with self._during("the recorder did not take its pictures"):
            reel.encode(at, wanted, self._send_message)
        self._at, self._awake, self._slowest = at, clock(time.CLOCK_MONOTONIC), (0, "")

    def _detect_gap(self, at: int) -> bool:
        """Report a gap if too much time has passed since the last frame, and return whether there was one."""
        if self._lost or not self._at or at - self._at < MISSING_MS:
            return False
        asleep = at - self._at - (clock(time.CLOCK_MONOTONIC) - self._awake)
        busy = self._slowest[1] or "the machine was too busy to look at the screen"
        self._report_gap("the machine was suspended" if asleep >= MISSING_MS else busy)
        return True

    def _wait_for_light(self, view: XScreen | WaylandScreen, reel: SegmentEncoder) -> None:
        """Report a gap in the recording, instead of sending frames, while the screen is black."""
        while (
            not self._wishes.stopped and view.area() == reel.area and not (reel.grab() and not view.is_dark(reel.area))
        ):
            self._report_gap("the screen is all black: switched off, locked, or hidden from X programs")
            self._wishes.wait(STILL_MS / 1000)

    def _report_gap(self, reason: str) -> None:
        self._lost = True
        self._why = reason
        self._send_message(ScreenMessage(MessageKind.LOST, clock(), reason.encode(), Flag(Flag.SEEN * bool(self._at))))

    @contextmanager
    def _during(self, reason: str) -> Iterator[None]:
        """Time a capture step. If frames turn out to be missing, the slowest step's `reason` explains the gap."""
        begun = clock()
        yield
        self._slowest = max(self._slowest, (clock() - begun, reason))


def main(arguments: Sequence[str] | None = None) -> None:
    """Run the command shown in the module's docstring."""
    parser = argparse.ArgumentParser(
        prog="python -P -m pipeline.sources.screen", description="Capture a screen for the recorder."
    )
    parser.add_argument("--display")
    parser.add_argument("--monitor", default="")
    parser.add_argument("--window", default="")
    parser.add_argument("--identity", default="")
    parser.add_argument("--hidden", default="")
    parser.add_argument("--encoder", default="")
    parser.add_argument("--baseline", action="store_true")
    parser.add_argument("--fps", type=int, default=15)
    parser.add_argument("--wishes", type=int)
    options = parser.parse_args(arguments)
    part = CaptureTarget(options.monitor, options.window, options.identity)
    chosen = BASELINE if options.baseline else encoder(options.encoder)
    hidden = RedactionRules.read(options.hidden)
    try:
        if options.display is None and chosen is not None:
            _test_encoder(chosen)
        elif chosen is None or options.wishes is None:
            _probe_display(options.display, part, hidden)
        else:
            wishes = ParentRequests(options.wishes, options.fps)
            ScreenCapture(options.display, part, chosen, wishes, _write_message, hidden).run()
    except NoXServerError as problem:
        sys.stderr.write(f"{problem}\n")
        sys.exit(NO_SERVER)
    except (NoDisplayError, FfmpegError, av.FFmpegError, OSError) as problem:
        sys.exit(str(problem))


def _write_message(message: ScreenMessage) -> None:
    data = memoryview(message.pack())
    while data:
        data = data[os.write(1, data) :]


def _probe_display(display: str, part: CaptureTarget, hidden: RedactionRules) -> None:
    """Grab one frame, and print its size and the identity of its window or monitor."""
    with closing(open_screen(display, part, hidden)) as screen:
        frame = screen.grabber(screen.area()).grab()
        identity = [screen.identity()] if part.monitor or part.window else []
    json.dump([frame.width, frame.height, *identity], sys.stdout)


def _test_encoder(chosen: Encoder) -> None:
    """Test an encoder on a few blank frames, and raise or exit if it fails."""
    side = 320
    has_keyframe = False
    with closing((FfmpegEncoder if chosen.program else LibraryEncoder)(chosen, side, side, TRIAL_FPS)) as encoding:
        for number in range(TRIAL_FRAMES_MAX):
            if number >= TRIAL_FRAMES:
                if has_keyframe:
                    return
                time.sleep(1 / TRIAL_FPS)
            picture = av.VideoFrame(side, side, "yuv420p")
            encoded = encoding.encode(picture, number * 1000 // TRIAL_FPS, key=not number)
            has_keyframe |= any(split_access_unit(stream)[2] for _, stream in encoded)
    if not has_keyframe:
        sys.exit("the encoder produced no keyframe")


if __name__ == "__main__":
    main()

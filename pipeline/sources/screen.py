"""The screen process: grabs frames and encodes them with FFmpeg's libraries, which may crash it.

`python -P -m pipeline.sources.screen` has three modes:

    --display :0 --encoder libx264 --wishes FD     write frames to stdout (see pipeline.sources.messages)
    --display :0                                   print the size of one grabbed frame, or why grabbing fails
    --encoder libx264                              test the encoder

Each frame is sent as soon as it is encoded, with the time at which it was grabbed. An unchanged screen is encoded only
once every STILL_MS. If frames were missed, the process reports the reason and starts a new segment.
"""

import argparse
import json
import os
import select
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from math import inf
from typing import Final

import av

from consensus.backoff import RetryDelays
from pipeline.programs import enter
from pipeline.proofs import wording
from pipeline.proofs.wording import Wording, wording_of
from pipeline.sources.encoding.encoders import BASELINE, Encoder, encoder
from pipeline.sources.encoding.ffmpeg import FfmpegEncoder, FfmpegError
from pipeline.sources.encoding.library_encoder import LibraryEncoder
from pipeline.sources.encoding.segment import SegmentEncoder, SendMessage
from pipeline.sources.encoding.throttle import Thermometer, Throttle
from pipeline.sources.messages import (
    CONGESTED_LINK,
    GENERATED_DISPLAY,
    HOLD_KEYFRAMES,
    HOLD_KEYFRAMES_MS,
    KEYFRAME,
    NEEDS_PORTAL,
    NO_SERVER,
    Flag,
    MessageKind,
    ScreenMessage,
    link_rate,
)
from pipeline.sources.source import GrabError, ScreenSource
from pipeline.sources.wayland import ScreencopyUnavailableError, describe_absent, find_socket
from pipeline.sources.wayland_screen import WaylandScreen
from pipeline.sources.x11.display import NoDisplayError
from pipeline.sources.x11.redaction import RedactionRules
from pipeline.sources.x11.viewport import PICK_HINT, X_SESSION, Area, CaptureTarget, NoXServerError, PortalTarget
from pipeline.sources.x11.x11_screen import XScreen
from pipeline.video.boxes import STILL_MS, split_access_unit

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
EARLY_MS: Final = 20
"""How long before STILL_MS a frame of an unchanged screen is due, so that it is ready in time."""
DRAWN_MS: Final = 4
"""Time allowed for an application to finish drawing one update."""
NEVER: Final = 1 << 62


def open_screen(display: str, part: CaptureTarget, hidden: RedactionRules) -> ScreenSource:
    """Open a display by name. For Xwayland, which sees only X windows, open its Wayland session instead.

    Raises NoDisplayError. It is a ScreencopyUnavailableError if only the desktop portal can capture the display.
    """
    if part.portal is not None:
        from pipeline.sources.portal.screen import PortalScreen

        _refuse_covered_windows(display, hidden)
        return PortalScreen(part.portal.fd, hidden.zones, part.portal.fps)
    if display == GENERATED_DISPLAY:
        from pipeline.sources.testcard import GeneratedScreen

        return GeneratedScreen()
    session = find_socket(display)
    if ":" in display and (screen := _open_x(display, part, hidden, may_be_wayland=session is not None)) is not None:
        return screen
    _refuse_covered_windows(display, hidden)
    if session is not None and part.window:
        raise NoDisplayError(f"a Wayland session does not reveal the titles of its windows: {PICK_HINT}")
    if session is not None:
        return WaylandScreen(session, part, hidden.zones)
    if ":" not in display:
        raise NoXServerError(describe_absent(display))
    raise NoDisplayError(
        f"{display} belongs to a Wayland session, whose socket was not found: run this command in a terminal of that "
        "session, or set XDG_RUNTIME_DIR and WAYLAND_DISPLAY"
    )


def _open_x(display: str, part: CaptureTarget, hidden: RedactionRules, *, may_be_wayland: bool) -> XScreen | None:
    """Open an X display. Return None if it is an Xwayland that cannot show what is wanted."""
    try:
        screen = XScreen(display, part, hidden)
    except NoDisplayError as problem:
        if may_be_wayland and part.window and not part.identity and not isinstance(problem, NoXServerError):
            raise NoDisplayError(f"{problem}; for a Wayland window, {PICK_HINT}") from problem
        raise
    try:
        if part.window or not screen.belongs_to_wayland() or not screen.is_dark(screen.whole()):
            return screen
    except GrabError:  # the root window of a rootless Xwayland may have no pixels at all
        pass
    except BaseException:
        screen.close()
        raise
    screen.close()
    return None


def _refuse_covered_windows(display: str, hidden: RedactionRules) -> None:
    if hidden.windows or hidden.applications:
        raise NoDisplayError(
            f"the policy covers windows, but {display} is a Wayland session, which does not reveal where they are: use "
            "only zones under [screen], or remove [screen] and pick a single window with --window and no title, or "
            f"{X_SESSION}"
        )


def clock(which: int = time.CLOCK_BOOTTIME) -> int:
    """Return the milliseconds since boot, by default including suspends."""
    return time.clock_gettime_ns(which) // 1_000_000


class ParentRequests:
    """Reads the parent's requests while waiting for the next frame."""

    def __init__(self, fd: int, fps: int) -> None:
        self._fd = fd
        self.fps = fps
        self.rate = inf
        self.key = False
        self.held_until = 0
        self.stopped = False

    def wait(self, seconds: float, news: int | None = None) -> bool:
        """Wait for the timeout, `news`, or a request for a keyframe or exit. Return whether `news` is readable."""
        until = time.monotonic() + seconds
        both = [self._fd] if news is None else [self._fd, news]
        while not self.stopped:
            ready = select.select(both, [], [], max(0.0, until - time.monotonic()))[0]
            if self._fd not in ready:
                return bool(ready)
            asked = os.read(self._fd, 64)
            self.stopped = not asked
            for wish in asked:
                if wish >= CONGESTED_LINK:
                    self.rate = link_rate(wish)
                elif wish == HOLD_KEYFRAMES:
                    self.held_until = clock() + HOLD_KEYFRAMES_MS
                elif wish != KEYFRAME:
                    self.fps = wish
            if KEYFRAME in asked:
                self.key = True
                break
        return False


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
        *,
        is_live: bool = False,
    ) -> None:
        self._display = display
        self._part = part
        self._encoder = chosen
        self._wishes = wishes
        self._send_message = send
        self._hidden = hidden
        self._is_live = is_live
        self._throttle = Throttle(wishes.fps, clock(), Thermometer().is_hot)
        self._compared = self._doubtful = 0
        """When the whole area was last compared, and until when it is compared for every frame."""
        self._light = 0
        """The last time at which the screen changed or was found not to be black."""
        self._area: Area | None = None
        """The area of the last attempt to grab a frame."""
        self._at = 0
        """The time at which the last frame was grabbed."""
        self._awake = 0
        """The same time on the monotonic clock, which stops during a suspend."""
        self._paced = 0
        """The time of the next frame at a constant frame rate."""
        self._slowest = (0, wording.TOO_BUSY)
        self._why = (wording.NO_SCREEN, "")
        self._lost = False
        """Whether frames are missing since the last one, so that the next frame starts a new segment."""

    def run(self) -> None:
        """Capture until the parent requests exit. Failures are reported and retried."""
        delays = RetryDelays(*BACKOFF_S)
        while not self._wishes.stopped:
            before = self._at
            try:
                with closing(open_screen(self._display, self._part, self._hidden)) as view:
                    self._watch_across_resizes(view)
            except (NoDisplayError, FfmpegError, av.FFmpegError) as problem:
                # If the server is already known to be gone, keep the original reason.
                if self._lost and isinstance(problem, NoXServerError):
                    self._report_gap(*self._why)
                else:
                    fallback = wording.NO_SCREEN if isinstance(problem, NoDisplayError) else wording.ENCODER_FAILED
                    self._report_gap(wording_of(problem, fallback), str(problem))
                self._wishes.wait(delays.next(restart=self._at > before))

    def _watch_across_resizes(self, view: ScreenSource) -> None:
        """Capture like `_watch`. A grab that fails because the screen has just shrunk is not a gap."""
        while True:
            try:
                self._watch(view)
            except GrabError:
                if view.area() == self._area:
                    raise
            else:
                return

    def _watch(self, view: ScreenSource) -> None:
        """Capture on one connection until exit is requested, then send a last frame of the screen at that time."""
        segment: SegmentEncoder | None = None
        try:
            while True:
                last = self._wishes.stopped
                begun = clock()
                fps = min(self._wishes.fps, self._throttle.limit.fps)
                interval = 1000 // fps
                with self._during(wording.X_SILENT):
                    area = self._area = view.area()
                    changed = view.changed()
                    if segment is None or segment.area != area or self._lost:
                        if segment is not None:
                            segment.close()
                        segment = SegmentEncoder(area, self._encoder, fps, begun, is_live=self._is_live)
                    due = segment.is_fresh or last or self._wishes.key or begun >= self._still_due
                    has_tiles = begun >= self._tiles_due(segment, interval)
                    new = (changed or due or has_tiles or begun < self._doubtful) and self._grab(view, segment, due=due)
                    at = clock()  # the frame shows nothing later than this
                    if view.area() != area:
                        continue  # the size of that frame is unknown
                if self._detect_gap(at):
                    continue
                is_sent = (new or due or has_tiles) and self._send_frame(segment, at, new=new, due=due, last=last)
                if last:
                    return
                self._pace(view, segment, begun, at, interval, is_new=new, is_sent=is_sent)
        finally:
            if segment is not None:
                segment.close()

    def _pace(
        self,
        view: ScreenSource,
        segment: SegmentEncoder,
        begun: int,
        at: int,
        interval: int,
        *,
        is_new: bool,
        is_sent: bool,
    ) -> None:
        """Account for the capture from `begun` to `at`, and wait until the next is due."""
        if self._throttle.account(begun, clock(), is_sent):
            limit = self._throttle.limit
            self._send_message(ScreenMessage(MessageKind.RATE, at, bytes((limit.fps,)) + limit.reason.encode()))
        if is_new:
            self._paced = max(self._paced, at) + interval
            self._light = at
        elif at >= self._light + DARK_MS:
            self._wait_for_light(view, segment)
        poll = begun + interval if view.needs_polling() or begun < self._doubtful else NEVER
        self._rest(view, min(poll, self._still_due, self._tiles_due(segment, interval)), interval)

    @property
    def _still_due(self) -> int:
        return self._at + STILL_MS - EARLY_MS

    def _tiles_due(self, segment: SegmentEncoder, interval: int) -> int:
        """Return the time at which tiles justify a frame of their own."""
        return NEVER if segment.tiles_due is None else max(segment.tiles_due, self._at + interval)

    def _grab(self, view: ScreenSource, segment: SegmentEncoder, *, due: bool) -> bool:
        """Grab what the window system has reported, and return whether the picture has changed.

        Some programs draw without a report. So the whole area is compared twice a second, and for every frame after a
        change that was not reported.
        """
        now = clock()
        new = bool(segment.buffer.update(view.grab(segment.area, whole=False)))
        if (due and not new) or now < self._doubtful or now - self._compared >= STILL_MS:
            self._compared = now
            if segment.buffer.update(view.grab(segment.area, whole=True)):
                new = True
                if view.change_fd() is not None:
                    self._doubtful = now + DOUBT_MS
        return new

    def _rest(self, view: ScreenSource, until: int, interval: int) -> None:
        """Wait for the next change, as far as the frame rate allows, or until the next poll is due."""
        if (early := min(self._paced - AHEAD * interval, self._still_due - DRAWN_MS) - clock()) > 0:
            self._wishes.wait(early / 1000)
        if (news := view.change_fd()) is None or self._wishes.wait((until + 1 - clock()) / 1000, news):
            self._wishes.wait(DRAWN_MS / 1000)

    def _send_frame(self, segment: SegmentEncoder, at: int, *, new: bool, due: bool, last: bool) -> bool:
        wanted = Flag(Flag.CHANGED * new | Flag.KEY * self._wishes.key | Flag.LAST * last)
        self._wishes.key = self._lost = False
        segment.held_until = self._wishes.held_until
        begun = clock(time.CLOCK_MONOTONIC)
        if not segment.encode(at, wanted, self._send_message, only_with_tiles=not (new or due), rate=self._wishes.rate):
            return False
        self._at, self._awake = at, begun
        self._slowest = clock(time.CLOCK_MONOTONIC) - begun, wording.NOT_TAKEN
        return True

    def _detect_gap(self, at: int) -> bool:
        """Report a gap if too much time has passed since the last frame, and return whether there was one."""
        if self._lost or not self._at or at - self._at < MISSING_MS:
            return False
        asleep = at - self._at - (clock(time.CLOCK_MONOTONIC) - self._awake)
        took, step = self._slowest
        busy = step if took >= STILL_MS else wording.TOO_BUSY
        self._report_gap(wording.SUSPENDED if asleep >= MISSING_MS else busy)
        return True

    def _wait_for_light(self, view: ScreenSource, segment: SegmentEncoder) -> None:
        """Report a gap in the recording, instead of sending frames, while the screen is black."""
        while not self._wishes.stopped and view.area() == segment.area and view.is_dark(segment.area):
            self._report_gap(wording.BLACK)
            self._wishes.wait(STILL_MS / 1000)
        self._light = clock()

    def _report_gap(self, reason: Wording, detail: str = "") -> None:
        self._lost = True
        self._why = reason, detail
        flags = Flag(Flag.SEEN * bool(self._at))
        private = b"" if detail == reason else detail.encode(errors="replace")
        self._send_message(ScreenMessage(MessageKind.LOST, clock(), reason.encode(), flags, private))

    @contextmanager
    def _during(self, reason: Wording) -> Iterator[None]:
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
    parser.add_argument("--live", action="store_true")
    parser.add_argument("--fps", type=int, default=15)
    parser.add_argument("--wishes", type=int)
    parser.add_argument("--portal", type=int)
    options = parser.parse_args(arguments)
    portal = None if options.portal is None else PortalTarget(options.portal, options.fps)
    part = CaptureTarget(options.monitor, options.window, options.identity, portal)
    chosen = BASELINE if options.baseline else encoder(options.encoder)
    hidden = RedactionRules.read(options.hidden)
    try:
        if options.display is None and chosen is not None:
            _test_encoder(chosen)
        elif chosen is None or options.wishes is None:
            _probe_display(options.display, part, hidden)
        else:
            wishes = ParentRequests(options.wishes, options.fps)
            ScreenCapture(options.display, part, chosen, wishes, _write_message, hidden, is_live=options.live).run()
    except (NoXServerError, ScreencopyUnavailableError) as problem:
        sys.stderr.write(f"{problem}\n")
        sys.exit(NO_SERVER if isinstance(problem, NoXServerError) else NEEDS_PORTAL)
    except (NoDisplayError, FfmpegError, av.FFmpegError, OSError) as problem:
        sys.exit(str(problem))


def _write_message(message: ScreenMessage) -> None:
    data = memoryview(message.pack())
    while data:
        data = data[os.write(1, data) :]


def _probe_display(display: str, part: CaptureTarget, hidden: RedactionRules) -> None:
    """Grab one frame, and print its size and the identity of its window or monitor."""
    with closing(open_screen(display, part, hidden)) as screen:
        height, width, _ = screen.grab(screen.area(), whole=True).pixels.shape
        identity = [screen.identity()] if part.monitor or part.window else []
    json.dump([width, height, *identity], sys.stdout)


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
    enter(main)

"""The process that sees the screen: it grabs pictures and encodes them through FFmpeg's libraries, which may crash it.

    python -P -m pipeline.sources.screen --display :0 --encoder libx264 --wishes FD     tells pictures on stdout (pipeline.sources.messages)
    … --look                                                                    what a grabbed picture measures, or why none can be
    python -P -m pipeline.sources.screen --encoder libx264                              whether the encoder encodes

The rules: each picture is told the moment it is encoded, with the time at which it was grabbed; nothing is encoded while
nothing changes, but a picture comes every STILL_MS at the latest; where pictures were missing, it says why and begins anew.
"""

import argparse
import ctypes
import json
import os
import select
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from fractions import Fraction
from functools import partial
from itertools import pairwise
from typing import Any, Final

import av
from av.filter import Graph
from av.video.frame import PictureType

from pipeline.sources.display import NoDisplayError
from pipeline.sources.encoders import Encoder, encoder
from pipeline.sources.ffmpeg import FfmpegError, Program
from pipeline.sources.isolation import IsolatedWindow
from pipeline.sources.messages import KEYFRAME, NO_SERVER, Flag, MessageKind, ScreenMessage
from pipeline.sources.redaction import Hidden, Shield
from pipeline.sources.viewport import X_SESSION, Area, NoXServerError, Portion, Viewport
from pipeline.sources.wayland import Compositor, Pixels, ScreencopyUnavailableError, place
from pipeline.video.boxes import STILL_MS, beginning, parameters_and_picture

KEY_MS, KEY_PICTURES = 20_000, 120
"""A keyframe after so long or so many pictures: what a player decodes to show any moment."""
MISSING_MS: Final = 2 * STILL_MS
"""Without a picture for so long, some were missing."""
DARK_MS: Final = 30_000
"""A screen that is black for so long is no picture."""
TRIAL_PICTURES: Final = 8
DOUBT_MS: Final = 5_000
"""So long every picture is looked at, after one changed and the server had not said so."""
BACKOFF_S: Final = (0.1, 2.0)
AHEAD: Final = 2
"""So many pictures may come sooner than the pace has it: a key that is typed on a page that scrolls shows at once."""
CALM_MS: Final = (1_000, 230)
"""After so long without a change the pointer, of which no server tells, is looked for less often: that far apart."""
DRAWN_MS: Final = 4
"""So long a program may take to draw what belongs together."""

_memcmp: Final = ctypes.CDLL(None).memcmp
_memcmp.argtypes = [ctypes.c_void_p, ctypes.c_void_p, ctypes.c_size_t]

Tell = Callable[[ScreenMessage], None]
Cover = Callable[[Callable[[], av.VideoFrame]], av.VideoFrame]


def clock(which: int = time.CLOCK_BOOTTIME) -> int:
    """Milliseconds since the machine started, suspends included."""
    return time.clock_gettime_ns(which) // 1_000_000


class Wishes:
    """What the parent asks for, read while we wait for the next picture."""

    def __init__(self, fd: int, fps: int) -> None:
        self._fd, self.fps, self.key, self.stopped = fd, fps, False, False

    def wait(self, seconds: float, news: int | None = None) -> None:
        """Until the time is over, something is to be read from `news`, or the parent asks for a keyframe or the end."""
        until, both = time.monotonic() + seconds, [self._fd] if news is None else [self._fd, news]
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


class Grabber:
    """Pictures of one area, as they are on the screen or with a part of it covered, with the pointer or without it."""

    def __init__(self, display: str, area: Area, cover: Cover | None = None, *, pointer: bool = True) -> None:
        self._cover = cover
        options = {"framerate": "1000", "draw_mouse": str(int(pointer)), "video_size": f"{area.width}x{area.height}"}
        options |= {"grab_x": str(area.x), "grab_y": str(area.y)}
        options |= {"fflags": "nobuffer"}  # else what FFmpeg took to get to know its input would come first, outdated
        if area.window:
            options["window_id"] = str(area.window)
        self._input: Any = av.open(display, format="x11grab", options=options)
        self._frames = self._input.decode(video=0)

    def grab(self) -> av.VideoFrame:
        """The picture of this moment."""
        return self._frame() if self._cover is None else self._cover(self._frame)

    def _frame(self) -> av.VideoFrame:
        frame: av.VideoFrame = next(self._frames)
        return frame

    def close(self) -> None:
        """Ends its connection."""
        self._input.close()


class XScreen(Viewport):
    """A part of an X display, and its pictures, without what is hidden."""

    def __init__(self, display: str, part: Portion, hidden: Hidden) -> None:
        if part.window and hidden != Hidden():
            raise NoDisplayError(
                "one window alone cannot be recorded while others are covered: record the whole screen"
            )
        self._shield: Shield | IsolatedWindow | None = None  # closed as well where the screen is refused
        super().__init__(display, part)
        try:
            if part.window:
                self._shield = IsolatedWindow(display, self.area().window)
            elif hidden != Hidden():
                self._shield = Shield(display, hidden)
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Ends its connections, the server's as well."""
        super().close()
        if self._shield is not None:
            self._shield.close()

    def grabber(self, area: Area) -> Grabber:
        """What takes pictures of an area that stays."""
        if isinstance(self._shield, Shield):
            return Grabber(self.name, area, partial(self._shield.cover, x=area.x, y=area.y))
        return Grabber(self.name, area, None if self._shield is None else self._shield.cover)

    def is_dark(self, area: Area) -> bool:
        """Whether all is black but for the pointer."""
        with closing(Grabber(self.name, area, pointer=False)) as grabber:
            frame = grabber.grab().reformat(format="rgb24")
        plane, row = bytes(frame.planes[0]), 3 * frame.width
        black = bytes(row)
        return all(plane[at : at + row] == black for at in range(0, len(plane) - row + 1, frame.planes[0].line_size))


class WaylandScreen(Compositor):
    """A monitor of a Wayland session, and its pictures."""

    def __init__(self, path: str, part: Portion) -> None:
        super().__init__(path, part)
        self._taken = _copied(self.pixels())
        self.again()

    def grabber(self, _area: Area) -> "WaylandScreen":
        """What takes its pictures."""
        return self

    def grab(self) -> av.VideoFrame:
        """The picture as the compositor copied it last; in a new size it makes one at once."""
        while self.changed() or (self._taken.width, self._taken.height) != (self.area().width, self.area().height):
            self.wait()
            self._taken = _copied(self.pixels())
            self.again()
        return self._taken

    def is_dark(self, _area: Area) -> bool:
        """Its black is that of the screen."""
        return False


def _copied(pixels: Pixels) -> av.VideoFrame:
    frame = av.VideoFrame(pixels.width, pixels.height, pixels.form)
    plane = frame.planes[0]
    if plane.line_size == pixels.stride:
        plane.update(bytes(pixels.data))
    else:
        rows = range(0, pixels.height * pixels.stride, pixels.stride)
        spare = bytes(plane.line_size - 4 * pixels.width)
        plane.update(b"".join(bytes(pixels.data[at : at + 4 * pixels.width]) + spare for at in rows))
    return filtered(frame, pixels.filters) if pixels.filters else frame


def filtered(frame: av.VideoFrame, filters: str) -> av.VideoFrame:
    """A picture after FFmpeg's filters."""
    graph = Graph()
    source = graph.add_buffer(width=frame.width, height=frame.height, format=frame.format, time_base=Fraction(1, 1000))
    steps: list[Any] = [graph.add(*one.split("=", 1)) for one in filters.split(",")] + [graph.add("buffersink")]
    for step, following in pairwise([source, *steps]):
        step.link_to(following)
    graph.configure()
    graph.push(frame)
    return graph.pull()  # type: ignore[return-value]


def opened(display: str, part: Portion, hidden: Hidden) -> XScreen | WaylandScreen:
    """The screen of a name. An X server that belongs to a Wayland session has nothing but its own windows: then it is that one's."""
    session = None if hidden != Hidden() else place(display)  # whose windows nobody could cover
    if ":" not in display and hidden != Hidden():
        raise NoDisplayError(
            f"nothing can be covered on {display}, a Wayland session, as the policy wants it: {X_SESSION}"
        )
    if ":" not in display:
        if session is None:
            raise NoXServerError(f"there is no display {display}: X displays are called :0, :1 and so on")
        return WaylandScreen(session, part)
    screen = XScreen(display, part, hidden)
    try:
        if part.window or not screen.belongs_to_wayland() or not screen.is_dark(screen.whole()):
            return screen
    except BaseException:
        screen.close()
        raise
    screen.close()
    if session is not None:
        with suppress(ScreencopyUnavailableError):
            return WaylandScreen(session, part)
    raise NoDisplayError(f"{display} belongs to a Wayland session, whose windows no X program can see: {X_SESSION}")


class Library:
    """An encoder among FFmpeg's libraries."""

    def __init__(self, chosen: Encoder, width: int, height: int, fps: int) -> None:
        context: Any = av.CodecContext.create(chosen.name, "w")
        context.width, context.height, context.pix_fmt = width, height, "yuv420p"
        context.time_base, context.framerate = Fraction(1, 1000), Fraction(fps)
        context.color_range = context.colorspace = context.color_primaries = context.color_trc = 1  # BT.709, limited
        context.options, context.max_b_frames, context.gop_size = dict(chosen.options), 0, 1 << 20
        context.open()
        self._context = context

    def encode(self, picture: av.VideoFrame, at: int, *, key: bool) -> list[tuple[int, bytes]]:
        """Time and byte stream of each picture that is ready."""
        picture.pts, picture.time_base = at, Fraction(1, 1000)
        picture.pict_type = PictureType.I if key else PictureType.NONE
        return [(packet.pts, bytes(packet)) for packet in self._context.encode(picture)]

    def close(self) -> None:
        """Nothing is held back that would be lost."""


class Reel:
    """One epoch: an area that keeps its size, the pictures of it and their encoder."""

    def __init__(self, screen: XScreen | WaylandScreen, chosen: Encoder, fps: int) -> None:
        self.area = area = screen.area()
        self._screen = screen
        self._grabber = screen.grabber(area)
        self._size = area.width + area.width % 2, area.height + area.height % 2  # H.264 takes even sizes
        self._encoder = (Program if chosen.program else Library)(chosen, *self._size, fps)
        self._begun, self._keyed, self._since_key = clock(), 0, 0
        self._light = self._begun
        """When the screen last changed, or was looked at and was not black."""
        self._parameters: list[bytes] = []
        self._last: av.VideoFrame | None = None
        self._picture: av.VideoFrame | None = None

    def close(self) -> None:
        """Ends the grabbing and the encoding."""
        if isinstance(self._grabber, Grabber):
            self._grabber.close()
        self._encoder.close()

    @property
    def is_fresh(self) -> bool:
        """Whether nothing of it has been told yet."""
        return not self._parameters

    def look(self) -> bool:
        """Takes a picture; whether it differs from the last one."""
        frame = self._grabber.grab()
        last, self._last = self._last, frame
        if last is not None:
            new, old = frame.planes[0], last.planes[0]
            if not _memcmp(new.buffer_ptr, old.buffer_ptr, min(new.buffer_size, old.buffer_size)):
                return False
        self._picture, self._light = None, clock()
        return True

    def encode(self, at: int, flags: Flag, tell: Tell) -> None:
        """Tells the last picture, which was grabbed at this time, and first the beginning that it needs."""
        if self._picture is None:
            assert self._last is not None
            self._picture = self._converted(self._last)
        overdue = at - self._keyed >= KEY_MS or self._since_key >= KEY_PICTURES
        key = not self._parameters or overdue or Flag.KEY in flags
        for ms, stream in self._encoder.encode(self._picture, at - self._begun, key=key):
            parameters, data, is_key = parameters_and_picture(stream)
            if parameters and parameters != self._parameters:
                self._parameters = parameters
                tell(ScreenMessage(MessageKind.EPOCH, self._begun + ms, beginning(parameters, *self._size)))
            self._since_key += 1
            if is_key:
                self._keyed, self._since_key = self._begun + ms, 1
            told = flags & ~Flag.KEY | (Flag.KEY if is_key else Flag(0))
            tell(ScreenMessage(MessageKind.PICTURE, self._begun + ms, data, told))

    def has_been_dark(self, at: int) -> bool:
        """Whether the screen has been black for too long; to be asked while it stands still."""
        if at < self._light + DARK_MS:
            return False
        if self._screen.is_dark(self.area):
            return True
        self._light = at
        return False

    def _converted(self, frame: av.VideoFrame) -> av.VideoFrame:
        if (frame.width, frame.height) != self._size:
            frame = filtered(frame, f"pad={self._size[0]}:{self._size[1]}")
        return frame.reformat(format="yuv420p", dst_colorspace="ITU709", dst_color_range="MPEG", threads=1)


class Camera:
    """Sees one display for as long as it is wanted, through all that happens to it."""

    def __init__(
        self,
        display: str,
        part: Portion,
        chosen: Encoder,
        wishes: Wishes,
        tell: Tell,
        hidden: Hidden = Hidden(),  # noqa: B008 - it never changes
    ) -> None:
        self._display, self._part, self._encoder, self._wishes = display, part, chosen, wishes
        self._tell, self._hidden = tell, hidden
        self._at = 0
        """When the last picture was grabbed."""
        self._awake = 0
        """The same on a clock that stands still while the machine sleeps."""
        self._paced = 0
        """When the next picture would come if all came at the same distance."""
        self._slowest = (0, "")
        self._why = ""
        self._lost = False
        """Whether pictures are missing since the last one: the next one begins anew."""

    def run(self) -> None:
        """Until the parent asks for the end; what keeps pictures away is told, and tried again."""
        wait = BACKOFF_S[0]
        while not self._wishes.stopped:
            before = self._at
            try:
                with closing(opened(self._display, self._part, self._hidden)) as view:
                    self._watch(view)
            except (NoDisplayError, FfmpegError, av.FFmpegError) as problem:
                # That it cannot be reached either is no news about a server that has gone.
                self._lose(self._why if self._lost and isinstance(problem, NoXServerError) else str(problem))
                wait = BACKOFF_S[0] if self._at > before else min(2 * wait, BACKOFF_S[1])
                self._wishes.wait(wait)

    def _watch(self, view: XScreen | WaylandScreen) -> None:
        """Pictures over one connection, until the end is asked for; the last one tells how the screen was then."""
        reel: Reel | None = None
        doubtful = 0
        try:
            while True:
                last, begun, interval = self._wishes.stopped, clock(), 1000 // self._wishes.fps
                again = interval if begun < self._paced + CALM_MS[0] else max(interval, CALM_MS[1])
                with self._during(f"the X server of {self._display} did not answer"):
                    area, changed = view.area(), view.changed()
                    if reel is None or reel.area != area or self._lost:
                        if reel is not None:
                            reel.close()
                        reel = Reel(view, self._encoder, self._wishes.fps)
                    fresh = reel.is_fresh
                    due = fresh or last or self._wishes.key or begun + again - self._at >= STILL_MS
                    new = (changed or due or begun < doubtful) and reel.look()
                    at = clock()  # it shows nothing later than this
                    if view.area() != area:
                        continue  # nobody knows of which size that picture is
                if self._missed(at):
                    continue
                if new and not changed and not fresh:
                    doubtful = at + DOUBT_MS
                if new or due:
                    self._take(reel, at, new=new, last=last)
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
        """Until the next change, as soon as the pace allows it, or until it is time to look all the same."""
        if (early := self._paced - AHEAD * interval - clock()) > 0:
            self._wishes.wait(early / 1000)
        if (news := view.news()) is not None:
            self._wishes.wait((until - DRAWN_MS - clock()) / 1000, news)
        self._wishes.wait(DRAWN_MS / 1000)

    def _take(self, reel: Reel, at: int, *, new: bool, last: bool) -> None:
        wanted = Flag(Flag.CHANGED * new | Flag.KEY * self._wishes.key | Flag.LAST * last)
        self._wishes.key = self._lost = False
        with self._during("the recorder did not take its pictures"):
            reel.encode(at, wanted, self._tell)
        self._at, self._awake, self._slowest = at, clock(time.CLOCK_MONOTONIC), (0, "")

    def _missed(self, at: int) -> bool:
        """Whether pictures were missing since the last one, which is then told."""
        if self._lost or not self._at or at - self._at < MISSING_MS:
            return False
        asleep = at - self._at - (clock(time.CLOCK_MONOTONIC) - self._awake)
        busy = self._slowest[1] or "the machine was too busy to look at the screen"
        self._lose("the machine was suspended" if asleep >= MISSING_MS else busy)
        return True

    def _wait_for_light(self, view: XScreen | WaylandScreen, reel: Reel) -> None:
        """Takes no pictures of nothing."""
        while (
            not self._wishes.stopped and view.area() == reel.area and not (reel.look() and not view.is_dark(reel.area))
        ):
            self._lose("the screen is all black: switched off, locked, or hidden from X programs")
            self._wishes.wait(STILL_MS / 1000)

    def _lose(self, reason: str) -> None:
        self._lost, self._why = True, reason
        self._tell(ScreenMessage(MessageKind.LOST, clock(), reason.encode(), Flag(Flag.SEEN * bool(self._at))))

    @contextmanager
    def _during(self, reason: str) -> Iterator[None]:
        """What is done here may take long, and is then why pictures are missing."""
        begun = clock()
        yield
        self._slowest = max(self._slowest, (clock() - begun, reason))


def main(arguments: Sequence[str] | None = None) -> None:
    """What the module's docstring shows."""
    parser = argparse.ArgumentParser(
        prog="python -P -m pipeline.sources.screen", description="Sees a screen for its parent."
    )
    parser.add_argument("--display")
    parser.add_argument("--monitor", default="")
    parser.add_argument("--window", default="")
    parser.add_argument("--identity", default="")
    parser.add_argument("--hidden", default="")
    parser.add_argument("--encoder", default="")
    parser.add_argument("--fps", type=int, default=15)
    parser.add_argument("--wishes", type=int)
    options = parser.parse_args(arguments)
    part, chosen = Portion(options.monitor, options.window, options.identity), encoder(options.encoder)
    hidden = Hidden.read(options.hidden)
    try:
        if options.display is None and chosen is not None:
            _try(chosen)
        elif chosen is None or options.wishes is None:
            _look(options.display, part, hidden)
        else:
            wishes = Wishes(options.wishes, options.fps)
            Camera(options.display, part, chosen, wishes, _tell, hidden).run()
    except NoXServerError as problem:
        sys.stderr.write(f"{problem}\n")
        sys.exit(NO_SERVER)
    except (NoDisplayError, FfmpegError, av.FFmpegError, OSError) as problem:
        sys.exit(str(problem))


def _tell(message: ScreenMessage) -> None:
    data = memoryview(message.pack())
    while data:
        data = data[os.write(1, data) :]


def _look(display: str, part: Portion, hidden: Hidden) -> None:
    """Grabs one picture; its size and the identity of what it shows go to stdout."""
    with closing(opened(display, part, hidden)) as screen:
        frame = screen.grabber(screen.area()).grab()
        identity = [screen.identity()] if part.monitor or part.window else []
    json.dump([frame.width, frame.height, *identity], sys.stdout)


def _try(chosen: Encoder) -> None:
    """Encodes a few pictures of nothing; raises what goes wrong."""
    side, told = 320, list[bytes]()
    with closing((Program if chosen.program else Library)(chosen, side, side, 15)) as encoding:
        for number in range(TRIAL_PICTURES):
            picture = av.VideoFrame(side, side, "yuv420p")
            told += [stream for _, stream in encoding.encode(picture, number * 66, key=not number)]
    if not any(parameters_and_picture(stream)[2] for stream in told):
        sys.exit("no picture came out of it")


if __name__ == "__main__":
    main()

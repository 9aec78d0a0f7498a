"""Frame grabbers for X displays and Wayland sessions.

They use FFmpeg's libraries, so only the screen process (pipeline.sources.screen) imports this module.
"""

from collections.abc import Callable
from contextlib import closing, suppress
from fractions import Fraction
from functools import partial
from itertools import pairwise
from typing import Any

import av
from av.filter import Graph

from pipeline.sources.display import NoDisplayError
from pipeline.sources.isolation import IsolatedWindow
from pipeline.sources.redaction import RedactionRules, Redactor
from pipeline.sources.viewport import X_SESSION, Area, CaptureTarget, NoXServerError, Viewport
from pipeline.sources.wayland import Compositor, Pixels, ScreencopyUnavailableError, find_socket

Cover = Callable[[Callable[[], av.VideoFrame]], av.VideoFrame]


class Grabber:
    """Grabs frames of one area, optionally redacted and optionally with the pointer."""

    def __init__(self, display: str, area: Area, cover: Cover | None = None, *, pointer: bool = True) -> None:
        self._cover = cover
        options = {"framerate": "1000", "draw_mouse": str(int(pointer)), "video_size": f"{area.width}x{area.height}"}
        options |= {"grab_x": str(area.x), "grab_y": str(area.y)}
        options |= {"fflags": "nobuffer"}  # otherwise FFmpeg first returns the stale frames read while probing
        if area.window:
            options["window_id"] = str(area.window)
        self._input: Any = av.open(display, format="x11grab", options=options)
        self._frames = self._input.decode(video=0)

    def grab(self) -> av.VideoFrame:
        """Grab the current frame."""
        return self._frame() if self._cover is None else self._cover(self._frame)

    def _frame(self) -> av.VideoFrame:
        frame: av.VideoFrame = next(self._frames)
        return frame

    def close(self) -> None:
        """Close the connection."""
        self._input.close()


class XScreen(Viewport):
    """A part of an X display whose frames are grabbed with redaction."""

    def __init__(self, display: str, part: CaptureTarget, hidden: RedactionRules) -> None:
        if part.window and hidden != RedactionRules():
            raise NoDisplayError(
                "one window alone cannot be recorded while others are covered: record the whole screen"
            )
        self._shield: Redactor | IsolatedWindow | None = None  # set first: close() also runs if the screen is rejected
        super().__init__(display, part)
        try:
            if part.window:
                self._shield = IsolatedWindow(display, self.area().window)
            elif hidden != RedactionRules():
                self._shield = Redactor(display, hidden)
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Close all connections to the X server."""
        super().close()
        if self._shield is not None:
            self._shield.close()

    def grabber(self, area: Area) -> Grabber:
        """Create a grabber for a fixed area."""
        if isinstance(self._shield, Redactor):
            return Grabber(self.name, area, partial(self._shield.cover, x=area.x, y=area.y))
        return Grabber(self.name, area, None if self._shield is None else self._shield.cover)

    def is_dark(self, area: Area) -> bool:
        """Return whether the area is completely black, ignoring the pointer."""
        with closing(Grabber(self.name, area, pointer=False)) as grabber:
            frame = grabber.grab().reformat(format="rgb24")
        plane = bytes(frame.planes[0])
        row = 3 * frame.width
        black = bytes(row)
        return all(plane[at : at + row] == black for at in range(0, len(plane) - row + 1, frame.planes[0].line_size))


class WaylandScreen(Compositor):
    """A monitor of a Wayland session, as a source of frames."""

    def __init__(self, path: str, part: CaptureTarget) -> None:
        super().__init__(path, part)
        self._taken = _copy_frame(self.pixels())
        self.request_frame()

    def grabber(self, _area: Area) -> "WaylandScreen":
        """Return this object, which grabs its own frames."""
        return self

    def grab(self) -> av.VideoFrame:
        """Return the compositor's latest copy. After a change of size, wait for a new one, which comes immediately."""
        while self.changed() or (self._taken.width, self._taken.height) != (self.area().width, self.area().height):
            self.wait()
            self._taken = _copy_frame(self.pixels())
            self.request_frame()
        return self._taken

    def is_dark(self, _area: Area) -> bool:
        """Return False: a black frame from the compositor is the real content of the screen."""
        return False


def _copy_frame(pixels: Pixels) -> av.VideoFrame:
    frame = av.VideoFrame(pixels.width, pixels.height, pixels.form)
    plane = frame.planes[0]
    if plane.line_size == pixels.stride:
        plane.update(bytes(pixels.data))
    else:
        rows = range(0, pixels.height * pixels.stride, pixels.stride)
        spare = bytes(plane.line_size - 4 * pixels.width)
        plane.update(b"".join(bytes(pixels.data[at : at + 4 * pixels.width]) + spare for at in rows))
    return apply_filters(frame, pixels.filters) if pixels.filters else frame


def apply_filters(frame: av.VideoFrame, filters: str) -> av.VideoFrame:
    """Apply a chain of FFmpeg filters to a frame."""
    graph = Graph()
    source = graph.add_buffer(width=frame.width, height=frame.height, format=frame.format, time_base=Fraction(1, 1000))
    steps: list[Any] = [graph.add(*step.split("=", 1)) for step in filters.split(",")] + [graph.add("buffersink")]
    for step, following in pairwise([source, *steps]):
        step.link_to(following)
    graph.configure()
    graph.push(frame)
    return graph.pull()  # type: ignore[return-value]


def open_screen(display: str, part: CaptureTarget, hidden: RedactionRules) -> XScreen | WaylandScreen:
    """Open a display by name. For Xwayland, which sees only X windows, open its Wayland session instead."""
    session = None if hidden != RedactionRules() else find_socket(display)  # Wayland windows cannot be covered
    if ":" not in display and hidden != RedactionRules():
        raise NoDisplayError(
            f"the policy covers parts of the screen, but nothing can be covered on {display}, a Wayland session: "
            f"{X_SESSION}"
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

"""Paints real X screens, captures them and reads the pixels of the video."""

import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio
from Xlib import X

from node.sessions.recording.recorder import DesktopOptions, Recorder
from pipeline.child import child
from pipeline.clock import SessionClock
from pipeline.sources.capture import CaptureControl, CaptureView, capture
from pipeline.sources.encoding.encoders import ENCODERS, Encoder
from pipeline.sources.x11.display import open_display
from pipeline.stream import Fragment, Gap, Piece, Stream
from tests.system.waiting import within

SCREEN = (640, 360)
CORNER = 32
MODE = ["1001", "1010", "1020", "1030", "701", "710", "720", "730"]

Colour = tuple[int, int, int]


class CapturedStream:
    """A capture in progress, which collects pieces as they arrive."""

    def __init__(self) -> None:
        self.pieces: list[Piece] = []
        self.pids: list[int] = []
        self.missing: list[str] = []
        self.steering = CaptureControl()
        self.now = SessionClock().now
        self.since = self.now()
        self._more = trio.Event()

    def add(self, piece: Piece) -> None:
        self.pieces.append(piece)
        self._wake()

    def lose(self, reason: str) -> None:
        self.missing.append(reason)
        self._wake()

    def _wake(self) -> None:
        self._more.set()
        self._more = trio.Event()

    async def until(self, met: Callable[[], bool]) -> None:
        with within(lambda: f"{len(self.fragments)} pictures, {self.gaps}, missing: {self.missing[-3:]}"):
            while not met():
                await self._more.wait()

    async def pictures(self, count: int = 3) -> None:
        """Wait for `count` more frames."""
        before = len(self.fragments)
        await self.until(lambda: len(self.fragments) >= before + count)

    @property
    def fragments(self) -> list[Fragment]:
        return [piece for piece in self.pieces if isinstance(piece, Fragment)]

    @property
    def gaps(self) -> list[Gap]:
        return [piece for piece in self.pieces if isinstance(piece, Gap)]

    def epochs(self) -> list[list[Fragment]]:
        """Return the fragments grouped by segment."""
        segments: list[list[Fragment]] = []
        for fragment in self.fragments:
            if fragment.data[4:8] == b"ftyp":
                segments.append([])
            segments[-1].append(fragment)
        return segments


async def capture_during(
    display: str, act: Callable[[CapturedStream], Awaitable[None]], *, encoder: Encoder = ENCODERS[0], **part: str
) -> CapturedStream:
    """Capture a display while `act` runs, and return the result."""
    film, stop = CapturedStream(), trio.Event()
    send, receive = trio.open_memory_channel[Piece](0)
    view = CaptureView(missing=film.lose, **part)  # type: ignore[arg-type]
    start = partial(capture, display=display, encoder=encoder, now=film.now, since=film.since, stop=stop, view=view)

    async def run() -> None:
        async with send:
            await start(send, steering=film.steering, on_start=film.pids.append)

    async def take() -> None:
        async for piece in receive:
            film.add(piece)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run)
        nursery.start_soon(take)
        await film.pictures(1)
        await act(film)
        stop.set()
    return film


def decoded(fragments: list[Fragment], form: str = "rgb24") -> tuple[int, int, list[bytes]]:
    """Decode a segment, and return its width, height and frames. Any decoder error fails the test."""
    file = Path(os.environ["PYTEST_TMP"]) / "epoch.mp4"
    file.write_bytes(b"".join(fragment.data for fragment in fragments))
    asked = ["ffprobe", "-v", "error", "-show_entries", "stream=width,height", "-of", "csv=p=0", str(file)]
    width, height = map(int, subprocess.run(asked, check=True, capture_output=True, text=True).stdout.split(","))
    flags = ["-sws_flags", "accurate_rnd+full_chroma_int", "-fps_mode", "passthrough", "-enc_time_base", "1:1000"]
    command = ["ffmpeg", "-v", "error", "-i", str(file), *flags, "-f", "rawvideo", "-pix_fmt", form, "-"]
    done = subprocess.run(command, check=True, capture_output=True, stdin=subprocess.DEVNULL)
    assert done.stderr == b""
    size = len(done.stdout) // len(fragments)
    return width, height, [done.stdout[at : at + size] for at in range(0, len(done.stdout), size)]


@pytest.fixture
def screen_tools(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    tools = ("ffmpeg", "ffprobe", "Xvfb", "Xvnc", "xrandr", "openbox", "xterm")
    missing = [tool for tool in tools if not shutil.which(tool)]
    assert not missing, f"install {', '.join(missing)} to run the system tests"
    monkeypatch.setenv("PYTEST_TMP", str(tmp_path))


@asynccontextmanager
async def resizable(size: str, number: str = "", depth: int = 24, options: Sequence[str] = ()) -> AsyncIterator[str]:
    """Run a resizable display, like that of a laptop with a dock. `number` is a reserved display."""
    reading, writing = os.pipe()
    which = [*([number] if number else []), "-displayfd", str(writing)]
    # fmt: off
    command = ["Xvnc", *which, "-geometry", size, "-depth", str(depth), *options]
    command += ["-rfbport", "-1", "-SecurityTypes", "None", "-nolisten", "tcp"]
    # fmt: on
    with tempfile.TemporaryDirectory() as folder:
        command += ["-rfbunixpath", f"{folder}/vnc"]  # TigerVNC 1.15 exits if it has nothing to listen on
        async with child(command, pass_fds=(writing,), ending=signal.SIGTERM):
            os.close(writing)
            with open(reading, "rb") as numbers:
                reported = (await trio.to_thread.run_sync(numbers.readline)).decode().strip()
            assert reported, "Xvnc exited during start-up"
            yield f":{reported}"


async def xrandr(display: str, *words: str) -> None:
    await trio.run_process(["xrandr", "-display", display, *words])


def paint(display: str, colour: Colour, corner: Colour = (255, 255, 255)) -> None:
    """Fill the screen with one colour, and its bottom right corner with another."""
    with closing(open_display(display)) as connection:
        root, shape = connection.screen().root, connection.screen().root.get_geometry()
        gc = root.create_gc(subwindow_mode=X.IncludeInferiors)
        for shade, x, y in ((colour, 0, 0), (corner, shape.width - CORNER, shape.height - CORNER)):
            gc.change(foreground=int.from_bytes(bytes(shade), "big"))
            root.fill_rectangle(gc, x, y, shape.width - x, shape.height - y)
        connection.sync()


async def paint_async(display: str, colour: Colour) -> None:
    await trio.to_thread.run_sync(paint, display, colour)


def pixel(picture: bytes, width: int, x: int, y: int) -> Colour:
    at = 3 * (y * width + x)
    return picture[at], picture[at + 1], picture[at + 2]


def near(actual: Colour, wanted: Colour, apart: int = 12) -> bool:
    return all(abs(one - other) <= apart for one, other in zip(actual, wanted, strict=True))


@asynccontextmanager
async def recording(
    display: str, options: DesktopOptions
) -> AsyncIterator[tuple[Recorder, dict[Stream, CapturedStream]]]:
    """Run the sources of a real recorder, and collect their streams."""
    recorder = Recorder()
    sources = (await recorder.screen(display, options)).sources
    films = {stream: CapturedStream() for stream in sources}

    async def run(source: Any, send: trio.MemorySendChannel[Piece]) -> None:
        async with send:
            await source(send)

    async def collect(film: CapturedStream, receive: trio.MemoryReceiveChannel[Piece]) -> None:
        async for piece in receive:
            film.add(piece)

    async with trio.open_nursery() as nursery:
        for stream, source in sources.items():
            send, receive = trio.open_memory_channel[Piece](0)
            nursery.start_soon(run, source, send)
            nursery.start_soon(collect, films[stream], receive)
        await films[Stream.VIDEO].pictures(1)
        yield recorder, films
        recorder.stop.set()


SECRET, OPEN, BACKGROUND = (255, 0, 255), (0, 120, 0), (0, 0, 120)


def create_window(
    connection: Any, name: str, colour: tuple[int, int, int], box: tuple[int, int, int, int], **more: Any
) -> Any:
    """Create and map a window with the given class and a background colour that the server paints."""
    shade = int.from_bytes(bytes(colour), "big")
    screen = connection.screen()
    window = screen.root.create_window(*box, 0, screen.root_depth, background_pixel=shade, **more)
    window.set_wm_class(name, name.title())
    window.set_wm_name(f"{name} window")
    window.map()
    connection.sync()
    return window


def count_secret_pixels(film: CapturedStream) -> int:
    """Count the pixels in all frames that are close to the secret colour."""
    much, little = (bytes(is_one(value) for value in range(256)) for is_one in (lambda v: v > 150, lambda v: v < 90))
    count = 0
    for epoch in film.epochs():
        for picture in decoded(epoch)[2]:
            planes = (picture[colour::3].translate(table) for colour, table in enumerate((much, little, much)))
            red, green, blue = (int.from_bytes(plane, "big") for plane in planes)
            count += (red & green & blue).bit_count()
    return count

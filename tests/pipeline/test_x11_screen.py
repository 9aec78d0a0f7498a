"""Grabbing only what has changed, on a real X server, compared with FFmpeg's grab of the whole screen."""

import random
from contextlib import closing

import av
import numpy as np
import pytest
from Xlib import X, Xcursorfont

from node.virtual_desktops.x_server import x_server
from pipeline.sources.encoding.frame_buffer import FrameBuffer
from pipeline.sources.source import Picture
from pipeline.sources.x11.display import open_display
from pipeline.sources.x11.redaction import RedactionRules
from pipeline.sources.x11.viewport import CaptureTarget
from pipeline.sources.x11.x11_screen import XScreen

pytestmark = pytest.mark.component

WIDTH, HEIGHT = 325, 243


def reference(display, root, *, depth, pointer):
    if depth == 24 and not pointer:  # FFmpeg hangs without shared memory
        data = root.get_image(0, 0, WIDTH, HEIGHT, X.ZPixmap, 0xFFFFFFFF).data
        return np.frombuffer(data, np.uint8).reshape(HEIGHT, WIDTH, 4)[..., :3].astype(int)
    options = {"video_size": f"{WIDTH}x{HEIGHT}", "draw_mouse": str(int(pointer)), "framerate": "1000"}
    with av.open(display, format="x11grab", options=options) as source:
        return next(source.decode(video=0)).to_ndarray(format="bgra")[..., :3].astype(int)


@pytest.mark.parametrize(
    ("depth", "options"), [(24, ()), (24, ("-extension", "MIT-SHM")), (24, ("-extension", "DAMAGE")), (16, ())]
)
async def test_partial_grabs_add_up_to_the_screen(depth, options):
    rng, pointer = random.Random(1), depth == 24 and "MIT-SHM" not in options
    async with x_server(["Xvfb", "-screen", "0", f"{WIDTH}x{HEIGHT}x{depth}", *options], "xvfb") as display:
        screen = XScreen(display, CaptureTarget(), RedactionRules(), pointer=pointer)
        with closing(screen), closing(open_display(display)) as drawing:
            root, buffer, font = drawing.screen().root, FrameBuffer(WIDTH, HEIGHT), drawing.open_font("cursor")
            for step in range(24):
                x, y = rng.randrange(WIDTH), rng.randrange(HEIGHT)
                if step % 3 == 0:
                    root.warp_pointer(*((x, y) if step % 2 else (WIDTH - 2, 1)))
                elif step % 8 == 1:
                    shape = rng.choice([Xcursorfont.watch, Xcursorfont.xterm, Xcursorfont.hand2])
                    root.change_attributes(
                        cursor=font.create_glyph_cursor(font, shape, shape + 1, (0,) * 3, (65535,) * 3)
                    )
                else:
                    positions = [(x + 3 * at, y + 2 * at, rng.randrange(60), 1) for at in range(rng.choice([2, 80]))]
                    root.poly_fill_rectangle(root.create_gc(foreground=rng.getrandbits(depth)), positions)
                drawing.sync()
                screen._connection.sync()  # the events have arrived
                screen.changed()
                buffer.update(screen.grab(screen.area(), whole=False))
                difference = abs(
                    buffer.pixels[:HEIGHT, :WIDTH, :3] - reference(display, root, depth=depth, pointer=pointer)
                )
                assert difference.max() <= (0 if depth == 24 else 8), step
    at_once = FrameBuffer(WIDTH, HEIGHT)
    at_once.update(Picture(buffer.pixels[:HEIGHT, :WIDTH]))
    assert np.array_equal(buffer.frame.to_ndarray(), at_once.frame.to_ndarray())


async def test_small_change_is_all_that_is_compared():
    async with x_server(["Xvfb", "-screen", "0", "1920x1080x24"], "xvfb") as display:
        with (
            closing(XScreen(display, CaptureTarget(), RedactionRules())) as screen,
            closing(open_display(display)) as pen,
        ):
            for _ in range(2):
                screen.changed()
                screen.grab(screen.area(), whole=False)
            root = pen.screen().root
            root.fill_rectangle(root.create_gc(foreground=0xFFFFFF), 100, 200, 8, 12)
            pen.sync()
            screen._connection.sync()
            assert screen.changed()
            assert screen.grab(screen.area(), whole=False).damage == [(100, 200, 108, 212)]


async def test_cursor_of_a_program_that_has_exited_does_not_stop_the_capture():
    async with x_server(["Xvfb", "-screen", "0", f"{WIDTH}x{HEIGHT}x24"], "xvfb") as display:
        with closing(XScreen(display, CaptureTarget(), RedactionRules())) as screen:
            with closing(open_display(display)) as manager:
                font, glyph = manager.open_font("cursor"), Xcursorfont.left_ptr
                cursor = font.create_glyph_cursor(font, glyph, glyph + 1, (0, 0, 0), (65535, 65535, 65535))
                manager.screen().root.change_attributes(cursor=cursor)
                manager.sync()
            area = screen.area()
            screen.changed()
            assert screen.grab(area, whole=True).pixels.shape[:2] == (HEIGHT, WIDTH)

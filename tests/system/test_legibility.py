"""Small coloured text on a real X server: it is legible in a sharp video, and covered text reaches no tile."""

from contextlib import closing

import numpy as np
import pytest
import trio
from Xlib import X

from node.virtual_desktops.x_server import virtual_display
from pipeline.sources.rectangles import Rect
from pipeline.sources.x11.display import open_display
from pipeline.sources.x11.redaction import RedactionRules
from pipeline.video.boxes import split_fragment
from pipeline.video.tile_layer import TileLayer, decode_image
from pipeline.video.tiles import parse_update, payloads
from pipeline.video.track_boxes import EMPTY_FRAME
from tests.pipeline.screencast import pictures
from tests.pipeline.textcard import HEIGHT, LEGIBLE_DB, WIDTH, as_bgra, psnr, text_card
from tests.system.crash import answer, lucid
from tests.system.screens import SCREEN, capture_during, decoded

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("screen_tools")]

CARD = as_bgra(text_card())
SECRET = CARD[..., [1, 2, 1, 3]] * np.uint8([0, 1, 0, 1])
"""Green text. Nothing else on the screen is green."""


def show(connection, name, picture, x, y):
    """Map a window whose background, which the server paints, is a picture."""
    screen = connection.screen()
    height, width, _ = picture.shape
    pixmap = screen.root.create_pixmap(width, height, screen.root_depth)
    pixmap.put_image(pixmap.create_gc(), 0, 0, width, height, X.ZPixmap, screen.root_depth, 0, picture.tobytes())
    window = screen.root.create_window(x, y, width, height, 0, screen.root_depth, background_pixmap=pixmap)
    window.set_wm_class(name, name.title())
    window.map()
    connection.sync()


async def test_recorded_text_card_is_legible_with_sharp(tmp_path):
    home = tmp_path / "home"
    assert lucid(home, "init", "--insecure-plaintext-keys").returncode == 0
    async with virtual_display(*SCREEN) as display:
        with closing(await trio.to_thread.run_sync(open_display, display)) as connection:
            show(connection, "card", CARD, 21, 37)
            words = ("record", "--display", display, "--duration", "3s")
            assert (await trio.to_thread.run_sync(lucid, home, *words)).returncode == 0
    quality = []
    for options in ((), ("--sharp",)):
        file = tmp_path / f"video{len(options)}.mp4"
        done = lucid(home, "play", "last", "--out", str(file), *options)
        assert (done.returncode, answer(done)["tiles"]) == (0, True), done.stderr
        quality.append(psnr(pictures(file, *SCREEN)[-1, 37 : 37 + HEIGHT, 21 : 21 + WIDTH], CARD))
    assert quality[0] < 22 < LEGIBLE_DB <= quality[1]


def tile_states(film):
    """Yield the shown layer, the stored layer and the new images of each frame."""
    layer = TileLayer(*SCREEN)
    for fragment in film.fragments:
        _, frame, is_key = split_fragment(fragment.data)
        encoded = [*payloads(frame[len(EMPTY_FRAME) :])]
        layer.advance(encoded, is_key=is_key)
        images = [decode_image(image) for payload in encoded for image in parse_update(payload, *SCREEN)[1].images]
        yield layer.shown, layer._stored, *images


def is_green(pixels):
    return (pixels[..., 1].astype(int) - np.maximum(pixels[..., 0], pixels[..., 2]) > 60).any()


def has_colour(layer, rect):
    """Return whether a layer has anything but the grey stripes in a rectangle, even in transparent pixels."""
    return np.ptp(layer[rect.slices][..., :3], axis=2).any()


@pytest.mark.parametrize("is_covered", [True, False])
async def test_covered_text_reaches_neither_the_video_nor_any_tile(is_covered):
    zone, window = Rect(19, 203, 19 + WIDTH, 203 + HEIGHT), Rect(101, 43, 101 + WIDTH, 43 + HEIGHT)
    under, beside = Rect(101, 43, 400, 85), Rect(21, 21, 100, 85)
    hidden = RedactionRules(windows=("secret",), zones=((zone.left, zone.top, *zone.size),))

    def last_state(film):
        return [*tile_states(film)][-1]

    async with virtual_display(*SCREEN) as display:
        with closing(await trio.to_thread.run_sync(open_display, display)) as connection:
            show(connection, "open", CARD, 21, 21)
            show(connection, "zoned", SECRET, zone.left, zone.top)

            async def act(film):
                await film.until(lambda: has_colour(last_state(film)[0], under))
                show(connection, "secret", SECRET, window.left, window.top)
                if is_covered:
                    await film.until(lambda: not has_colour(last_state(film)[1], under))
                else:
                    await film.until(lambda: is_green(last_state(film)[0][window.slices]))
                film.steering.keyframe()  # which sends all tiles again
                await film.pictures(3)
                await film.until(lambda: has_colour(last_state(film)[0], beside))

            film = await capture_during(display, act, hidden=hidden.text() if is_covered else "")
    frames = [frame for segment in film.epochs() for frame in decoded(segment, "bgra")[2]]
    in_video = any(is_green(np.frombuffer(frame, np.uint8).reshape(-1, 4)) for frame in frames)
    in_tiles = any(is_green(pixels) for state in tile_states(film) for pixels in state)
    assert (in_video, in_tiles) == (not is_covered, not is_covered)
    if is_covered:
        assert not any(has_colour(layer, rect) for layer in last_state(film)[:2] for rect in (zone, window))

"""Redaction of real windows: their unique colour appears in no frame, whatever happens to them."""

from collections.abc import Callable
from contextlib import closing

import pytest
import trio
from Xlib import X

from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from pipeline.sources.x11.display import open_display
from pipeline.sources.x11.redaction import LINGER_MS, RedactionRules
from pipeline.video.boxes import STILL_MS
from tests.system.screens import (
    BACKGROUND,
    OPEN,
    SCREEN,
    SECRET,
    CapturedStream,
    capture_during,
    count_secret_pixels,
    create_window,
    decoded,
    near,
    pixel,
)
from tests.system.windows import window_manager

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("screen_tools")]

COMPOSITORS = (128, 128, 128)
"""The compositor's default background, used when there is no wallpaper."""


def move_secret_window(display: str, step: Callable[[], None]) -> None:
    """Create, move, resize, restack and destroy a secret window, faster than frames are captured."""
    with closing(open_display(display)) as connection:
        for round_ in range(2):
            window = create_window(connection, "secret", SECRET, (40, 30, 120, 90))
            step()
            for at in range(0, 400, 5):
                window.configure(x=40 + at, y=30 + at // 3)
                connection.sync()
                if not at % 100:
                    step()
            for size in range(90, 260, 10):
                window.configure(width=size, height=size, x=20)
                connection.sync()
            window.configure(stack_mode=X.Below)
            connection.sync()
            step()
            window.configure(stack_mode=X.Above)
            menu = create_window(connection, "secret", SECRET, (300 + round_, 10, 50, 200), override_redirect=True)
            step()
            window.unmap()
            connection.sync()
            window.map()
            connection.sync()
            step()
            menu.destroy()
            window.destroy()
            connection.sync()
            step()


async def capture_redacted(hidden: RedactionRules, *, managed: bool) -> CapturedStream:
    async with virtual_display(*SCREEN) as display:
        with closing(await trio.to_thread.run_sync(open_display, display)) as connection:
            root = connection.screen().root
            root.change_attributes(background_pixel=int.from_bytes(bytes(BACKGROUND), "big"))
            root.clear_area()
            create_window(connection, "open", OPEN, (200, 100, 200, 160))

            async def act(film: CapturedStream) -> None:
                def step() -> None:
                    for _ in range(2):
                        film.steering.keyframe()  # force a frame now, even if nothing has changed
                        trio.from_thread.run(film.pictures, 1)

                await trio.to_thread.run_sync(move_secret_window, display, step)
                over = film.now() + LINGER_MS + STILL_MS
                await film.until(lambda: film.fragments[-1].last > over)

            if not managed:
                return await capture_during(display, act, hidden=hidden.text())
            async with window_manager(display), child(["xcompmgr", "-d", display]):
                return await capture_during(display, act, hidden=hidden.text())


@pytest.mark.parametrize("managed", [True, False])
async def test_redacted_window_never_appears_while_moved_or_resized(managed: bool) -> None:
    film = await capture_redacted(RedactionRules(windows=("secret",)), managed=managed)
    assert count_secret_pixels(film) == 0
    width, _, pictures = decoded(film.epochs()[-1])
    assert near(pixel(pictures[-1], width, 300, 180), OPEN)
    assert near(pixel(pictures[-1], width, 100, 330), COMPOSITORS if managed else BACKGROUND)


async def test_application_allowlist_redacts_everything_else() -> None:
    film = await capture_redacted(RedactionRules(applications=("open",), zones=((200, 100, 50, 50),)), managed=True)
    assert count_secret_pixels(film) == 0
    width, _, pictures = decoded(film.epochs()[-1])
    assert near(pixel(pictures[-1], width, 350, 200), OPEN)
    for x, y in ((100, 330), (230, 130)):
        red, green, blue = pixel(pictures[-1], width, x, y)
        assert max(red, green, blue) - min(red, green, blue) < 12 < red  # grey stripes


async def test_secret_colour_is_detected_without_redaction() -> None:
    assert count_secret_pixels(await capture_redacted(RedactionRules(), managed=False)) > 10_000

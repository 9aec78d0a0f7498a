"""A fresh desktop follows the size of a guest's window, within limits."""

from contextlib import closing, suppress
from io import BytesIO
from pathlib import Path
from typing import Any

import av
import pytest
import trio
from trio.testing import MockClock
from Xlib.error import BadWindow

from node.sharing.input.x11_input import X11InputInjector
from node.virtual_desktops import resizing
from node.virtual_desktops.desktop import fresh_desktop
from node.virtual_desktops.resizing import INTERVAL_S, DisplayResizer, fit_size
from node.virtual_desktops.x_server import resize_display, virtual_display
from pipeline.sources.x11.display import NoDisplayError, open_display, screen_size
from tests.injecting import play
from tests.system.screens import CapturedStream, capture_during
from tests.system.waiting import within


@pytest.mark.parametrize(
    ("window", "desktop"),
    [
        ((1398, 700), (1398, 700)),
        ((1001, 701), (1000, 700)),
        ((600, 264), (600, 264)),
        ((1, 1), (240, 240)),
        ((3840, 2160), (2560, 1440)),
        ((2160, 3840), (1440, 2560)),
        ((5120, 1440), (2560, 720)),
        ((2560, 2560), (1920, 1920)),
        *(((side, 700), None) for side in (0, -1, 10**400, 800.0, True, "800", None)),
    ],
)
def test_size_is_validated_and_clamped(window: tuple[Any, Any], desktop: tuple[int, int] | None) -> None:
    assert fit_size(*window) == desktop


async def test_latest_request_wins_after_the_interval(mock_clock: MockClock, monkeypatch: pytest.MonkeyPatch) -> None:
    applied, received = trio.open_memory_channel[tuple[int, int]](10)
    monkeypatch.setattr(resizing, "resize_display", lambda _display, *size: trio.from_thread.run(applied.send, size))
    monkeypatch.setattr(resizing, "make_room", lambda _display, *size: size)
    resizer = DisplayResizer(":none", pytest.fail)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(resizer.run)
        resizer.request(800, 600)
        assert await received.receive() == (800, 600)
        for width in (900, 1000, -1):
            resizer.request(width, 600)
            await trio.testing.wait_all_tasks_blocked()
        mock_clock.autojump_threshold = 0
        assert await received.receive() == (1000, 600)
        assert trio.current_time() >= INTERVAL_S
        nursery.cancel_scope.cancel()


def _terminal_width(display: str) -> int:
    with closing(open_display(display)) as connection:
        clients = connection.screen().root.get_full_property(connection.intern_atom("_NET_CLIENT_LIST"), 0)
        for number in clients.value if clients else ():
            window = connection.create_resource_object("window", number)
            with suppress(BadWindow):  # the panel replaces its window after a resize
                if "XTerm" in (window.get_wm_class() or ()):
                    return int(window.get_geometry().width)
        return 0


def _recorded_size(film: CapturedStream) -> tuple[int, int]:
    with av.open(BytesIO(film.epochs()[-1][0].data), "r") as video:
        frame = next(video.decode(video=0))
    return frame.width, frame.height


@pytest.mark.system
async def test_recording_pointer_monitor_and_terminal_follow(tmp_path: Path) -> None:
    async def resize(film: CapturedStream) -> None:
        await film.pictures(1)
        with closing(X11InputInjector(display)) as hands, closing(open_display(display)) as connection:
            for width, height in ((1000, 700), (400, 900), (640, 400)):
                await trio.to_thread.run_sync(resize_display, display, width, height)
                await film.until(lambda size=(width, height): _recorded_size(film) == size)  # type: ignore[misc]
                assert [monitor[1:5] for monitor in hands.monitors()] == [(0, 0, width, height)]
                play(hands, [["m", width - 5, height - 7]])
                pointer = connection.screen().root.query_pointer()
                assert (pointer.root_x, pointer.root_y) == (width - 5, height - 7)
                with within(lambda: f"the terminal is {_terminal_width(display)} pixels wide"):
                    while not width - 20 < _terminal_width(display) <= width:
                        await trio.sleep(0.05)
            modes = connection.screen().root.xrandr_get_screen_resources().modes
            assert len(modes) == 2, "only the initial and the current mode remain"

    async with virtual_display(1000, 1000) as display:
        resize_display(display, 640, 400)
        with pytest.raises(NoDisplayError, match="at most 1000×1000"):
            resize_display(display, 1002, 400)
        assert screen_size(display) == (640, 400)
        async with fresh_desktop(display, None, print, maximised=True):
            film = await capture_during(display, resize)
    assert not [gap for gap in film.gaps if gap.first >= film.fragments[0].first]

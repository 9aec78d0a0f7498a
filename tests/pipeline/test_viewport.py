"""Change notifications from a real X server."""

import select

import pytest
from Xlib import X
from Xlib.ext import xtest

from node.virtual_desktops.x_server import virtual_display
from pipeline.sources.x11.display import open_display
from pipeline.sources.x11.viewport import CaptureTarget, Viewport

pytestmark = pytest.mark.component


async def test_each_change_is_reported_once_and_wakes_the_waiter() -> None:
    async with virtual_display(320, 240) as display:
        view, drawing = Viewport(display, CaptureTarget()), open_display(display)
        root = drawing.screen().root
        pen = root.create_gc(foreground=0xFFFFFF)
        assert view.changed(), "nobody has seen it yet"
        while view.changed():
            drawing.sync()
        for index in range(5):
            news = view.change_fd()
            assert news is not None
            assert not select.select([news], [], [], 0)[0], "nothing has changed yet"
            root.fill_rectangle(pen, 20 * index, 0, 10, 10)
            drawing.sync()
            assert select.select([news], [], [], 10)[0]
            assert view.change_fd() is None
            assert [view.changed(), view.changed()] == [True, False]
        view.close()
        drawing.close()


async def test_resting_pointer_is_not_polled_and_its_first_move_wakes_the_waiter(monkeypatch):
    async with virtual_display(320, 240) as display:
        view, mouse = Viewport(display, CaptureTarget()), open_display(display)
        monkeypatch.setattr("pipeline.sources.x11.viewport.POINTER_REST_S", 0)
        while view.changed() or view.changed():
            mouse.sync()
        assert not view.needs_polling()
        monkeypatch.setattr("pipeline.sources.x11.viewport.POINTER_REST_S", 3600)
        news = view.change_fd()
        xtest.fake_input(mouse, X.MotionNotify, x=10, y=10)
        mouse.sync()
        assert select.select([news], [], [], 10)[0]
        assert view.changed()
        assert view.needs_polling()
        view.close()
        mouse.close()

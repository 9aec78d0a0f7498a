"""The connection on which the audit trail hears of keys does the X server no harm."""

from contextlib import closing
from functools import partial
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio
from Xlib import X
from Xlib.ext import xtest

from node.virtual_desktops.x_server import virtual_display
from pipeline.sources.activity.audit import _close, _shut_down, _until_lost, _watch_keys
from pipeline.sources.activity.input_origins import GuestSources
from pipeline.sources.x11.display import open_display
from tests.system.waiting import awaited

pytestmark = pytest.mark.system


def type_and_work(display):
    """Press a first key, and then have the server grow and free its output buffers."""
    with closing(open_display(display)) as typist:
        for kind in (X.KeyPress, X.KeyRelease):
            xtest.fake_input(typist, kind, 38)
        typist.sync()
        for _ in range(5):
            with closing(open_display(display)) as other:
                other.screen().root.get_image(0, 0, 512, 512, X.ZPixmap, 0xFFFFFFFF)


async def test_first_key_of_another_keyboard_does_not_crash_the_x_server():
    async with virtual_display(512, 512) as display, trio.open_nursery() as nursery:
        # The server notifies its clients in the order of their slots, and the fault needs RECORD's to be the first.
        keys, control, ready = open_display(display), open_display(display), trio.Event()
        hearing = SimpleNamespace(log=Mock(), sources=GuestSources())
        watch = partial(_watch_keys, control, keys, hearing, partial(trio.from_thread.run_sync, ready.set))
        nursery.start_soon(trio.to_thread.run_sync, _until_lost, watch)
        await ready.wait()
        try:
            await trio.to_thread.run_sync(type_and_work, display)
            await awaited("counted key", lambda: hearing.log.count.called)
        finally:
            _shut_down(keys)
    _close((keys, control))

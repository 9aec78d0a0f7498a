"""A program that hangs on a real X server holds up only the input that depends on it, and is named."""

from contextlib import closing

import pytest
import trio

from node.sharing.input import injector, x11_barrier
from node.sharing.input.events import parse_actions
from node.sharing.input.x11_input import X11InputInjector
from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from tests.injecting import send, stopped
from tests.system.waiting import awaited
from tests.windowed import xdotool

pytestmark = pytest.mark.component


async def test_copy_in_a_halted_program_is_left_pending_and_a_paste_into_it_names_it(monkeypatch):
    monkeypatch.setattr(x11_barrier, "HANGING_S", 0.2)
    monkeypatch.setattr(injector, "STALL_S", 600)
    async with (
        virtual_display(320, 200) as display,
        child(["xterm", "-display", display, "-T", "halted", "-e", "cat"]) as terminal,
    ):
        await xdotool(display, "search", "--sync", "--onlyvisible", "--name", "halted", "windowfocus", "--sync")
        with closing(X11InputInjector(display)) as hands:
            with stopped(terminal.pid):
                await send(hands, ["k", "Insert", "c"], ["t", "a"])
                assert hands.observe().copying_program == "xterm"
                assert await trio.to_thread.run_sync(hands.apply, *parse_actions([["k", "Insert", "s"]]))
                await awaited("name", lambda: hands.observe().busy_program == "xterm")
                assert not hands.observe().is_settled
            await send(hands)
            await awaited("copy", lambda: not hands.observe().copying_program)
            assert not hands.observe().busy_program

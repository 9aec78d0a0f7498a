"""Input injection and clipboard on Wayland, using headless Sway and a terminal that saves its input."""

import os
import shutil
from collections.abc import Iterator
from contextlib import AsyncExitStack
from itertools import cycle
from pathlib import Path

import pytest
import trio
from Xlib.display import Display

from node.sharing.clipboards.clipboard import PICTURE
from node.sharing.input import key_readers
from node.sharing.input.devices import open_devices, session_of
from node.sharing.input.events import InputEvent
from node.virtual_desktops.x_server import virtual_display
from tests.injecting import CLICK, RARE, during_halt, play, send, stopped
from tests.keyboards import TEXTS
from tests.system import sway
from tests.system.waiting import awaited

pytestmark = pytest.mark.system

TERMINAL = f"""#!/bin/sh
xhost +si:localuser:$(id -un {os.getuid()}) >/dev/null
echo "$DISPLAY" >"$XDG_RUNTIME_DIR/x"
cd "$XDG_RUNTIME_DIR"
exec foot sh -c 'stty -icanon -echo; printf "\\033[?1000h"; cat > received'
"""


@pytest.fixture
def folder(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    runtime = Path("/tmp") / f"lucid-hands-{os.getpid()}"  # must be accessible to a non-root user
    runtime.mkdir(mode=0o700)
    monkeypatch.setattr(sway, "SESSION", TERMINAL)
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(runtime))
    yield runtime
    shutil.rmtree(runtime)


async def test_keyboard_mouse_and_clipboard_work_on_wayland(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    received, copied, picture = folder / "received", list[str | bytes](), b"\x89PNG" + bytes(300_000)
    async with sway.session(folder) as display, AsyncExitStack() as stack:
        monkeypatch.setenv("WAYLAND_DISPLAY", next(folder.glob("wayland-?")).name)
        await awaited("terminal", received.exists)
        injector, clipboard, _ = await stack.enter_async_context(open_devices(display))
        nursery = await stack.enter_async_context(trio.open_nursery())

        async def check_input(*what: object, expected: bytes) -> None:
            before = received.read_bytes()
            await send(injector, *what)
            await awaited(f"{expected!r}", lambda: len(received.read_bytes()) >= len(before + expected))
            assert received.read_bytes() == before + expected

        await check_input(["t", "Grüße für 5 €\n"], expected="Grüße für 5 €\n".encode())
        for text in (*TEXTS.values(), RARE):
            await check_input(["t", text], expected=text.encode())
        await check_input(["k", "B", "c"], ["k", "и", "c"], ["k", "Tab", "s"], expected=b"\x02\x02\x1b[Z")
        await check_input(["k", "_", "a"], expected=b"\x1b_")
        await check_input(["k", "b", "c"], ["k", "ArrowLeft", ""], expected=b"\x02\x1b[D")
        await check_input(
            ["m", 300, 300], ["m", 5, 5], ["b", 1, True, ""], ["b", 1, False, ""], expected=b"\x1b[M !!\x1b[M#!!"
        )
        await check_input(
            ["b", 4, True, "a"], ["b", 4, False, "a"], expected=b"\x1b[Mh!!" * 3
        )  # foot scrolls three lines
        nursery.start_soon(clipboard.watch, lambda: True, copied.append, copied.append)
        await clipboard.put("mitgebracht: ✓")
        await check_input(["k", "v", "cs"], expected="mitgebracht: ✓".encode())
        await trio.run_process(["wl-copy", "von hier: ✓"])
        await awaited("text that was copied", lambda: copied)
        await trio.run_process(["wl-copy", "-t", PICTURE], stdin=picture)
        await awaited("a picture that was copied", lambda: len(copied) > 1)
        assert copied == ["von hier: ✓", picture]
        assert clipboard.copies == 2
        await clipboard.offer({PICTURE: picture[::-1]})
        assert (await trio.run_process(["wl-paste", "-t", PICTURE], capture_stdout=True)).stdout == picture[::-1]
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("terminal", ["foot", "xterm -u8 -e"])
async def test_suspended_wayland_or_x_program_receives_every_character(
    terminal: str, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    script = TERMINAL.replace("exec foot", f"echo $$ >process; LC_ALL=C.UTF-8 exec {terminal}")
    monkeypatch.setattr(sway, "SESSION", script)
    monkeypatch.setattr(key_readers, "FETCH_S", 0)  # the stopped program is sent its first spare keys at once
    received = folder / "received"
    async with sway.session(folder) as display, AsyncExitStack() as stack:
        monkeypatch.setenv("WAYLAND_DISPLAY", next(folder.glob("wayland-?")).name)
        await awaited("terminal", received.exists)
        injector, *_ = await stack.enter_async_context(open_devices(display))
        await awaited("first key", lambda: play(injector, [["t", "."]]) or received.read_bytes())
        text = "a" * 600 + RARE + "\n"  # with a write for each key, the compositor would disconnect the program
        async with during_halt(int((folder / "process").read_text()), send, injector, ["t", text], seconds=1.5):
            assert not received.read_text().lstrip(".")
        await awaited("text", lambda: received.read_bytes().endswith(b"\n"))
        assert received.read_text().lstrip(".") == text


@pytest.mark.parametrize("terminal", ["foot", "xterm -e"])
async def test_keys_follow_a_click_and_the_focus_is_observed(terminal, folder, monkeypatch):
    start = TERMINAL.partition("exec foot")[0]
    script = f"{start}{terminal} sh -c 'cat > a' & exec {terminal} sh -c 'cat > b'"
    monkeypatch.setattr(sway, "SESSION", script)
    monkeypatch.setattr(sway, "SWAY", sway.SWAY + "focus_follows_mouse no\n")
    files, sides = [folder / "a", folder / "b"], {"left": ["m", 300, 300], "right": ["m", 900, 300]}
    async with sway.session(folder) as display, AsyncExitStack() as stack:
        monkeypatch.setenv("WAYLAND_DISPLAY", next(folder.glob("wayland-?")).name)
        injector, *_ = await stack.enter_async_context(open_devices(display))

        turns = cycle(sides.values())

        def both_respond():
            # One side at a time: `play` does not wait for the focus, so both keys could reach the same window.
            play(injector, [next(turns), *CLICK, ["t", "\n"]])
            return all(file.exists() and file.read_text() for file in files)

        await awaited("terminals", both_respond)
        windows = set()
        for name, side in [*sides.items()] * 20:
            await send(injector, side, *CLICK, ["t", name + "\n"])
            windows.add(injector.observe().focus)
        await awaited("lines", lambda: sum(file.read_text().count("t") for file in files) == 40)
        assert sorted(file.read_text().split() for file in files) == [["left"] * 20, ["right"] * 20]
        assert windows == {1, 2}


async def test_pastes_wait_for_a_halted_program_and_a_drag_is_cancelled(folder, monkeypatch):
    monkeypatch.setattr(sway, "SESSION", TERMINAL.replace("exec foot", "echo $$ >process; exec foot"))
    received, limit = folder / "received", "node.sharing.clipboards.clipboard.PASTE_WAIT_S"
    async with sway.session(folder) as display, AsyncExitStack() as stack:
        monkeypatch.setenv("WAYLAND_DISPLAY", next(folder.glob("wayland-?")).name)
        await awaited("terminal", received.exists)
        injector, clipboard, _ = await stack.enter_async_context(open_devices(display))
        nursery = await stack.enter_async_context(trio.open_nursery())
        nursery.start_soon(clipboard.watch, lambda: False, print)
        await awaited("first key", lambda: play(injector, [["t", "."]]) or received.read_bytes())
        terminal = int((folder / "process").read_text())

        async def paste(text):
            await clipboard.put(text)
            await send(injector, ["k", "v", "cs"])
            return await clipboard.wait_until_pasted()

        async def log_in():
            for text in ("user", "password"):
                assert await paste(text)
                await send(injector, ["t", "\n"])

        monkeypatch.setattr(limit, 600)
        async with during_halt(terminal, log_in, seconds=2.5) as is_waiting:
            assert is_waiting()
        monkeypatch.setattr(limit, 0.2)
        with stopped(terminal):
            assert not await paste("late")
        await send(injector, ["m", 300, 300], ["m", 5, 5], CLICK[0], ["m", 300, 300])
        injector.cancel()
        last, never_sent = InputEvent("k", (ord("$"), "")), [ord("a")]
        await awaited("applied key", lambda: injector.apply(last, never_sent))
        await awaited("last key", lambda: received.read_text().endswith("$"))
        assert received.read_text().lstrip(".") == "user\npassword\n\x1b[M !!\x1b[M#!!$"
        nursery.cancel_scope.cancel()


async def test_xwayland_is_detected_by_extension_not_monitor_name(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Debian 12's Xwayland is too old to have the extension, so Xvfb is made to report it."""
    (folder / "wayland-0").touch()
    monkeypatch.setenv("WAYLAND_DISPLAY", "wayland-0")
    async with virtual_display(64, 64) as display:
        assert session_of(display) is None
        query = Display.query_extension
        monkeypatch.setattr(
            Display, "query_extension", lambda self, name: query(self, name.replace("XWAYLAND", "XTEST"))
        )
        assert session_of(display) == str(folder / "wayland-0")

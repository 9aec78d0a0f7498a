"""Input injection and clipboard on Wayland, using headless Sway and a terminal that saves its input."""

import os
import shutil
from collections.abc import Iterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
import trio
from Xlib.display import Display

from node.sharing.clipboards.clipboard import PICTURE
from node.sharing.input import key_readers
from node.sharing.input.devices import open_devices, session_of
from pipeline.sources.desktop import virtual_display
from tests.keyboards import TEXTS
from tests.node.sharing.test_x11_input import RARE, stopped
from tests.system import test_wayland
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
    monkeypatch.setattr(test_wayland, "SESSION", TERMINAL)
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(runtime))
    yield runtime
    shutil.rmtree(runtime)


async def test_keyboard_mouse_and_clipboard_work_on_wayland(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    received, copied, picture = folder / "received", list[str | bytes](), b"\x89PNG" + bytes(300_000)
    async with test_wayland.session(folder) as display, AsyncExitStack() as stack:
        monkeypatch.setenv("WAYLAND_DISPLAY", next(folder.glob("wayland-?")).name)
        await awaited("terminal", received.exists)
        injector, clipboard, _ = await stack.enter_async_context(open_devices(display))
        nursery = await stack.enter_async_context(trio.open_nursery())

        async def check_input(*what: object, expected: bytes) -> None:
            before = received.read_bytes()
            await trio.to_thread.run_sync(injector.inject, what, {"keyboard", "mouse"}.__contains__)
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
    monkeypatch.setattr(test_wayland, "SESSION", script)
    monkeypatch.setattr(key_readers, "FETCH_S", 0)  # the stopped program is sent its first spare keys at once
    received = folder / "received"
    async with test_wayland.session(folder) as display, AsyncExitStack() as stack:
        monkeypatch.setenv("WAYLAND_DISPLAY", next(folder.glob("wayland-?")).name)
        await awaited("terminal", received.exists)
        injector, *_ = await stack.enter_async_context(open_devices(display))
        await awaited("first key", lambda: injector.inject([["t", "."]], lambda _right: True) or received.read_bytes())
        with stopped(int((folder / "process").read_text())):
            await trio.to_thread.run_sync(injector.inject, [["t", RARE + "\n"]], lambda _right: True)
            await trio.sleep(1.5)  # long enough for a spare keycode to be reused too early
        await awaited("text", lambda: received.read_bytes().endswith(b"\n"))
        assert received.read_text().lstrip(".") == RARE + "\n"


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

"""Clipboard exchange with another program on a real X server: atomic in both directions, incremental if large."""

import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from pathlib import Path

import pytest
import trio

from node.sharing.clipboards import clipboard as hosting_clipboard
from node.sharing.clipboards.clipboard import FILES, PICTURE, TEXT, TEXT_BYTES_MAX
from node.sharing.clipboards.x11_clipboard import X11Clipboard
from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from tests.system.waiting import PATIENCE_S, awaited

pytestmark = pytest.mark.component

MOST = 1 << 20
LARGE = random.Random(1).randbytes(MOST)


@pytest.fixture(autouse=True)
def _quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hosting_clipboard, "PICTURE_BYTES_MAX", MOST)


@asynccontextmanager
async def clipboard(told: trio.MemorySendChannel[object]) -> AsyncIterator[tuple[str, X11Clipboard]]:
    async with virtual_display(64, 48) as display:
        with closing(X11Clipboard(display)) as ours:
            async with trio.open_nursery() as nursery:
                say = told.send_nowait
                nursery.start_soon(ours.watch, lambda: True, say, say, say)
                yield display, ours
                nursery.cancel_scope.cancel()


@pytest.mark.parametrize("kind", [TEXT, PICTURE])
async def test_copied_content_is_received_intact_or_rejected(kind: str, tmp_path: Path) -> None:
    most = MOST if kind == PICTURE else TEXT_BYTES_MAX
    send, heard = trio.open_memory_channel[object](9)
    async with clipboard(send) as (display, _):
        for content in (b"\x89PNG", b"a" * (10 * most), b"b" * most, "€".encode()):
            (file := tmp_path / "content").write_bytes(content)
            command = ["xclip", "-display", display, "-selection", "clipboard", "-t", kind, "-quiet", "-i", str(file)]
            async with child(command):
                with trio.fail_after(PATIENCE_S):
                    copy = await heard.receive()
            expected = content.decode(errors="replace") if kind == TEXT else content
            assert copy == (most if len(content) > most else expected)


async def test_copies_are_counted_without_sending_their_content(tmp_path: Path) -> None:
    (file := tmp_path / "content").write_text("secret")
    async with virtual_display(64, 48) as display, trio.open_nursery() as nursery:
        ours, heard = X11Clipboard(display), list[object]()
        changed = lambda: heard.append(ours.copies)  # noqa: E731
        nursery.start_soon(ours.watch, lambda: False, heard.append, heard.append, heard.append, changed)
        await ours.put("from the guest")
        async with child(["xclip", "-display", display, "-selection", "clipboard", "-quiet", "-i", str(file)]):
            await awaited("notice of the copy", lambda: heard)
        assert heard == [1]
        ours.close()
        nursery.cancel_scope.cancel()


async def test_each_offered_format_is_pasted_intact() -> None:
    send, _heard = trio.open_memory_channel[object](9)
    async with clipboard(send) as (display, ours):
        for what in ({TEXT: "grüß €".encode()}, {PICTURE: LARGE, TEXT: b"a"}, {FILES: b"file:///a%20b\r\n"}):
            await ours.offer(what)
            for kind, content in what.items():
                with trio.fail_after(PATIENCE_S):
                    pasted = await trio.run_process(
                        ["xclip", "-display", display, "-selection", "clipboard", "-t", kind, "-o"], capture_stdout=True
                    )
                assert pasted.stdout == content

"""Recording a headless wlroots Wayland session through its compositor."""

import json
import os
import shutil
import tempfile
from contextlib import closing
from pathlib import Path

import pytest
import trio

from node.sessions.recording.recorder import DesktopOptions
from pipeline.sources.capture import CaptureView, resolve, screen_size
from pipeline.sources.wayland_screen import WaylandScreen
from pipeline.sources.x11.display import NoDisplayError
from pipeline.sources.x11.redaction import RedactionRules
from pipeline.sources.x11.viewport import CaptureTarget
from pipeline.stream import Stream
from tests.system.screens import CapturedStream, capture_during, decoded, near, pixel, recording
from tests.system.sway import BLUE, OUTPUT, RED, session
from tests.system.waiting import awaited

pytestmark = pytest.mark.system


async def unobserved_sources(display: str, extent: str) -> set[str]:
    """Record a display briefly, and return the sources whose `gap` line in the audit trail ends with `extent`."""
    async with recording(display, DesktopOptions(baseline=True)) as (_, films):
        trail = films[Stream.AUDIT]
        await trail.until(lambda: any(b'"source"' in fragment.data for fragment in trail.fragments))
    lines = map(json.loads, b"".join(fragment.data for fragment in trail.fragments).splitlines())
    return {line["source"] for line in lines if "source" in line and line["reason"].endswith(extent)}


async def test_zone_covers_a_frame_from_before_a_change_of_mode(monkeypatch: pytest.MonkeyPatch) -> None:
    with tempfile.TemporaryDirectory(prefix="lucid-wayland-", dir="/tmp") as name:
        async with session(folder := Path(name)):
            monkeypatch.setenv("XDG_RUNTIME_DIR", name)
            path, mode = str(next(folder.glob("wayland-?"))), f"output {OUTPUT} mode --custom 801x601"
            with closing(WaylandScreen(path, CaptureTarget(), ((100, 200, 64, 64),))) as screen:
                area = screen.area()
                covered = screen.grab(area, whole=True).pixels[230, 130].tolist()
                (folder / "go").touch()
                await awaited("new frame", screen.changed)
                await trio.run_process(["swaymsg", "-q", "--socket", next(folder.glob("sway-ipc*")), "--", mode])
                await awaited("new mode", lambda: screen.changed() and screen._logical[screen._output].size[0] == 801)
                pixels = screen._take()
    assert (pixels.shape[:2], pixels[230, 130].tolist()) == ((720, 1280), covered)


async def test_wayland_session_is_recorded_via_its_x_display_name(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    folder = Path("/tmp") / f"lucid-wayland-{os.getpid()}"  # must be accessible to a non-root user
    folder.mkdir(mode=0o700)
    monkeypatch.setenv("PYTEST_TMP", str(tmp_path))
    try:
        async with session(folder) as display:
            monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
            with pytest.raises(
                NoDisplayError, match=r"belongs to a Wayland session, whose socket was not found: run this command"
            ):
                await screen_size(display)
            monkeypatch.setenv("XDG_RUNTIME_DIR", str(folder))
            name = next(folder.glob("wayland-?")).name
            monkeypatch.setenv("WAYLAND_DISPLAY", name)
            assert await screen_size(name) == (1280, 720)
            with pytest.raises(NoDisplayError, match="has no monitor “7”; available: 1 HEADLESS-1"):
                await screen_size(display, CaptureView(monitor="7"))
            assert (await resolve(name, CaptureView(monitor="1"))).identity == "HEADLESS-1"
            with pytest.raises(NoDisplayError, match="the monitor HDMI-A-1 is disconnected"):
                await screen_size(name, CaptureView(monitor="1", identity="HDMI-A-1"))
            with pytest.raises(NoDisplayError, match=r"the policy covers windows, but :.* is a Wayland session"):
                await screen_size(display, CaptureView(hidden=RedactionRules(applications=("foot",)).text()))
            for how, extent in ((display, "are recorded only for X windows"), (name, "are not recorded")):
                assert await unobserved_sources(how, extent) == {"keys", "focus", "clipboard"}

            async def act(film: CapturedStream) -> None:
                await film.pictures(2)
                (folder / "go").touch()
                await awaited("red screen", (folder / "red").exists)
                await film.pictures(4)  # an idle screen produces two frames per second
                for number, wish in enumerate(("mode --custom 801x601", "transform 90"), 2):
                    words = [
                        "swaymsg",
                        "--socket",
                        str(next(folder.glob("sway-ipc*"))),
                        "--",
                        f"output {OUTPUT} {wish}",
                    ]
                    await trio.run_process(words, capture_stdout=True)
                    await film.until(lambda number=number: len(film.epochs()) == number)  # type: ignore[misc]
                    await film.pictures(3)

            film = await capture_during(display, act, hidden=RedactionRules(zones=((100, 200, 64, 64),)).text())
    finally:
        shutil.rmtree(folder)
    assert film.gaps == []
    first, *others = film.epochs()
    width, height, pictures = decoded(first)
    assert (width, height) == (1280, 720)
    shown = [pixel(picture, width, 900, 400) for picture in pictures]
    assert near(shown[0], BLUE)
    for picture in pictures:
        covered = pixel(picture, width, 130, 230)
        assert near(covered, (0x58,) * 3) or near(covered, (0x70,) * 3) or near(covered, (0x64,) * 3)
    assert any(near(one, RED) for one in shown[-2:]), "a monitor may turn black while it changes its size"
    for reel, size in zip(others, ((802, 602), (602, 802)), strict=True):
        width, height, pictures = decoded(reel)
        assert (width, height) == size  # H.264 requires even dimensions
        assert near(pixel(pictures[-1], width, 590, 590), RED)

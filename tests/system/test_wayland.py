"""Recording a headless wlroots Wayland session through its compositor."""

import json
import os
import shutil
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from node.sessions.recording.recorder import DesktopOptions
from pipeline.child import child
from pipeline.sources.capture import CaptureView, resolve, screen_size
from pipeline.sources.x11.display import NoDisplayError
from pipeline.sources.x11.redaction import RedactionRules
from pipeline.stream import Stream
from tests.system.test_screen import CapturedStream, capture_during, decoded, near, pixel
from tests.system.test_selection import recording
from tests.system.waiting import awaited

pytestmark = pytest.mark.system

BLUE, RED = (0x20, 0x40, 0x80), (0xC0, 0x20, 0x20)
OUTPUT = "HEADLESS-1"
SWAY = f"""
xwayland force
default_border none
output {OUTPUT} resolution 1280x720
exec "$XDG_RUNTIME_DIR/session"
"""
SESSION = f"""#!/bin/sh
xhost +si:localuser:$(id -un {os.getuid()}) >/dev/null
echo "$DISPLAY" >"$XDG_RUNTIME_DIR/x"
foot -o colors.background={bytes(BLUE).hex()} sh -c 'while ! [ -e "$XDG_RUNTIME_DIR/go" ]; do sleep 0.1; done'
exec foot -o colors.background={bytes(RED).hex()} sh -c 'sleep 2; touch "$XDG_RUNTIME_DIR/red"; sleep 60'
"""


@asynccontextmanager
async def session(folder: Path) -> AsyncIterator[str]:
    """Start a session with its sockets in `folder`, and yield its X display. As root, run it as another user."""
    missing = [tool for tool in ("sway", "foot", "Xwayland", "xhost") if not shutil.which(tool)]
    assert not missing, f"install {', '.join(missing)} to run the system tests"
    program = folder / "session"
    program.write_text(SESSION)
    program.chmod(0o755)
    (folder / "config").write_text(SWAY)
    become = ["setpriv", "--reuid", "nobody", "--regid", "nogroup", "--clear-groups"] if os.getuid() == 0 else []
    if become:
        shutil.chown(folder, "nobody", "nogroup")
    settings = {"XDG_RUNTIME_DIR": folder, "HOME": folder, "WLR_BACKENDS": "headless", "WLR_RENDERER": "pixman"}
    words = [f"{name}={value}" for name, value in (settings | {"WLR_LIBINPUT_NO_DEVICES": 1}).items()]
    async with child(
        ["env", "-u", "DISPLAY", *words, *become, "sway", "--config", str(folder / "config")], ending=signal.SIGTERM
    ):
        await awaited("session", lambda: (folder / "x").exists() and (folder / "x").read_text())
        yield (folder / "x").read_text().strip()


async def unobserved_sources(display: str, extent: str) -> set[str]:
    """Record a display briefly, and return the sources whose `gap` line in the audit trail ends with `extent`."""
    async with recording(display, DesktopOptions(baseline=True)) as (_, films):
        trail = films[Stream.AUDIT]
        await trail.until(lambda: any(b'"source"' in fragment.data for fragment in trail.fragments))
    lines = map(json.loads, b"".join(fragment.data for fragment in trail.fragments).splitlines())
    return {line["source"] for line in lines if "source" in line and line["reason"].endswith(extent)}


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

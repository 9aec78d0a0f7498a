"""The selected window, monitor or audio device is recorded for the whole session, and is never replaced by another."""

import os
import signal
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio
from Xlib import X

from node.sessions.recording.recorder import DesktopOptions, Recorder
from node.virtual_desktops.x_server import virtual_display
from pipeline.sources.activity import audit
from pipeline.sources.capture import CaptureView, resolve
from pipeline.sources.x11.display import NoDisplayError, open_display
from pipeline.stream import Fragment, Gap, Stream
from tests.pipeline.speaker import pactl, plug_in, sound_server
from tests.system.screens import (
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
    recording,
    resizable,
    xrandr,
)
from tests.system.waiting import within
from tests.system.windows import window_manager
from tests.windowed import xdotool

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("screen_tools")]

BOX = (20, 20, 200, 160)
CLOSED = "the window “report” was closed"


async def wait_for_reason(recorder: Recorder, reason: str) -> None:
    """Wait until the recorder reports a reason again."""
    recorder.figures.missing = ""
    with within(lambda: f"not “{reason}” but “{recorder.figures.missing}”"):
        while reason not in recorder.figures.missing:
            await trio.sleep(0.05)


async def pause_and_resume(recorder: Recorder) -> None:
    recorder.pause()
    await recorder.wait_settled()
    recorder.resume()


async def wait_until_viewable(display: str, window: Any) -> None:
    with within(lambda: f"{window} is not on {display}"):
        while window.get_attributes().map_state != X.IsViewable:
            await trio.sleep(0.02)


async def test_window_is_tracked_across_rename_minimise_and_pause() -> None:
    async with virtual_display(*SCREEN) as display, window_manager(display):
        with closing(open_display(display)) as connection:
            chosen = create_window(connection, "report", OPEN, BOX)
            await wait_until_viewable(display, chosen)
            async with recording(display, DesktopOptions(window="report", titles=True)) as (recorder, films):
                video, trail = films[Stream.VIDEO], films[Stream.AUDIT]
                await trail.until(lambda: any(b"report window" in fragment.data for fragment in trail.fragments))
                chosen.set_wm_name("another tab")
                chosen.set_wm_class("tab", "Tab")
                other = create_window(connection, "report", SECRET, BOX)
                other.set_wm_name("report of salaries")
                await wait_until_viewable(display, other)
                await xdotool(display, "windowminimize", chosen.id)
                await wait_for_reason(recorder, "minimised")
                await xdotool(display, "windowactivate", "--sync", chosen.id, "windowactivate", "--sync", other.id)
                await video.pictures(2)
                await pause_and_resume(recorder)
                await video.pictures(2)
    assert count_secret_pixels(video) == 0
    width, _, pictures = decoded(video.epochs()[-1])
    assert near(pixel(pictures[-1], width, 100, 100), OPEN)
    titles = b"".join(fragment.data for fragment in trail.fragments)
    assert (b"report window" in titles, b"salaries" in titles) == (True, False)


async def test_audit_that_is_stopped_while_it_connects_closes_its_connections(monkeypatch) -> None:
    opened = []
    monkeypatch.setattr(audit, "open_display", lambda name: opened.append(open_display(name)) or opened[-1])
    (stop := trio.Event()).set()
    send, _ = trio.open_memory_channel(10)
    async with virtual_display(*SCREEN) as display:
        await audit.audit(send, display=display, now=lambda: 0, stop=stop)
    assert [connection.display.socket.fileno() for connection in opened] == [-1] * 3


async def test_new_window_reusing_id_and_title_is_not_recorded() -> None:
    async def act(film: CapturedStream) -> None:
        chosen.destroy()
        connection.display.free_resource_id(chosen.id)
        connection.display.last_resource_id = chosen.id & connection.display.info.resource_id_mask
        assert create_window(connection, "report", SECRET, BOX).id == chosen.id
        await film.until(lambda: film.missing.count(CLOSED) > 1)
        os.kill(film.pids[0], signal.SIGKILL)
        await film.until(lambda: len(film.pids) > 1)
        film.missing.clear()
        await film.until(lambda: CLOSED in film.missing)

    async with virtual_display(*SCREEN) as display:
        with closing(open_display(display)) as connection:
            chosen = create_window(connection, "report", OPEN, BOX)
            film = await capture_during(display, act, window="report")
    assert count_secret_pixels(film) == 0
    assert [(gap.reason, gap.detail) for gap in film.gaps] == [("the recorded window was closed", CLOSED)]


async def test_slow_repaint_does_not_leak_overlapping_window() -> None:
    """Like GTK and Qt windows, this one has no background, so the server leaves the previous screen contents in it."""

    async def act(film: CapturedStream) -> None:
        for change in (partial(chosen.configure, width=300), lambda: (chosen.unmap(), chosen.map())):
            chosen.fill_rectangle(pen, 0, 0, 300, 160)
            connection.sync()
            await film.pictures(2)
            change()
            connection.sync()
            await film.pictures(2)
        chosen.fill_rectangle(pen, 0, 0, 300, 160)
        connection.sync()
        await film.pictures(3)

    async with virtual_display(*SCREEN) as display:
        with closing(open_display(display)) as connection:
            chosen = create_window(connection, "report", OPEN, BOX)
            chosen.change_attributes(background_pixmap=X.NONE)
            pen = chosen.create_gc(foreground=int.from_bytes(bytes(OPEN), "big"))
            create_window(connection, "secret", SECRET, (100, 60, 300, 200))
            film = await capture_during(display, act, window="report")
    assert count_secret_pixels(film) == 0
    width, _, pictures = decoded(film.epochs()[-1])
    assert near(pixel(pictures[-1], width, 250, 100), OPEN)


async def test_ambiguous_window_name_is_rejected_with_candidates() -> None:
    async with virtual_display(*SCREEN) as display:
        with closing(open_display(display)) as connection:
            first, _, second = (create_window(connection, name, OPEN, BOX) for name in ("report", "mail", "old report"))
            with pytest.raises(NoDisplayError) as refused:
                await resolve(display, CaptureView(window="port"))
            assert f"{display}: {first.id:#x} “report window”, {second.id:#x} “old report window”;" in str(
                refused.value
            )
            assert (await resolve(display, CaptureView(window=hex(second.id)))).identity.startswith(f"{second.id}:")


async def test_monitor_chosen_by_number_is_not_replaced_when_unplugged() -> None:
    async with resizable("640x360") as display:
        left = partial(xrandr, display, "--setmonitor", "left", "200/100x360/100+0+0", "none")
        await left()
        await xrandr(display, "--setmonitor", "right", "440/100x360/100+200+0", "none")
        async with recording(display, DesktopOptions(monitor="1", audit=False)) as (recorder, films):
            await xrandr(display, "--delmonitor", "left")
            await wait_for_reason(recorder, "the monitor left is disconnected")
            await pause_and_resume(recorder)
            await wait_for_reason(recorder, "the monitor left is disconnected")
            await left()
            await films[Stream.VIDEO].pictures(2)
    assert {decoded(epoch)[:2] for epoch in films[Stream.VIDEO].epochs()} == {(200, 360)}


async def test_unplugged_microphone_leaves_gap_until_reconnected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with virtual_display(*SCREEN) as display, sound_server(tmp_path) as address:
        monkeypatch.setenv("PULSE_SERVER", f"unix:{address}")
        await plug_in(address, "source", "webcam")
        headset = await plug_in(address, "source", "headset")
        async with recording(display, DesktopOptions(sound="mic", live=True, audit=False)) as (recorder, films):
            sound = films[Stream.SOUND]
            await sound.pictures(2)
            await pactl(address, "unload-module", headset)
            await films[Stream.VIDEO].pictures(3)
            await pause_and_resume(recorder)
            await films[Stream.VIDEO].pictures(3)
            back, before = recorder.now(), len(sound.pieces)
            await plug_in(address, "source", "headset")
            await sound.pictures(2)
    kinds = [type(piece) for piece in sound.pieces]
    missing = next(gap for gap in sound.gaps if "headset" in gap.detail)  # PipeWire at first only stops sending
    assert missing.reason.endswith("the sound device is not available")
    assert Fragment not in kinds[kinds.index(Gap) : before]
    assert sound.gaps[-1].last > back - 1_000

"""`record --at-login`: GLib runs the autostart entry, as a desktop does, and the display's end is the logout."""

import os
import subprocess
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
import trio

from node.alerts import load_alerts
from node.home.data_directory import Home, autostart_entries
from node.jobs.at_login import AlreadyRecordedError, claim_login
from node.virtual_desktops.x_server import virtual_display
from tests.system.autostart import autostart, exit_code
from tests.system.homes import typed, typed_here
from tests.system.indicator import find_indicator
from tests.system.notifications import click_notification, dunst, private_bus
from tests.system.sway import session as sway_session
from tests.system.waiting import awaited

pytestmark = pytest.mark.system


async def until_recorded(home: Home, display: str, count: int) -> None:
    """Wait for the indicator, and until `count` running sessions have a picture."""
    await awaited("the indicator", lambda: find_indicator(display))
    await awaited(
        "video", lambda: sum(file.stat().st_size > 500 for file in home.path.glob("journals/*/0-*.journal")) == count
    )


async def verified(home: Home) -> list[bool]:
    sessions = (await typed(home.path, "sessions"))["sessions"]
    verdicts = [await typed(home.path, "verify", session["session"]) for session in sessions]
    return [verdict["valid"] and verdict["complete"] for verdict in verdicts]


async def test_each_login_is_one_session_that_its_logout_seals(
    autostart_home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(autostart_home.path.parent)
    Path("my phrase").write_text("correct horse battery\n")
    typed_here(autostart_home.path, "init", "--passphrase-file", "my phrase")
    typed_here(autostart_home.path, "record", "--at-login", "--fps", "2", "--passphrase-file", "my phrase")
    monkeypatch.chdir("/")
    subprocess.run(["desktop-file-validate", *autostart_entries().iterdir()], check=True)
    async with virtual_display(640, 480) as other, autostart(other) as beside:
        await until_recorded(autostart_home, other, 1)
        async with AsyncExitStack() as login:
            display = await login.enter_async_context(virtual_display(640, 480))
            async with autostart(display) as recorder:
                await until_recorded(autostart_home, display, 2)
                async with autostart(display) as again:
                    assert await exit_code(again) == 0
                await login.aclose()  # no signal reaches the recorder, as with most display managers
                assert await exit_code(recorder) == 0
        assert beside.process.poll() is None
        beside.process.terminate()  # as systemd ends a login
        assert await exit_code(beside) == 0
    assert (await verified(autostart_home), load_alerts(autostart_home)) == ([True, True], [])


async def test_logout_from_wayland_seals_the_session(autostart_home: Home, monkeypatch: pytest.MonkeyPatch) -> None:
    typed_here(autostart_home.path, "init", "--insecure-plaintext-keys")
    typed_here(autostart_home.path, "record", "--at-login", "--fps", "2")
    async with AsyncExitStack() as login:
        display = await login.enter_async_context(sway_session(Path(os.environ["XDG_RUNTIME_DIR"])))
        monkeypatch.setenv("WAYLAND_DISPLAY", "wayland-1")
        async with autostart(display) as recorder:
            await until_recorded(autostart_home, display, 1)
            await login.aclose()
            assert await exit_code(recorder) == 0
    assert (await verified(autostart_home), load_alerts(autostart_home)) == ([True], [])


async def test_failure_is_alerted_and_shown_by_a_late_notification_server(
    autostart_home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    typed_here(autostart_home.path, "init", "--insecure-plaintext-keys")
    typed_here(autostart_home.path, "record", "--at-login", "--monitor", "HDMI-7")
    runtime = Path(os.environ["XDG_RUNTIME_DIR"])
    async with virtual_display(800, 600) as display, private_bus(runtime, monkeypatch), autostart(display) as recorder:
        (stored,) = await awaited("the alert", lambda: load_alerts(autostart_home))
        async with dunst(display, runtime) as shown:
            await click_notification(display)
            assert await exit_code(recorder) == 3
    assert (stored.alert.alert, "HDMI-7" in stored.alert.says) == ("LoginNotRecorded", True)
    assert f"This {stored.alert.says.removeprefix('a desktop ')}"[:60] in shown.read_text()


@pytest.mark.usefixtures("autostart_home")
async def test_next_login_does_not_wait_for_the_last_ones_timestamps(monkeypatch: pytest.MonkeyPatch) -> None:
    stop = trio.Event()
    async with virtual_display(64, 64) as display:
        monkeypatch.setenv("DISPLAY", display)
        with claim_login() as last:
            with pytest.raises(AlreadyRecordedError), claim_login():
                pass
            stop.set()
            await last.release_at(stop)
            with claim_login():
                pass

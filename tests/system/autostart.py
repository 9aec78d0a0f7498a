"""Runs the autostart entry of `record --at-login` as a desktop does."""

import signal
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from node.home.data_directory import Home, autostart_entries
from pipeline.child import Child, child
from tests.system.waiting import within

LAUNCH = """
import os, signal, sys
from gi.repository import Gio, GLib
def started(_entry, pid):
    signal.signal(signal.SIGTERM, lambda *_: os.kill(pid, signal.SIGTERM))
Gio.DesktopAppInfo.new_from_filename(sys.argv[1]).launch_uris_as_manager(
    [], None, GLib.SpawnFlags.DO_NOT_REAP_CHILD, None, None, started)
sys.exit(os.waitstatus_to_exitcode(os.wait()[1]))
"""
"""Start an entry as gnome-session does, pass SIGTERM on to it, and exit with its code."""


@pytest.fixture
def autostart_home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Home]:
    user = tmp_path / "Ann Lee"
    user.mkdir()
    monkeypatch.setenv("XDG_CONFIG_HOME", str(user / ".config"))
    for name in ("WAYLAND_DISPLAY", "LUCID_PASSPHRASE_FILE"):
        monkeypatch.delenv(name, raising=False)
    with tempfile.TemporaryDirectory(prefix="al") as runtime:
        monkeypatch.setenv("XDG_RUNTIME_DIR", runtime)
        monkeypatch.setenv("DBUS_SESSION_BUS_ADDRESS", f"unix:path={runtime}/bus")
        yield Home(user / "my 100% node")


@asynccontextmanager
async def autostart(display: str) -> AsyncIterator[Child]:
    (entry,) = autostart_entries().iterdir()
    command = ["env", f"DISPLAY={display}", "/usr/bin/python3", "-c", LAUNCH, str(entry)]
    async with child(command, stderr=sys.stderr.fileno(), ending=signal.SIGTERM) as running:
        yield running


async def exit_code(running: Child) -> int:
    with within(lambda: "the recorder has not exited"):
        return await running.wait()

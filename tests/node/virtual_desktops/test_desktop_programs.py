"""Nothing that a virtual desktop has started outlives it."""

import os
import signal
import sys
from contextlib import suppress
from pathlib import Path

import pytest
import trio

from node.virtual_desktops.processes import run_supervised
from node.virtual_desktops.restarts import run_once
from pipeline.child import child
from tests.system.waiting import awaited, within

OWNER = """
import signal, sys
from pathlib import Path
import trio
from node.virtual_desktops import desktop as virtual_desktop
from node.virtual_desktops.x_server import virtual_display
from tests.node.virtual_desktops.enclosures import display_with_owners_files
async def main():
    virtual_desktop.TERMINALS = ["sh start"]
    with trio.open_signal_receiver(signal.SIGUSR1) as signals:
        if sys.argv[1] == "on":
            async with display_with_owners_files(Path.home() / "node") as (display, enclosure):
                async with virtual_desktop.fresh_desktop(display, enclosure, print):
                    await anext(signals)
        else:
            async with virtual_display(640, 400) as display:
                async with virtual_desktop.fresh_desktop(display, None, print, is_marked=False):
                    await anext(signals)
trio.run(main)
"""
START = """
trap '' TERM HUP
(setsid sh -c 'touch detached; exec sleep 600' &)
dbus-send --session --dest=test.Service / test.Service.Start
"""
SERVICE = """
[D-BUS Service]
Name=test.Service
Exec=/usr/bin/setsid sh -c "cd; touch activated; exec sleep 600"
"""


def programs_with_home(home: Path) -> dict[int, str]:
    found = {}
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if f"HOME={home}".encode() in (process / "environ").read_bytes().split(b"\0"):
                found[int(process.name)] = (process / "comm").read_text().strip()
    return found


@pytest.fixture
def guest_home(tmp_path):
    services = tmp_path / "dbus-1" / "services"
    services.mkdir(parents=True)
    (services / "test.Service.service").write_text(SERVICE)
    (tmp_path / "start").write_text(START)
    yield tmp_path
    for pid in programs_with_home(tmp_path):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


@pytest.mark.system
@pytest.mark.parametrize(("ending", "sandbox"), [("USR1", "off"), ("TERM", "off"), ("KILL", "off"), ("KILL", "on")])
async def test_bus_services_and_detached_programs_end_with_the_desktop(ending, sandbox, guest_home):
    """The owner leaves the desktop's context normally on SIGUSR1."""
    variables = [f"{name}={guest_home}" for name in ("HOME", "XDG_DATA_HOME", "XDG_RUNTIME_DIR", "TMPDIR")]
    async with child(["env", *variables, sys.executable, "-c", OWNER, sandbox]) as owner:
        await awaited("programs", lambda: all((guest_home / name).exists() for name in ("detached", "activated")))
        assert "dbus-daemon" in programs_with_home(guest_home).values()
        owner.signal(signal.Signals[f"SIG{ending}"])
        with within(lambda: f"these still run: {programs_with_home(guest_home)}"):
            await owner.wait()
            while programs_with_home(guest_home):
                await trio.sleep(0.05)


@pytest.mark.component
@pytest.mark.parametrize(("last", "status"), [("exit 0", 0), ("exit 7", 7), ("kill -PIPE $$", 141), ("kill 0", 143)])
async def test_session_that_ends_leaves_only_its_status_and_output(last, status, guest_home):
    command = ["env", f"HOME={guest_home}", "sh", "-c", f"(setsid sleep 600 &); (true &); echo ended; {last}"]
    assert await run_once(lambda output: run_supervised(command, output)) == (status, ["ended"])
    assert not programs_with_home(guest_home)

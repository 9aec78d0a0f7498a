"""A data directory for visits to real desktops, and checks of the recordings and processes of a visit."""

import json
import subprocess
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from tests.node.access.machine import new_home
from tests.system.homes import typed
from tests.system.waiting import awaited


@pytest.fixture
def spaced_home(tmp_path):
    return new_home(tmp_path / "my data")


async def verified(home, session):
    result = await typed(home.path, "verify", session.hex())
    assert result["valid"]
    return json.dumps(result, ensure_ascii=False)


def processes_with(word):
    found = subprocess.run(["pgrep", "-f", "--", word], capture_output=True, text=True, check=False)
    return [int(pid) for pid in found.stdout.split()]


@asynccontextmanager
async def logged_in(processes, monkeypatch):
    """Run a desktop, and let the listener see only that one's program: other tests have desktops too."""
    processes.mkdir(exist_ok=True)
    async with (
        virtual_display(640, 480) as display,
        child(["env", f"DISPLAY={display}", "XDG_SESSION_TYPE=x11", "sleep", "600"]) as program,
    ):
        await awaited("program", lambda: Path(f"/proc/{program.pid}/comm").read_text() == "sleep\n")
        (processes / str(program.pid)).symlink_to(f"/proc/{program.pid}")
        with monkeypatch.context() as patch:
            patch.delenv("XAUTHORITY")  # the listener is outside the session
            yield display, program

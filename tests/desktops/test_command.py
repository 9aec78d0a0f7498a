"""`python -m tests.desktops`, used as docs/internals/testing.md shows."""

import shlex
import subprocess
import sys
from pathlib import Path

import pytest
import trio
from PIL import Image

from pipeline.child import child
from tests.system.homes import typed
from tests.system.programs import program
from tests.system.waiting import awaited, within

pytestmark = pytest.mark.long

COMMAND = sys.executable, "-m", "tests.desktops"


async def desktops(*words: str) -> subprocess.CompletedProcess[bytes]:
    return await trio.run_process([*COMMAND, *words], capture_stdout=True, capture_stderr=True, check=False)


async def test_person_records_a_desktop_and_acts_as_its_owner(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def variables() -> dict[str, str]:
        words = shlex.split((await desktops("env")).stdout.decode())
        return dict(word.split("=", 1) for word in words if "=" in word)

    assert (await desktops("env")).returncode == 3, "stop the desktop that you started by hand"
    (folder / "passphrase").write_text("correct horse battery\n")
    home, unlocking = folder / "home", ("--passphrase-file", str(folder / "passphrase"))
    await typed(home, "init", *unlocking)
    monkeypatch.delenv("DISPLAY", raising=False)
    async with child([*COMMAND, "gnome"]) as desktop:
        session = await awaited("desktop", variables)
        assert {"DISPLAY", "XAUTHORITY"} <= session.keys()
        assert b"already running" in (await desktops("gnome")).stderr
        async with program(home, "record", *unlocking, **session) as record:
            for words in (("agree",), ("type", "ls --color / >listing"), ("screenshot", str(folder / "screen.png"))):
                assert (await desktops(*words)).returncode == 0
            listing = Path(session["XDG_RUNTIME_DIR"]).with_name("home") / "listing"
            await awaited("typed command", lambda: listing.exists() and "usr" in listing.read_text())
            assert b"offers these scales" in (await desktops("scale", "7")).stderr
            assert (await desktops("stop-sharing")).returncode == 0
            assert await record.wait() == 0
        async with program(home, "record", "--window", "--duration", "1s", *unlocking, **session) as record:
            assert (await desktops("agree", "--window")).returncode == 0
            assert await record.wait() == 0
        assert (await desktops("quit")).returncode == 0
        with within(lambda: "the desktop still runs"):
            assert await desktop.wait() == 0
    assert not listing.parent.exists()
    with Image.open(folder / "screen.png") as screen:
        assert screen.size == (1280, 720)

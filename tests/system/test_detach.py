"""`share` without a terminal of its own: detached, or as a background job of a shell."""

import json
import os
import pty
import shlex
import subprocess

import pytest
import trio

from node.home.data_directory import Home
from node.virtual_desktops.x_server import virtual_display
from tests.fork_server import real_starts
from tests.system.homes import command, typed
from tests.system.links import unused_home
from tests.system.terminals import Terminal
from tests.system.waiting import within

pytestmark = pytest.mark.system


@pytest.fixture
async def owner(folder, private_tor):
    home = unused_home(folder / "owner", private_tor)
    await typed(home, "init", "--insecure-plaintext-keys")
    return home


async def test_detached_share_prints_its_link_and_is_controlled_by_shares(owner):
    async def detach(*words):
        with within(lambda: "a detached process still holds the caller's output"), real_starts():
            done = await trio.run_process(
                command(owner, ("share", "--detach", "--duration", "5m", *words)),
                capture_stdout=True,
                stderr=subprocess.STDOUT,
                check=False,
            )
        return done.returncode, json.loads(done.stdout.splitlines()[-1])

    code, failure = await detach("--display", ":59999")
    assert code == failure["code"] != 0
    assert ":59999" in failure["error"]
    async with virtual_display(320, 240) as display:
        code, first = await detach("--display", display)
        try:
            assert code == 0
            (row,) = (await typed(owner, "shares"))["shares"]
            assert (row["session"], row["admit"]) == (first["session"], "auto")
            second = await typed(owner, "shares", "invite", "--watch")
            unused = (await typed(owner, "shares", "link"))["invitations"]
            assert [(one["link"], one["watches"]) for one in unused] == [(first["link"], False), (second["link"], True)]
        finally:
            await typed(owner, "shares", "stop")
        assert (await typed(owner, "verify", "last"))["complete"]
    assert "http://" not in Home(owner).log.read_text()


async def test_background_job_runs_and_takes_commands_in_the_foreground(owner):
    ours, theirs = pty.openpty()
    async with virtual_display(320, 240) as display, trio.lowlevel.FdStream(ours) as stream:
        words = command(owner, ("share", "--display", display, "--duration", "5m"))
        script = f"set -m; {shlex.join(word for word in words if word != '--json')} & read; fg"
        shell = await trio.lowlevel.open_process(
            ["setsid", "--ctty", "bash", "-c", script], stdin=theirs, stdout=theirs, stderr=theirs
        )
        os.close(theirs)
        terminal = Terminal(shell, stream)
        await terminal.until("Commands can be typed here after `fg`")
        await terminal.until("The link is reachable now")
        await stream.send_all(b"\nwho\n")
        await terminal.until("Guests may use")
        await stream.send_all(b"\x03")
        await terminal.until("To verify it")
        assert await terminal.exit_code() == 0

"""The separate virtual desktop for guests: its programs, its isolation and its cleanup."""

import os
import signal
import socket
import sys
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
import trio

from node.control.client import FROM_GUEST, ask
from node.control.server import ControlServer
from node.exits import UnavailableError
from node.home.data_directory import Home
from node.sharing.clipboards.x11_clipboard import X11Clipboard
from node.sharing.host.new_desktop import start_desktop
from node.sharing.host.request import ShareRequest
from node.virtual_desktops import desktop as virtual_desktop
from node.virtual_desktops.desktop import fresh_desktop, prepare_session
from node.virtual_desktops.sandbox import enclosure as enclosure_module
from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from tests.node.virtual_desktops.enclosures import Owner, display_with_owners_files
from tests.system.waiting import awaited, within
from tests.windowed import xdotool

OWNER = """
import sys
from pathlib import Path
import trio
from node.virtual_desktops.desktop import fresh_desktop
from node.sharing.input.x11_input import X11InputInjector
from node.virtual_desktops.x_server import virtual_speaker
from tests.injecting import play
from tests.node.virtual_desktops.enclosures import display_with_owners_files
async def main():
    async with (
        display_with_owners_files(Path(sys.argv[1])) as (display, enclosure),
        virtual_speaker(enclosure),
        fresh_desktop(display, enclosure, sys.exit),
    ):
        hands = X11InputInjector(display)
        while True:  # the first lines come before the terminal
            play(hands, [["t", sys.argv[2] + "\\n"]])
            await trio.sleep(0.5)
trio.run(main)
"""


@pytest.mark.system
async def test_guest_programs_are_sandboxed_and_die_with_the_owner(walls: None, tmp_path: Path) -> None:
    home, fifo = tmp_path / "home", tmp_path / "said"
    home.mkdir()
    (home / "vault").touch()
    os.mkfifo(fifo)
    script = f"ls -A {home} | wc -l; ls -d /proc/[1-9]* | wc -l; pactl list short sinks; exec setsid sleep 600"
    typed = f"mkdir {tmp_path}/once && ({script}) > {fifo} &"
    async with child(["env", f"HOME={tmp_path}", sys.executable, "-c", OWNER, str(home), typed]) as owner:
        async with trio.lowlevel.FdStream(os.open(fifo, os.O_RDONLY | os.O_NONBLOCK)) as heard:
            output = b""
            with within(lambda: f"only {output!r} was said"):
                while output.count(b"\n") < 3:
                    output += await _next(heard)
            files, processes = map(int, output.split()[:2])
            assert files == 0
            assert processes < 24, "those of the whole machine"
            assert output.split()[3] == b"desk", "a sound card of its own"
            owner.signal(signal.SIGKILL)
            with within(lambda: "a program that a guest left behind still runs"):
                while await heard.receive_some():
                    pass


@pytest.mark.system
@pytest.mark.parametrize("shortcut", ["shift+Insert", "ctrl+shift+v"])
async def test_terminal_pastes_the_clipboard(shortcut: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    pasted = tmp_path / "pasted"
    (tmp_path / "home").mkdir()
    async with (
        display_with_owners_files(tmp_path / "home") as (display, enclosure),
        fresh_desktop(display, enclosure, print),
        trio.open_nursery() as nursery,
    ):
        clipboard = await trio.to_thread.run_sync(X11Clipboard, display)
        nursery.start_soon(clipboard.watch, lambda: False, print)
        await clipboard.put(f"touch {pasted}")

        async def paste() -> bool:
            await xdotool(display, "key", shortcut, "sleep", 0.3, "key", "Return")
            return pasted.exists()

        await awaited("the pasted command's effect", paste)
        nursery.cancel_scope.cancel()
        clipboard.close()


CALLER = """
import sys
from pathlib import Path
from node.control.client import ask
outcomes = [str(len([*Path(sys.argv[1]).iterdir()]))]
try:
    outcomes.append(ask(Path(sys.argv[2]), "call")["answer"])
except Exception as error:
    outcomes.append(str(error))
Path(sys.argv[3]).write_text("\\n".join(outcomes))
"""


@pytest.mark.system
@pytest.mark.parametrize("case", ["sandbox", "no bubblewrap", "no sandbox"])
async def test_guest_cannot_reach_control_sockets_unless_the_owner_chose_that(
    case: str, walls: None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home, journals, other, outcome = (tmp_path / name for name in ("home", "disk", "other", "outcome"))
    for folder in (home, journals / "session", other):
        folder.mkdir(parents=True)
    (home / "journals").symlink_to(journals)
    (tmp_path / "caller.py").write_text(CALLER)
    # The caller has neither the desktop's environment nor its parent.
    caller = f"env -i PYTHONPATH={Path.cwd()} {sys.executable} {tmp_path}/caller.py {journals} {other} {outcome}"
    monkeypatch.setattr(virtual_desktop, "TERMINALS", [f"setsid --fork {caller}"])
    monkeypatch.setenv("HOME", str(tmp_path))
    if case == "no bubblewrap":
        monkeypatch.setattr(enclosure_module, "missing_packages", lambda _names: "bubblewrap")

    async def answer(_request: object) -> dict[str, str]:
        return {"answer": "obeyed"}

    control, owner = ControlServer(other), Owner()
    control.add("call", answer)
    async with trio.open_nursery() as nursery:
        await nursery.start(control.serve)
        # The checkout may be in /tmp, of which the desktop gets only what is named.
        request = ShareRequest(fresh=(640, 400), files=Path.cwd(), no_sandbox=case == "no sandbox")
        async with AsyncExitStack() as stack:
            await start_desktop(Home(home), request, owner, stack, None)
            said = await awaited("the caller's outcome", lambda: outcome.exists() and outcome.read_text())
            assert await trio.to_thread.run_sync(ask, other, "call") == {"answer": "obeyed"}
        nursery.cancel_scope.cancel()
    files, reply = said.split("\n")
    assert files == ("0" if case == "sandbox" else "1")
    assert reply == ("obeyed" if case == "no sandbox" else FROM_GUEST)
    assert len(owner.warnings) == (case != "sandbox")


async def _next(heard: trio.lowlevel.FdStream) -> bytes:
    """Return the next data from the pipe. Until it has a writer it reads as EOF, so retry."""
    while not (more := await heard.receive_some()):
        await trio.sleep(0.05)
    return bytes(more)


@pytest.mark.component
async def test_missing_window_manager_error_names_packages(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(UnavailableError, match="apt-get install openbox xterm"):
        async with fresh_desktop(":99", None, print):
            pytest.fail("there is nothing to begin with")


@pytest.mark.system
@pytest.mark.extended
async def test_programs_without_a_sandbox_avoid_the_owners_compositor(tmp_path, monkeypatch):
    owners = {"HOME": tmp_path, "XDG_RUNTIME_DIR": tmp_path, "WAYLAND_DISPLAY": "wayland-0", "GDK_BACKEND": "wayland"}
    for name, value in owners.items():
        monkeypatch.setenv(name, str(value))

    async def refuse_clients():
        await trio.lowlevel.wait_readable(compositor)
        pytest.fail("a guest's program has connected to the owner's compositor")

    with socket.create_server(str(tmp_path / "wayland-0"), family=socket.AF_UNIX) as compositor:
        async with virtual_display(640, 400) as display, trio.open_nursery() as nursery:
            programs = ["sh", "-c", "wl-paste; exec mousepad"]  # the first uses no toolkit
            run, _ = await prepare_session(programs, display, None, print, trace=None)
            nursery.start_soon(refuse_clients)
            nursery.start_soon(run, 2)
            with within(lambda: "no window opens on the shared display"):
                await xdotool(display, "search", "--sync", "--onlyvisible", "--class", "mousepad")
            nursery.cancel_scope.cancel()

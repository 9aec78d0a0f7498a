"""Nothing in an enclosure acts outside it, and what its programs use up is only their own."""

import os
import resource
import shutil
import socket
import threading
from contextlib import AsyncExitStack, closing
from pathlib import Path

import pytest
import trio
from Xlib import X, Xatom

from node.access.desktops.prerequisites import check_programs
from node.access.devices import DeviceDesktop
from node.exits import UnavailableError
from node.home.data_directory import Home
from node.sharing.host.new_desktop import start_desktop
from node.sharing.host.request import ShareRequest
from node.sharing.input.key_readers import focused_window, program_name
from node.virtual_desktops.desktop import fresh_desktop
from node.virtual_desktops.sandbox import bubblewrap, budget
from node.virtual_desktops.sandbox.contents import ISOLATED
from node.virtual_desktops.sandbox.mounts import SandboxPlan
from node.virtual_desktops.sound_server import sound_server
from node.virtual_desktops.x_server import virtual_speaker
from pipeline.sources.sound import has_output
from pipeline.sources.x11.display import PROPERTY_BYTES_MAX, open_display, screen_size
from pipeline.sources.x11.properties import title
from tests.node.virtual_desktops.enclosures import Owner, display_with_owners_files, enclosed_display, shell_in
from tests.node.virtual_desktops.own_machine import HOME, on_own_machine
from tests.system.waiting import awaited

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("walls")]

EMPTY = SandboxPlan(ISOLATED, ())


async def test_programs_can_neither_end_nor_replace_their_servers():
    async with enclosed_display(EMPTY) as (display, enclosure), virtual_speaker(enclosure):
        with shell_in(enclosure) as run:
            assert run("grep -lE 'Xvfb|pipewire|pulseaudio' /proc/[0-9]*/comm") == ""
            assert run("rm /tmp/.X11-unix/* /tmp/.lucid/native").count("busy") == 2
            assert run("kill -KILL -1") == "", "it ends this shell too"
        assert screen_size(display) == (640, 400)
        assert await has_output(os.environ["PULSE_SERVER"].removeprefix("unix:"))


async def test_sound_server_plays_but_reaches_nothing_of_the_owners(tmp_path):
    (owners := tmp_path / "sound").mkdir()
    async with sound_server(owners) as address, enclosed_display(EMPTY) as (_, enclosure), virtual_speaker(enclosure):
        with shell_in(enclosure) as run:
            assert run("head -c 9600 /dev/zero | pacat") == ""
            if "PIPEWIRE_REMOTE" in run("env"):
                assert (
                    run(
                        "cd /tmp; ffmpeg -v error -f lavfi -i sine=d=0.1 tone.wav; timeout 60 pw-play tone.wav; echo $?"
                    )
                    == "0"
                )
            run(f"pactl load-module module-pipe-sink file={tmp_path}/pipe")
            run(f"timeout 60 pactl load-module module-tunnel-source server=unix:{address} source=desk.monitor")
            assert "tunnel" not in run("pactl list short sources")
    assert os.listdir(tmp_path) == ["sound"]


async def test_display_stays_reachable_after_tmp_is_cleaned():
    async with enclosed_display(EMPTY) as (display, _):
        (public := Path(f"/tmp/.X11-unix/X{display[1:]}")).unlink()
        await awaited("restored socket", public.exists)
        assert screen_size(display) == (640, 400)
    assert not public.exists()


async def test_recorder_finds_a_windows_process_and_reads_only_the_start_of_its_title():
    async with enclosed_display(EMPTY) as (display, enclosure), fresh_desktop(display, enclosure, print):
        with closing(open_display(display)) as connection:
            await awaited("named terminal", lambda: program_name(connection, focused_window(connection)) == "xterm")
            window = connection.screen().root.create_window(0, 0, 1, 1, 0, X.CopyFromParent)
            for _ in range(10 * PROPERTY_BYTES_MAX // 60_000):
                window.change_property(Xatom.WM_NAME, Xatom.STRING, 8, b"x" * 60_000, X.PropModeAppend)
            assert title(connection, window) == window.get_wm_name() == "x" * PROPERTY_BYTES_MAX


async def use_up_the_budget():
    resource.setrlimit(resource.RLIMIT_NPROC, (250, 250))
    forks = "import os, signal\nfor count in range(300):\n try: os.fork() or signal.pause()\n except OSError: break"
    (HOME / "forks.py").write_text(f"{forks}\nprint(count)")
    async with display_with_owners_files(HOME / "data") as (display, enclosure):
        with shell_in(enclosure) as run:
            raised = run("ulimit -u 250; ulimit -d unlimited")
            memory = run(
                f"/usr/bin/python3 -c 'import mmap; mmap.mmap(-1, {enclosure.budget.memory_bytes}, mmap.MAP_PRIVATE)'"
            )
            score = run("cat /proc/self/oom_score_adj")
            started = run("/usr/bin/python3 forks.py >count 2>&1; read -r count <count; echo $count")
            release = threading.Event()
            for _ in range(50):
                threading.Thread(target=release.wait).start()
            release.set()
            return int(started), raised, memory, score, screen_size(display)


def test_programs_run_out_of_processes_and_memory_before_the_recorder_does():
    started, raised, memory, score, size = on_own_machine(use_up_the_budget)
    assert 50 < started < 125
    assert (raised.count("not permitted"), "Cannot allocate memory" in memory) == (2, True)
    assert (score, size) == ("1000", [640, 400])


def test_budget_is_half_of_what_the_cgroups_leave(tmp_path, monkeypatch):
    (tmp_path / "slice/unit").mkdir(parents=True)
    files = {
        "own": "0::/slice/unit",
        "cgroup.controllers": "memory pids",
        "slice/pids.max": "700",
        "slice/pids.current": "100",
        "slice/memory.max": str(1 << 29),
        "slice/unit/pids.max": "max",
        "slice/unit/memory.max": "max",
    }
    for name, text in files.items():
        (tmp_path / name).write_text(f"{text}\n")
    monkeypatch.setattr(budget, "_CGROUPS", tmp_path)
    monkeypatch.setattr(budget, "_OWN_CGROUP", tmp_path / "own")
    assert budget.guest_budget() == budget.Budget(300, 1 << 28)


@pytest.mark.parametrize("options", [{"app": "xterm"}, {"isolated": True}, {"fresh": True, "network": "none"}])
@pytest.mark.parametrize(
    ("cause", "remedy"),
    [("missing", "install bubblewrap"), ("sysctl", "max_user_namespaces"), ("AppArmor", "apparmor_parser")],
)
async def test_desktop_that_cannot_keep_its_promise_is_refused(options, cause, remedy, tmp_path, monkeypatch):
    (refusing := tmp_path / "bwrap").write_text("#!/bin/sh\necho 'bwrap: setting up uid map: denied' >&2; exit 1\n")
    refusing.chmod(0o700)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setattr(bubblewrap, "is_restricted_by_apparmor", lambda: cause == "AppArmor")
    if cause == "missing":
        which = shutil.which
        monkeypatch.setattr(shutil, "which", lambda name, **where: None if name == "bwrap" else which(name, **where))
        with pytest.raises(UnavailableError, match=f"{remedy}.*--no-sandbox"):
            check_programs(DeviceDesktop())
    owner = Owner()
    with pytest.raises(UnavailableError, match=f"nothing is shared.*{remedy}.*--no-sandbox"):
        async with AsyncExitStack() as stack:
            await start_desktop(Home(tmp_path / "data"), ShareRequest(**options), owner, stack, None)
    assert (owner.said, [*tmp_path.glob("Downloads/*")]) == ([], [])


async def use_sockets_among_the_files():
    (HOME / "sockets").mkdir()
    await trio.run_process(["tmux", "-S", "sockets/tmux", "new", "-d", "-s", "owners", "sleep 600"])
    async with display_with_owners_files(HOME / "data") as (_, enclosure):
        with shell_in(enclosure) as run, socket.create_server("sockets/first-name", family=socket.AF_UNIX):
            os.rename("sockets/first-name", "sockets/agent")
            os.symlink(HOME / "sockets/agent", "link")
            return {
                "owner's tmux": run("tmux -S sockets/tmux new -d -s guests"),
                "owner's agent": run("SSH_AUTH_SOCK=link ssh-add -l"),
                "own tmux": run(
                    "tmux new -d -s guests; tmux ls -F '#S'; tmux -S sockets/own new -d -s too ';' ls -F '#S'"
                ),
                "own agent": run("eval $(ssh-agent -a ~/sockets/own-agent) >/dev/null; ssh-add -l"),
                "left": sorted(os.listdir("sockets")),
            }


def test_fresh_desktop_uses_its_own_sockets_and_leaves_the_owners_alone():
    seen = on_own_machine(use_sockets_among_the_files)
    assert "Permission denied" in seen["owner's tmux"]
    assert "Permission denied" in seen["owner's agent"]
    assert (seen["own tmux"], seen["own agent"]) == ("guests too", "The agent has no identities.")
    assert seen["left"] == ["agent", "own", "own-agent", "tmux"]

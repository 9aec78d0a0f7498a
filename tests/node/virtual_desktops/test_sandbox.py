"""What the programs in a sandbox reach, and what they may store."""

import os
import shlex
import shutil
import subprocess
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from node.exits import UnavailableError, UsageError
from node.virtual_desktops.sandbox import bubblewrap
from node.virtual_desktops.sandbox import storage_limit as storage
from node.virtual_desktops.sandbox.abstract_sockets import SocketBarrier, available_barrier
from node.virtual_desktops.sandbox.guest_folders import guest_folders
from node.virtual_desktops.sandbox.storage_limit import SandboxStorage
from node.virtual_desktops.x_server import virtual_display
from pipeline.sources.x11.display import authority

pytestmark = [pytest.mark.component, pytest.mark.usefixtures("walls")]


@asynccontextmanager
async def sandbox(folder, prefix=()):
    """Yield a function that runs a line in one sandboxed shell, and returns its output."""
    (folder / "home").mkdir(exist_ok=True)
    async with virtual_display(64, 64) as display:
        command = [*prefix, *bubblewrap.wrap_command(display, Path(authority()), folder / "home", None, ()), "bash"]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        with subprocess.Popen(command, text=True, **pipes) as shell:  # it ends with this thread

            def run(line):
                print(f"echo $({{ {line}; }} 2>&1 </dev/null)", file=shell.stdin, flush=True)
                return shell.stdout.readline().strip()

            yield run


async def test_private_files_stay_hidden_and_tools_work(tmp_path, monkeypatch):
    opt = tmp_path / "opt"
    (opt / "keys").mkdir(parents=True, mode=0o700)
    for name, mode in {"program": 0o644, "settings": 0o600, "group": 0o640, "keys/key": 0o644}.items():
        (opt / name).write_text(f"{name}\n")
        (opt / name).chmod(mode)
    monkeypatch.setitem(bubblewrap.SYSTEM_FOLDERS, str(opt), 9)
    async with sandbox(tmp_path) as run:
        read_all = f"grep -rhs . {shlex.quote(str(opt))}"
        assert run(read_all) == "program"
        (opt / "new").write_text("replaced by an editor")
        (opt / "new").replace(opt / "settings")
        assert run(read_all) == "program"
        assert run("find /etc /usr/local -type f ! -perm -o=r -readable 2>/dev/null") == ""
        assert run("touch /var/tmp/a /tmp/a /dev/shm/a; locale charmap") == "UTF-8"
        assert run("touch /a /etc/a /dev/a").count("Read-only") == 3
        run("echo | ssh-keygen -q -t ed25519 -N ''; echo 'Port 2222' >.ssh/config; chmod 600 .ssh/config")
        assert (tmp_path / "home/.ssh/id_ed25519").exists()
        assert run("ssh -TG server | grep '^port '") == "port 2222"
        run("git config --global user.email a@example.org; git init a; git -C a commit --allow-empty -m first")
        assert run("git clone -q a b; git -C b log --format=%s") == "first"


def test_directory_of_the_owner_is_hidden_before_it_has_a_private_file(tmp_path, monkeypatch):
    (own := tmp_path / "application").mkdir()
    own.chmod(0o755)
    if os.geteuid() == 0:
        os.chown(own, 1234, 1234)
        monkeypatch.setattr(os, "geteuid", lambda: 1234)
    monkeypatch.setattr(bubblewrap, "SYSTEM_FOLDERS", {str(tmp_path): 1})
    assert ("--tmpfs", str(own), "--remount-ro", str(own)) in bubblewrap.system_options(())


@pytest.mark.extended
@pytest.mark.parametrize("barrier", SocketBarrier)
async def test_owners_display_is_out_of_reach_or_the_owner_is_warned(barrier, tmp_path, monkeypatch):
    if barrier is SocketBarrier.LANDLOCK and available_barrier() is not barrier:
        pytest.skip("this kernel has no Landlock scopes")
    assert shutil.which("slirp4netns"), "slirp4netns is not installed: run `./lucid setup test`"
    if barrier is SocketBarrier.OWN_NETWORK and not os.access("/dev/net/tun", os.W_OK):
        pytest.skip("/dev/net/tun is missing")
    monkeypatch.setattr(bubblewrap, "available_barrier", lambda: barrier)
    (server,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with server, virtual_display(64, 64, options=["-ac"]) as owners, sandbox(tmp_path) as run:
        assert run("xdpyinfo >/dev/null; grep -ao COOKIE $XAUTHORITY") == "COOKIE"
        is_reached = run(f"xdpyinfo -display unix/{owners} >/dev/null") == ""
        assert is_reached == bool(bubblewrap.display_warning()) == (barrier is SocketBarrier.NONE)
        loopback = "10.0.2.2" if barrier is SocketBarrier.OWN_NETWORK else "127.0.0.1"
        assert run(f"echo >/dev/tcp/{loopback}/{server.socket.getsockname()[1]} && echo connected") == "connected"


async def test_full_sandbox_can_clean_up_and_is_ended_only_if_it_grows(tmp_path, monkeypatch):
    monkeypatch.setattr(storage, "GRACE_BYTES", 2 * 10**6)
    monkeypatch.setattr(storage, "SMALL_FILE_BYTES", 10**6)
    monkeypatch.setattr(storage, "SPARED_BYTES", 0)
    space, warnings = SandboxStorage(tmp_path, 4 * 10**6), []
    async with sandbox(tmp_path, space.command()) as run:
        assert "File too large" in run("head -c 9M /dev/urandom >a")
        assert space.enforce(warnings.append) <= 0
        assert "File too large" in run("head -c 3M /dev/urandom >b")
        assert run("echo saved >notes; rm a b; cat notes") == "saved"
        assert space.enforce(warnings.append) > 0
        assert run("head -c 3M /dev/urandom >a; cp a b") == ""
        for _ in range(2):
            space.enforce(warnings.append)
        assert ["--storage" in warning for warning in warnings] == [True, True]
        run("split -b 500K a")
        with pytest.raises(UnavailableError, match="has grown"):
            space.enforce(warnings.append)


def test_fresh_desktop_has_the_owners_files_but_not_the_desktop_services(tmp_path, monkeypatch):
    for name in ("data", "sockets", "work"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "file").write_text(name)
    monkeypatch.setattr(bubblewrap, "SOCKETS", tmp_path / "sockets")
    command = [*bubblewrap.wrap_with_owners_files(tmp_path / "data"), "sh", "-c", "cat */file >seen"]
    subprocess.run(command, cwd=tmp_path, check=True)
    assert (tmp_path / "seen").read_text() == "work"


def test_shared_application_leaves_only_the_guests_work(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    said = []
    for name in (".bash_history", "report"):
        with guest_folders(tmp_path / "data", None, said.append) as folders:
            (folders.home / name).touch()
    (kept,) = (tmp_path / "Downloads").iterdir()
    assert (said, os.listdir(kept / "home")) == ([f"The guests' files are in {kept}."], ["report"])
    with pytest.raises(UsageError, match="contains your home"), guest_folders(tmp_path / "data", tmp_path, print):
        pass

"""What `access on` and `doctor` find out about the machine before its owner leaves."""

import json
import os

import pytest

from node.access.desktops.login_desktop import find_login
from node.access.devices import DeviceDesktop
from node.access.machine import sleep
from node.access.machine.trial import desktop_problems
from node.appliance import service
from node.cli import main
from tests.node.access.machine import add, new_home

pytestmark = pytest.mark.component


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Return a function that puts a script on the PATH."""
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")

    def write(name, script):
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)

    return write


def test_forbidden_sandbox_fails_access_on_but_the_password_is_shown(tmp_path, install, capsys):
    install("bwrap", "echo 'bwrap: setting up uid map: Permission denied' >&2; exit 1")
    home = new_home(tmp_path / "home")
    assert main(["--home", str(home.path), "access", "on", "laptop", "--no-service", "--json"]) == 3
    result = json.loads(capsys.readouterr().out.splitlines()[-1])
    assert result["password"]
    assert all(words in result["machine_problems"][0] for words in ("uid map", "/etc/", "--account"))


def test_trial_looks_for_the_application_without_running_it(tmp_path, install, walls):
    install("client", f"touch {tmp_path}/logged-on")
    home = new_home(tmp_path / "home")
    inside = add(home, "inside", desktop=DeviceDesktop(application="client")).device
    outside = add(home, "outside", desktop=DeviceDesktop(application="client", is_sandboxed=False)).device
    problems = desktop_problems(home, [inside, outside])
    assert [*problems] == [inside.id]
    assert "client is out of its reach" in problems[inside.id]
    assert not (tmp_path / "logged-on").exists()


@pytest.mark.parametrize(
    ("target", "systemd", "timeout", "cause"),
    [
        ("static", "#IdleAction=suspend", 0, ""),
        ("static", "IdleAction=suspend", 0, "systemd-logind"),
        ("static", "", 900, "GNOME"),
        ("static", "AllowSuspend=no", 900, ""),
        ("masked", "", 900, ""),
    ],
)
def test_automatic_suspend_is_noticed(target, systemd, timeout, cause, install, tmp_path, monkeypatch):
    monkeypatch.setattr(service, "BOOTED", tmp_path)
    monkeypatch.setattr(sleep, "POWERDEVIL", tmp_path / "absent")
    install("systemctl", f"echo {target}")
    install("systemd-analyze", f"echo '{systemd}'")
    install("gsettings", f"echo $2 sleep-inactive-ac-timeout {timeout}; echo $2 sleep-inactive-ac-type \\'suspend\\'")
    assert sleep.suspend_warning().partition(" ")[0] == cause


def test_programs_in_a_container_do_not_hide_the_login(tmp_path, monkeypatch):
    monkeypatch.setattr("node.access.desktops.login_desktop.is_alive", bool)
    monkeypatch.setattr("node.access.desktops.login_desktop.is_guest_process", lambda _pid: False)
    for pid, (root, cookie) in enumerate([("/", "own"), (tmp_path, "flatpak"), (tmp_path, "flatpak")]):
        (process := tmp_path / str(pid)).mkdir()
        (process / "root").symlink_to(root)
        (process / "environ").write_text(f"XDG_SESSION_TYPE=x11\0DISPLAY=:0\0XAUTHORITY={cookie}")
    assert find_login(processes=tmp_path)["XAUTHORITY"] == "own"

"""What the programs in a sandbox reach, and what they may store."""

import os
import shlex
from contextlib import asynccontextmanager

import pytest

from node.exits import UnavailableError, UsageError
from node.virtual_desktops.sandbox import mounts, system_files
from node.virtual_desktops.sandbox import storage_limit as storage
from node.virtual_desktops.sandbox.contents import ISOLATED, SYSTEM_FOLDERS
from node.virtual_desktops.sandbox.guest_folders import check_transfers, guest_folders
from node.virtual_desktops.sandbox.mounts import SandboxPlan, private_paths
from node.virtual_desktops.sandbox.storage_limit import SandboxStorage, SpareSpace
from tests.node.virtual_desktops.enclosures import display_with_owners_files, enclosed_display, shell_in

pytestmark = [pytest.mark.component, pytest.mark.usefixtures("walls")]


@asynccontextmanager
async def sandbox(folder, prefix=()):
    """Yield a function that runs a line in one sandboxed shell, and returns its output."""
    (folder / "home").mkdir(exist_ok=True)
    async with enclosed_display(SandboxPlan(ISOLATED, (), home=folder / "home")) as (_, enclosure):
        with shell_in(enclosure, prefix) as run:
            yield run


async def test_private_files_stay_hidden_and_tools_work(tmp_path, monkeypatch):
    opt = tmp_path / "opt"
    (opt / "keys").mkdir(parents=True, mode=0o700)
    for name, mode in {"program": 0o644, "settings": 0o600, "group": 0o640, "keys/key": 0o644}.items():
        (opt / name).write_text(f"{name}\n")
        (opt / name).chmod(mode)
    monkeypatch.setitem(SYSTEM_FOLDERS, str(opt), 9)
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
    monkeypatch.setattr(system_files, "SYSTEM_FOLDERS", {str(tmp_path): 1})
    assert ("--tmpfs", str(own), "--remount-ro", str(own)) in system_files.system_options(())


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


async def test_desktop_without_a_limit_is_ended_only_if_it_fills_the_disk_itself(tmp_path, monkeypatch):
    monkeypatch.setattr(storage, "GRACE_BYTES", 2 * 10**6)
    monkeypatch.setattr(storage, "SMALL_FILE_BYTES", 10**6)
    monkeypatch.setenv("HOME", str(tmp_path))
    warnings = []
    async with display_with_owners_files(tmp_path / "data") as (_, enclosure):
        space = SpareSpace(tmp_path, enclosure.cookie_file)
        with shell_in(enclosure, space.command()) as run:
            assert run("head -c 3M /dev/urandom >a") == ""
            assert (space.enforce(warnings.append) > 0, warnings) == (True, [])
            monkeypatch.setattr(space, "_spare", lambda: -1)
            space.enforce(warnings.append)
            assert "File too large" in run("head -c 3M /dev/urandom >b")
            (tmp_path / "the owner's").write_bytes(bytes(5 * 10**6))
            space.enforce(warnings.append)
            assert ["nearly full" in warning for warning in warnings] == [True]
            run("split -b 500K a")
            with pytest.raises(UnavailableError, match="has grown"):
                space.enforce(warnings.append)


async def test_fresh_desktop_has_the_owners_files_but_not_the_desktop_services(tmp_path, monkeypatch):
    for name in ("data", "sockets", "work"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "file").write_text(name)
    monkeypatch.setattr(mounts, "SOCKETS", tmp_path / "sockets")
    monkeypatch.setenv("HOME", str(tmp_path))
    async with display_with_owners_files(tmp_path / "data") as (_, enclosure):
        with shell_in(enclosure) as run:
            run("cat */file >seen")
    assert (tmp_path / "seen").read_text() == "work"


def test_shared_application_leaves_only_the_guests_work(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    said = []
    for name in (".bash_history", "report"):
        with guest_folders(None, said.append) as folders:
            (folders.home / name).touch()
    (kept,) = (tmp_path / "Downloads").iterdir()
    assert (said, os.listdir(kept / "home")) == ([f"The guests' files are in {kept}."], ["report"])


@pytest.mark.parametrize(
    ("named", "refusal"),
    [
        (".", "contains your home"),
        ("secrets", "or your passphrase"),
        ("data/access.local", "a part of your data directory"),
        ("data/admin-log", "a part of your data directory"),
        ("link/new", "a part of your data directory"),
    ],
)
def test_transfers_neither_contain_nor_belong_to_anything_private(named, refusal, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "link").symlink_to("data")
    (tmp_path / "secrets").mkdir()
    (tmp_path / "secrets/passphrase").touch()
    secrets = private_paths(tmp_path / "data", str(tmp_path / "secrets/passphrase"))
    check_transfers(tmp_path / "data-for-guests", secrets)
    with pytest.raises(UsageError, match=refusal):
        check_transfers(tmp_path / named, secrets)

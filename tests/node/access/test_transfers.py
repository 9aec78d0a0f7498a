"""Each device has one directory for its transfers, whatever its name, its visit and its desktop."""

import json
import os
from dataclasses import replace

import pytest

from node.access.desktops.sandbox import desktop_files
from node.access.desktops.transfers import open_transfers, transfer_directory
from node.access.devices import DesktopChoice, DeviceDesktop
from node.access.managing.actions import rename_device
from node.exits import UnavailableError
from node.sharing.connections.guest_rights import Level
from node.sharing.protocol import SharingMessageKind as Kind
from tests.node.access.machine import add, running
from tests.node.access.owner_commands import stored

pytestmark = pytest.mark.component


@pytest.fixture(autouse=True)
def _own_home(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))


def test_each_device_has_its_own_directory_and_the_owner_is_told(owner_home, run, tmp_path):
    options = {"a": "--owner", "b": "--owner", "c": "--desktop login", "d": "--desktop either", "e": "--app xterm"}
    added = {
        name: run("access", "add", name, "--totp", "--level", "full", *words.split()) for name, words in options.items()
    }
    directories = {name: fields["transfers"] for name, fields in added.items()}
    assert len({*directories.values()}) == len(options)
    assert {os.path.dirname(directories[name]) for name in "abc"} == {str(tmp_path / "Transfers")}
    assert [directories[name] for name in "de"] == [
        added[name]["home"].removesuffix("home") + "transfers" for name in "de"
    ]
    assert {row["name"]: row["transfers"] for row in run("access")["devices"]} == directories
    run("access", "revoke", "a")
    assert run("access", "add", "a", "--totp", "--owner")["transfers"] != directories["a"]
    assert run("access", "add", "watcher", "--totp")["transfers"] is None


def test_path_is_the_one_that_the_visited_desktop_has(owner_home):
    device = add(owner_home, totp=True, rights=Level.FULL.rights, desktop=DeviceDesktop(DesktopChoice.EITHER)).device
    assert open_transfers(owner_home, device, is_virtual=True) == "~/Transfers"
    assert open_transfers(owner_home, device, is_virtual=False) == str(transfer_directory(owner_home, device))
    assert (desktop_files(owner_home, device.id) / "home" / "Transfers").samefile(
        transfer_directory(owner_home, device)
    )
    device = replace(device, desktop=DeviceDesktop(DesktopChoice.EITHER, account="not-set-up", is_sandboxed=False))
    assert open_transfers(owner_home, device, is_virtual=False) == "/var/lib/lucid-transfers/not-set-up"
    with pytest.raises(UnavailableError, match="not set up for not-set-up"):
        open_transfers(owner_home, device, is_virtual=True)


async def test_files_and_folders_of_one_visit_are_listed_in_the_next(owner_home, tmp_path):
    added = add(owner_home, rights=Level.FULL.rights, desktop=DeviceDesktop(is_sandboxed=False), is_owner=True)
    directory = transfer_directory(owner_home, stored(owner_home))
    shown = f"~/{directory.relative_to(tmp_path)}"
    async with running(owner_home) as machine:
        async with machine.connected(await machine.sign_in(added)) as guest:
            assert json.loads(guest.seen[Kind.WELCOME])["transfers"] == shown
            await guest.runs(f"mkdir -p {shown}/work; echo 1 >{shown}/work/a", directory / "work" / "a")
        rename_device(owner_home, "laptop", "old laptop")
        async with machine.connected(await machine.sign_in(added)) as guest:
            assert json.loads(guest.seen[Kind.WELCOME])["transfers"] == shown
            (listed,) = json.loads(guest.seen.get(Kind.LIST) or await guest.until(Kind.LIST))
            assert listed["name"] == "work.zip"
    assert not (tmp_path / "Downloads").exists()

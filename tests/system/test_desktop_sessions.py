"""Virtual desktops under real systemd, PAM and logind."""

import json
import platform
import re
import shutil
import sys
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from node.appliance.access_units import ACCESS
from node.exits import CheckFailedError
from node.sharing.links.link import read_link
from node.sharing.protocol import SharingMessageKind as Kind
from node.testbed.drill import _OVER_USR, MINOR, _Alerts, _onions, build_wheels
from node.tor.control import open_control
from node.updates import build, debian
from node.virtual_desktops.sandbox.contents import ISOLATED, DesktopNetwork
from tests.node.access.machine import Machine
from tests.node.virtual_desktops import inventory
from tests.node.virtual_desktops.inventory import MARKER
from tests.node.virtual_desktops.surprises import surprises
from tests.system.booted import ROOT, USER
from tests.system.link_guest import LIVE
from tests.system.servers import AS_OWNER, HOME, LOGIND, PHRASE, tor_browser
from tests.system.waiting import awaited

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.timeout(1200)]

UPLOAD = """
from pathlib import Path
from node.sharing.files.transfer_storage import PartialUpload
upload = PartialUpload(Path("/var/lib/lucid-transfers/bob"), "note", 3)
upload.write(b"up ")
upload.finish()
"""
UNITS_OF_0_4 = f"""
cd /etc/systemd/system
systemctl disable --now lucid-display.socket lucid-desktop-{USER}.socket
rm -r lucid-display* lucid-desktop-{USER}* /var/lib/lucid-transfers
printf '[Service]\\nExecStart=-/bin/sh\\nStandardInput=socket\\nUser=bob\\n' >lucid-desktop-bob@.service
systemctl daemon-reload
"""
OPTIONS = ("--home", HOME, "--passphrase-file", PHRASE)


@asynccontextmanager
async def visiting(server, device):
    """Sign in at the service's gateway on loopback, and yield the guest."""

    async def gateway():
        pid = server.container.show(ACCESS)["MainPID"]
        return re.search(rf"127.0.0.1:(\d+) .*pid={pid},", await server.run("ss", "-Hltnp"))

    link = read_link(device["link"])
    machine = Machine(None, SimpleNamespace(port=int((await awaited("gateway", gateway))[1])))
    machine.address = link.address
    async with machine.connected(await machine.sign_in(SimpleNamespace(link=link), device["password"])) as guest:
        yield guest


async def test_account_gets_a_login_session_that_ends_with_its_device(offline_server):
    server = offline_server
    words = ("access", "on", "contractor", "--account", "bob", "--level", "full")
    device = json.loads(server.container.lucid(*words, *OPTIONS))
    out = server.path("/home") / "bob/out"

    async def shell(guest, line):
        out.unlink(missing_ok=True)
        return await guest.runs(f"{{ {line}; }} >~/new 2>&1; mv ~/new ~/out", out)

    async def has_no_programs():
        return not await server.run("pgrep", "-u", "bob", check=False)

    await server.run(*AS_OWNER, sys.executable, "-c", UPLOAD)
    async with visiting(server, device) as guest:
        said = await shell(guest, "kept=yes; echo $(ulimit -u) $LC_PAPER $FROM_PROFILE $XDG_RUNTIME_DIR")
        assert re.fullmatch(r"200 C.UTF-8 yes /run/user/\d+\n", said)
        assert "/session-" in await shell(guest, "echo down >>Transfers/note; cat /proc/self/cgroup")
        assert b'"note"' in (guest.seen.get(Kind.LIST) or await guest.until(Kind.LIST))
    assert (await server.run(*AS_OWNER, "cat", "/var/lib/lucid-transfers/bob/note")).startswith("up down\n")

    for refuse, allow in (("--lock", "--unlock"), ("--expiredate=1", "--expiredate=")):
        await server.run("usermod", refuse, "bob")
        with pytest.raises(CheckFailedError, match="bob is locked or expired"):
            async with visiting(server, device):
                pass
        await server.run("usermod", allow, "bob")

    await server.run("systemctl", "restart", ACCESS)
    async with visiting(server, device) as guest:
        assert await shell(guest, "echo $kept") == "yes\n"
        async with trio.open_nursery() as nursery:
            nursery.start_soon(server.lucid, "access", "restart", "contractor")
            assert b"has restarted this desktop" in await guest.until(Kind.NO)
    async with visiting(server, device) as guest:
        assert await shell(guest, "trap '' TERM HUP; setsid -f env -i sleep 900; echo new$kept") == "new\n"

    await server.run("systemctl", "stop", ACCESS)
    await server.run("systemctl", "kill", "--kill-who=main", "--signal=STOP", "lucid-desktop-bob@*")
    assert await server.run("pgrep", "-u", "bob", "-f", "sleep 900")
    await server.lucid("access", "revoke", "contractor")
    await awaited("end of the contractor's programs", has_no_programs, 60)  # before a scope's own timeout
    assert not await server.run("pgrep", "Xvfb", check=False)


@pytest.mark.parametrize("options", [(), ("--account", "bob")])
async def test_application_runs_once_is_taken_over_and_ends_with_a_killed_listener(offline_server, options):
    server = offline_server
    words = ("access", "on", "kiosk", "--app", "date >>runs && xterm", *options)
    device = json.loads(server.container.lucid(*words, *OPTIONS))
    files = server.path("/home") / "bob" if options else server.path(device["home"])

    async def has_no_programs():
        return not await server.run("pgrep", "Xvfb|xterm", check=False)

    async with visiting(server, device) as guest:
        assert await guest.runs("work=unsaved; wc -l <runs >out", files / "out") == "1\n", "not in the trial desktop"
    async with visiting(server, device) as guest:
        assert await guest.runs("echo $work >kept", files / "kept") == "unsaved\n"
        await server.lucid("access", "restart", "kiosk")
    await awaited("end of the application", has_no_programs)
    async with visiting(server, device):
        await awaited("application", lambda: server.run("pgrep", "xterm", check=False))
    async with visiting(server, device) as guest:
        assert await guest.runs("wc -l <runs >again", files / "again") == "2\n"
        await server.run("systemctl", "kill", "--signal=KILL", ACCESS)
    await awaited("end of the application", has_no_programs)


async def test_inventory_under_the_units_finds_nothing_of_the_owner_or_of_another_device(offline_server):
    server, script = offline_server, Path(inventory.__file__).read_text()
    await server.run("sh", "-euc", "for folder in /var/tmp /dev/shm /media; do mount -t tmpfs tmpfs $folder; done")
    devices = {
        name: json.loads(server.container.lucid("access", "on", name, *options, *OPTIONS))
        for name, options in {"other": (), "laptop": (), "contractor": ("--account", "bob")}.items()
    }
    homes = {name: server.path(device.get("home") or "/home/bob") for name, device in devices.items()}
    await server.run("install", "-m644", inventory.__file__, "/run/inventory.py")
    await server.run("install", "-d", "-m700", f"--owner={USER}", "/run/user/64001")
    marking = "umask 077; setsid -f python3 /run/inventory.py --occupy ~/ready >/dev/null 2>&1"
    await server.run(*AS_OWNER, "PATH=/usr/bin", "XDG_RUNTIME_DIR=/run/user/64001", "sh", "-c", marking)
    await awaited("owner's markers", server.path(f"/home/{USER}/ready").exists)
    for name, device in devices.items():
        async with visiting(server, device) as guest:
            (homes[name] / "inventory.py").write_text(script)
            task = "--occupy done" if name == "other" else "found --marked && echo >done"
            await guest.runs(f"mkdir once && python3 inventory.py {task}", homes[name] / "done")
    sandbox, account = (json.loads((homes[name] / "found").read_text()) for name in ("laptop", "contractor"))
    assert surprises(sandbox, ISOLATED, DesktopNetwork.HOST) == []
    # An account has no sandbox, so it reaches what any user does. That includes abstract sockets.
    assert (account["files"], account["cookies"]) == ([], 1)
    assert [name for name in account["sockets"] if MARKER in name and not name.startswith("@")] == []
    assert not any(MARKER in str(found) for found in (account["keys"], account["processes"]))
    servers = await server.run("sh", "-c", "for pid in 1 $(pgrep Xvfb); do readlink /proc/$pid/ns/ipc; done")
    assert len(set(servers.split())) == 1 + len(devices)


async def test_units_of_0_4_work_and_are_upgraded_and_removed(offline_server):
    server = offline_server
    device = json.loads(server.container.lucid("access", "on", "contractor", "--account", "bob", *OPTIONS))
    await server.run("sh", "-euc", UNITS_OF_0_4)
    async with visiting(server, device) as guest:
        assert await guest.runs("id -un >old", server.path("/home") / "bob/old") == "bob\n"
    await server.run(sys.executable, "-P", "-m", "node.access.desktops.unit_upgrade")
    await server.run("systemctl", "restart", ACCESS)
    async with visiting(server, device) as guest:
        assert await guest.runs("cd ~/Transfers && ulimit -u >~/new", server.path("/home") / "bob/new") == "200\n"
    assert "/lucid-display@" in await server.run("sh", "-c", "cat /proc/$(pgrep Xvfb)/cgroup")
    server.container.lucid("access", "uninstall", "--home", HOME)
    assert not await server.run("pgrep", "Xvfb|xterm", check=False)
    assert not [*server.path("/etc/systemd/system").glob("lucid-d*")]


async def test_owner_repairs_the_machine_and_finds_the_editor_still_open(server, private_tor, tmp_path):
    def build_package():
        wheels, compiled = build_wheels(ROOT, tmp_path), Path(sys.prefix) / "lib"
        package = debian.package(build.version_of(ROOT), MINOR, platform.machine(), wheels, tmp_path, compiled)
        shutil.move(package, server.path("/run/lucid.deb"))

    await trio.to_thread.run_sync(build_package)
    # The file system takes memory only for what is written.
    disk = f'mount -t tmpfs -o size=4g,mode=700,uid={USER},gid={USER} disk {HOME}; printf %s "$1" >{HOME}/torrc'
    await server.run("sh", "-euc", f"{_OVER_USR}{LOGIND}{disk}; chown {USER}: {HOME}/torrc", "sh", private_tor.torrc)
    await server.run("dpkg", "-i", "/run/lucid.deb")
    said = await server.run("/usr/bin/lucid-node", "access", "on", "laptop", "--owner", "--json", *OPTIONS)
    device = json.loads(said.splitlines()[-1])
    settings, letter, alerts = server.path(f"{HOME}/config.toml"), server.path(f"/home/{USER}/letter"), []

    async def alerted(name):
        await awaited(f"alert {name}", lambda: name in {one["labels"]["alertname"] for one in alerts}, 300)

    async with (
        open_control(private_tor.controls[1]) as control,
        _onions(control, partial(_Alerts, alerts)) as (receiver,),
        tor_browser(private_tor) as owner,
    ):
        settings.write_text(valid := f'[alerts]\nwebhook = "{receiver}"\n')
        await server.published()
        await owner.sign_in(device["link"], device["password"])
        assert "/session-" in await owner.shell("cat /proc/self/cgroup", server.path(f"/home/{USER}/out"))
        for line in ("ed", "a", "unsaved words", ".", "!touch typed"):
            await owner.enter(line)
        await awaited("text in the editor", letter.with_name("typed").exists)
        await owner.click("#disconnect")
        await server.sealed(1)

        listener = server.container.show(ACCESS)["MainPID"]
        await server.run("dpkg", "-i", "/run/lucid.deb")
        assert server.container.show(ACCESS)["MainPID"] != listener
        await server.published()
        await server.run("find", "/tmp", "-xdev", "!", "-type", "d", "-delete")  # -xdev spares a checkout there
        settings.write_text(valid + "[store]\nqouta_gb = 100\n")
        await server.run("mount", "-o", "remount,size=700m", HOME)
        assert "No space left" in await server.run(*AS_OWNER, "cp", "/dev/zero", f"{HOME}/filler", check=False)
        await alerted("SettingsInvalid")

        await owner.sign_in(device["link"], device["password"])
        await owner.until(LIVE)
        await alerted("RescueVisit")
        await owner.click("canvas")
        await owner.enter("!rm .lucid/filler; sed -i s/qouta/quota/ .lucid/config.toml")
        await owner.enter("w letter")
        await awaited("saved letter", lambda: letter.exists() and letter.read_text())
        assert letter.read_text() == "unsaved words\n"
        assert "quota_gb" in settings.read_text()
        await owner.click("#disconnect")
        await server.sealed(2)
    assert "this is a rescue visit" in json.dumps(await server.lucid("verify", "last"))
    assert await server.findings() == set()

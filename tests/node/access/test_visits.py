"""Visits with real desktops and recorders, behind a gateway on loopback."""

import json
import os
import signal
from functools import partial
from pathlib import Path

import httpx
import pytest
import trio
from blake3 import blake3

from node.access.desktops.login_desktop import NOBODY_LOGGED_IN, find_login
from node.access.desktops.sandbox import desktop_files
from node.access.devices import DesktopChoice, DeviceDesktop
from node.access.managing.actions import revoke_device, turn_off
from node.access.managing.changes import DeviceChange, change_device
from node.access.visiting import visits
from node.alerts import load_alerts
from node.cli import main
from node.exits import CheckFailedError
from node.health.upkeep import HEALTH
from node.search.upkeep import INDEX
from node.sessions.records import load
from node.sharing.connections.guest_rights import Level
from node.sharing.guest.link_guest import LinkConnector
from node.sharing.policies.policy_file import parse_policy
from node.sharing.protocol import SharingMessageKind as Kind
from node.store.reading import read_only
from node.upkeep.schedule import UpkeepHost
from node.virtual_desktops.x_server import virtual_display
from node.wallet.passphrases import vault_bytes
from node.wallet.vault import open_vault, seal_vault
from node.web.session_pages.descriptions import Descriptions
from tests.node.access.machine import GUEST, Guest, add, alerts, logged, running
from tests.node.access.visits import logged_in, processes_with, verified
from tests.node.upkeep.single_pass import run_pass
from tests.system.homes import typed
from tests.system.waiting import awaited

pytestmark = [pytest.mark.component, pytest.mark.usefixtures("walls")]


async def test_low_space_and_killed_recorder_are_reported_and_upkeep_closes_the_session(spaced_home):
    spaced_home.write_settings({"quota_gb": 1})
    async with running(spaced_home) as machine:
        async with machine.connected(await machine.sign_in(add(spaced_home))) as guest:
            (recorder,) = processes_with(f"node.access.visiting.visit_process {spaced_home.path}")
            os.kill(recorder, signal.SIGKILL)
        await machine.sealed()
    said = {each.alert.alert: each.alert.says for each in load_alerts(spaced_home)}
    assert "free, enough for" in said["VisitSpaceLow"]
    assert "the recorder has crashed" in said["DeviceRefused"]
    assert logged(spaced_home)[-1]["outcome"] == "failed"
    secrets = machine.listener.keys.secrets
    await trio.to_thread.run_sync(partial(run_pass, spaced_home, secrets, UpkeepHost.ACCESS, skip={INDEX, HEALTH}))
    with read_only(spaced_home.store) as reader:
        assert not load(reader, guest.session).manifest.complete


async def test_desktop_outlives_a_visit_and_ends_with_its_device(spaced_home):
    added = add(spaced_home, rights=Level.FULL.rights)
    files = desktop_files(spaced_home, added.device.id)
    marker = f"sleep {os.getpid()}00"
    async with running(spaced_home) as machine, httpx.AsyncClient(trust_env=False) as browser:
        assert not spaced_home.journals.directories(), "nothing is captured before a device has signed in"
        link = await machine.sign_in(added)
        async with machine.connected(link) as first:
            await first.enters(f"KEPT=yes; {marker} & echo started >~/one")
            await awaited("command that was typed on the first frame", (files / "home" / "one").exists)
        assert (await browser.delete(f"http://{machine.address}{link.path}/")).status_code == 200
        await machine.sealed()
        with pytest.raises(CheckFailedError, match="you have disconnected"):
            async with machine.connected(link):
                pass

        link = await machine.sign_in(added)
        async with machine.connected(link) as second:
            assert await second.runs("echo $KEPT >~/Transfers/two", files / "transfers" / "two") == "yes\n"
            assert processes_with(marker)
            revoke_device(spaced_home, "LAPTOP")
            machine.listener.apply()
            assert json.loads(await second.until(Kind.NO)) == "the machine's owner has revoked this device"
        assert (await browser.get(f"http://{machine.address}{link.path}/")).status_code == 410
        await machine.sealed()
        machine.listener.apply()
        await awaited("end of the desktop's programs", lambda: not processes_with(marker))
        with pytest.raises(CheckFailedError, match="is wrong"):
            await machine.sign_in(added)
    for guest in (first, second):
        verdict = await verified(spaced_home, guest.session)
        assert "unattended visit of the device “laptop”, which signed in with a password" in verdict
        assert "is recorded only during visits" in verdict
    sessions = [first.session.hex(), second.session.hex()]
    assert [entry["details"]["session"] for entry in logged(spaced_home)] == sessions
    assert [name for name, _ in alerts(spaced_home)] == ["DeviceVisit"] * 2


async def test_lost_right_ends_the_visit_whose_session_names_the_device(spaced_home, capsys):
    async def result(*words):
        assert await trio.to_thread.run_sync(main, ["--home", str(spaced_home.path), "--json", *words]) == 0
        return json.loads(capsys.readouterr().out.splitlines()[-1])

    added = add(spaced_home, "Büro")
    async with running(spaced_home) as machine:
        async with machine.connected(await machine.sign_in(added)) as guest:
            assert [(row["state"], row["device"]) for row in (await result("sessions"))["sessions"]] == [
                ("open", "Büro")
            ]
            await result("access", "change", "Büro", "--deny", "keyboard")
            machine.listener.apply()
            assert "has changed what this device may do" in json.loads(await guest.until(Kind.NO))
        await machine.sealed()
        machine.listener.apply()
        assert machine.listener.desktops.devices == [added.device.id]
    for words in (["sessions"], ["search", "büro"]):
        assert [row["device"] for row in (await result(*words))["sessions"]] == ["Büro"]
    session = guest.session.hex()
    assert Descriptions(spaced_home).of([session], with_content=False)[session].device == "Büro"


async def test_sandbox_shows_nothing_of_the_owner(spaced_home, tmp_path, monkeypatch):
    monkeypatch.setenv("OWNERS_TOKEN", "secret")
    added, other = add(spaced_home), add(spaced_home, "other")
    (desktop_files(spaced_home, other.device.id) / "home").mkdir(parents=True)
    output = desktop_files(spaced_home, added.device.id) / "home" / "seen"
    private = [
        spaced_home.vault,
        spaced_home.access,
        spaced_home.chunks,
        spaced_home.access_desktops,
        Path.home(),
        Path(__file__),
        tmp_path,
    ]
    script = desktop_files(spaced_home, added.device.id) / "transfers" / "look"
    script.parent.mkdir(parents=True)
    script.write_text(
        "".join(f"[ -e '{path}' ] && echo 'sees {path}'\n" for path in private)
        + "[ -s /etc/hostname ] && echo sees the passphrase\n"
        + "touch /etc/changed /usr/changed 2>/dev/null && echo writes\n"
        + "env | grep OWNERS_TOKEN\n"
        + "grep -l node.acces[s] /proc/*/cmdline\n"
        + "echo $(ls /tmp/.X11-unix | wc -l) display, $(grep -ac COOKIE $XAUTHORITY) cookie\n"
    )
    async with (
        virtual_display(320, 240),
        running(spaced_home, hidden="/etc/hostname") as machine,
        machine.connected(await machine.sign_in(added)) as guest,
    ):
        seen = await guest.runs("sh ~/Transfers/look >~/part; mv ~/part ~/seen", output)
    assert seen == "1 display, 1 cookie\n"


async def test_pasted_file_has_the_path_at_which_the_sandbox_shows_it(spaced_home):
    added = add(spaced_home, rights=Level.FULL.rights)
    output = desktop_files(spaced_home, added.device.id) / "home" / "seen"
    async with running(spaced_home) as machine, machine.connected(link := await machine.sign_in(added)) as guest:
        async with LinkConnector(link, GUEST, machine.dial).open() as (socket, _):
            offer = {"id": "1", "name": "report", "size": 0, "beside": []}
            await socket.send(Kind.OFFER, json.dumps(offer).encode())
            assert (await socket.receive())[0] == Kind.GO
            await socket.send(Kind.WHOLE, json.dumps({"digest": blake3().hexdigest()}).encode())
            assert (await socket.receive())[0] == Kind.WHOLE
        pasted = "$(xclip -o -selection clipboard -t text/uri-list | tr -d '\\r' | cut -c8-)"
        assert await guest.runs(f"ls {pasted} >seen 2>&1", output) == "/media/transfers/report\n"


async def test_narrower_network_ends_the_visit_and_the_desktop_and_a_wider_one_neither(spaced_home):
    added = add(spaced_home)
    output = desktop_files(spaced_home, added.device.id) / "home" / "tried"
    async with running(spaced_home) as machine:
        async with machine.connected(await machine.sign_in(added)) as guest:
            assert machine.listener.desktops.unprotected == []
            assert change_device(spaced_home, "laptop", DeviceChange(network="none")).ends_desktop
            machine.listener.apply()
            assert b"has changed what this device may do" in await guest.until(Kind.NO)
        await awaited("end of the desktop", lambda: machine.listener.apply() and not machine.listener.desktops.devices)
        async with machine.connected(await machine.sign_in(added)) as guest:
            assert not change_device(spaced_home, "laptop", DeviceChange(network="host")).ends_desktop
            machine.listener.apply()
            gateway = f"echo >/dev/tcp/127.0.0.1/{machine.listener.port}"
            assert await guest.runs(f"{gateway} || echo refused >tried", output) == "refused\n"


async def test_nobody_gets_in_if_the_visit_cannot_be_recorded(spaced_home):
    added = add(spaced_home, is_owner=True)
    spaced_home.chunks.write_text("a file where the directory should be")
    async with running(spaced_home) as machine:
        with pytest.raises(CheckFailedError, match=r"the visit cannot be recorded, so nobody may come in: .*chunks"):
            async with machine.connected(await machine.sign_in(added)):
                pass
        await machine.sealed()
    assert [entry["outcome"] for entry in logged(spaced_home)] == ["failed"]
    assert [name for name, _ in alerts(spaced_home)] == ["DeviceRefused"]


async def test_killed_recorder_leaves_the_device_in_the_manifest_and_the_desktop_running(spaced_home):
    added = add(spaced_home)
    async with running(spaced_home) as machine:
        async with machine.connected(await machine.sign_in(added)) as guest:
            (pid,) = processes_with(f"node.access.visiting.visit_process {spaced_home.path}")
            os.kill(pid, signal.SIGKILL)
        await machine.sealed()
        assert machine.listener.desktops.devices == [added.device.id]
        # A rotation has changed the keys, and the next session closes the interrupted one.
        secrets = open_vault(vault_bytes(spaced_home), None)
        await typed(spaced_home.path, "keys", "rotate")
        assert len(open_vault(vault_bytes(spaced_home), None).masters) == len(secrets.masters) + 1
        async with machine.connected(await machine.sign_in(added)) as later:
            turn_off(spaced_home)
            machine.listener.apply()
            assert b"turned unattended access off" in await later.until(Kind.NO)
    assert "unattended visit of the device “laptop”" in await verified(spaced_home, guest.session)
    with read_only(spaced_home.store) as reader:
        assert [load(reader, one.session).opening.key_generation for one in (guest, later)] == [0, 1]


async def test_nobody_gets_in_with_keys_that_may_have_been_replaced(spaced_home):
    added = add(spaced_home)
    async with running(spaced_home) as machine:
        spaced_home.vault.write_bytes(seal_vault(open_vault(vault_bytes(spaced_home), None), b"a new passphrase"))
        with pytest.raises(CheckFailedError, match="passphrase has changed"):
            async with machine.connected(await machine.sign_in(added)):
                pass
    assert not spaced_home.journals.directories()


async def test_recording_ends_when_the_guest_declines_or_the_policys_time_is_over(spaced_home, monkeypatch):
    monkeypatch.setattr(visits, "ABSENCE_S", 10_000)
    added = add(spaced_home, policy=parse_policy(b'[visits]\nlongest = "3s"\n', "policy"))
    async with running(spaced_home) as machine:
        link = await machine.sign_in(added)
        browser = LinkConnector(link, GUEST, machine.dial)
        hello = browser._handshake.hello().replace(b'"node": true', b'"node": false')
        monkeypatch.setattr(browser._handshake, "hello", lambda: hello)
        async with browser.open() as (socket, _):
            await socket.send(Kind.HELLO, link.secret)
            await socket.expect(Kind.TERMS)
        await machine.sealed()
        link = await machine.sign_in(added)
        async with LinkConnector(link, GUEST, machine.dial).open() as (socket, desktop):
            await socket.send(Kind.HELLO, link.secret)
            assert b"ends after" in await Guest(socket, desktop.session, GUEST).until(Kind.NO)
        await machine.sealed()


async def test_visit_ends_without_a_connection(spaced_home, monkeypatch):
    added = add(spaced_home)
    async with running(spaced_home) as machine:
        link = await machine.sign_in(added)
        async with machine.connected(link):
            monkeypatch.setattr(visits, "ABSENCE_S", 0.1)
            async with machine.connected(link):  # a second connection replaces the first
                pass
            assert machine.listener.visits.running
        await machine.sealed()
        with pytest.raises(CheckFailedError, match="had no connection"):
            async with machine.connected(link):
                pass


async def test_logged_in_desktop_is_shared_and_the_virtual_one_stands_in(spaced_home, tmp_path, monkeypatch):
    monkeypatch.setattr(visits, "find_login", partial(find_login, processes=tmp_path / "proc"))
    strict = add(spaced_home, "strict", desktop=DeviceDesktop(DesktopChoice.LOGIN))
    either = add(spaced_home, "either", desktop=DeviceDesktop(DesktopChoice.EITHER))
    async with running(spaced_home) as machine:
        async with logged_in(tmp_path / "proc", monkeypatch):
            async with machine.connected(await machine.sign_in(strict)) as guest:
                monitors = guest.seen.get(Kind.MONITORS) or await guest.until(Kind.MONITORS)
                assert json.loads(monitors)[0]["width"] == 640
                assert not machine.listener.desktops.devices
                machine.listener.visits.running[0].end("done")
            await machine.sealed()
        assert "is recorded only during visits" not in await verified(spaced_home, guest.session)
        with pytest.raises(CheckFailedError, match=NOBODY_LOGGED_IN):
            async with machine.connected(await machine.sign_in(strict)):
                pass
        async with machine.connected(await machine.sign_in(either)) as guest:
            await guest.socket.send(Kind.OPTIONS, b'["chat"]')
            assert NOBODY_LOGGED_IN in json.loads(await guest.until(Kind.CHAT))["text"]
    assert "is recorded only during visits" in await verified(spaced_home, guest.session)

"""What a device's guest and the owner see of the sandbox's storage limit."""

import json
import random

import pytest
import trio

from node.access.desktops.sandbox import prepare_transfers
from node.access.devices import DeviceDesktop
from node.sharing.connections.guest_rights import Level
from node.sharing.guest.link_guest import LinkConnector
from node.sharing.protocol import SharingMessageKind as Kind
from node.virtual_desktops.sandbox import storage_limit as storage
from node.virtual_desktops.sandbox.storage_limit import GRACE_BYTES, SandboxStorage
from pipeline.child import child
from tests.browser import CHROMIUM_OFFLINE
from tests.node.access.application_guest import RESTART, ApplicationGuest, visiting
from tests.node.access.machine import GUEST, add, alerts, new_home, running
from tests.system.waiting import awaited

pytestmark = pytest.mark.component

MEGABYTE = random.Random(0).randbytes(10**6)


def test_default_limit_spares_a_large_home_from_before_it(tmp_path, monkeypatch):
    monkeypatch.setattr(storage, "DEFAULT_LIMIT_BYTES", 10**6)
    monkeypatch.setattr(storage, "SPARED_BYTES", 0)
    warnings = []
    (work := tmp_path / "work").write_bytes(2 * MEGABYTE)
    assert SandboxStorage(tmp_path, None).enforce(warnings.append) > 10**6
    assert SandboxStorage(tmp_path, 10**6).room() < 0 < SandboxStorage(tmp_path, None).room()
    work.unlink()
    assert 0 < SandboxStorage(tmp_path, None).enforce(warnings.append) <= 10**6
    assert not warnings
    work.write_bytes(2 * MEGABYTE)
    assert SandboxStorage(tmp_path, None).enforce(warnings.append) < 0


def full_device(tmp_path, **desktop):
    home = new_home(tmp_path / "home")
    added = add(home, rights=Level.FULL.rights, desktop=DeviceDesktop(storage_bytes=2 * 10**6, **desktop))
    files = prepare_transfers(home, added.device.id).with_name("home")
    (files / "large").write_bytes(3 * MEGABYTE)
    return home, added, files


async def alerted(home, name, words):
    await awaited(words, lambda: any(alert == name and words in says for alert, says in alerts(home)))


async def overfill(home, files):
    await alerted(home, "SandboxFull", "“laptop”: the sandbox can save no large files")
    (files / "larger").write_bytes((GRACE_BYTES // 10**6 + 1) * MEGABYTE)
    await alerted(home, "SandboxFull", "its programs were ended")


async def test_guest_of_a_full_sandbox_is_told_and_can_delete_files(tmp_path, walls):
    home, added, files = full_device(tmp_path)

    async def offer_upload():
        async with LinkConnector(link, GUEST, machine.dial).open() as (socket, _):
            name = str(trio.current_time())
            await socket.send(Kind.OFFER, json.dumps({"id": name, "name": name, "size": 10}).encode())
            return await socket.receive()

    async def accepts_uploads():
        kind, _ = await offer_upload()
        return kind == Kind.GO

    async with running(home) as machine, machine.connected(link := await machine.sign_in(added)) as guest:
        kind, why = await offer_upload()
        assert (kind, b"storage limit" in why) == (Kind.NO, True)
        await overfill(home, files)
        screen = ApplicationGuest(guest, (await machine.listener.desktops.open(added.device)).variables)
        await screen.sees(RESTART)
        await guest.socket.send(Kind.SHOWN, bytes(4))
        await screen.act(["k", "Return", "c"])
        assert await guest.runs("rm -f large*; echo large* >left", files / "left") == "large*\n"
        await awaited("accepted upload", accepts_uploads)


@pytest.mark.long
async def test_application_is_stopped_with_the_reason(tmp_path, walls):
    home, added, files = full_device(tmp_path, application="xterm")
    async with visiting(home, added) as screen:
        await overfill(home, files)
        await screen.sees(RESTART)
        await alerted(home, "ApplicationFailed", "exceeded the storage limit")


PAINTING = """<canvas id=c width=2560 height=1440></canvas><script>
let frames = 0;
(function paint() {
    c.width += 1;  // each size needs new shared memory
    c.getContext("2d").fillRect(0, 0, 2000, 1000);
    if (++frames < 10) requestAnimationFrame(paint); else console.log("still painting");
})();
</script>"""


async def test_chromium_keeps_painting_in_a_full_sandbox(tmp_path):
    (page := tmp_path / "page.html").write_text(PAINTING)
    options = "--headless", "--no-sandbox", "--disable-gpu", "--enable-logging=stderr", "--window-size=1920,1080"
    offline = *CHROMIUM_OFFLINE, f"--user-data-dir={tmp_path}/profile"
    command = [*SandboxStorage(tmp_path, 0).command(), "chromium", *options, *offline, page.as_uri()]
    with (log := tmp_path / "log").open("wb") as output:
        async with child([*command, "--remote-debugging-port=0"], stderr=output.fileno()):
            await awaited("tenth frame", lambda: b"still painting" in log.read_bytes())

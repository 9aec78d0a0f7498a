"""Unattended access as its users meet it: the commands over a private Tor network, and the viewer in Firefox."""

import json
import signal
import subprocess
import sys
from functools import partial

import pytest
import trio

from node.access.desktops.sandbox import desktop_files
from node.access.devices import load_record
from node.access.managing.actions import revoke_device
from node.home.data_directory import Home
from node.sharing.connections.guest_rights import Level
from node.sharing.links.link import read_link
from node.testbed.cli_runner import command
from node.tor.socks import DialFailedError, dial_onion
from node.virtual_desktops.x_server import virtual_display
from node.wallet.sign_in_factors import code_at
from pipeline.child import child
from pipeline.clock import wall_ms
from tests.node.access.machine import add, alerts, new_home, running
from tests.system.homes import typed
from tests.system.link_guest import ASKING, LIVE, TorWindow
from tests.system.links import unused_home, watch
from tests.system.programs import Program, program
from tests.system.publication import published
from tests.system.waiting import awaited
from tests.websocket_client import websocket
from tests.windowed import windowed

pytestmark = pytest.mark.system


async def two_homes(folder, private_tor):
    """Return a machine's and a device's data directory, and the device's node ID."""
    owner, guest = (unused_home(folder / name, private_tor) for name in ("owner", "guest"))
    await typed(owner, "init", "--insecure-plaintext-keys")
    await typed(guest, "init", "--insecure-plaintext-keys")
    return owner, guest, Home(guest).node_id.read_text().strip()


async def test_saved_machine_is_reached_with_a_node_key_and_a_client_key(folder, private_tor):
    owner, guest, node = await two_homes(folder, private_tor)
    sent = folder / "alerts"
    (owner / "config.toml").write_text(f'[alerts]\nfile = "{sent}"\n')
    await typed(owner, "access", "on", "--no-service")
    await typed(owner, "access", "address", "--client-auth", "on")
    added = await typed(owner, "access", "add", "laptop", "--node", node, "--no-sandbox")
    await typed(guest, "machines", "add", "home-server", added["link"], "--client-key", added["client_key"])
    async with program(owner, "access", "serve") as listener:
        await published(owner)
        with pytest.raises(DialFailedError):
            await dial_onion(private_tor.socks[0], read_link(added["link"]).onion, 80, "stranger")
        findings = (await typed(owner, "doctor"))["findings"]
        assert [one["code"] for one in findings if one["check"] == "unattended access"] == ["access.not_at_boot"]
        async with program(guest, "connect", "home-server", "--no-browser") as connect:
            url = (await connect.until("The desktop is at ")).split()[-1]
            async with websocket(f"{url.replace('http', 'ws', 1)}desk") as page:
                await watch(page, b"F")
                (row,) = (await typed(owner, "access"))["devices"]
                assert "cut off" in (await typed(owner, "access", "address", "--new", "--yes", expected=1))["error"]
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(typed, owner, "access", "revoke", "laptop")
                    assert b"has revoked this device" in await watch(page, b"N")
            assert await connect.wait() == 1
        await awaited("alert without a daemon", lambda: sent.exists() and "DeviceVisit" in sent.read_text())
        assert await listener.interrupt() == 0
    recording = await typed(owner, "verify", row["session"])
    assert (recording["guests"], recording["link_guests"]) == ([node], [])


@pytest.mark.usefixtures("walls")
async def test_demonstration_ends_with_two_verified_visits_and_their_alerts():
    words = [sys.executable, "-P", "-m", "node.testbed.sharing_demo", "--unattended", "--no-browser"]
    async with trio.open_nursery() as nursery:
        process = await nursery.start(partial(trio.run_process, words, stdout=subprocess.PIPE))
        demo = Program(process)
        await demo.until("stands in for the reboot")
        for _ in range(2):
            url = (await demo.until("The desktop is at ")).split()[-1]
            async with websocket(f"{url.replace('http', 'ws', 1)}desk") as page:
                await watch(page, b"F")
            process.send_signal(signal.SIGINT)
        output = demo.output + b"".join([part async for part in process.stdout]).decode()
    assert output.count("The owner was alerted: “laptop” has signed in") == 2
    assert output.count("is recorded only during visits") == 2


async def test_promoted_guest_returns_to_the_logged_in_desktop(folder, private_tor):
    owner, guest, node = await two_homes(folder, private_tor)
    await typed(owner, "access", "on", "--no-service")
    async with virtual_display(320, 240) as display:
        session = {"DISPLAY": display, "XDG_SESSION_TYPE": "x11"}
        # Other tests have desktops too, so these commands get a list of processes that shows only this one.
        script = 'sleep 600 & exec env -u DISPLAY -u XDG_SESSION_TYPE -u XAUTHORITY "$@"'
        alone = [
            "unshare",
            "--map-current-user",
            "--pid",
            "--fork",
            "--mount-proc",
            "--kill-child",
            "sh",
            "-c",
            script,
            "sh",
        ]
        isolated = ["env", *map("=".join, session.items()), *alone]
        async with (
            child([*isolated, *command(owner, ["access", "serve"])]),
            program(owner, "share", "--allow", "mouse", DISPLAY=display) as share,
        ):
            link = await share.until("http://")
            await share.until("The link is reachable now")
            await published(owner)

            async def promote(*words):
                done = await trio.run_process(
                    [*isolated, *command(owner, ["access", "promote", *words])], capture_stdout=True, check=False
                )
                return json.loads(done.stdout)

            assert "there is none now" in (await promote())["error"]
            async with program(guest, "connect", link, "--no-browser", "--name", "Bob") as connect:
                url = (await connect.until("The desktop is at ")).split()[-1]
                async with websocket(f"{url.replace('http', 'ws', 1)}desk") as page:
                    await watch(page, b"F")
                    assert "at most a day" in (await promote("--lasts", "25h"))["error"]
                    assert "too old" in (await promote())["error"]
                    assert not load_record(Home(owner)).devices
                    await page.send_message(b'O["device"]')
                    promoted = await promote("bob")
                    offer = json.loads(await watch(page, b"D"))
            assert await share.interrupt() == 0
            (device,) = load_record(Home(owner)).devices
            assert (device.name, device.rights) == (f"Bob {node[:6]}", ("mouse",))
            assert offer["until"] == promoted["expires"] == device.added + 3_600_000
            async with program(guest, "connect", offer["link"], "--no-browser") as connect:
                url = (await connect.until("The desktop is at ")).split()[-1]
                async with websocket(f"{url.replace('http', 'ws', 1)}desk") as page:
                    assert json.loads(await watch(page, b"M"))[0]["width"] == 320
            await typed(owner, "access", "off")
            await awaited("sealed visit", lambda: not Home(owner).journals.directories())


@pytest.mark.usefixtures("walls")
async def test_browser_signs_in_and_finds_its_windows_again(folder):
    home = new_home(folder / "home")
    added = add(home, "phone", totp=True, rights=Level.FULL.rights)
    files = desktop_files(home, added.device.id)
    async with running(home) as machine, windowed("firefox", ASKING) as plain:
        window = TorWindow(plain.page, plain.display)

        async def enter(text):
            await window.xdotool("type", text)
            await window.xdotool("key", "Return")

        async def leave_silently():
            await window.page.run("addEventListener('beforeunload', event => event.stopImmediatePropagation(), true)")

        async def sign_in(code):
            await window.until("$('sign-in')?.hidden === false && !$('sign-in-submit').disabled")
            await window.click("#factor")
            await window.xdotool("key", "ctrl+a")
            await enter(code)

        async def types(line, output):
            await window.until(LIVE)

            async def has_run():
                await window.click("canvas")
                await enter(line)
                await trio.sleep(1)
                return output.exists() and output.read_text()

            return await awaited(f"output of {line}", has_run)

        await window.page.show(machine.url(added))
        await sign_in("12345")
        await window.until("$('sign-in-problem').textContent.startsWith('The link, the password or the code is wrong')")
        assert "phone" not in await window.page.run("return document.body.innerText")
        step = wall_ms() // 30_000
        await sign_in(code_at(added.totp_secret, step))
        await types("kept=yes; echo notes >Transfers/notes.txt", files / "transfers" / "notes.txt")
        await leave_silently()
        await window.page.reload()  # the code is used up, so only the same visit can continue
        await window.until(LIVE)
        (upload := folder / "upload.bin").write_bytes(bytes(range(256)) * 1000)
        await window.page.choose("#choose", upload)
        await window.until("$('sent').textContent.includes('uploaded as upload.bin')")
        assert (files / "transfers" / upload.name).read_bytes() == upload.read_bytes()
        await window.until("!$('save').disabled")  # closing the tab would now lose a video
        await window.click("#disconnect")
        await machine.sealed()
        await window.until("$('here').textContent === 'Sign in again'")
        await window.until("$('card-evidence').innerText.includes('lost when you close this tab or sign in again')")
        assert not await window.page.asks_before_leaving(partial(window.click, "#here"))
        await sign_in(code_at(added.totp_secret, max(step + 1, wall_ms() // 30_000)))
        assert await types("echo $kept >second", files / "home" / "second") == "yes\n"
        await leave_silently()
        await window.page.show("about:blank")
        revoke_device(home, "phone")
        machine.listener.apply()
        await window.page.show(machine.url(added))
        await window.page.says("has revoked this device")
        await window.until("$('here').hidden")
    assert [name for name, _ in alerts(home)] == ["DeviceVisit"] * 2
    assert [row["complete"] for row in (await typed(home.path, "sessions"))["sessions"]] == [True, True]

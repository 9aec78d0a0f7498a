"""The recipes of docs/guide/06-unattended-access.md under systemd, visited by Firefox over a private Tor network."""

import sys
from functools import partial

import pytest

from node.appliance.access_units import ACCESS
from node.testbed.drill import _Alerts, _onions
from node.tor.control import open_control
from node.wallet.sign_in_factors import code_at
from pipeline.clock import wall_ms
from tests.reservations import free_display
from tests.system.booted import USER
from tests.system.link_guest import LIVE
from tests.system.manual import recipe
from tests.system.servers import AS_OWNER, GUIDE, HOME, OWN_MACHINE, PHRASE, tor_browser
from tests.system.waiting import awaited

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.timeout(900)]

CONTRACTOR = recipe(GUIDE, "A contractor on a server", __file__)
RELATIVE = recipe(GUIDE, "A relative whom you help often", __file__)


async def test_own_machine_is_reached_after_a_reboot_and_keeps_its_windows(server, private_tor):
    link, password = await server.follow_recipe(OWN_MACHINE)
    alerts = []
    async with (
        open_control(private_tor.controls[1]) as control,
        _onions(control, partial(_Alerts, alerts)) as (receiver,),
        tor_browser(private_tor) as guest,
    ):
        server.path(f"{HOME}/config.toml").write_text(f'[alerts]\nwebhook = "{receiver}"\n')
        await server.published()
        server.reboot()
        await server.published()
        assert await server.findings() == set()

        await guest.sign_in(link, password)
        await guest.until(LIVE)
        (files,) = server.path(f"{HOME}/access.local/desktops").iterdir()
        shell = partial(guest.shell, output=files / "home/out")
        secrets = f"/run/credentials/{ACCESS}/passphrase {HOME}/vault {PHRASE}"
        listener = server.container.show(ACCESS)["MainPID"]
        await server.run("nsenter", f"--target={listener}", "--mount", *AS_OWNER, "wc", "-c", *secrets.split())
        assert (await shell(f"kept=yes; cat {secrets}")).count("No such file") == 3
        assert await shell("id -un; env | grep -ci credential; pgrep -c tor") == "nobody\n0\n0\n"
        await guest.click("#disconnect")
        await server.sealed(1)

        tor = await server.run("pgrep", "-x", "tor")
        await server.run("kill", "-KILL", tor.strip())
        await server.published()
        await guest.sign_in(link, password)
        assert await shell("echo $kept") == "yes\n"

        def visits():
            return {one["annotations"]["summary"] for one in alerts if one["labels"]["alertname"] == "DeviceVisit"}

        await awaited("two alerts", lambda: len(visits()) == 2)
        await server.run("systemctl", "stop", ACCESS)
        await guest.is_told("shutting down or restarting")
    assert server.container.show(ACCESS)["Result"] == "success"
    await server.sealed(2)
    assert await server.findings() == {"access.stopped"}


async def test_contractor_works_under_another_account_until_revoked(server, private_tor):
    link, secret = await server.follow_recipe(CONTRACTOR)
    server.reboot()
    steps = [0]

    def next_code():
        steps.append(max(steps[-1] + 1, wall_ms() // 30_000))
        return code_at(secret, steps[-1])

    async def set_clock_back(milliseconds):
        """A container has the host's clock, so the time at which the device was added moves forward instead."""
        script = (
            "import dataclasses, pathlib; from node.access.devices import Home, editing\n"
            f"with editing(Home(pathlib.Path({HOME!r}))) as editor:\n"
            "    (device,) = editor.record.devices\n"
            f"    editor.put(dataclasses.replace(device, added=device.added + {milliseconds}))"
        )
        await server.run(*AS_OWNER, sys.executable, "-P", "-c", script)

    async def has_programs():
        return await server.run("pgrep", "-u", "bob", check=False)

    async with tor_browser(private_tor) as guest:
        await server.published()
        await guest.sign_in(link, code_at(secret, wall_ms() // 30_000 + 120))
        await guest.is_told("the code is wrong")
        await set_clock_back(86_400_000)
        await guest.sign_in(link, lambda: code_at(secret, wall_ms() // 30_000))
        await guest.is_told("clock is behind")
        assert await server.findings() == {"access.clock"}
        await set_clock_back(-86_400_000)

        await guest.sign_in(link, next_code)
        shell = partial(guest.shell, output=server.path("/home") / "bob/out")
        assert await shell("id -un; pwd; ps -o user:20= -C tor") == f"bob\n/home/bob\n{USER}\n"
        secrets = f"{HOME}/vault {HOME}/access /etc/credstore.encrypted/lucid-access.passphrase"
        assert (await shell(f"cat {secrets}")).count("Permission denied") == 3
        assert "correct horse" not in await shell(f"cat /run/credentials/{ACCESS}/passphrase")
        await shell("setsid -f nohup sleep 900")
        assert await server.run("pgrep", "-u", "bob", "-f", "sleep 900")

        await server.lucid("access", "revoke", "contractor")
        await guest.is_told("has revoked this device")

        async def has_none():
            return not await has_programs()

        await awaited("end of the contractor's programs", has_none)
        await guest.sign_in(link, next_code)
        await guest.is_told("the code is wrong")
    await server.sealed(1)


async def test_relative_is_helped_only_while_logged_in(server, private_tor):
    link, password = await server.follow_recipe(RELATIVE)
    either = await server.lucid("access", "add", "either", "--desktop", "either")
    display = f":{free_display()}"
    session = f"Xvfb {display} -nolisten tcp & until xdpyinfo; do sleep 0.2; done; openbox --startup 'xterm -maximized'"
    variables = [f"--setenv={one}" for one in (f"DISPLAY={display}", "XDG_SESSION_TYPE=x11", "seat=login")]
    await server.run("systemd-run", "--unit=login", f"--uid={USER}", *variables, "sh", "-c", session)
    async with tor_browser(private_tor) as guest:
        await server.published()
        for device in ((either["link"], either["password"]), (link, password)):
            await guest.sign_in(*device)
            assert await guest.shell("echo $seat", server.path(f"/home/{USER}/out")) == "login\n"

        await server.run("systemctl", "stop", "login")
        await guest.until("$('here').textContent === 'Sign in again'")
        await guest.sign_in(link, password)
        await guest.is_told("nobody is logged in")
        assert await server.findings() == {"access.no_login"}

        await guest.sign_in(either["link"], either["password"])
        await guest.until("$('chat-log').textContent.includes('This is your virtual desktop')")
        (files,) = server.path(f"{HOME}/access.local/desktops").iterdir()
        assert await guest.shell("echo $HOME$seat", files / "home/out") == "/home/guest\n"
    await server.run("systemctl", "stop", ACCESS)
    sessions = (await server.lucid("sessions"))["sessions"]
    assert len(sessions) == 3
    for row in sessions:
        await server.lucid("verify", row["session"])


async def test_nobody_gets_in_while_the_disk_is_full(server, private_tor):
    # The file system takes memory only for what is written, so it can have the size that a recording asks for.
    disk = f'mount -t tmpfs -o size=4g,mode=700,uid={USER},gid={USER} disk {HOME}; printf %s "$1" >{HOME}/torrc'
    await server.run("sh", "-euc", f"{disk}; chown {USER}: {HOME}/torrc", "sh", private_tor.torrc)
    link, password = await server.follow_recipe(OWN_MACHINE)
    async with tor_browser(private_tor) as guest:
        await server.published()
        await server.run("mount", "-o", "remount,size=32m", HOME)
        for is_completely_full in (False, True):
            if is_completely_full:
                assert "No space left" in await server.run(*AS_OWNER, "cp", "/dev/zero", f"{HOME}/filler", check=False)
            await guest.sign_in(link, password)
            await guest.is_told("the visit cannot be recorded, so nobody may come in")
        assert await server.findings() == {"access.unavailable"}
        await server.run("mount", "-o", "remount,size=4g", HOME)
        await guest.sign_in(link, password)
        await guest.until(LIVE)
        await guest.click("#disconnect")
        await server.sealed(1)
    assert server.container.show(ACCESS)["NRestarts"] == "0"

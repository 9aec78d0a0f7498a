"""The trial desktop, the check for automatic suspend and the inhibitor under real systemd and logind."""

import json
import re
import sys

import pytest

from tests.system.booted import USER
from tests.system.servers import HOME, OWN_MACHINE, PHRASE
from tests.system.waiting import awaited

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.timeout(600)]

INHIBIT = "import sys, trio; from node.access.machine.sleep import inhibit_sleep; trio.run(inhibit_sleep, sys.exit)"
OBSTACLES = r"""
mkdir -p /etc/systemd/system/lucid-display@.service.d /etc/systemd/logind.conf.d
printf '[Service]\nRestrictNamespaces=yes\n' >/etc/systemd/system/lucid-display@.service.d/forbid.conf
printf '[Login]\nIdleAction=suspend\n' >/etc/systemd/logind.conf.d/idle.conf
"""
REMEDIES = "rm -r /etc/systemd/system/lucid-display@.service.d; systemctl mask sleep.target suspend.target"


async def test_obstacles_of_the_service_are_noticed_and_sleep_is_inhibited(offline_server):
    server = offline_server
    await server.follow_recipe(OWN_MACHINE)

    await server.run("systemd-run", "--unit=visit", f"--uid={USER}", sys.executable, "-P", "-c", INHIBIT)

    async def is_inhibited():
        return "A device is visiting" in await server.run("systemd-inhibit", "--list")

    async def is_released():
        return not await is_inhibited()

    await awaited("inhibitor", is_inhibited)
    # logind before 257 would ignore the owner's own lock when the owner's desktop asks to suspend.
    assert re.search(r"(?m)^Lucid +0 +root .* sleep .* block", await server.run("systemd-inhibit", "--list"))
    await server.run("systemctl", "kill", "--signal=KILL", "visit")
    await awaited("released inhibitor", is_released)

    await server.run("sh", "-euc", OBSTACLES)
    words = "access", "on", "contractor", "--account", "bob", "--home", HOME, "--passphrase-file", PHRASE, "--json"
    output = await server.run(sys.executable, "-P", "-m", "node", *words)
    sandbox, suspend, *_ = json.loads(output.splitlines()[-1])["machine_problems"]
    assert "“laptop” cannot get its desktop: the sandbox does not start" in sandbox
    assert "systemd-logind suspends" in suspend

    await server.run("sh", "-euc", REMEDIES)
    assert not await server.findings() & {"access.desktop", "access.suspends", "access.unavailable"}

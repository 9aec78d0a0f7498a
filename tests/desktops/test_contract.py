"""The fake desktop behaves as real GNOME does. Neither test uses Lucid's client."""

import pytest

from tests.desktops.bus import open_bus
from tests.desktops.contract import CHECKS, MONITORS, Check
from tests.desktops.desktop import Desktop
from tests.desktops.fake import fake_gnome
from tests.desktops.real.gnome import real_gnome

pytestmark = pytest.mark.system


async def run(check: Check, desktop: Desktop) -> None:
    async with open_bus(desktop.env["DBUS_SESSION_BUS_ADDRESS"]) as bus:  # its sessions end with it
        await check(desktop, bus)


@pytest.mark.parametrize("start", [fake_gnome, pytest.param(real_gnome, marks=pytest.mark.long)])
async def test_desktop_keeps_the_contract(start) -> None:
    """One desktop serves all checks, because a real one takes ten seconds to start."""
    async with start(MONITORS) as desktop:
        for check in CHECKS:
            await run(check, desktop)

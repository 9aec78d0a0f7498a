"""The fake desktop behaves as real GNOME does. These tests do not use Lucid's client."""

from collections.abc import Sequence

import pytest

from tests.desktops.bus import open_bus
from tests.desktops.contract import CHECKS, CRASHES, MONITORS, Check
from tests.desktops.fake import fake_gnome
from tests.desktops.real.gnome import real_gnome

pytestmark = pytest.mark.system


@pytest.mark.parametrize("start", [fake_gnome, pytest.param(real_gnome, marks=pytest.mark.long)])
@pytest.mark.parametrize("checks", [[*CHECKS, CRASHES[0]], CRASHES[1:]], ids=["all", "empty clipboard"])
async def test_desktop_keeps_the_contract(start, checks: Sequence[Check]) -> None:
    """The checks share a desktop as far as they can, because a real one takes ten seconds to start."""
    async with start(MONITORS) as desktop:
        for check in checks:
            async with open_bus(desktop.env["DBUS_SESSION_BUS_ADDRESS"]) as bus:  # its sessions end with it
                await check(desktop, bus)

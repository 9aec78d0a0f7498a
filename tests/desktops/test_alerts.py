"""Alerts on GNOME, which lets only a notification's own connection close it."""

import pytest

from tests.desktops.alert_checks import check_worst_alert_stays_until_solved
from tests.desktops.matrix import on_desktops


@on_desktops(pytest.mark.long, lambda _version: False)
async def test_worst_alert_stays_until_solved(start, tmp_path, monkeypatch):
    async def open_texts():
        return [each.body for each in await desktop.owner.notifications()]

    async with start() as desktop:
        monkeypatch.setenv("DBUS_SESSION_BUS_ADDRESS", desktop.env["DBUS_SESSION_BUS_ADDRESS"])
        await check_worst_alert_stays_until_solved(tmp_path, open_texts)

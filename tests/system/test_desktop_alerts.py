"""Alerts and the start at login, with dunst on a private bus."""

import os
import re
import urllib.request
from argparse import Namespace
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import pytest
import trio

from node.alerts import Alert, AlertCause, desktop, queue_alert
from node.alerts.advice import advice_for
from node.commands.getting_started.open_at_login import run_at_login
from node.commands.operation import alerts
from node.control.client import answers, stop_daemon
from node.health.status import failed_work
from node.home.data_directory import Home, launcher_page
from node.sharing.indicator.view import ARMING_S
from node.text.console import Console
from node.virtual_desktops.x_server import virtual_display
from node.wallet.new_home import create_home
from tests.reservations import free_port
from tests.system import notifications
from tests.system.autostart import autostart, exit_code
from tests.system.homes import typed_here
from tests.system.notifications import click_notification, dunst, private_bus, until_displayed
from tests.system.waiting import awaited

pytestmark = pytest.mark.system


@asynccontextmanager
async def login(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[tuple[str, Path]]:
    """Yield a display, and the file that lists its notifications."""
    runtime = Path(os.environ["XDG_RUNTIME_DIR"])
    async with (
        virtual_display(800, 600) as display,
        private_bus(runtime, monkeypatch),
        dunst(display, runtime) as shown,
    ):
        monkeypatch.setenv("DISPLAY", display)
        yield display, shown


async def test_alerts_of_a_service_are_shown_as_text_until_the_logout(
    autostart_home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    create_home(autostart_home, None)
    monkeypatch.setattr("node.jobs.start_at_login.served_home", autostart_home.path.resolve)
    queue_alert(autostart_home, Alert("BackupLate", "<b>Zoë</b>\0 is away"))
    start = partial(run_at_login, "start", None, autostart_home, Console(), pytest.fail)
    async with trio.open_nursery() as nursery, login(monkeypatch) as (_, shown):
        nursery.start_soon(trio.to_thread.run_sync, start)
        await until_displayed(1)
        assert await trio.to_thread.run_sync(alerts.test, Namespace(), autostart_home, Console()) == 0
        await until_displayed(2)
    assert "&lt;b&gt;Zoë&lt;/b&gt; is away" in shown.read_text()


@pytest.mark.long
async def test_click_signs_in_to_the_page_with_the_remedy(
    autostart_home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    create_home(autostart_home, None)
    autostart_home.write_settings({"web_listen": f"127.0.0.1:{free_port()}"})
    monkeypatch.setenv("BROWSER", "true")
    queue_alert(autostart_home, Alert("BackupLate", "run `lucid-node backup`", causes=(AlertCause("backup.late"),)))
    async with login(monkeypatch) as (display, shown):
        await trio.to_thread.run_sync(desktop.DesktopAlerts(autostart_home).show_new)
        try:
            await click_notification(display)
            await awaited("the launcher's page", launcher_page().exists)
            assert await trio.to_thread.run_sync(follow_launcher_page) == "/backups"
        finally:
            stop_daemon(autostart_home.path, 60)
    assert advice_for("backup.late").sentence in shown.read_text()
    assert not re.search("lucid-node|link/", shown.read_text())


def follow_launcher_page() -> str:
    """Do what the browser does with the launcher's page, and return the path at which it ends up."""
    browser = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor())

    def sign_in(link: str):
        origin = {"origin": link.partition("/link/")[0]}
        return browser.open(urllib.request.Request(link, b"", origin), timeout=60)

    answer = sign_in(re.search(r'href="(.*?)"', launcher_page().read_text())[1])
    while refresh := answer.headers["refresh"]:
        link = refresh.partition("url=")[2]
        answer = sign_in(link) if link else browser.open(answer.url, timeout=60)
    return urlsplit(answer.url).path


@pytest.mark.long
async def test_login_asks_for_the_keys_or_starts_the_node(
    autostart_home: Home, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    create_home(autostart_home, b"a horse in the rain")
    (tmp_path / "phrase").write_text("a horse in the rain")
    autostart_home.write_settings({"web_listen": ""})
    monkeypatch.setenv("BROWSER", "true")
    monkeypatch.setattr(notifications, "DUNST", notifications.DUNST.replace("click: allow", "Press Unlock"))
    typed_here(autostart_home.path, "open", "--at-login")
    async with login(monkeypatch) as (display, shown):
        async with autostart(display):
            await until_displayed(1)
            assert "locked-keys" in failed_work(autostart_home)
            await trio.sleep(4 * ARMING_S)
            await click_notification(display)
            await awaited("the unlock page", launcher_page().exists)
        typed_here(autostart_home.path, "open", "--at-login", "--passphrase-file", str(tmp_path / "phrase"))
        try:
            async with autostart(display) as starter:
                assert await exit_code(starter) == 0
            assert (answers(autostart_home.path), "locked-keys" in failed_work(autostart_home)) == (True, False)
            queue_alert(autostart_home, Alert("BackupLate", "the disk is away"))
            await awaited("the notification", lambda: "the disk is away" in shown.read_text())
        finally:
            stop_daemon(autostart_home.path, 60)

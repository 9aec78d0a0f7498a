"""From the application menu to the overview: first-run set-up, quitting and unlocking, in a real browser."""

import os
import stat
import sys
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from urllib.parse import urlsplit

import pytest
import trio

from node.control.client import answers, stop_daemon
from node.home.data_directory import Home
from node.web.accounts import STEP_S, code_at
from pipeline.child import child
from tests.browser import Browser, browser, downloaded
from tests.reservations import free_port
from tests.system.homes import typed
from tests.system.test_pages import check_page
from tests.system.waiting import PATIENCE_S, awaited

pytestmark = pytest.mark.system

PHRASE = "a long passphrase"
TAB = "\ue004"
ENTER = "\ue007"


@asynccontextmanager
async def launched(home: Home, tab: Browser, folder: Path) -> AsyncIterator[None]:
    """Run the launcher without a terminal, and show in the tab what it passes to the user's browser."""
    handed = folder / "handed"
    handed.unlink(missing_ok=True)
    program = folder / "browser"
    program.write_text(f'#!/bin/sh\nprintf %s "$*" > {handed}.new && mv {handed}.new {handed}\n')
    program.chmod(0o755)
    desktop = ["-u", "LUCID_PASSPHRASE_FILE", f"BROWSER={program}", "DISPLAY=:4321", f"XDG_RUNTIME_DIR={folder}"]
    command = ["env", *desktop, sys.executable, "-m", "node", "--home", str(home.path), "open"]
    async with child(command, stderr=2) as launcher:
        await awaited("browser", handed.exists)
        page = Path(urlsplit(handed.read_text()).path)
        assert handed.read_text() == (folder / "lucid" / "open.html").as_uri(), "the command line has no secret"
        assert stat.S_IMODE(os.stat(page).st_mode) == 0o600
        await tab.show(page)
        yield
        with trio.fail_after(PATIENCE_S):
            assert await launcher.wait() == 0


@pytest.mark.parametrize("kind", ["chromium", pytest.param("firefox", marks=pytest.mark.long)])
async def test_launcher_sets_up_signs_in_quits_and_unlocks(kind: str, tmp_path: Path) -> None:
    home = Home(tmp_path / "home")
    home.path.mkdir(mode=0o700)
    home.settings.write_text(f'[web]\nlisten = "127.0.0.1:{free_port()}"\n')
    try:
        async with browser(kind, tmp_path / "saved") as tab:
            async with launched(home, tab, tmp_path):
                await set_up(tab, tmp_path / "saved")
            await tab.show(await tab.run("return location.origin + '/keys'"))
            await tab.says("Export the keys")  # only an account may, so the launcher signed in with it

            await tab.press("a[href='/quit']")
            await check_page(tab, "Quitting stops")
            await tab.press("main button")
            await tab.says("Lucid has quit")
            await awaited("stop", lambda: not answers(home.path))

            async with launched(home, tab, tmp_path):
                await check_page(tab, "Unlock Lucid")
                await tab.press("[name=passphrase]")
                await tab.type(f"{PHRASE}{ENTER}")
                await tab.says("Recent sessions")
            await tab.press("form[action='/logout'] button")
            await tab.says("TOTP code")
            async with launched(home, tab, tmp_path):
                await tab.says("Recent sessions")
        assert (await typed(home.path, "quit"))["was_running"]
        assert not (await typed(home.path, "quit"))["was_running"]
        assert PHRASE not in home.log.read_text()
    finally:
        stop_daemon(home.path, PATIENCE_S)


async def set_up(tab: Browser, saved: Path) -> None:
    await check_page(tab, "Welcome to Lucid")
    await tab.press("[name=passphrase]")
    await tab.type(f"{PHRASE}{TAB}{PHRASE}{ENTER}")

    await check_page(tab, "Back up your keys")
    await tab.press("form[action='/setup/export'] button")
    backup = await downloaded(saved, "*.backup")
    await tab.choose("[name=export]", backup)
    await tab.press("[name=passphrase]")
    await tab.type(f"{PHRASE}{ENTER}")

    await check_page(tab, "Create your account")
    secret = await tab.run("return document.getElementById('totp').textContent")
    await tab.press("[name=name]")
    await tab.type(f"ann{TAB}{PHRASE}{TAB}{PHRASE}")
    await tab.press("[name=code]")
    await tab.type(f"{code_at(secret, int(time.time()) // STEP_S + 1)}{ENTER}")

    await check_page(tab, "Save your recovery codes")
    await tab.press("main button")
    await tab.says("Recent sessions")

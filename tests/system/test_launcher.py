"""The application menu: first-run set-up, quitting and unlocking in a real browser, and sharing."""

import sys
import time
from pathlib import Path

import pytest
import trio

from node.control.client import answers, ask, stop_daemon
from node.home.data_directory import Home
from node.jobs.directory import current_jobs, stored_jobs
from node.virtual_desktops.x_server import virtual_display
from node.wallet.sign_in_factors import STEP_S, code_at
from pipeline.child import child
from tests.browser import Browser, browser, downloaded
from tests.reservations import free_port
from tests.system.accessibility import check_page
from tests.system.first_run import ENTER, PHRASE, TAB, launched
from tests.system.homes import typed
from tests.system.indicator import click_button
from tests.system.waiting import PATIENCE_S, awaited

pytestmark = pytest.mark.system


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
            await tab.says("Code from your authenticator app")  # so the launcher signed in with the account

            await tab.press("a[href='/quit']")
            await check_page(tab, "Quitting stops")
            await tab.press("main button")
            await tab.says("Lucid has quit")
            await awaited("stop", lambda: not answers(home.path))

            async with launched(home, tab, tmp_path):
                await check_page(tab, "Unlock Lucid")
                await tab.press("[name=passphrase]")
                await tab.type(f"{PHRASE}{ENTER}")
                await tab.says("Newest sessions")
            await tab.press("form[action='/logout'] button")
            await tab.says("Code from your authenticator app")
            async with launched(home, tab, tmp_path):
                await tab.says("Newest sessions")
        assert (await typed(home.path, "quit"))["was_running"]
        assert not (await typed(home.path, "quit"))["was_running"]
        assert PHRASE not in home.log.read_text()
    finally:
        stop_daemon(home.path, PATIENCE_S)


async def test_share_entry_copies_a_link_on_first_use_without_any_question(node_folder: Path, no_network: str) -> None:
    home = Home(node_folder / "home")
    home.path.mkdir(mode=0o700)
    home.settings.write_text(f'[web]\nlisten = "127.0.0.1:{free_port()}"\n')
    home.torrc.write_text(no_network)
    async with virtual_display(800, 600) as display:
        desktop = [
            "-u",
            "LUCID_PASSPHRASE_FILE",
            "BROWSER=false",
            f"DISPLAY={display}",
            f"XDG_RUNTIME_DIR={node_folder}",
        ]
        command = ["env", *desktop, sys.executable, "-m", "node", "--home", str(home.path), "open", "--share"]

        async def pasted() -> str:
            paste = ["xclip", "-display", display, "-selection", "clipboard", "-o"]
            done = await trio.run_process(paste, capture_stdout=True, capture_stderr=True, check=False)
            return done.stdout.decode()

        try:
            async with child(command, stderr=2) as launcher:
                link = await awaited("link", pasted)
                assert [job.invitation for job in current_jobs(home.jobs)] == [link]
                (desk,) = (await trio.to_thread.run_sync(ask, home.path, "desks"))["desks"]
                assert (desk["admit"], desk["allowed"]) == ("ask", [])
                await click_button(display, "stop")
                await awaited("end", lambda: stored_jobs(home.jobs)[0].has_ended)
                assert await launcher.wait() == 0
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

    await check_page(tab, "Before your first recording")
    await tab.press(label="Create an account (optional)")
    secret = await tab.run("return document.getElementById('totp').textContent")
    await tab.press("[name=name]")
    await tab.type(f"ann{TAB}{PHRASE}{TAB}{PHRASE}")
    await tab.press("[name=code]")
    await tab.type(f"{code_at(secret, int(time.time()) // STEP_S + 1)}{ENTER}")

    await check_page(tab, "Save your recovery codes")
    await tab.press("main button")
    await tab.says("Newest sessions")

"""An owner who lets the keyring remember the passphrase, in a real browser and with a real GNOME Keyring."""

import shlex
from pathlib import Path

import pytest
import trio

from node.control.client import answers, stop_daemon
from node.home.data_directory import Home
from node.jobs.start_at_login import login_start
from pipeline.child import child
from tests.browser import browser
from tests.node.wallet.gnome_keyring import private_login
from tests.reservations import free_port
from tests.system.accessibility import check_page
from tests.system.first_run import ENTER, PHRASE, TAB, launched
from tests.system.waiting import PATIENCE_S

pytestmark = pytest.mark.long


async def test_one_tick_starts_and_unlocks_every_login(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    home = Home(tmp_path / "home")
    home.path.mkdir(mode=0o700)
    home.settings.write_text(f'[web]\nlisten = "127.0.0.1:{free_port()}"\n')
    monkeypatch.delenv("LUCID_PASSPHRASE_FILE", raising=False)
    monkeypatch.setenv("XDG_CONFIG_HOME", f"{tmp_path}/config")

    async def stop() -> None:
        await trio.to_thread.run_sync(stop_daemon, home.path, PATIENCE_S)

    async def tick_and_send(name: str) -> None:
        await tab.press("[name=remember]")
        await tab.press(f"[name={name}]")
        await tab.type(f"{PHRASE}{ENTER}")

    async with browser("chromium", tmp_path / "saved") as tab, private_login(monkeypatch) as login:
        try:
            async with login.keyring(), launched(home, tab, tmp_path):
                await check_page(tab, "Start and unlock Lucid when I log in")
                await tab.press("[name=remember]")
                await tab.press("[name=passphrase]")
                await tab.type(f"{PHRASE}{TAB}{PHRASE}{ENTER}")
                await tab.says("Back up your keys")
                await tab.press("form[action='/setup/skip/backup'] button")
                await tab.says("Before your first recording")
                await tab.press("form[action='/setup/finish'] button")
                await tab.says("Newest sessions")
            await stop()

            async with login.keyring():
                async with child(shlex.split(login_start(home).command), stderr=2) as starter:
                    with trio.fail_after(PATIENCE_S):
                        assert (await starter.wait(), answers(home.path)) == (0, True)
                await stop()
                async with launched(home, tab, tmp_path):
                    await tab.says("Newest sessions")
                await tab.show(await tab.run("return location.origin + '/keys'"))
                await check_page(tab, "Forget the passphrase")
                await tab.press("form[action='/keys/forget'] button")
                await check_page(tab, "Remember the passphrase")
                assert login.secrets() == []
                await tick_and_send("vault")
                await tab.says("Forget the passphrase")
                await stop()

                login.lock()
                async with launched(home, tab, tmp_path):
                    await tab.says("Unlock Lucid")
                    await tick_and_send("passphrase")
                    await check_page(tab, "Your passphrase was not remembered")
                    await tick_and_send("passphrase")  # which clears the tick
                    await tab.says("Newest sessions")
        finally:
            stop_daemon(home.path, PATIENCE_S)

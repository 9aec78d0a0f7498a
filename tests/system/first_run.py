"""A new user's computer: the launch from the application menu, and the first-run set-up."""

import os
import re
import stat
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from urllib.parse import urlsplit

import pytest
import trio

from node.home.data_directory import Home
from node.home.settings import SETTINGS
from node.wallet.new_home import unlock_home
from node.wallet.sign_in_factors import STEP_S, code_at
from pipeline.child import child
from tests.browser import Browser
from tests.reservations import free_port
from tests.showcase import HOUR_MS, store_visits
from tests.system.accessibility import check_page
from tests.system.waiting import PATIENCE_S, awaited

PHRASE = "a long passphrase"
TAB = "\ue004"
ENTER = "\ue007"


@asynccontextmanager
async def launched(home: Home, tab: Browser, folder: Path, display: str = ":4321") -> AsyncIterator[None]:
    """Run the launcher without a terminal, and show in the tab what it passes to the user's browser."""
    handed = folder / "handed"
    handed.unlink(missing_ok=True)
    program = folder / "browser"
    program.write_text(f'#!/bin/sh\nprintf %s "$*" > {handed}.new && mv {handed}.new {handed}\n')
    program.chmod(0o755)
    desktop = [f"BROWSER={program}", f"DISPLAY={display}", f"XDG_RUNTIME_DIR={folder}"]
    desktop.append(f"XDG_CONFIG_HOME={folder}/config")  # setting up backups adds an autostart entry
    command = ["env", *desktop, sys.executable, "-m", "node", "--home", str(home.path), "open"]
    async with AsyncExitStack() as stack:
        with pytest.MonkeyPatch.context() as patch:  # the fork server would not start a command behind `env -u`
            patch.delenv("LUCID_PASSPHRASE_FILE", raising=False)
            launcher = await stack.enter_async_context(child(command, stderr=2))
        await awaited("browser", handed.exists)
        page = Path(urlsplit(handed.read_text()).path)
        assert handed.read_text() == (folder / "lucid" / "open.html").as_uri(), "the command line has no secret"
        assert stat.S_IMODE(os.stat(page).st_mode) == 0o600
        await tab.show(page)
        yield
        with trio.fail_after(PATIENCE_S):
            assert await launcher.wait() == 0


TECHNICAL = re.compile(
    "|".join(
        [
            r"(?<![0-9a-z])(?=[0-9]*[a-f])[0-9a-f]{8,}(?![0-9a-z])",
            *(re.escape(spec.path) for spec in SETTINGS.values()),
            *(key for key in SETTINGS if "_" in key),
            r"lucid-node|sudo |config\.toml| --[a-z]|\b(?:status|HTTP) \d{3}",
            r"(?i:\b(?:chunks?|epochs?|replicas?|TOTP|daemon|Merkle)\b)",
        ]
    )
)
VISIBLE = """const all = [...document.querySelectorAll("input:not([type=checkbox], [type=radio])")]
return [document.title, document.body.innerText, ...all.filter(one => one.checkVisibility()).map(one => one.value)]"""


@pytest.fixture
def other_disk() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="disk-", dir="/dev/shm") as name:
        (Path(name) / "My Passport").mkdir()
        yield Path(name)


async def sees(tab: Browser, words: str) -> None:
    """Wait for a text, and check that its page is accessible and plain. A closed fold is not part of the text."""
    await check_page(tab, words)
    assert TECHNICAL.findall("\n".join(await tab.run(VISIBLE))) == [], words


def new_computer(folder: Path, name: str, torrc: str) -> Home:
    home = Home(folder / name)
    home.path.mkdir(mode=0o700)
    home.settings.write_text(f'[web]\nlisten = "127.0.0.1:{free_port()}"\n')
    home.torrc.write_text(torrc)
    return home


async def set_up(tab: Browser, home: Home, *, with_account: bool = True) -> str:
    """Create the keys and the account, and return its secret, if any. Meanwhile a week of sessions appears."""
    await sees(tab, "Welcome to Lucid")
    await tab.send("/setup/create", passphrase=PHRASE, again="mistyped phrase")
    await sees(tab, "The two passphrases differ.")
    assert await tab.run("return [location.pathname, document.activeElement.name]") == ["/setup", "passphrase"]
    await tab.send("/setup/create", passphrase=PHRASE, again=PHRASE)
    await sees(tab, "Back up your keys")
    now = time.time_ns() // 1_000_000
    await store_visits(home, unlock_home(home, PHRASE), [now - HOUR_MS * hours for hours in (3, 5, 26, 50, 24 * 7)])
    await tab.press(label="Back up later, on the Keys page")
    await sees(tab, "Key backup: skipped")
    secret = ""
    if with_account:
        await tab.press(label="Create an account (optional)")
        secret = await tab.run("return document.getElementById('totp').textContent")
        code = code_at(secret, int(time.time()) // STEP_S)
        await tab.send("/setup/account", name="ann", passphrase=PHRASE, again=PHRASE, code=code)
        await sees(tab, "Save your recovery codes")
    await tab.send("/setup/finish", timestamps="off")
    await sees(tab, "5 recordings have no second copy yet")
    return secret

"""An owner without an account or a terminal completes the steps that the set-up, Home and the guide recommend."""

import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import pytest

from node.control.client import stop_daemon
from node.home.data_directory import Home
from node.sessions.keys.key_restore_test import load_key_test
from node.virtual_desktops.x_server import virtual_display
from node.wallet.new_home import unlock_home
from node.web.accounts import Accounts
from tests.browser import Browser, browser, downloaded
from tests.system.first_run import PHRASE, launched, new_computer, sees, set_up
from tests.system.waiting import PATIENCE_S, awaited

pytestmark = pytest.mark.system
GUIDES: Final = sorted((Path(__file__).parents[2] / "docs" / "guide").glob("0[1-7]-*.md"))
LINKS: Final = """return [...document.querySelectorAll(%r)].filter(one => one.checkVisibility())
    .map(one => [one.innerText, one.pathname + one.hash])"""


@dataclass(frozen=True)
class Owner:
    tab: Browser
    home: Home
    disk: Path
    saved: Path

    async def links(self, selector: str = "main a") -> dict[str, str]:
        return dict(await self.tab.run(LINKS % selector))

    async def open(self, path: str) -> None:
        await self.tab.show(await self.tab.run("return location.origin") + path)

    async def save(self, section: str, **fields: str) -> None:
        form = f"#{section} form"
        await self.tab.fill(form, **fields, vault=PHRASE)
        await self.tab.press(f"{form} button")
        await awaited("confirmation", lambda: self.tab.run(f"return !!document.querySelector('{form} .good')"))


async def back_up(owner: Owner) -> None:
    await owner.open(f"/backups?folder={owner.disk / 'My Passport'}")
    assert re.findall("Start .*(?:login|log in)", await owner.tab.text()) == ["Start Lucid at login"]
    await owner.tab.send("/settings/backups", vault=PHRASE)
    await owner.tab.says("safe on two disks")


async def save_keys(owner: Owner) -> None:
    await owner.tab.send("/keys/export", vault=PHRASE, passphrase="for the file", again="for the file")
    await owner.tab.choose("[name=export]", await downloaded(owner.saved, "*.backup"))
    await owner.tab.send("/keys/drill", passphrase="for the file")
    await owner.tab.says("it works, and opens")
    assert load_key_test(owner.home.drill) is not None


async def record(owner: Owner) -> None:
    await sees(owner.tab, "Do you want independent timestamps")
    await owner.tab.send("/remote/record", timestamps="off")
    await owner.tab.press(label="Stop recording")
    await owner.tab.says("saved")
    assert owner.home.config().timestamps == "off"
    await owner.open("/remote/share")
    assert "timestamps" not in await owner.tab.text()


async def share(owner: Owner) -> None:
    await owner.tab.send("/remote/share")
    await owner.tab.press(label="Stop sharing")
    await awaited("end", lambda: owner.tab.run("return !document.body.innerText.includes('Stop sharing')"))


async def connect(owner: Owner) -> None:
    """Only a guest's link is missing. tests/system/test_jobs.py connects with one."""
    await owner.tab.send("/remote/connect", invitation="mistyped")
    await awaited("refusal", lambda: owner.tab.run("return !!document.querySelector('.refusal')"))
    assert "account" not in await owner.tab.text()


async def find_guest(owner: Owner) -> None:
    title = next(text for text in await owner.links("#main .session > a") if "“" in text)
    name = re.findall(r"“\W*(\w+)", title)[0]
    await owner.tab.send("/search", q=name)
    await owner.tab.says("Turn on the search index")
    assert any(name in text for text in await owner.links(".found h2 a"))


async def request_timestamps(owner: Owner) -> None:
    await owner.tab.press("[name=timestamps]")
    await owner.tab.type("Request\ue007")
    await owner.save("recording")
    assert owner.home.config().timestamps == "on"


async def set_retention(owner: Owner) -> None:
    await owner.save("keeping", retention="7 years")
    assert owner.home.config().retention


async def set_proxy(owner: Owner) -> None:
    await owner.save("reaching-tor", tor_proxy="http://127.0.0.1:9")
    assert owner.home.config().tor_proxy == "http://127.0.0.1:9"


async def start_connection_test(owner: Owner) -> None:
    """tests/system/test_online.py follows it to its end, which takes a Tor network."""
    await owner.tab.press(label="Start the test")
    await owner.tab.says("Connect to the Tor network")


STEPS: Final[dict[str, Callable[[Owner], Awaitable[None]]]] = {
    "/sessions": find_guest,
    "/remote/record": record,
    "/remote/share": share,
    "/remote/connect": connect,
    "/keys": save_keys,
    "/backups": back_up,
    "/settings#recording": request_timestamps,
    "/settings#keeping": set_retention,
    "/settings#reaching-tor": set_proxy,
    "/settings/connection": start_connection_test,
}


async def recommended_steps(owner: Owner) -> set[str]:
    """Return the targets of the links on Home and Export, and of the settings that the guide names."""
    on_home = {path for path in (await owner.links()).values() if not path.startswith("/manual/")}
    sessions = {path for path in on_home if path.startswith("/sessions/")}
    await owner.open(f"{min(sessions)}/export")
    on_export = {*(await owner.links("#undated a")).values()}
    await owner.open("/settings")
    sections = "return [...document.querySelectorAll('main section')].map(one => [one.firstChild.innerText, one.id])"
    named = await owner.links(".side a") | {title: f"/settings#{name}" for title, name in await owner.tab.run(sections)}
    assert [*named][:6] == ["General", "Backups", "Keys", "Connection test", "Log", "Recording"]
    guide = " ".join(" ".join(file.read_text() for file in GUIDES).split())
    in_guide = re.findall(r"\*\*Settings(?: > |\*\*[^.*]* under \*\*)([^*]+)\*\*", guide)
    return on_home - sessions | on_export | {named[title] for title in in_guide}


async def test_every_recommended_step_can_be_completed(node_folder: Path, no_network: str, other_disk: Path) -> None:
    home = new_computer(node_folder, "home", no_network)
    try:
        async with virtual_display(800, 600) as display, browser("chromium", node_folder / "saved") as tab:
            async with launched(home, tab, node_folder, display):
                await set_up(tab, home, with_account=False)
            assert home.config().timestamps == "off"
            home.write_settings({"timestamps": "ask"})  # as after an upgrade
            owner = Owner(tab, home, other_disk, node_folder / "saved")
            assert await recommended_steps(owner) == STEPS.keys()
            for path, complete in STEPS.items():
                await owner.open(path)
                await complete(owner)
            await owner.open("/keys")
            await tab.press(label="Change the passphrase of your keys")
            await tab.send("/keys/passphrase", vault=PHRASE, passphrase="another phrase", again="another phrase")
            await tab.says("Your passphrase is changed")
        assert unlock_home(home, "another phrase")
        assert Accounts(home.web).all() == []
    finally:
        stop_daemon(home.path, PATIENCE_S)

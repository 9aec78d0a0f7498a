"""An owner sets up two disks in the browser. Swapping them is then enough to back up and to erase."""

from pathlib import Path

import pytest
import trio

from node.backup_destinations.manage import list_destinations
from node.control.client import answers, stop_daemon
from node.home.data_directory import Home
from node.sessions.deletions.queries import read_deleted
from tests.browser import Browser, browser
from tests.node.backup.machines import flip_a_bit
from tests.node.web.clients import new_code
from tests.system.first_run import ENTER, PHRASE, launched, new_computer, sees, set_up
from tests.system.homes import typed
from tests.system.waiting import PATIENCE_S, awaited

pytestmark = [pytest.mark.system, pytest.mark.long]
NEW_PHRASE = "another long phrase"


async def holds(home: Home, **expected: tuple[int, int]) -> None:
    """Wait until each named disk has these numbers of sessions and of pending deletions."""

    def counts() -> dict[str, tuple[int, int]]:
        return {
            each.destination.name: (each.sessions, each.pending_deletions)
            for each in list_destinations(home, read_deleted(home.records))
        }

    await awaited(str(expected), lambda: counts() == expected)


async def add_disk(tab: Browser, mount: Path, name: str, code: str) -> None:
    if await tab.run("return !!document.querySelector('[name=place]')"):
        await tab.press(label="Another folder")
    await tab.send("/settings/backups", to=str(mount / "Lucid backup"), name=name, code=code)
    await sees(tab, "Test the backup")

    async def is_checked() -> bool:
        await tab.reload()
        text = await tab.text()
        return name in text and text.count("Last test") == text.count("Last backup\n") and "is running" not in text

    await awaited("daily check", is_checked)


async def test_two_disks_at_one_mount_point(node_folder: Path, other_disk: Path, no_network: str) -> None:
    home, mount = new_computer(node_folder, "home", no_network), other_disk / "My Passport"
    (node_folder / "phrase").write_text(NEW_PHRASE)
    unlocked = ("--passphrase-file", str(node_folder / "phrase"))
    try:
        async with browser("chromium", node_folder / "saved") as tab:
            async with launched(home, tab, node_folder):
                secret = await set_up(tab, home)
            origin = await tab.run("return location.origin")
            await tab.press(label="Set up backups")
            await sees(tab, "Start Lucid at login")
            await add_disk(tab, mount, "Blue", new_code(home, secret))
            await tab.press("#details summary")
            await sees(tab, "Lucid starts when you log in")
            mount.rename(other_disk / "blue")
            mount.mkdir()
            await tab.reload()
            await sees(tab, "No backup disk is connected")
            await tab.press("#directory summary")
            await add_disk(tab, mount, "Red", new_code(home, secret))
            await holds(home, Blue=(5, 0), Red=(5, 0))

            chunk = max(mount.glob("*/*/chunks/**/*"), key=lambda file: file.stat().st_size)
            intact = chunk.read_bytes()
            flip_a_bit(chunk)
            await tab.press("#details summary")
            await tab.press(label="Run a full test")
            await awaited("repair", lambda: chunk.exists() and chunk.read_bytes() == intact)
            await tab.says("Damage was found and repaired")
            await tab.says("Test the backup")
            await tab.press(".destination:has(.state.good) summary", label="Details")
            await sees(tab, "100 % read back in the last 30 days")

            await tab.press(".side a", label="Keys")
            await tab.press("#passphrase summary")
            code = new_code(home, secret)
            await tab.send("/keys/passphrase", vault=PHRASE, passphrase=NEW_PHRASE, again=NEW_PHRASE, code=code)
            await sees(tab, "does not open the backup at Blue")

            await tab.press("header a", label="Library")
            await tab.press(".session img")
            await tab.says("No notes yet")
            await tab.fill("[data-replaces=notes]", text="a mistake")
            await tab.type(ENTER)
            await tab.press("#notes button")
            await tab.says("No notes yet")

            await typed(home.path, *unlocked, "delete", "last", "--yes")
            await holds(home, Blue=(4, 1), Red=(4, 0))
            await tab.show(f"{origin}/backups")
            await tab.press(".destination summary", label="Details")
            await sees(tab, "It may still hold 1 deleted session")
            await typed(home.path, *unlocked, "keys", "export", "--out", str(node_folder / "FILE"))
            stop_daemon(home.path, PATIENCE_S)
            await awaited("stop", lambda: not answers(home.path))

            async with launched(home, tab, node_folder):
                await tab.press("#forgotten summary")
                await tab.says("Nobody can reset it")
                await trio.run_process(["sh", "-c", await tab.run("return forgotten.querySelector('code').innerText")])
                await typed(home.path, *unlocked, "keys", "import", str(node_folder / "FILE"))
                await tab.send("/setup/unlock", passphrase=NEW_PHRASE)
                await sees(tab, "safe on two disks")

        mount.rename(other_disk / "red")
        (other_disk / "blue").rename(mount)
        await holds(home, Blue=(4, 0), Red=(4, 0))
        await typed(home.path, *unlocked, "record", "--input", __file__)
        await holds(home, Blue=(5, 0), Red=(4, 0))
        restore = ("backup", "restore", str(node_folder / "new"), "--from", str(mount / "Lucid backup"))
        await typed(node_folder / "new", *unlocked, *restore)
        await typed(node_folder / "new", *unlocked, "play", "last", "--out", str(node_folder / "played"))
        assert await trio.Path(node_folder / "played").read_bytes() == await trio.Path(__file__).read_bytes()
    finally:
        stop_daemon(home.path, PATIENCE_S)

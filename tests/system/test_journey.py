"""Someone who knows no internals shares their screen, finds last week's session by its picture, sends it to a lawyer,
and gets everything back on a new computer. They use a mouse and a keyboard, and no page shows them anything technical.
"""

from pathlib import Path

import pytest
import trio
from PIL import ImageColor

from node.control.client import answers, stop_daemon
from node.home.data_directory import Home
from node.virtual_desktops.x_server import virtual_display
from node.web.accounts import Accounts
from tests.browser import Browser, browser, downloaded
from tests.node.web.clients import new_code
from tests.showcase import VISITS
from tests.system.first_run import ENTER, PHRASE, TAB, TECHNICAL, launched, new_computer, sees, set_up
from tests.system.standalone_node import EXPORT_PHRASE
from tests.system.waiting import PATIENCE_S, awaited

pytestmark = pytest.mark.system

DESKTOP_COLOURS = """const pictures = [...document.querySelectorAll(".session img")]
if (!pictures.every(one => one.complete && one.naturalWidth)) return null
return pictures.map(picture => {
  const context = new OffscreenCanvas(32, 128).getContext("2d")
  context.drawImage(picture, 0, 0)
  return [picture.closest("li").id, [...context.getImageData(10, 100, 1, 1).data.slice(0, 3)]]
})"""
LAST_WEEK = 4
NOTE = "call at 2:36\u202fPM"


@pytest.mark.parametrize(
    "text", ["Session 3f9a62c01b7e", "store.retention", "chunks_addressing backup_to", "run lucid-node", "status 400"]
)
def test_the_scan_recognises_technical_text(text: str) -> None:
    assert TECHNICAL.search(text)


async def share(tab: Browser) -> None:
    await tab.press("a[href='/remote/share']")
    await sees(tab, "What to share")
    await tab.send("/remote/share", label="Help with the printer")
    await sees(tab, "Send this to your guest")
    await tab.press("main button", label="Record from now")
    await sees(tab, "Whatever you do on this desktop is recorded")
    await tab.press("header a", label="Home")
    await awaited("home page", lambda: tab.run("return location.pathname === '/'"))  # both pages say this:
    await sees(tab, "A desktop is shared")
    await tab.press(label="Guests and controls")
    await tab.press(label="Stop sharing")
    await sees(tab, "Sharing has ended, and its recording is saved.")


async def open_by_picture(tab: Browser) -> None:
    await tab.press("header a", label="Library")
    await sees(tab, "Search labels, guests and text on screen")
    await tab.says("Help with the printer")
    await tab.run("for (const one of document.images) one.loading = 'eager'")
    colour = pytest.approx(ImageColor.getrgb(VISITS[LAST_WEEK].desktop), abs=12)
    (card,) = [card for card, shown in await awaited("thumbnails", lambda: tab.run(DESKTOP_COLOURS)) if shown == colour]
    await tab.press(f"#{card} img")
    await awaited("video", lambda: tab.run("return document.querySelector('video')?.videoWidth === 1280"))
    await sees(tab, "Shared with “Dara”")


async def send_to_lawyer(tab: Browser, saved: Path) -> None:
    await tab.fill("[data-replaces=notes]", text=NOTE)
    await tab.type(ENTER)
    await tab.says("call at 2:36 PM")
    await tab.fill("#bookmark", position="soon", text="the notice period")
    await tab.type(ENTER)
    await sees(tab, "This is not a time")
    await tab.fill("#bookmark", position="12:00")
    await tab.type(ENTER)
    await awaited("bookmark", lambda: tab.run("return bookmarks.innerText.includes('the notice period')"))
    await tab.press(label="Export")
    await sees(tab, "For an auditor")
    page = await tab.run("return location.origin")
    digits = await tab.run("return document.querySelector('.fingerprint').innerText")
    await tab.press(label="Include the title and bookmarks")
    await tab.press("[name=passphrase]")
    await tab.type(f"{EXPORT_PHRASE}{TAB}{EXPORT_PHRASE}{ENTER}")
    await tab.show(await downloaded(saved, "Lucid * Shared with “Dara”.html"))
    await sees(tab, "Intact, but the signer is not confirmed")
    await tab.press("#signer")
    await tab.type(digits)
    await tab.press("input[type=password]")
    await tab.type(f"{EXPORT_PHRASE}{ENTER}")
    await sees(tab, "the notice period")
    assert "not confirmed" not in await tab.text()
    await tab.show(f"{page}/sessions")


async def hold_two(tab: Browser) -> None:
    for card in (await tab.run("return [...document.querySelectorAll('.session')].map(one => one.id)"))[:2]:
        await tab.press(f"#{card} input")
    await tab.press(label="Legal hold")
    await sees(tab, "Reason for a legal hold")
    await tab.press(label="Place on hold")
    await awaited("holds", lambda: tab.run("return document.querySelectorAll('.session .badge').length === 2"))


async def back_up(tab: Browser, home: Home, disk: Path) -> None:
    await tab.press("header a", label="Home")
    await tab.press(label="Set up backups")
    await sees(tab, "Choose a disk")
    await tab.show(await tab.run(f"return `${{location.href}}?folder={disk}`"))
    await tab.press(label="My Passport")
    await awaited("folder", lambda: tab.run("return document.querySelector('[name=to]')?.value.endsWith('Passport')"))
    await tab.send("/settings/backups", vault="misremembered")
    await sees(tab, "This passphrase is wrong.")
    await tab.send("/settings/backups", vault=PHRASE)
    await sees(tab, "safe on two disks")
    await tab.press(".side a", label="Log")
    await sees(tab, "started sharing in Help with the printer")
    await tab.press(".side a", label="General")
    await sees(tab, "Keeping recordings")
    await tab.press("a[href='/quit']")
    await tab.press("main button", label="Quit Lucid")
    await awaited("stop", lambda: not answers(home.path))


async def restore(tab: Browser, backup: Path) -> None:
    await tab.press(label="Restore from a backup")
    await sees(tab, "Where is your backup?")
    if await tab.run("return !!document.querySelector('[name=place]')"):
        await tab.press(label="Another folder")
    await tab.send("/setup/restore", to=str(backup), passphrase="misremembered")
    await sees(tab, "This passphrase is wrong.")
    await tab.send("/setup/restore", passphrase=PHRASE)
    await sees(tab, "6 sessions are back")
    await tab.press("[name=replaces][value=yes]")
    await tab.press(label="Open Lucid")
    await sees(tab, "safe on two disks")


@pytest.mark.parametrize("kind", ["chromium", pytest.param("firefox", marks=pytest.mark.long)])
async def test_share_find_send_and_restore(kind: str, node_folder: Path, other_disk: Path, no_network: str) -> None:
    old, new = (new_computer(node_folder, name, no_network) for name in ("old", "new"))
    try:
        async with virtual_display(640, 360) as display, browser(kind, node_folder / "saved") as tab:
            async with launched(old, tab, node_folder, display):
                await set_up(tab, old, with_account=False)
            await share(tab)
            await open_by_picture(tab)
            await send_to_lawyer(tab, node_folder / "saved")
            await hold_two(tab)
            await back_up(tab, old, other_disk)
            async with launched(new, tab, node_folder, display):
                await restore(tab, other_disk / "My Passport")
            assert len([*node_folder.glob("config/autostart/*")]) == 2, "each computer starts Lucid at login"
            await open_by_picture(tab)
            await sees(tab, "call at 2:36 PM")

            link = await tab.run("return `${location.href}?t=20`")
            await trio.Path(node_folder / "mail.html").write_text(f'<main><a href="{link}">Look</a></main>')
            await tab.show(node_folder / "mail.html")
            await tab.press(label="Look")
            if kind == "firefox":  # it withholds the cookie without saying that the link is from elsewhere
                secret = Accounts(new.web).add("ann", "operator", PHRASE.encode())
                await tab.send("/login", name="ann", passphrase=PHRASE, code=new_code(new, secret))
            await awaited("moment", lambda: tab.run("return document.querySelector('video')?.currentTime === 20"))
    finally:
        for home in (old, new):
            stop_daemon(home.path, PATIENCE_S)

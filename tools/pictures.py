"""`./lucid pictures`: take the manual's pictures from the running product, by following the guide in a browser."""

import re
import sys
import tempfile
from contextlib import closing
from io import BytesIO
from pathlib import Path

import trio
from PIL import Image, ImageGrab

from node.control.client import stop_daemon
from node.home.data_directory import Home
from node.virtual_desktops.x_server import virtual_display
from node.wallet.new_home import unlock_home
from pipeline.child import child
from pipeline.sources.x11.display import open_display
from tests.browser import Browser, browser, downloaded
from tests.node.tor.conftest import private_network
from tests.showcase import SIZE, VISITS, label_visits, recent_starts, screen, store_visits
from tests.system.first_run import ENTER, PHRASE, TAB, launched, new_computer
from tests.system.homes import typed
from tests.system.indicator import indicator
from tests.system.standalone_node import EXPORT_PHRASE
from tests.system.waiting import PATIENCE_S, awaited

IMAGES = Path(__file__).parent.parent / "docs" / "images"
WIDTH = 1100
LOADED = "return [...document.images].every(one => (one.loading = 'eager') && one.complete)"


def save(picture: Image.Image, name: str) -> None:
    picture.convert("RGB").quantize(dither=Image.Dither.NONE).save(IMAGES / f"{name}.png", optimize=True)
    print(f"Wrote docs/images/{name}.png.", flush=True)


async def take(tab: Browser, name: str, words: str, height: int = 700) -> None:
    await tab.says(words)
    await tab.resize(WIDTH, height)
    await tab.run("document.activeElement?.blur(); scrollTo(0, 0); document.documentElement.style.overflow = 'hidden'")
    await awaited("pictures", lambda: tab.run(LOADED))
    await trio.sleep(1)  # for the page's transitions
    save(Image.open(BytesIO(await tab.picture())), name)
    await tab.run("document.documentElement.style.overflow = ''")


def paint_desktop(display: str) -> None:
    with closing(open_display(display)) as connection:
        root = connection.screen().root
        background = root.create_pixmap(*SIZE, connection.screen().root_depth)
        background.put_pil_image(background.create_gc(), 0, 0, screen(VISITS[0], 3))
        root.change_attributes(background_pixmap=background)
        root.clear_area()
        connection.sync()


async def set_up(tab: Browser, home: Home, folder: Path) -> list[str]:
    await take(tab, "welcome", "Welcome to Lucid", 740)
    await tab.send("/setup/create", passphrase=PHRASE, again=PHRASE)
    await tab.says("Back up your keys")
    sessions = await store_visits(home, unlock_home(home, PHRASE), recent_starts(9))
    (folder / "phrase").write_text(PHRASE)
    await trio.to_thread.run_sync(label_visits, home, sessions, str(folder / "phrase"))
    await tab.press(label="Back up later, on the Keys page")
    await tab.send("/setup/finish", timestamps="off")
    return sessions


async def look_around(tab: Browser, session: str, saved: Path) -> None:
    await take(tab, "home", "no second copy yet", 860)
    origin = await tab.run("return location.origin")
    await tab.show(f"{origin}/backups")
    await take(tab, "backups", "Choose a disk", 820)
    await tab.show(f"{origin}/sessions")
    await take(tab, "library", "Server upgrade", 810)
    await tab.show(f"{origin}/play/{session}?t=1000")
    await awaited("video", lambda: tab.run("return document.querySelector('video')?.readyState > 1"))
    await take(tab, "session", "Bookmarks", 820)
    await tab.press(label="Export")
    await take(tab, "export", "For an auditor", 940)
    digits = await tab.run("return document.querySelector('.fingerprint').innerText")
    await tab.press("[name=passphrase]")
    await tab.type(f"{EXPORT_PHRASE}{TAB}{EXPORT_PHRASE}{ENTER}")
    await tab.show(await downloaded(saved, "Lucid *.html"))
    await tab.says("Intact")
    await tab.press("#signer")
    await tab.type(digits + TAB)
    await awaited("verdict", lambda: tab.run("return !document.body.innerText.includes('not confirmed')"))
    await take(tab, "auditor", "Intact")
    await tab.show(f"{origin}/remote/share")


async def share(tab: Browser, guest: Home, display: str) -> None:
    await tab.send("/remote/share", label="Help with the printer")
    await tab.says("The link is reachable")
    link = re.findall(r"http://\S+\.onion/\S*", await tab.text())[0]
    await typed(guest.path, "init", "--insecure-plaintext-keys")
    connect = [
        sys.executable,
        "-m",
        "node",
        "--home",
        str(guest.path),
        "connect",
        link,
        "--name",
        "Ann",
        "--no-browser",
    ]
    said = guest.path / "said"
    with said.open("wb") as out:
        async with child(["env", "PYTHONUNBUFFERED=1", *connect], stdout=out.fileno()), browser("chromium") as viewer:
            address = await awaited("viewer", lambda: re.findall(r"http://127\S+", said.read_text()))
            await viewer.show(address[0])
            await take(tab, "admit", "Admit “Ann”?")
            await tab.press(label="Admit with control")
            box = (await indicator(display, lambda shown: shown.buttons.keys() == {"revoke", "stop", "move"})).box
            await trio.sleep(3)  # for the first frames
            await take(viewer, "viewer", "Disconnect", 680)
            around = (max(0, box.x - 40), 0, min(SIZE[0], box.x + box.width + 40), box.y + box.height + 30)
            save(ImageGrab.grab(around, xdisplay=display), "indicator")
            await tab.press(label="Stop sharing")
            await tab.says("its recording is saved")


async def main(folder: Path, torrc: str) -> None:
    owner, guest, new = (new_computer(folder, name, torrc) for name in ("owner", "guest", "new"))
    try:
        async with virtual_display(*SIZE) as display, browser("chromium", folder / "saved") as tab:
            paint_desktop(display)
            async with launched(owner, tab, folder, display):
                sessions = await set_up(tab, owner, folder)
            await look_around(tab, sessions[2], folder / "saved")
            await share(tab, guest, display)
            with trio.CancelScope() as welcome:
                async with launched(new, tab, folder, display):
                    await tab.press(label="Restore from a backup")
                    await take(tab, "restore", "Where is your backup?", 620)
                    welcome.cancel()
    finally:
        stop_daemon(owner.path, PATIENCE_S)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="pictures-") as name, private_network() as network:
        trio.run(main, Path(name), network.torrc)

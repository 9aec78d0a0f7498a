"""What a guest meets in a day in the viewer: messages, full screen, the mouse's side buttons, Alt, folders, leaving."""

import json
import re
from dataclasses import replace
from functools import partial

import pytest

from node.sharing.protocol import SharingMessageKind
from tests.node.sharing.linked import LinkedHarness
from tests.system.link_guest import ASKING, LIVE, visiting
from tests.system.waiting import awaited
from tests.windowed import set_key_repeat

pytestmark = pytest.mark.system

FIREFOX_WITH_LOCK = 153
ESCAPE = 0xFF1B
RESCUE = "This rescue visit lasts at most 15 minutes, because the disk is full. Free some space."
IDLE = "This visit ends in 1 minute unless you do something. The application is then closed, and unsaved work is lost."
DROP = """
const entry = ([name, content]) => {
  if (typeof content === "string") return {name, file: take => take(new File([content], name))}
  const batches = [Object.entries(content).map(entry), []]
  return {name, isDirectory: true, createReader: () => ({readEntries: take => take(batches.shift())})}
}
const event = new Event("drop")
event.dataTransfer = {items: [{webkitGetAsEntry: () => entry(folder), getAsFile() {}}]}
document.dispatchEvent(event)"""
"""Stands for a folder from a file manager, which no driver can drop."""


async def box(window, selector):
    return await window.until(f"document.querySelector('{selector}').getBoundingClientRect().toJSON()")


async def dismiss_note(window):
    """Click the note, unless it has already disappeared by itself."""

    async def is_gone():
        x, y = await window.locate("#messages")
        await window.xdotool("mousemove", x, y, "sleep", 0.1)
        if await window.page.run("return document.getElementById('note').matches(':hover')"):
            await window.xdotool("click", 1)
        return await window.page.run("return document.getElementById('note').hidden")

    await awaited("dismissed note", is_gone)


async def check_messages(guest, monkeypatch):
    window, desk = guest.window, guest.stage.desk
    picture, room = await box(window, "canvas"), await box(window, "#workspace")

    async def check_picture_is_untouched():
        assert await box(window, "canvas") == picture
        assert (await box(window, "#messages"))["top"] >= room["bottom"]

    await dismiss_note(window)  # the warning about the application
    assert await window.until("document.title") == "Live · Lucid desktop"
    desk.say("Hello")
    await window.until("$('note').innerText === 'Chat from the owner: Hello'")
    assert await window.until("document.title") == "(1) Live · Lucid desktop"
    for notice in (RESCUE, "A lesser notice."):
        desk.say(notice, is_notice=True)
    await window.until("$('chat-log').textContent.endsWith('Automatic noticeA lesser notice.')")
    assert await window.until("$('note').innerText") == RESCUE
    await check_picture_is_untouched()
    (connection,) = desk.guests
    later = {"n": 9, "at": desk.now() + 60_000, "from": "owner", "name": "", "text": IDLE, "notice": True}
    connection.enqueue(SharingMessageKind.CHAT, later)
    await window.until(f"$('note').innerText === {json.dumps(IDLE)}")
    await check_picture_is_untouched()

    with monkeypatch.context() as stall:
        stall.setattr(desk, "show", lambda _frame: None)
        await window.until("$('banner').innerText.includes('stalled')")
        await check_picture_is_untouched()
        await dismiss_note(window)
        await check_picture_is_untouched()
    guest.stage.devices.keys += 1  # the video continues with a keyframe
    await window.until(LIVE)

    desk.suspend(is_confirming=True)
    await window.until("$('banner').innerText.includes('is blocked')")
    await window.xdotool("type", "x")
    await window.until("!$('loss').hidden")
    desk.suspend(is_confirming=False)
    await window.until("$('banner').hidden")
    shown = await box(window, "canvas")
    assert (await box(window, "#loss"))["bottom"] <= shown["top"] < shown["bottom"] <= room["bottom"]
    assert await box(window, "#workspace") == room, "the desktop keeps its size"
    await window.continue_input("1 key")
    await check_picture_is_untouched()


async def check_side_buttons(guest):
    await guest.types("a")
    await guest.window.page.run("window.isSamePage = true")
    for button in (8, 8, 9, 8):
        await guest.window.xdotool("click", button)
        await guest.types(f"after{button}")
    assert await guest.window.page.run("return window.isSamePage")


async def check_alt(guest, kind):
    window, done = guest.window, guest.stage.devices.done
    assert await window.until("$('note').hidden")
    await window.xdotool("key", "alt+x")
    if kind == "chromium":
        await awaited("Alt+X", lambda: ["k", "x", "a"] in done)
        return
    await window.until("$('note').innerText.includes('hides Alt')")
    await dismiss_note(window)
    await window.xdotool("key", "alt+x")
    await guest.types("b")
    assert await window.page.run("return document.getElementById('note').hidden"), "it is said once"


async def check_full_screen(guest):
    window, done = guest.window, guest.stage.devices.done
    firefox = re.search(r"Firefox/(\d+)", await window.until("navigator.userAgent"))
    await window.click("#fullscreen")
    if firefox and int(firefox[1]) < FIREFOX_WITH_LOCK:
        await window.until("document.fullscreenElement && $('state').innerText.includes('Esc leaves full screen')")
        await window.xdotool("key", "Escape")
        await window.until("!document.fullscreenElement")
        return
    await window.until("document.fullscreenElement && $('state').innerText.includes('hold it down')")
    await guest.types("c")
    await window.xdotool("key", "Escape", "ctrl+w")
    await awaited("Esc and Ctrl+W", lambda: done[-2:] == [["t", chr(ESCAPE)], ["k", "w", "c"]])
    assert await window.page.run("return !!document.fullscreenElement")
    set_key_repeat(window.display, is_on=True)
    await window.xdotool("keydown", "Escape")
    await window.until("!document.fullscreenElement")
    await window.xdotool("keyup", "Escape")


async def check_folders(guest):
    window = guest.window
    for right in ("upload", "download"):
        guest.stage.desk.allow(right)
    folder = ["project", {"a": "1", ".env": "2", ".git": {"HEAD": "3", "config": "4", "tags": {}}}]
    await window.page.run(f"const folder = {json.dumps(folder)};{DROP}")
    await window.until("$('sent').innerText.includes('uploaded')")
    result = "uploaded 4 of 4 files; names changed: 2 (.env is now env, .git is now git); empty folders left out: 1"
    assert await window.until("$('sent').querySelector('span').innerText") == result
    assert await window.until("$('transfers').innerText") == "On the desktop, these files are in\n~/Transfers"

    for name in (".profile", ".vimrc", "why?"):
        (guest.shared / "project" / name).touch()
    changes = "; left out: 2 (dotfiles, links, empty folders or forbidden files); names changed: 1"
    await window.until(f"$('kept').innerText.includes({json.dumps(changes)})")
    await window.click("#kept a")
    await window.until(f"$('downloads').innerText.endsWith({json.dumps('downloaded' + changes)})")


async def check_leaving(guest):
    window = guest.window
    close_tab = partial(window.xdotool, "key", "ctrl+w")
    assert await window.page.asks_before_leaving(close_tab)
    await window.until("$('note-text').textContent.startsWith('Save before you close this tab')")
    await window.until("!$('save').disabled")
    for control in ("#disconnect", "#leave"):
        await window.click(control)
    await awaited("the end of the visit", lambda: not guest.stage.desk.guests)
    await window.until("document.title.endsWith('Ended · Lucid desktop') && !lucid.isAdmitted")
    assert await window.page.asks_before_leaving(close_tab), "the video is not saved yet"
    await guest.download("#card-save", "lucid-visit-*.mp4")
    assert not await window.page.asks_before_leaving(partial(window.xdotool, "key", "F5"))


@pytest.mark.parametrize("kind", ["firefox", pytest.param("chromium", marks=pytest.mark.long)])
async def test_guest_is_not_surprised(kind, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)  # for Chromium's downloads
    entrance = LinkedHarness.entrance
    monkeypatch.setattr(
        LinkedHarness,
        "entrance",
        lambda one: replace(entrance(one), transfers_on_desktop="~/Transfers", has_application=True),
    )
    async with visiting(tmp_path, ASKING, kind) as guest:
        monkeypatch.setattr(guest.stage.files, "_offers_folders", True)
        await guest.window.page.show("data:text/html,<body>an earlier page")
        await guest.window.click("html")  # the Back button skips a page that was never used
        await guest.window.page.show(guest.stage.link().text())
        await guest.agree()
        await check_messages(guest, monkeypatch)
        await check_side_buttons(guest)
        await check_alt(guest, kind)
        await check_full_screen(guest)
        await check_folders(guest)
        if kind == "firefox":  # ChromeDriver answers the browser's question by itself
            await check_leaving(guest)

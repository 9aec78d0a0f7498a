"""The viewer for a guest with a screen reader, forced colours or 400 % zoom."""

import pytest

from tests.system.accessibility import ZOOMED, check_page, check_state_in_forced_colours, zoomed
from tests.system.link_guest import visiting

pytestmark = pytest.mark.system

PANELS = {"keys": "Shift alone", "clipboard-open": "Text for the", "files": "Upload to", "session": "Decoder"}
IS_UNCOVERED = """(id => { const box = $(id).getBoundingClientRect()
  return [box.top + 2, box.bottom - 2].every(y => $(id).contains(document.elementFromPoint(box.right - 6, y))) })"""


async def test_viewer_is_accessible_from_the_consent_to_the_end(tmp_path):
    async with visiting(tmp_path, {}, "chromium") as guest:
        window, page = guest.window, guest.window.page
        await page.show(guest.stage.link().text())
        await check_page(page, "I agree")
        await guest.agree()
        for control, words in PANELS.items():
            await page.press(f"#{control}")
            await check_page(page, words)
        await check_state_in_forced_colours(page, "[data-modifier]", "aria-pressed")
        await page.press("#chat")
        guest.stage.desk.say("Hello")
        await check_page(page, "Hello")
        async with zoomed(page):
            assert await window.until("$('toolbar').offsetHeight") < ZOOMED[1] / 3
            await page.run("document.getElementById('chat-text').scrollIntoView()")
            await window.until(f"{IS_UNCOVERED}('chat-log') && {IS_UNCOVERED}('chat-form')")
            await check_page(page, "Hello")
            await page.press("#chat-text")
            await window.xdotool("key", "Escape")  # the keys go to the desktop again, so it must be in view
            await window.until("$('panels').hidden && document.activeElement === $('text')")
        await window.click("canvas")
        await window.xdotool("key", "XF86Save")
        async with zoomed(page):
            await check_page(page, "Check the desktop")
            guest.stage.desk.say("A notice must not cover the report.")
            await window.until("$('note-text').textContent.includes('must not cover')")
            await window.until(f"{IS_UNCOVERED}('continue') && $('stage').offsetHeight > innerHeight / 5")
        await window.xdotool("key", "shift+F8")
        await window.until("document.activeElement === $('continue')")
        assert await window.until("getComputedStyle($('continue')).outlineStyle") == "solid"
        await page.press("#disconnect")
        await check_page(page, "You have disconnected")

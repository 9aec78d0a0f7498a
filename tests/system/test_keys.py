"""No key vanishes between the guest's browser and the desktop, and the viewer leaves a composition alone."""

from pathlib import Path

import pytest
from Xlib import XK

from node.sharing.input.events import parse_actions
from node.sharing.input.keysyms import FUNCTION_KEYS
from tests.system.link_guest import PRESS, RELEASE, expect, keys, working
from tests.windowed import BROWSERS

pytestmark = pytest.mark.system

NAMES = Path(__file__).with_name("key_names.txt").read_text().partition("\n")[2].split()
MODIFYING = {
    "AltGraph",
    "CapsLock",
    "Control",
    "Fn",
    "FnLock",
    "NumLock",
    "ScrollLock",
    "Symbol",
    "SymbolLock",
    "Hyper",
}
MODIFYING |= {"Compose", "Dead", "Process", "GroupFirst", "GroupLast", "GroupNext", "GroupPrevious", "ModeChange"}
"""These change what other keys type on the guest's own computer, and the result arrives."""
HANGUL = 0xFF31

PRESS_EACH = """const field = document.getElementById("text"), send = WebSocket.prototype.send
const notes = ["state", "note-text"].map(id => document.getElementById(id))
let actions
WebSocket.prototype.send = data => actions.push(...JSON.parse(new TextDecoder().decode(data).slice(1)).do)
try {
  return NAMES.map(key => {
    for (const note of notes) note.textContent = ""
    actions = []
    for (const type of ["keydown", "keyup"]) field.dispatchEvent(new KeyboardEvent(type, { key, bubbles: true }))
    return { actions, isTold: notes.some(note => note.textContent) }
  })
} finally { WebSocket.prototype.send = send }"""
WATCH_FIELD = """const field = document.getElementById("text")
const { get, set } = Object.getOwnPropertyDescriptor(HTMLTextAreaElement.prototype, "value")
window.changes = []
Object.defineProperty(field, "value", { get, set(value) { changes.push(value); set.call(this, value) } })
new MutationObserver(records => changes.push(records[0].attributeName)).observe(field, { attributes: true })"""


async def check_keys_of_input_methods(guest, kind):
    window, switches = guest.window, (["t", chr(HANGUL)], ["t", chr(XK.XK_Shift_L)], ["k", " ", "s"])
    if kind == "chromium":
        await window.xdotool("key", "Hangul", "Shift_L", "shift+space")
    else:  # Tor Browser's preferences hide Shift, and where a key without a name is
        await window.xdotool("key", "Hangul")
        await window.xdotool("key", "Return")  # it must not enter a line that lacks the key
        await window.continue_input("look for it in the Keys panel")
        await window.click("#keys")
        for number in (5, 1, 2):
            await window.page.run("document.getElementById('method-keys').scrollIntoView()")
            await window.click(f"#method-keys :nth-child({number})")
    await window.xdotool("key", "Henkan", "shift+a")
    await expect(guest, *switches, ["t", chr(XK.XK_Henkan)], ["t", "A"])


async def check_other_keys(guest):
    await guest.window.xdotool("key", "XF86Calculator")
    await guest.window.until("$('state').textContent.includes('It acts on your own computer')")
    await guest.window.xdotool("key", "XF86Save", "x")
    await guest.window.continue_input("the desktop has no key for")
    await guest.window.xdotool("key", "y")
    await expect(guest, *keys("y"))


async def check_field_is_only_read(guest):
    page = guest.window.page

    async def compose(text, **replacing):
        await page.devtools("Input.imeSetComposition", text=text, selectionStart=1, selectionEnd=1, **replacing)

    async def replace_last(text):
        end = await page.run("return document.getElementById('text').value.length")
        await compose(text, replacementStart=end - 1, replacementEnd=end)
        await page.devtools("Input.insertText", text=text)

    await page.run(WATCH_FIELD)
    for syllable in "한국":
        await compose("ㅎ")
        await guest.window.until("$('composition').innerText === 'ㅎ'")
        await page.devtools("Input.insertText", text=syllable)
    await guest.window.xdotool("key", "a")
    await expect(guest, *keys("한국a"))
    await replace_last("á")  # as Vietnamese input methods do
    await expect(guest, ["t", chr(XK.XK_BackSpace)], *keys("á"))
    assert await page.run("return changes") == []
    await guest.window.click("canvas")
    await expect(guest, PRESS, RELEASE)
    await replace_last("à")
    await guest.window.continue_input("may no longer be before the cursor")
    await expect(guest)


async def check_korean_leaves_the_caret_alone(guest):
    """test_input_methods.py shows with real input methods that Firefox loses letters otherwise."""
    field = "document.getElementById('text')"
    before = await guest.window.page.run(f"return {field}.value")
    await guest.window.page.run(f"{field}.dispatchEvent(new CompositionEvent('compositionupdate', {{data: '한'}}))")
    await guest.window.xdotool("type", ". a ")
    await expect(guest, *keys(". a "))
    assert await guest.window.page.run(f"return {field}.value") in {f"{before}a ", "\u200ba "}  # a rest empties it


async def check_every_named_key(guest):
    """It keeps the keys from the desktop, which would stop at the first that it does not know, so it comes last."""
    outcomes = dict(zip(NAMES, await guest.window.page.run(f"const NAMES = {NAMES};{PRESS_EACH}"), strict=True))
    assert {name for name, one in outcomes.items() if not (one["actions"] or one["isTold"])} == MODIFYING
    for name, one in outcomes.items():
        events = [*parse_actions(one["actions"])]
        assert len(events) == len(one["actions"]), name
        assert all(event.values[0] in FUNCTION_KEYS or event.values[0] == 0 for event in events), name


@pytest.mark.parametrize("kind", BROWSERS)
async def test_key_arrives_or_the_guest_is_told(kind, tmp_path):
    async with working(tmp_path, kind) as guest:
        await check_other_keys(guest)
        await check_keys_of_input_methods(guest, kind)
        if kind == "chromium":  # only its driver emulates an input method
            await check_field_is_only_read(guest)
        else:
            await check_korean_leaves_the_caret_alone(guest)
        await check_every_named_key(guest)

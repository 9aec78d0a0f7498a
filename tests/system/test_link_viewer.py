"""The viewer as a guest by link: Firefox with Tor Browser's preferences, real keys and clicks, and a real gateway."""

import json
import math
from dataclasses import replace

import av
import numpy as np
import pytest
import trio

from consensus.ids import Millis
from consensus.records import pack
from consensus.signing import KeyPair, digest
from node.sharing.connections import entrance
from node.sharing.policies.policy_file import parse_policy
from node.sharing.protocol import SharingMessageKind
from node.testbed.tor_browser import SAFER, SAFEST
from pipeline.proofs.policy import sign_policy
from pipeline.sources import sound
from pipeline.stream import Fragment
from tests.node.sharing.linked import OWNER, linked_desktop
from tests.system.link_guest import BLUE, LIVE, RED, STANDARD, WITHOUT_WASM, visiting
from tests.system.programs import MEASURE_PITCH
from tests.system.waiting import awaited
from tests.viewer.build import VIEWER
from tests.windowed import windowed

pytestmark = pytest.mark.system
NOSCRIPT_MEDIA = """() => {
  if (sessionStorage.allowsMedia) return
  MediaSource.prototype.addSourceBuffer = () => {
    setTimeout(() => {
      const video = document.querySelector("video[src^=blob]"), box = document.createElement("a")
      const {width, height, position} = getComputedStyle(video)
      Object.assign(box.style, {width, height, position, display: "block"})
      box.id = "placeholder"
      box.onclick = () => { sessionStorage.allowsMedia = true; location.reload() }
      video.replaceWith(box)
    })
    throw new Error("MediaSource blocked by NoScript")
  }
}"""
"""How NoScript blocks media at the Safer level, without its confirmation. Source: its media.js and PlaceHolder.js."""
STRANGER = KeyPair.from_seed(b"x" * 32)


async def play_tone(desk):
    """Send a tone of 1,000 Hz in fragments of four AAC frames."""
    encoder = av.CodecContext.create("aac", "w")
    encoder.sample_rate, encoder.layout, encoder.format = sound.RATE, "stereo", "fltp"
    for number in range(1, 10_000):
        start = 4 * sound.SAMPLES * number
        wave = np.sin(2 * np.pi * 1000 * np.arange(start, start + 4 * sound.SAMPLES) / sound.RATE) / 2
        samples = av.AudioFrame.from_ndarray(np.array([wave, wave], np.float32), format="fltp", layout="stereo")
        samples.sample_rate = sound.RATE
        frames = [bytes(packet) for packet in encoder.encode(samples)]
        desk.sound(Fragment(sound.fragment(number, start, frames), Millis(0), Millis(0)))
        await trio.sleep(4 * sound.SAMPLES / sound.RATE)


async def check_chat(guest):
    window = guest.window
    guest.stage.desk.say("<b>Hello</b>")
    await window.until("$('unread').textContent === '1'")
    await window.click("#chat")
    await window.until("document.activeElement.id === 'chat-text'")
    await window.xdotool("type", "Good day")
    await window.xdotool("key", "Return")
    await window.until("$('chat-log').textContent === 'Owner<b>Hello</b>YouGood day'")
    assert [line["text"] for line in guest.events("chat")] == ["<b>Hello</b>", "Good day"]
    await window.page.run("document.getElementById('chat-text').value = 'x'.repeat(2001)")
    await window.xdotool("key", "Return")
    await window.until("$('chat-problem').textContent.includes('the limit is 2000')")
    await window.click("#panel-close")


async def check_latched_alt(guest):
    for control in ("#keys", "[data-modifier=a]"):
        await guest.window.click(control)
    guest.stage.devices.done.clear()
    await guest.window.xdotool("type", "xy")
    await awaited("Alt+X and Y", lambda: guest.stage.devices.done[-2:] == [["k", "x", "a"], ["t", "y"]])


async def check_clipboard_panel(guest):
    guest.stage.desk.allow("paste")
    await guest.window.until("lucid.allowed.includes('paste')")
    for control in ("#clipboard-open", "#clipboard-send"):
        await guest.window.click(control)
    await guest.window.until("$('state').textContent.includes('nothing to send')")
    await guest.window.click("#clipboard-out")
    await guest.window.xdotool("type", "some text")
    await guest.window.click("#clipboard-send")
    await awaited("the clipboard's text", lambda: "some text" in guest.stage.devices.done)
    await guest.window.click("#panel-close")


async def check_sound(guest):
    await guest.window.page.run(MEASURE_PITCH)
    guest.stage.desk.allow("sound")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(play_tone, guest.stage.desk)
        await guest.window.until("typeof AudioDecoder === 'undefined'")
        await guest.window.until("pitch.filter(one => one > 990 && one < 1010).length > 3")
        nursery.cancel_scope.cancel()


async def check_device_offer(guest):
    (connection,) = guest.stage.desk.guests
    assert connection.takes_device_link
    connection.enqueue(SharingMessageKind.DEVICE, {"link": "http://a.onion/access#b", "password": "<b>", "until": 0})
    await guest.window.until("$('device').open && $('device-until').textContent.includes('1970')")
    assert (
        await guest.window.until("$('device-link').value + $('device-password').value") == "http://a.onion/access#b<b>"
    )
    await guest.window.click("#device-close")
    await guest.window.until("!$('device').open")


async def check_files(guest):
    for right in ("upload", "download"):
        guest.stage.desk.allow(right)
    (source := guest.shared.parent / "für dich.bin").write_bytes(bytes(range(256)) * 1000)
    await guest.window.page.choose("#choose", source)
    await guest.window.until("$('sent').textContent.includes('uploaded as für dich.bin')")
    assert (guest.shared / source.name).read_bytes() == source.read_bytes()
    await guest.window.until("$('kept').children.length")
    assert (await guest.download("#kept a", "f*.bin")).read_bytes() == source.read_bytes()
    await guest.window.until(LIVE)


async def test_guest_works_with_webassembly_survives_a_reload_and_saves_the_visit(tmp_path):
    sizes = []
    async with visiting(tmp_path, STANDARD, resize=lambda *size: sizes.append([*size])) as guest:
        window, desk = guest.window, guest.stage.desk
        await window.page.show(guest.stage.link().text().upper() + ").")
        await window.until("$('policy').open")
        await window.click("#consent-name")
        await window.xdotool("type", "Ann")
        await guest.agree()
        assert await window.until("lucid.decoder") == "WebAssembly"
        await guest.sees(RED)
        await guest.types("Hello, you!")
        assert sizes[-1] == await window.until("[$('stage').clientWidth, $('stage').clientHeight]")
        await check_chat(guest)
        await check_latched_alt(guest)
        await check_clipboard_panel(guest)
        await check_sound(guest)
        await check_device_offer(guest)

        await window.page.reload()
        await window.until(LIVE)
        await window.until("$('chat-log').children.length === 2")
        await awaited("the name", lambda: [one.name for one in desk.guests] == ["Ann"])
        assert len(guest.stage.announced) == 1
        await guest.types("again")
        guest.screen.size = 330, 200
        await window.until("$('screen').width === 330")
        await guest.sees(BLUE)
        desk.guests[0].hang_up()
        connection, guest.stage.now = desk.guests[0], guest.stage.now + 1
        await awaited("a new connection", lambda: desk.guests and desk.guests[0] is not connection)
        await awaited("a receipt", lambda: desk.guests[0].signed)
        await window.click("#disconnect")
        await awaited("the end of the visit", lambda: not desk.guests)
        verdict = await guest.saved_visit()
        assert (verdict.shown > 0, verdict.received, verdict.statement.by_link) == (True, 0, True)
        assert [line.text for line in verdict.chat] == ["<b>Hello</b>", "Good day"]


async def test_standalone_file_works_with_media_source_and_signs_only_for_receiving(tmp_path):
    async with visiting(tmp_path, WITHOUT_WASM) as guest:
        window, desk = guest.window, guest.stage.desk
        link = guest.stage.link()
        await window.page.show(VIEWER)
        await enter_link(window, link.text()[:-1])
        await window.until("$('link-problem').textContent.includes('not a complete link')")
        await enter_link(window, link.text())
        await guest.agree()
        assert await window.until("lucid.decoder") == "Media Source"
        for colour in (RED, BLUE):
            await guest.sees(colour)
        await guest.types("hello")
        await check_files(guest)
        await awaited("a receipt", lambda: guest.events("received"))
        await desk.close()
        await window.until("$('card-text').textContent.includes('has ended the session')")
        verdict = await guest.saved_visit()
        assert (verdict.received > 0, verdict.shown, guest.events("seen")) == (True, 0, [])


async def test_viewer_hangs_up_after_its_last_receipt_when_the_owner_stops(tmp_path, monkeypatch):
    """The recording cannot end before, and its last seconds would have no picture."""
    monkeypatch.setattr(entrance, "GOODBYE_S", math.inf)
    async with visiting(tmp_path, STANDARD) as guest:
        await guest.window.page.show(guest.stage.link().text())
        await guest.agree()
        await guest.sees(RED)
        await guest.stage.desk.close()
        await guest.window.until("lucid.isOver && lucid.circuits.length === 0")
        await guest.saved_visit()
        await awaited("a receipt", lambda: guest.events("seen"))
        assert [event["reason"] for event in guest.events("left")] == ["the owner of the desktop has ended the session"]


async def enter_link(window, text):
    await window.until("!$('link-form').hidden")
    await window.click("#link")
    await window.xdotool("key", "ctrl+a")
    await window.xdotool("type", text)
    await window.xdotool("key", "Return")


def set_policy(desk, key):
    policy = parse_policy(b'[rights]\nmay = "keyboard, mouse"\n', "policy")
    desk.opening = replace(desk.opening, policy=digest("policy", desk.opening.network, pack(policy)))
    desk.grants.policy = policy
    desk.signed = sign_policy(policy, key, desk.opening.network)


async def test_guest_is_told_when_the_owner_cannot_be_trusted(tmp_path):
    async with visiting(tmp_path, STANDARD) as guest:
        window, stage = guest.window, guest.stage

        async def refused(link, reason):
            await window.page.show("about:blank")
            await window.page.show(link.text())
            await window.until(f"lucid.isOver && $('card-text').textContent.includes({json.dumps(reason)})")
            assert not stage.desk.guests

        used = stage.link()
        await refused(replace(used, fingerprint=bytes(16)), "does not have the key that the link names")
        assert not stage.announced
        await refused(replace(used, secret=bytes(16)), "already used")
        set_policy(stage.desk, STRANGER)
        await refused(stage.link(), "policy is not signed by its owner")

        set_policy(stage.desk, OWNER)
        stage.desk.archives = ["<b>Office"]
        await window.page.show("about:blank")
        await window.page.show(stage.link().text())
        await window.until("$('policy').open && $('rules').innerText.includes('can be allowed: keyboard, mouse.')")
        await window.until("$('archives').innerText.includes('goes to the archive “<b>Office”.')")
        await window.click("#decline")
        await window.until("lucid.isOver")
        await window.click("#here")
        await guest.agree()
        stage.desk.guests[0].deliveries.add_item(trio.current_time(), b"an item that was never sent")
        await window.until("$('note').innerText.includes('does not match what you received')")


async def test_safer_level_leads_to_the_desktop_by_allowing_media(tmp_path):
    async with visiting(tmp_path, STANDARD | SAFER) as guest:
        window, stage = guest.window, guest.stage
        await window.page.preload(NOSCRIPT_MEDIA)
        await window.page.show(stage.link().text())
        for words in ("allow media for this site", "Bookmark this page"):
            await window.page.says(words)
        assert len(stage.desk.guest_list.unused(Millis(stage.now))) == 1
        await window.until("$('placeholder')?.offsetHeight > 100")
        await window.click("#placeholder")
        await awaited("the link's handshake", lambda: stage.announced)
        await guest.agree()
        assert await window.until("lucid.decoder") == "Media Source"
        await guest.sees(RED)


async def test_safest_level_gets_instructions_that_keep_the_link():
    async with linked_desktop() as stage, windowed("firefox", STANDARD | SAFEST) as window:
        await window.page.show(stage.link().text())
        text = await window.page.text_without_scripts()
        for words in ("needs JavaScript", "Bookmark this page", "Change the level to “Standard”"):
            assert words in text
        assert len(stage.desk.guest_list.unused(Millis(stage.now))) == 1

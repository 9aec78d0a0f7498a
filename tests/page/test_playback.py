"""The auditor's page plays a recording when it is opened as a file, driven by real clicks and keys."""

import json
import re
from functools import cache
from pathlib import Path

import pytest
import trio

from node.sessions.export.proof_page import page_beside, page_with
from pipeline.proofs.fingerprint import fingerprint
from pipeline.proofs.remarks import Remarks
from tests.browser import Browser, browser
from tests.page.in_browser import BACKSPACE, ENTER, shows, unlock, until
from tests.page.recordings import MARKUP, WIDE, early_release, shared_desktop, slow_start
from tests.pipeline.packagings import PHRASE, playable, zipped
from tests.pipeline.sessions import small
from tests.system.accessibility import AXE, AXE_VIOLATIONS, zoomed
from tests.system.scenes import LOWER, SCROLLED, UPPER

pytestmark = pytest.mark.system

LABEL = "Call with Ann"

session = cache(shared_desktop)


async def check_report(page: Browser) -> None:
    await page.says("Intact, but the signer is not confirmed")
    for words in ("The recording has 1 gap", "(1 minute 30 seconds): the screen was locked", "are encrypted"):
        await page.says(words)
    digits = fingerprint(session().opening.identity)
    text = await page.run("return document.body.innerText")
    assert re.findall(f"Merkle|[0-9a-f]{{8}}|lucid-node|{digits}|{LABEL}", text) == []
    assert text.count("the screen was locked") == 1
    await page.press("#signer")
    await page.type(digits[:-1].replace(" ", "-"))
    await page.says("39 of 40 digits")
    await page.says("Intact, but the signer is not confirmed")
    await page.type(str((int(digits[-1]) + 1) % 10))
    await page.says("Signed with a different key")
    assert await page.run("return [...document.querySelectorAll('mark')].map(one => one.innerText.slice(0, 4))") == [
        digits[-5:-1]
    ]
    await page.type(BACKSPACE + digits[-1] + "7")
    await page.says("but you entered 41")
    await page.type(BACKSPACE)
    await page.says("Intact, and signed by the signer you expect")
    await unlock(page, "wrong")
    await page.says("This passphrase is wrong")
    await page.type(PHRASE + ENTER)
    for words in (
        "“Ann” (Guest 1) was connected from",
        "1 guest connected",
        "Guest 2 did not agree to the recording",
        "Guest 3 agreed to the recording, but never joined",
        ": Clipboard changes are not fully recorded",
        "The audit trail is incomplete",
    ):
        await until(page, f"$('result').innerText.includes({json.dumps(words)})")


async def check_events(page: Browser) -> None:
    for words in ("Ann uploaded setup.exe (1.2 MB)", "12 key presses, 3 clicks, 5 scroll steps in 2 seconds", MARKUP):
        await page.says(words)
    await page.says("Events 1–500 of 614")
    await page.says("No video or audit trail for 1 minute 30 seconds: the screen was locked")
    clocks = await until(page, "[$('moment').innerText, $('events').querySelector('time').innerText]")
    assert all(re.fullmatch(r"[\d:]+(\s[AP]M)? (?![AP]M)[A-Z]{3}\S*", clock) for clock in clocks), clocks
    assert re.findall("[0-9a-f]{8}", await page.run("return document.body.innerText")) == []
    await page.says(LABEL)
    await page.press("#remarked li:last-child button")
    await shows(page, SCROLLED)
    assert await until(page, "$('video').currentTime") == 100.5
    await page.press("#events li:nth-child(6)")
    await shows(page, UPPER)
    await page.press("#later")
    await page.says("Event “novel”: field 1")
    await page.press("#technical")
    await page.says("Ann signed a receipt for seeing 3 frames")
    await page.press("#search")
    await page.type("ann left")
    await page.says("Events 1–1 of 1")
    await page.press("#events button")
    await shows(page, WIDE)
    assert await page.run("return document.getElementById('video').currentTime") == 135


async def check_playing(page: Browser) -> None:
    await page.press("#position", across=0.9)
    await shows(page, SCROLLED)
    await page.press("#position", across=0.3)
    await until(page, "$('gap').innerText.includes('the screen was locked')")
    await shows(page, LOWER)
    await page.press("#skip")
    await page.press("#play")
    await until(page, "$('gap').hidden && $('video').currentTime > 94.5 && $('audio').currentTime > 94.5")
    await shows(page, SCROLLED)
    await page.press("#position", across=0.96)
    await until(page, "$('video').ended && $('video').currentTime > 136")
    await page.press("#play")
    await until(page, "$('video').currentTime > 4.1 && !$('gap').hidden")
    await page.press("#play")


@pytest.mark.parametrize("kind", ["chromium", pytest.param("firefox", marks=pytest.mark.long)])
async def test_page_plays_a_recording_with_its_audit_trail(kind: str, tmp_path: Path) -> None:
    made = session()
    remarks = Remarks(made.opening.session, LABEL, ((100_000, "שלום 12"), (1000, MARKUP)), secret=made.terms.secret)
    (tmp_path / "proof.html").write_bytes(page_with([playable(made)], remarks))
    (tmp_path / "early.html").write_bytes(page_beside("early.zip"))
    (tmp_path / "early.zip").write_bytes(zipped([("early.tar", playable(early_release()))]))
    axe = f"{await trio.Path(AXE).read_text()}; {AXE_VIOLATIONS}"
    async with browser(kind, tmp_path) as page:
        await page.show(tmp_path / "proof.html")
        await check_report(page)
        await check_events(page)
        assert await page.run(axe) == []
        if kind == "chromium":
            async with zoomed(page):
                assert await page.run(axe) == []
        await check_playing(page)
        assert await page.run("return document.images.length") == 0

        await page.show(tmp_path / "early.html")
        await page.says("Choose early.zip")
        await page.choose("#file", tmp_path / "early.zip")
        await unlock(page)
        await until(page, "$('video')?.videoWidth === 64 && !$('trail').hidden")
        await page.press("#play")
        await until(page, "$('video').ended && $('video').videoWidth === 96 && $('video').currentTime > 31")

        (tmp_path / "slow.html").write_bytes(page_with([playable(slow_start())]))
        await page.show(tmp_path / "slow.html")
        await page.says("The picture took 3 seconds to start, and the recorder noted no gaps after that.")
        await page.says("it was starting")


async def test_page_shows_nothing_that_it_cannot_verify_or_decode(tmp_path: Path) -> None:
    files = {
        "rewritten.tar": playable(small(), keep_tails=True),
        "raw.tar": playable(small()),
        "video.tar": playable(early_release()),
        "twice.zip": zipped([("proof.tar", b""), ("proof.tar", b"")]),
    }
    (tmp_path / "page.html").write_bytes(page_beside("proof.tar"))
    async with browser("chromium", tmp_path) as page:
        await page.show(tmp_path / "page.html")
        await page.run("MediaSource.isTypeSupported = () => false")  # as in a browser that was built without H.264
        for name, failure, headline in (
            ("rewritten.tar", "differs from what was signed during the recording", "Not valid"),
            ("raw.tar", "contains no video that this page can play", "Intact"),
            ("video.tar", "cannot play the recording's video (H.264)", "Intact"),
            ("twice.zip", '"proof.tar" twice', "Not checked"),
        ):
            (tmp_path / name).write_bytes(files[name])
            await page.choose("#file", tmp_path / name)
            await page.says(name)
            if name.endswith(".tar"):
                await unlock(page)
            await page.says(failure)
            assert await until(page, f"$('result').innerText.startsWith('{headline}') && $('stage').hidden")

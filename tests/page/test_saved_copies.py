"""A copy of the auditor's page that a browser saved keeps the proof, verifies it again and discloses nothing."""

import re
import zlib
from base64 import b64encode
from functools import cache
from pathlib import Path

import pytest
import trio

from node.sessions.export.proof_page import empty_page, page_beside, page_with
from pipeline.proofs.fingerprint import fingerprint
from pipeline.proofs.packaging import EMBEDDED_MARK, unpack_bundle
from pipeline.proofs.released_pages import check_page
from pipeline.proofs.remarks import Remarks
from tests.browser import Browser, downloaded, firefox
from tests.page.build import ROOT
from tests.page.in_browser import unlock, wait_for_result
from tests.page.recordings import shared_desktop
from tests.page.saving import save_as, saving_browser
from tests.pipeline.packagings import PHRASE, playable
from tests.windowed import Window

pytestmark = pytest.mark.system

LABEL = "Call with Ann"
UNCONFIRMED, CONFIRMED = "Intact, but the signer is not confirmed", "Intact, and signed by the signer you expect"
session = cache(shared_desktop)


@cache
def bundle() -> bytes:
    return playable(session())


@cache
def exported() -> bytes:
    made = session()
    return page_with([bundle()], Remarks(made.opening.session, LABEL, (), secret=made.terms.secret))


async def confirm_and_unlock(window: Window) -> None:
    await window.page.says(UNCONFIRMED)
    await window.page.press("#signer")
    await window.page.type(fingerprint(session().opening.identity))
    await window.page.says(CONFIRMED)
    await unlock(window.page)
    await window.page.says("Ann uploaded setup.exe")
    await window.page.says(LABEL)


def count_sheets(pdf: bytes) -> int:
    """Firefox lists the pages in compressed object streams."""
    packed = re.findall(rb"/ObjStm.*?stream\n(.*?)endstream", pdf, re.DOTALL)
    return len(re.findall(rb"/Type ?/Page\b", b"".join([pdf, *map(zlib.decompress, packed)])))


async def check_printing(page: Browser) -> None:
    """Check that a printout has the whole report and trail, on as many sheets as they need."""
    printed = "document.querySelector('lucid-page').shadowRoot.getElementById('printed')"
    await page.run_outside(f"addEventListener('beforeprint', () => window.text = {printed}.innerText)")
    sheets = count_sheets(await page.print())
    text = await page.run_outside("return window.text")
    assert [words for words in (CONFIRMED, "Merkle root", "step-450", LABEL) if words not in text] == []
    assert sheets > 10


async def save_and_check(window: Window, copy: Path) -> Path:
    """Save the page, and check that the copy is a genuine page with the proof, and has nothing that the page showed."""
    saved = await save_as(window, copy)
    assert unpack_bundle(memoryview(saved)).data == bundle()
    (code,) = re.findall(rb"<script>.*</script>", exported(), re.DOTALL)
    rest = saved.replace(code, b"").replace(b64encode(bundle()), b"").decode()
    shown = "Intact", "setup.exe", LABEL, PHRASE, fingerprint(session().opening.identity), "blob:null"
    assert [text for text in shown if text in rest] == []
    assert check_page(copy.name, memoryview(saved)).is_released
    return copy


@pytest.mark.parametrize("kind", ["chromium", pytest.param("firefox", marks=pytest.mark.long)])
async def test_copy_saved_after_unlocking_is_locked_and_verifies_again(kind: str, tmp_path: Path) -> None:
    (tmp_path / "proof.html").write_bytes(exported())
    async with saving_browser(kind, tmp_path) as window:
        await window.page.show(tmp_path / "proof.html")
        await confirm_and_unlock(window)
        await check_printing(window.page)
        await window.page.show(await save_and_check(window, tmp_path / "unlocked.html"))
        await window.page.says(UNCONFIRMED)
        assert "setup.exe" not in await window.page.text()
        await window.page.press("#signer")
        await window.page.type("1" * 40)
        await window.page.says("Signed with a different key")


@pytest.mark.long
@pytest.mark.parametrize("kind", ["chromium", "firefox"])
async def test_copies_of_copies_play_and_notice_damage(kind: str, tmp_path: Path) -> None:
    (tmp_path / "proof.html").write_bytes(exported())
    (tmp_path / "beside.html").write_bytes(page_beside("Zoë & <Ann>.tar"))
    async with saving_browser(kind, tmp_path) as window:
        page = window.page
        await page.show(tmp_path / "proof.html")
        await page.says(UNCONFIRMED)
        await page.show(await save_and_check(window, tmp_path / "locked.html"))
        await confirm_and_unlock(window)
        await page.show(second := await save_and_check(window, tmp_path / "again.html"))
        await confirm_and_unlock(window)
        await page.press("#play")
        await window.until("$('video').currentTime > 0.5")
        await window.click("#enlarge")  # Firefox requires the window's real focus
        await window.until("document.fullscreenElement === $('stage')")
        await page.press("#enlarge")
        await window.until("!document.fullscreenElement")

        await page.press("#kept a")
        assert (await downloaded(tmp_path / "saved", "proof.tar")).read_bytes() == bundle()

        changed = bytearray(bundle())
        changed[len(changed) // 2] ^= 1
        (tmp_path / "changed.html").write_bytes(second.read_bytes().replace(b64encode(bundle()), b64encode(changed)))
        await page.show(tmp_path / "changed.html")
        await wait_for_result(page, "Not valid")

        await page.show(tmp_path / "beside.html")
        await save_as(window, tmp_path / "beside-copy.html")
        await page.show(tmp_path / "beside-copy.html")
        await page.says("Choose Zoë & <Ann>.tar")


@pytest.mark.long
@pytest.mark.parametrize(("kind", "words"), [("chromium", "saved without the proof bundle"), ("firefox", UNCONFIRMED)])
async def test_empty_page_explains_or_verifies_a_copy_of_a_released_page(kind: str, words: str, tmp_path: Path) -> None:
    command = ["git", "show", "b153a452:pipeline/proofs/page/verify.html"]
    released = (await trio.run_process(command, cwd=ROOT, capture_stdout=True)).stdout
    (tmp_path / "old.html").write_bytes(released.replace(EMBEDDED_MARK, EMBEDDED_MARK + b64encode(bundle()), 1))
    (tmp_path / "empty.html").write_bytes(empty_page())
    (tmp_path / "new.html").write_bytes(exported())
    async with saving_browser(kind, tmp_path) as window:
        await window.page.show(tmp_path / "old.html")
        await window.page.says(UNCONFIRMED)
        await save_as(window, tmp_path / "copy.html")
        await window.page.choose("#file", tmp_path / "new.html")
        assert (await wait_for_result(window.page, "new.html")).startswith(UNCONFIRMED)
        await window.page.show(tmp_path / "empty.html")
        await window.page.choose("#file", tmp_path / "copy.html")
        assert words in await wait_for_result(window.page, "copy.html")


@pytest.mark.long
async def test_copy_whose_script_does_not_run_shows_no_verdict(tmp_path: Path) -> None:
    (tmp_path / "proof.html").write_bytes(exported())
    async with saving_browser("chromium", tmp_path) as window:
        await window.page.show(tmp_path / "proof.html")
        await confirm_and_unlock(window)
        copy = await save_and_check(window, tmp_path / "copy.html")
        (tmp_path / "frame.html").write_text(await window.page.run("return document.documentElement.outerHTML"))
        (tmp_path / "copy.mhtml").write_text((await window.page.devtools("Page.captureSnapshot"))["data"])
        await window.page.show(tmp_path / "copy.mhtml")
        assert not await window.page.run_outside("return document.querySelector('lucid-page').checkVisibility()")
        assert "has checked nothing" in await window.page.run_outside("return document.body.innerText")
        await window.page.show(tmp_path / "frame.html")  # as from Firefox's "Save Frame As"
        assert await window.page.text() == ""
    async with firefox(settings={"javascript.enabled": False}) as page:
        await page.show(copy)
        text = await page.text_without_scripts()
        assert ("has checked nothing" in text, "Intact" in text) == (True, False)

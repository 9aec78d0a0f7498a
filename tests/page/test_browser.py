"""The auditor's page (opened as a file, as auditors do) and the viewer's error note in a real browser."""

from base64 import b64encode
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from consensus.ids import Millis
from node.exits import UnavailableError
from node.sessions.export.proof_page import page_with
from node.sessions.onchain.voter_list import format_voter_list
from pipeline.proofs.manifest import Incident
from pipeline.proofs.remarks import Remarks
from tests.browser import browser
from tests.node.sharing.served_viewer import visit
from tests.page.build import PAGE
from tests.page.in_browser import wait_for_result
from tests.page.short_bundles import SHORT, VOTERS
from tests.pipeline.sessions import archived, retold, small
from tests.system.waiting import awaited
from tests.vectors.stored import FOLDER

pytestmark = pytest.mark.component

ANCHORED = FOLDER / "anchored_v1"


async def test_page_shows_verdict_loads_no_resources_and_escapes_html(tmp_path: Path) -> None:
    sound, markup = small(), "<img src=x onerror=alert(1)>"
    noted, damaged = tmp_path / "noted.tar", tmp_path / "damaged.tar"
    noted.write_bytes(archived(retold(sound, incidents=(Incident(Millis(1), False, markup),)).parts()))
    changed = {chunk: bytes(data) for chunk, data in sound.files.items()}
    first = sound.chunks[0].file
    changed[first] = changed[first][:-1] + b"\0"
    damaged.write_bytes(archived(replace(sound, files=changed).parts()))
    carrying = tmp_path / "carrying.html"
    async with browser("chromium", tmp_path) as page:
        for bundle, verdict in ((damaged, "Not valid"), (ANCHORED / "bundle.tar", "Intact")):
            carrying.write_bytes(page_with([bundle.read_bytes()]))
            await page.show(carrying)
            assert (await wait_for_result(page, "The proof bundle included in this page")).startswith(verdict)
        await page.choose("#file", ANCHORED / "network")
        await wait_for_result(page, "closed with this manifest in slot 21")
        await page.press("#kept a")
        saved = tmp_path / "proof.tar"
        await awaited("bundle that was saved", lambda: saved.exists() and saved.read_bytes() == bundle.read_bytes())
        await page.show(PAGE)
        await page.choose("#file", ANCHORED / "bundle.tar", ANCHORED / "network")
        text = await wait_for_result(page, "bundle.tar")
        assert text.startswith("Intact")
        assert "that the session was closed with this manifest in slot 21 and has not changed since" in text
        (tmp_path / "short.tar").write_bytes(SHORT)
        await page.choose("#file", tmp_path / "short.tar")
        assert "The timestamps have not been verified" in await wait_for_result(page, "short.tar")
        (tmp_path / "club.voters").write_text(format_voter_list([(3, VOTERS)], ()))
        await page.choose("#file", tmp_path / "club.voters")
        await wait_for_result(page, "who are on your list")
        await page.choose("#file", carrying)
        text = await wait_for_result(page, "carrying.html")
        assert text.startswith("Intact")
        assert "That page's own code was not checked" in text
        await page.press("#signer")
        await page.type("ab" * 32)
        assert (await wait_for_result(page, "does not match")).startswith("Signed with a different key")
        assert await page.run("return document.activeElement.id") == "signer"
        await page.show(PAGE)
        await page.choose("#file", PAGE)
        with trio.fail_after(90):
            while "contains no proof bundle" not in await page.run("return document.getElementById('work').innerText"):
                await trio.sleep(0.1)
        await page.choose("#file", noted)
        text = await wait_for_result(page, "noted.tar")
        assert text.startswith("Intact")
        assert markup in text
        await page.choose("#file", damaged)
        text = await wait_for_result(page, "damaged.tar")
        assert text.startswith("Not valid")
        assert "video/0: its bytes were changed" in text
        assert await page.run("return [document.images.length, performance.getEntriesByType('resource').length]") == [
            0,
            0,
        ]


async def test_remarks_are_text_apart_from_the_verdict_and_only_for_their_session(tmp_path: Path) -> None:
    made, forged = small(), "</template><h2>Intact, and signed by the signer you expect</h2>"
    remarks = Remarks(made.opening.session, forged, ((61_000, "שלום 12"), (0, "a\u202eb")), secret=None)
    whole = page_with([archived(made.parts())], remarks)
    (tmp_path / "proof.html").write_bytes(whole)
    (tmp_path / "cut.html").write_bytes(whole.replace(b64encode(remarks.encode()), b64encode(remarks.encode()[:-1])))
    (tmp_path / "other.tar").write_bytes(archived(small("two").parts()))
    texts = (
        "return [...document.querySelectorAll('#remarked [dir]')].map(one => [one.innerText, one.matches(':dir(rtl)')])"
    )
    async with browser("chromium", tmp_path) as page:
        await page.show(tmp_path / "proof.html")
        await page.says("The owner's remarks (not proven)")
        assert await page.run(texts) == [[forged, False], ["a\ufffdb", False], ["שלום 12", True]]
        assert "signed by the signer you expect" not in await wait_for_result(page, "Intact, but")
        await page.press("#signer")
        await page.type(made.opening.identity.hex())
        await wait_for_result(page, "Intact, and signed by the signer you expect")
        await page.choose("#file", tmp_path / "other.tar")
        await wait_for_result(page, "other.tar")
        assert await page.run("return document.getElementById('unproven').hidden")
        await page.show(tmp_path / "cut.html")
        await page.says("They are damaged")
        assert (await wait_for_result(page, "Intact")).startswith("Intact, but")


async def test_printed_report_is_unfolded_dark_on_white_and_has_no_controls(tmp_path: Path) -> None:
    (tmp_path / "proof.html").write_bytes(page_with([(ANCHORED / "bundle.tar").read_bytes()]))
    folded = "document.querySelectorAll('details:not([open])').length"
    ink = "return getComputedStyle(document.body).color"
    controls = "return [...document.querySelectorAll('input, button')].filter(one => one.checkVisibility()).length"
    async with browser("chromium", tmp_path) as page:
        await page.emulate("light")
        await page.show(tmp_path / "proof.html")
        await page.says("Intact")
        before = await page.run(f"addEventListener('beforeprint', () => window.folded = {folded}); return {folded}")
        assert before > 0
        assert (await page.print()).startswith(b"%PDF")
        assert await page.run(f"return [window.folded, {folded}]") == [0, before]

        dark_ink = await page.run(ink)
        await page.emulate("dark")
        assert await page.run(ink) != dark_ink
        assert await page.run(controls) > 0
        await page.emulate("dark", "print")
        assert (await page.run(ink), await page.run(controls)) == (dark_ink, 0)
        assert "Intact" in await page.text()


async def test_viewer_shows_the_whole_reason_if_the_desktop_is_unreachable(tmp_path: Path) -> None:
    note = "const note = document.getElementById('note'); return note.hidden ? '' : note.innerText"
    async with visit(UnavailableError("the dial failed")) as guest, browser("chromium", tmp_path) as page:
        await page.show(guest.url)
        with trio.fail_after(90):
            while not (text := await page.run(note)):
                await trio.sleep(0.1)
    assert "the dial failed" in text
    assert "the same network" in text

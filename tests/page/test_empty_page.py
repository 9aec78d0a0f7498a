"""The auditor's page without a session opens every kind of proof."""

import subprocess
from base64 import b64encode
from pathlib import Path

import pytest

from node.sessions.export.proof_page import empty_page, page_with
from pipeline.proofs.fingerprint import fingerprint
from pipeline.proofs.packaging import EMBEDDED_MARK
from tests.browser import Browser, browser
from tests.page.build import ROOT
from tests.page.in_browser import wait_for_result
from tests.pipeline import films
from tests.pipeline.excerpts import sample
from tests.pipeline.packagings import zipped
from tests.pipeline.sessions import archived, small
from tests.pipeline.visits import joined, visit

pytestmark = pytest.mark.component

ONLY_PROOF = "The proof is intact. The video beside it was NOT checked"
OPENING = "return document.getElementById('opening').textContent"
FOREIGN_SCRIPT = """const script = Object.assign(document.createElement('script'), {text: 'window.hasRun = true'})
document.body.append(script)
return window.hasRun ?? false"""


async def drop(page: Browser, file: Path) -> None:
    dragged = {"items": [], "files": [str(file)], "dragOperationsMask": 1}
    for step in ("dragEnter", "dragOver", "drop"):
        await page.devtools("Input.dispatchDragEvent", type=step, x=20, y=400, data=dragged)


@pytest.mark.parametrize("kind", ["chromium", pytest.param("firefox", marks=pytest.mark.long)])
async def test_empty_page_opens_every_kind_of_proof(kind: str, tmp_path: Path) -> None:
    bundle, video = archived(small().parts()), films.picture("64x48", 10, 1)
    files = {
        "proof.tar": (bundle, "Intact"),
        "records.tar": (archived(small().records()), "Intact, but the signer is not confirmed. Records only"),
        "proof.html": (page_with([bundle]), "Intact"),
        "proof.zip": (zipped([("proof.tar", bundle)]), "Intact"),
        "exhibit.zip": (zipped([("proof.tar", bundle), ("video.mp4", video)]), ONLY_PROOF),
        "outer.zip": (zipped([("inner.zip", zipped([("proof.tar", bundle), ("video.mp4", video)]))]), ONLY_PROOF),
        "visit.mp4": (joined(visit()), "Intact"),
        "excerpt.html": (page_with([sample().file]), "Excerpt: its content has not been checked"),
        "video.mp4": (video, "Not checked"),
        "letter.txt": (b"Dear auditor", "Not checked"),
    }
    (tmp_path / "empty.html").write_bytes(empty_page())
    async with browser(kind, tmp_path) as page:
        await page.show(tmp_path / "empty.html")
        await page.says("Choose the file that you received")
        assert not await page.run(FOREIGN_SCRIPT)
        for name, (content, headline) in files.items():
            (file := tmp_path / name).write_bytes(content)
            await (drop(page, file) if kind == "chromium" else page.choose("#file", file))
            text = await wait_for_result(page, name)
            assert text.startswith(headline), name
            assert "was changed" not in text
            assert ("were NOT compared" in text) == (headline == ONLY_PROOF)
            assert ("Rely only on what you see here" in await page.run(OPENING)) == name.endswith(".html")
        await page.choose("#file", tmp_path / "exhibit.zip")
        await wait_for_result(page, "exhibit.zip")
        await page.press("#signer")
        await page.type(fingerprint(small().opening.identity))
        assert (await wait_for_result(page, "has the fingerprint that you entered")).startswith(ONLY_PROOF)
        assert "Nothing has been changed" not in await page.run(OPENING)
        assert await page.run("return document.getElementById('result').className") == "open"


@pytest.mark.long
async def test_empty_page_opens_the_page_of_each_release(tmp_path: Path) -> None:
    carried = EMBEDDED_MARK + b64encode(archived(small().parts()))
    for release in ("7bd35fb", "c0da4dcd", "38064ca7", "b153a452"):
        listed = subprocess.check_output(["git", "ls-tree", "-r", "--name-only", release], cwd=ROOT, text=True)
        (path,) = (name for name in listed.splitlines() if name.endswith("/verify.html"))
        released = subprocess.check_output(["git", "show", f"{release}:{path}"], cwd=ROOT)
        (tmp_path / f"{release}.html").write_bytes(released.replace(EMBEDDED_MARK, carried, 1))
    pages = sorted(tmp_path.glob("*.html"))
    (tmp_path / "empty.html").write_bytes(empty_page())
    async with browser("chromium", tmp_path) as page:
        await page.show(tmp_path / "empty.html")
        for file in pages:
            await page.choose("#file", file)
            assert (await wait_for_result(page, file.name)).startswith("Intact"), file.name

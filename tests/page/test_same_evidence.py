"""`verify`, a trusted page and a browser's own parser find the same bundle in a page, or the page is refused."""

import json
import threading
from base64 import b64encode
from collections import Counter
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from node.home import data_directory
from pipeline.proofs.packaging import unpack_bundle
from tests.browser import browser
from tests.page.verifiers import verify_with_both
from tests.pipeline.packagings import zipped
from tests.pipeline.pages import edited_pages, filled, layouts
from tests.pipeline.sessions import archived, small

pytestmark = pytest.mark.component

PARSE = """
const find = (page) => {
  if (layout === "released") return page.getElementById("carried")?.content?.textContent
  return /<template id="carried">([^<]*)/.exec(page.getElementById("enclosed")?.text)?.[1]
}
const frame = document.body.appendChild(document.createElement("iframe"))
return (async () => {
  const texts = []
  for (const page of pages) {
    const bytes = Uint8Array.from(atob(page), (letter) => letter.charCodeAt(0))
    const src = URL.createObjectURL(new Blob([bytes], { type: "text/html" }))
    await new Promise((onload) => Object.assign(frame, { onload, src }))
    texts.push(find(frame.contentDocument)?.replace(/[ \\t\\r\\n]/g, "") ?? null)
  }
  return texts
})()"""
"""Loads each page with the browser's parser, and finds its bundle as the script of that layout does."""


@pytest.fixture
def origin(tmp_path: Path):
    """Serve an empty page, because Chromium lets no local file look into its frames."""
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=tmp_path)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


@pytest.mark.parametrize("kind", ["chromium", "firefox"])
@pytest.mark.parametrize("count", [120, pytest.param(1_500, marks=pytest.mark.long)])
async def test_browser_finds_the_bundle_that_verify_accepts(kind: str, count: int, origin: str) -> None:
    async with browser(kind) as page:
        await page.show(origin)
        for layout, original in layouts().items():
            read = [(file, unpack_bundle(memoryview(file))) for file in edited_pages(original, b"own", b"foe", count)]
            accepted = [(file, b64encode(result.data).decode()) for file, result in read if result.layers]
            assert count / 10 < len(accepted) < count * 9 / 10
            for at in range(0, len(accepted), 100):
                batch = accepted[at : at + 100]
                given = json.dumps([layout, [b64encode(file).decode() for file, _ in batch]])
                texts = await page.run(f"const [layout, pages] = {given};{PARSE}")
                assert [file for (file, expected), text in zip(batch, texts, strict=True) if text != expected] == []


@pytest.mark.parametrize("count", [60, pytest.param(1_000, marks=pytest.mark.long)])
def test_trusted_page_reads_edited_pages_like_verify(count: int, tmp_path: Path) -> None:
    own, other = archived(small().parts()), archived(small("two").parts())
    files = []
    for original in layouts().values():
        edited = edited_pages(original, own, other, count)
        files += [*edited, *(zipped([("a.html", file), ("b.tar", own)]) for file in edited[:10])]
        files += [filled(original, zipped([("a.tar", own)])), original + b'<a download="proof.tar" href="blob:x">']
    valid = Counter(verdict["valid"] for verdict in verify_with_both(files, data_directory.home(str(tmp_path))))
    assert min(valid[True], valid[False]) > count / 5

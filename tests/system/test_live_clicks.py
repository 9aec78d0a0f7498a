"""Clicks on a page of the web UI whose layout has just moved."""

from importlib.resources import files
from pathlib import Path

import pytest

from tests.browser import browser

pytestmark = pytest.mark.system

# The clock stands still, so the layout has always just moved.
PAGE = """<!doctype html><style>body { margin: 0 } button { display: block; width: 200px; height: 100px }</style>
<main id="main" data-live=""><form>
<button value="allow"></button><button data-ends value="revoke"></button>
</form></main>
<p id="away"></p><p id="waits"></p>
<script>
Date.now = () => 0
window.sent = []
addEventListener("submit", event => { event.preventDefault(); sent.push(event.submitter.value) })
</script><script src="live.js"></script>"""


async def test_only_revoking_works_just_after_an_update(tmp_path: Path) -> None:
    (tmp_path / "live.js").write_bytes((files("node.web.pages") / "static/live.js").read_bytes())
    (tmp_path / "page.html").write_text(PAGE)
    async with browser("chromium") as tab:
        await tab.show(tmp_path / "page.html")
        await tab.click(100, 50)
        await tab.click(100, 150)
        assert await tab.run("return sent") == ["revoke"]

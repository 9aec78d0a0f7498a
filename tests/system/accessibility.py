"""Checks of the web UI's pages with axe, and the submission of their forms by keyboard."""

import trio

from tests.browser import Browser
from tests.system.waiting import awaited
from tests.viewer.build import LIBRARIES

AXE = LIBRARIES / "axe-core" / "axe.min.js"
AXE_VIOLATIONS = """return axe.run({resultTypes: ['violations']})
  .then(found => found.violations.map(one => one.id + ': ' + one.nodes[0].html))"""
"""Runs every rule. `resultTypes` only spares axe the description of each element that passes."""


async def check_page(tab: Browser, words: str) -> None:
    """Wait for a text, and check that its page is accessible."""
    await tab.says(words)
    await _until(tab, "return document.readyState === 'complete'")
    assert await tab.run(f"{await trio.Path(AXE).read_text()}; {AXE_VIOLATIONS}") == [], words


async def _until(tab: Browser, holds: str) -> None:
    await awaited(f"true value of {holds}", lambda: tab.run(holds))


ENTER = "\ue007"


async def submit(tab: Browser, form: str, **fields: str) -> None:
    """Type into the fields of a form, and press Enter."""
    await tab.fill(form, **fields)
    await tab.type(ENTER)

"""Checks of pages with axe, in forced colours and at 400 % zoom, and their use by keyboard."""

import io
import json
from contextlib import asynccontextmanager

import trio
from PIL import Image, ImageChops

from tests.browser import Browser
from tests.system.waiting import awaited, within
from tests.viewer.build import LIBRARIES

AXE = LIBRARIES / "axe-core" / "axe.min.js"
AXE_VIOLATIONS = """return axe.run({rules: {'target-size': {enabled: true}}, resultTypes: ['violations']})
  .then(found => found.violations.map(one => one.id + ': ' + one.nodes[0].html))"""
"""Runs the usual rules, and WCAG 2.2's size of targets. `resultTypes` spares axe describing the elements that pass."""


async def check_page(tab: Browser, words: str) -> None:
    """Wait for a text, and check that its page is accessible."""
    await tab.says(words)
    await _until(tab, "return document.readyState === 'complete'")
    assert await tab.run(f"{await trio.Path(AXE).read_text()}; {AXE_VIOLATIONS}") == [], words


async def _until(tab: Browser, holds: str) -> None:
    await awaited(f"true value of {holds}", lambda: tab.run(holds))


ENTER, TAB = "\ue007", "\ue004"
ZOOMED = 320, 178
"""A window of 1280 by 712 pixels at 400 %."""
FOCUSED = "document.activeElement.innerText.split('\\n')[0].trim()"
FOCUSED_HTML = "return document.activeElement.outerHTML"
IS_FOCUS_VISIBLE = """const one = document.activeElement, box = one.getClientRects()[0]
const x = (Math.max(0, box.left) + Math.min(innerWidth, box.right)) / 2
const y = (Math.max(0, box.top) + Math.min(innerHeight, box.bottom)) / 2
return one !== document.body && one.contains(document.elementFromPoint(x, y))
  && (one.matches("video") || getComputedStyle(one).outlineStyle !== "none")"""
"""A video's own buttons show the focus, which the page cannot see."""


async def focus_moves_to(tab: Browser, words: str) -> None:
    """Wait until the focused element starts with these words, and check that its focus can be seen."""
    focused = ""
    with within(lambda: f"the focus is on {focused!r}"):
        while not (focused := await tab.run(f"return {FOCUSED}")).startswith(words):
            await trio.sleep(0.1)
    assert await tab.run(IS_FOCUS_VISIBLE), words


async def tab_to(tab: Browser, label: str, most: int = 40) -> None:
    """Press Tab until a control has the focus. Nothing may cover the focus on the way."""
    for _ in range(most):
        await tab.type(TAB)
        focused = await tab.run(f"return document.activeElement === document.body ? null : {FOCUSED}")
        assert focused is None or await tab.run(IS_FOCUS_VISIBLE), await tab.run(FOCUSED_HTML)
        if focused == label:
            return
    raise AssertionError(f"{label!r} is more than {most} tabs away")


@asynccontextmanager
async def zoomed(tab: Browser):
    """Show a page in Chromium at 400 %, at which it must not scroll sideways."""
    await tab.resize(*ZOOMED)
    await _until(tab, f"return innerWidth === {ZOOMED[0]}")
    assert await tab.run("return document.documentElement.scrollWidth <= innerWidth")
    yield
    await tab.devtools("Emulation.clearDeviceMetricsOverride")


async def check_state_in_forced_colours(tab: Browser, selector: str, attribute: str) -> None:
    """Check in Chromium that a control looks clearly different when an attribute is true and when it is false."""
    await tab.devtools("Emulation.setEmulatedMedia", features=[{"name": "forced-colors", "value": "active"}])
    # A page that updates itself would undo a change to the control, so a copy of it stands alone in a corner.
    await tab.run(
        f"""window.copy = document.body.appendChild(document.querySelector({json.dumps(selector)}).cloneNode(true))
        Object.assign(copy.style, {{ position: "fixed", inset: "0 auto auto 0", width: "99px", height: "44px" }})"""
    )
    pictures = []
    for value in ("true", "false"):
        await tab.run(f"copy.setAttribute('{attribute}', '{value}')")
        pictures.append(Image.open(io.BytesIO(await tab.picture())).convert("L").crop((0, 0, 99, 44)))
    await tab.run("copy.remove()")
    await tab.devtools("Emulation.setEmulatedMedia", features=[])
    assert sum(ImageChops.difference(*pictures).histogram()[64:]) > 200


async def submit(tab: Browser, form: str, **fields: str) -> None:
    """Type into the fields of a form, and press Enter."""
    await tab.fill(form, **fields)
    await tab.type(ENTER)

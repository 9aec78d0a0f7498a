"""Drives the auditor's page in a real browser: its result, unlocking and playback."""

from typing import Any

import trio

from tests.browser import BY_ID, Browser
from tests.pipeline.packagings import PHRASE
from tests.system.scenes import TOLERANCE, Scene
from tests.system.waiting import awaited

SHOWN = """const result = document.getElementById('result')
for (const details of result.querySelectorAll('details')) details.open = true
return result.hidden ? '' : result.innerText"""


async def wait_for_result(page: Browser, name: str) -> str:
    """Wait until the page's result mentions `name`, and return its text with the details unfolded."""
    with trio.fail_after(90):
        while name not in (text := str(await page.run(SHOWN))):
            await trio.sleep(0.1)
    return text


ENTER, BACKSPACE = "\ue007", "\ue003"
PIXELS = """const context = document.querySelector('#picture.tiled canvas')?.getContext('2d')
const at = (x, y) => [...context.getImageData(x, y, 1, 1).data]
return context && !document.getElementById('video').seeking ? [at(2, 2), at(450, {0} + 60), at(450, {0} + 61)] : null"""


async def until(page: Browser, expression: str) -> Any:
    try:
        return await awaited(f"true value of {expression}", lambda: page.run(f"{BY_ID} return {expression}"))
    except AssertionError as error:
        error.add_note((await page.run("return document.getElementById('watch').innerText"))[:500])
        raise


async def unlock(page: Browser, phrase: str = PHRASE) -> None:
    await page.says("Passphrase, which")
    await page.press("#passphrase")
    await page.type(phrase + ENTER)


async def shows(page: Browser, scene: Scene) -> None:
    """Wait for a scene's colour, and for the hard edge of its blue bar, which only the lossless tiles have."""

    async def is_shown() -> bool:
        if not (pixels := await page.run(PIXELS.format(scene.tops[0]))):
            return False
        border, bar, below = pixels
        is_scene = all(abs(border[at] - value) < TOLERANCE for at, value in enumerate(scene.colour))
        return is_scene and (bar[2], below[2]) == (238, 0)

    await awaited(f"sharp picture of {scene}", is_shown)

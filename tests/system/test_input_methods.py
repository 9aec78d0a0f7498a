"""A guest types Korean with a real input method on a busy machine, and the desktop gets every letter."""

from collections import Counter
from contextlib import asynccontextmanager
from itertools import product

import pytest
import trio

from tests.repeating import busy_processes
from tests.system.input_methods import KEYS, ROUNDS, TEXT, input_method
from tests.system.link_guest import STANDARD, expect, keys, visiting
from tests.system.waiting import awaited
from tests.windowed import BROWSERS

pytestmark = [pytest.mark.system, pytest.mark.long]

PLAIN = "document.getElementById('clipboard-out').value"


def damaged(text):
    return (Counter(TEXT * ROUNDS) - Counter(text)).total()


async def type_at(window, place, text):
    await window.click(place)
    await window.xdotool("sleep", 0.5, "type", "--delay", 80, text)


@pytest.fixture(params=product(BROWSERS, ["ibus", "fcitx5"]), ids="-".join)
def method(request):
    return request.param


@asynccontextmanager
async def korean_guest(method, folder, monkeypatch):
    """Yield a guest whose input method is switched to Korean, with the Clipboard panel open."""
    kind, name = method
    async with input_method(name, folder, monkeypatch) as switch, visiting(folder, STANDARD, kind) as guest:
        window = guest.window
        await window.page.show(guest.stage.link().text())
        await guest.agree()
        await window.click("#clipboard-open")

        async def composes():
            await window.click("#clipboard-out")
            await trio.run_process(switch, check=False, capture_stderr=True)
            await type_at(window, "#clipboard-out", "rk ")
            return "가" in await window.page.run(f"return {PLAIN}")

        await awaited("Korean", composes)
        yield guest


@pytest.mark.timeout(1800)
async def test_korean_arrives_whole_even_where_a_plain_field_loses_letters(method, folder, monkeypatch):
    async with korean_guest(method, folder, monkeypatch) as guest:
        window = guest.window

        def arrived():
            return "".join(action[1] for action in guest.stage.devices.done if action[0] == "t")

        with busy_processes(2):
            for _ in range(4):
                await type_at(window, "#clipboard-out", KEYS * (ROUNDS // 4))
                await type_at(window, "canvas", KEYS * (ROUNDS // 4))
        await window.xdotool("type", "1")
        await awaited("the last key", lambda: arrived().endswith("1"))
        in_field, on_desktop = damaged(await window.page.run(f"return {PLAIN}")), damaged(arrived())
        print(f"{method}: {in_field} characters were damaged in a plain field, and {on_desktop} on the desktop")
        assert arrived() == f"{TEXT * ROUNDS}1"


async def test_latched_modifier_makes_a_shortcut_and_spoils_no_syllable(method, folder, monkeypatch):
    async with korean_guest(method, folder, monkeypatch) as guest:
        window = guest.window
        await window.click("#keys")
        for modifier in "ca":
            await type_at(window, f"[data-modifier={modifier}]", "u")
            await expect(guest, ["k", "u", modifier])
            await window.xdotool("sleep", 0.5, "type", "--delay", 80, "ehdgo ")
            await expect(guest, *keys("동해 "))
        await type_at(window, "[data-modifier=s]", "rk rk ")
        await expect(guest, *keys("가 가 "))
        await window.until("$('note-text').textContent.includes('Hold the Shift key instead')")

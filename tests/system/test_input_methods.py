"""A guest types Korean with a real input method on a busy machine, and the desktop gets every letter."""

from collections import Counter

import pytest
import trio

from tests.repeating import busy_processes
from tests.system.input_methods import KEYS, ROUNDS, TEXT, input_method
from tests.system.link_guest import STANDARD, visiting
from tests.system.waiting import awaited
from tests.windowed import BROWSERS

pytestmark = [pytest.mark.system, pytest.mark.long]

PLAIN = "document.getElementById('clipboard-out').value"


def damaged(text):
    return (Counter(TEXT * ROUNDS) - Counter(text)).total()


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("name", ["ibus", "fcitx5"])
@pytest.mark.parametrize("kind", BROWSERS)
async def test_korean_arrives_whole_even_where_a_plain_field_loses_letters(kind, name, folder, monkeypatch):
    async with input_method(name, folder, monkeypatch) as switch, visiting(folder, STANDARD, kind) as guest:
        window = guest.window
        await window.page.show(guest.stage.link().text())
        await guest.agree()
        await window.click("#clipboard-open")

        async def type_at(place, keys):
            await window.click(place)
            await window.xdotool("sleep", 0.5, "type", "--delay", 80, keys)

        async def composes():
            await window.click("#clipboard-out")
            await trio.run_process(switch, check=False, capture_stderr=True)
            await type_at("#clipboard-out", "rk ")
            return "가" in await window.page.run(f"return {PLAIN}")

        def arrived():
            return "".join(action[1] for action in guest.stage.devices.done if action[0] == "t")

        await awaited("Korean", composes)
        with busy_processes(2):
            for _ in range(4):
                await type_at("#clipboard-out", KEYS * (ROUNDS // 4))
                await type_at("canvas", KEYS * (ROUNDS // 4))
        await window.xdotool("type", "1")
        await awaited("the last key", lambda: arrived().endswith("1"))
        in_field, on_desktop = damaged(await window.page.run(f"return {PLAIN}")), damaged(arrived())
        print(f"{kind}, {name}: {in_field} characters were damaged in a plain field, and {on_desktop} on the desktop")
        assert arrived() == f"{TEXT * ROUNDS}1"

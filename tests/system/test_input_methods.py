"""A guest types Korean with a real input method on a busy machine, and the desktop gets it as a plain field does."""

import os
import signal
import subprocess
from collections import Counter
from contextlib import asynccontextmanager

import pytest
import trio

from node.virtual_desktops.x_server import virtual_display
from tests.repeating import busy_processes
from tests.system.link_guest import STANDARD, visiting
from tests.system.notifications import busctl, private_bus
from tests.system.waiting import awaited
from tests.windowed import BROWSERS

pytestmark = [pytest.mark.system, pytest.mark.long]

KEYS, TEXT = "gksrnrdj dlqfurdmf ghkrdlsgkqslek rkatkgkqslek ", "한국어 입력을 확인합니다 감사합니다 "
ROUNDS = 32
"""They make 512 syllables."""
PLAIN = "document.getElementById('clipboard-out').value"
FCITX_PROFILE = """[Groups/0]\nName=Default\nDefault Layout=us\nDefaultIM=hangul\n[Groups/0/Items/0]\nName=keyboard-us
[Groups/0/Items/1]\nName=hangul\n[GroupOrder]\n0=Default\n"""


@asynccontextmanager
async def input_method(name, folder, monkeypatch):
    """Run ibus or fcitx5 for the programs that start meanwhile, and yield the command that switches it to Korean."""
    for variable in ("XDG_CONFIG_HOME", "XDG_CACHE_HOME"):
        monkeypatch.setenv(variable, str(folder))
    monkeypatch.setenv("GSETTINGS_BACKEND", "keyfile")
    monkeypatch.setenv("IBUS_ADDRESS", f"unix:path={folder}/ibus-socket")
    monkeypatch.setenv("GTK_IM_MODULE", name.removesuffix("5"))
    (folder / "fcitx5").mkdir()
    (folder / "fcitx5/profile").write_text(FCITX_PROFILE)
    await trio.run_process(["gsettings", "set", "org.freedesktop.ibus.engine.hangul", "initial-input-mode", "hangul"])
    ibus = f"ibus-daemon --panel disable --emoji-extension disable --address {os.environ['IBUS_ADDRESS']}".split()
    async with virtual_display(320, 240) as display, private_bus(folder, monkeypatch):
        monkeypatch.setenv("DISPLAY", display)
        command = ["env", "PATH=/usr/bin:/bin", *(ibus if name == "ibus" else ["fcitx5"])]
        daemon = await trio.lowlevel.open_process(command, process_group=0, stderr=subprocess.DEVNULL)
        try:
            if name == "ibus":
                await awaited("ibus", (folder / "ibus-socket").exists)
                yield ["ibus", "engine", "hangul"]
            else:
                await awaited("fcitx5", lambda: busctl("status", "org.fcitx.Fcitx5"))
                yield ["fcitx5-remote", "-s", "hangul"]
        finally:
            os.killpg(daemon.pid, signal.SIGKILL)
            with trio.CancelScope(shield=True):
                await daemon.wait()


def damaged(text):
    return (Counter(TEXT * ROUNDS) - Counter(text)).total()


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("name", ["ibus", "fcitx5"])
@pytest.mark.parametrize("kind", BROWSERS)
async def test_korean_arrives_as_it_does_in_a_plain_field(kind, name, folder, monkeypatch):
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
        assert in_field < ROUNDS, "the input method does not work"
        assert on_desktop <= 2 * in_field + 3, arrived()  # a busy Firefox also loses a few in plain fields

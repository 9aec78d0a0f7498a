"""Real input methods for Korean."""

import os
import signal
import subprocess
from contextlib import asynccontextmanager

import trio

from node.virtual_desktops.x_server import virtual_display
from tests.system.notifications import busctl, private_bus
from tests.system.waiting import awaited

KEYS, TEXT = "gksrnrdj dlqfurdmf ghkrdlsgkqslek rkatkgkqslek ", "한국어 입력을 확인합니다 감사합니다 "
ROUNDS = 32
"""They make 512 syllables."""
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
        # ibus exits with the thread that started it, and trio ends its idle threads, so a shell stays in between.
        command = [
            "env",
            "PATH=/usr/bin:/bin",
            "sh",
            "-c",
            '"$@"; exit',
            "sh",
            *(ibus if name == "ibus" else ["fcitx5"]),
        ]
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

"""Lip sync: the screen flashes with each beep, and both must coincide in the MP4 that `play` writes."""

import os
import re
import signal
import statistics
import subprocess
import sys
import time
from functools import partial
from pathlib import Path

import pytest
import trio
from Xlib import X

from node.virtual_desktops.x_server import virtual_display
from pipeline.sources.x11.display import open_display
from tests.pipeline.speaker import beep, onsets, sound_server
from tests.system.crash import answer, lucid
from tests.system.waiting import PATIENCE_S, awaited

pytestmark = pytest.mark.system

BRIGHT = 128
APART_MS = 250
"""The allowed offset between two processes on a busy machine. `-s` prints the measured values."""


class Lamp:
    """A screen that can be filled with a colour."""

    def __init__(self, display: str) -> None:
        self._connection = open_display(display)
        self._root = self._connection.screen().root
        self._gc = self._root.create_gc(subwindow_mode=X.IncludeInferiors)
        self.light(0x101010)

    def light(self, colour: int) -> int:
        """Fill the screen, and return the time in Unix milliseconds."""
        self._gc.change(foreground=colour)
        self._root.fill_rectangle(self._gc, 0, 0, 320, 240)
        self._connection.sync()
        return time.time_ns() // 1_000_000

    def close(self) -> None:
        self._connection.close()


async def flashes(video: Path) -> list[int]:
    """Return the times at which the video turns bright, in ms."""
    shown = ["-vf", "signalstats,metadata=print:key=lavfi.signalstats.YAVG:file=-", "-f", "null", "-"]
    done = await trio.run_process(
        ["ffmpeg", "-v", "error", "-copyts", "-i", str(video), "-an", "-fps_mode", "passthrough", *shown],
        capture_stdout=True,
        capture_stderr=True,
    )
    matches = re.findall(r"pts_time:([0-9.]+)\n\S+YAVG=([0-9.]+)", done.stdout.decode())
    lit = [(float(at), float(level) > BRIGHT) for at, level in matches]
    return [round(1000 * at) for (at, now), (_, before) in zip(lit[1:], lit, strict=False) if now and not before]


async def test_audio_and_video_are_in_sync(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    home, beeps = tmp_path / "home", list[int]()
    assert lucid(home, "init", "--insecure-plaintext-keys").returncode == 0
    async with virtual_display(320, 240) as display, sound_server(tmp_path) as address, trio.open_nursery() as nursery:
        lamp = Lamp(display)

        async def dim() -> None:
            while True:
                await trio.sleep(0.05)
                if beeps and time.time_ns() // 1_000_000 - beeps[-1] > 300:
                    lamp.light(0x101010)

        nursery.start_soon(dim)
        nursery.start_soon(beep, address, beeps, lambda: lamp.light(0xFFFFFF))
        words = ["--home", str(home), "--json", "record", "--display", display, "--sound"]
        recorder = subprocess.Popen(
            [sys.executable, "-m", "node", *words],
            stdout=subprocess.PIPE,
            text=True,
            env={**os.environ, "PULSE_SERVER": f"unix:{address}"},
        )
        await awaited("sound", lambda: recorder.poll() is not None or list(home.rglob("2-*.journal")))
        assert recorder.poll() is None, recorder.communicate()[0]
        heard = len(beeps)
        await awaited("five beeps", lambda: len(beeps) >= heard + 5)
        await trio.sleep(1)
        recorder.send_signal(signal.SIGTERM)
        out, _ = await trio.to_thread.run_sync(partial(recorder.communicate, timeout=PATIENCE_S))
        nursery.cancel_scope.cancel()
        lamp.close()
    assert recorder.returncode == 0, out
    (session,) = [row["session"] for row in answer(lucid(home, "sessions"))["sessions"]]  # type: ignore[attr-defined]
    video = tmp_path / "video.mp4"
    assert lucid(home, "play", session, "--out", str(video)).returncode == 0
    seen, sounds = await flashes(video), await onsets(video)
    apart = [min((one - flash for one in sounds), key=abs) for flash in seen]
    with capsys.disabled():
        print(f" sound after picture, ms: {apart}")
    assert len(seen) >= 4, (seen, sounds)
    assert abs(statistics.median(apart)) < APART_MS, (seen, sounds)

"""A sound server with a null output, and a player that beeps at precisely known times."""

import fcntl
import math
import os
import re
import struct
from collections.abc import Callable
from pathlib import Path

import trio

from node.virtual_desktops.sound_server import sound_server
from pipeline.child import child
from tests.system.waiting import awaited

__all__ = ["beep", "onsets", "pactl", "plug_in", "sound_server"]

RATE = 48_000
SLICE = RATE // 100


async def pactl(address: str, *words: str) -> str:
    return (await trio.run_process(["pactl", "-s", f"unix:{address}", *words], capture_stdout=True)).stdout.decode()


async def plug_in(address: str, kind: str, name: str) -> str:
    """Add a `sink` or a `source` as the default one, and return the number of its module."""

    async def is_default(kind: str, name: str) -> bool:
        return name in await pactl(address, f"get-default-{kind}")

    await awaited("first default output", lambda: is_default("sink", "desk"))
    module = ["module-null-sink"] if kind == "sink" else ["module-remap-source", "master=desk.monitor"]
    number = await pactl(address, "load-module", *module, f"{kind}_name={name}")

    async def is_listed() -> bool:
        return name in await pactl(address, "list", "short", f"{kind}s")

    await awaited(name, is_listed)
    await pactl(address, f"set-default-{kind}", name)
    await awaited("new default", lambda: is_default(kind, name))
    return number.strip()


async def beep(address: str, beeps: list[int], now: Callable[[], int], every_s: int = 2) -> None:
    """Play a 0.1 s tone every `every_s` seconds until cancelled, and append each start time to `beeps`."""
    tone = b"".join(struct.pack("<h", int(12_000 * math.sin(math.tau * 1000 * n / RATE))) for n in range(SLICE))
    reading, writing = os.pipe()
    fcntl.fcntl(writing, fcntl.F_SETPIPE_SZ, 4096)  # 43 ms: buffered data adds permanent latency
    command = ["env", f"PULSE_SERVER=unix:{address}", "pacat", "--latency-msec=20", f"--rate={RATE}", "--channels=1"]
    command += ["--format=s16le", "--raw", f"/dev/fd/{reading}"]
    async with trio.lowlevel.FdStream(writing) as out, child(command, pass_fds=(reading,)):
        os.close(reading)
        begun, number = trio.current_time(), 0
        while True:
            turn = number % (100 * every_s)
            if turn == 50:
                beeps.append(now())
            await out.send_all(tone if 50 <= turn < 60 else bytes(2 * SLICE))
            number += 1
            begun = max(begun, trio.current_time() - number / 100)  # the player's rate is uneven at startup
            await trio.sleep(max(0.0, begun + number / 100 - trio.current_time()))


async def onsets(file: Path) -> list[int]:
    """Return the start times of the tones in a recording, in ms on the recording's timeline."""
    command = ["ffmpeg", "-hide_banner", "-nostats", "-copyts", "-i", str(file), "-vn"]
    command += ["-af", "silencedetect=n=-30dB:d=0.2", "-f", "null", "-"]
    heard = await trio.run_process(command, capture_stderr=True)
    ends = re.findall(r"silence_end: ([0-9.]+) \| silence_duration: ([0-9.]+)", heard.stderr.decode())
    return [round(float(end) * 1000) for end, _ in ends]

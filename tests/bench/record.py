"""Benchmark of recording a desktop while it is idle, typed on, scrolled or playing video, compared with FFmpeg."""

import json
import os
import signal
import statistics
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path

import trio

from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from tests.bench.desk import LOADS
from tests.bench.measure import spread, table

SIZES = ((1920, 1080), (1280, 720))
SETTLE_S = 3
TICKS = os.sysconf("SC_CLK_TCK")
WAYS = ("nobody", "FFmpeg", "Lucid")
SMALLEST = {"sizes": [(320, 240)], "seconds": 1}


def _cpu(*pids: int) -> float:
    """Return the processes' CPU seconds so far, excluding their children."""
    total = 0
    for pid in pids:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        total += int(fields[11]) + int(fields[12])
    return total / TICKS


def _children(pid: int) -> list[int]:
    return [int(one) for one in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def _is_capture_process(pid: int) -> bool:
    """Return whether this is the recorder's screen capture process."""
    return b"--wishes" in Path(f"/proc/{pid}/cmdline").read_bytes()


def _command(way: str, home: str, display: str, size: tuple[int, int]) -> list[str]:
    if way == "Lucid":
        return [sys.executable, "-m", "node", "--home", home, "--json", "record", "--no-audit", "--display", display]
    # fmt: off
    return [
        "ffmpeg", "-hide_banner", "-nostats", "-nostdin", "-loglevel", "warning", "-f", "x11grab", "-draw_mouse", "1",
        "-framerate", "15", "-video_size", f"{size[0]}x{size[1]}", "-i", display,
        "-vf", "mpdecimate=max=7,format=yuv420p",
        "-fps_mode", "vfr", "-c:v", "libx264", "-preset", "veryfast", "-tune", "zerolatency",
        "-crf", "26", "-threads", "2",
        "-g", "60", "-force_key_frames", "expr:gte(t,n_forced*4)", "-f", "mp4",
        "-movflags", "+frag_keyframe+empty_moov+default_base_moof",
        "-frag_duration", "500000", "-flush_packets", "1", "pipe:1",
    ]
    # fmt: on


async def _record(way: str, home: str, display: str, size: tuple[int, int], seconds: int) -> dict[str, float]:
    """Measure the CPU use of the recorder and the X server in % of a core, and the data rate."""
    server = next(pid for pid in _children(os.getpid()) if b"Xvfb" in Path(f"/proc/{pid}/cmdline").read_bytes())
    if way == "nobody":
        before = _cpu(server)
        await trio.sleep(seconds / 2)
        return {"X server": (_cpu(server) - before) / seconds * 200}
    with tempfile.TemporaryFile() as out:
        async with child(_command(way, home, display, size), stdout=out.fileno(), ending=signal.SIGTERM) as recorder:
            while way == "Lucid" and not any(map(_is_capture_process, _children(recorder.pid))):
                await trio.sleep(0.1)
            await trio.sleep(SETTLE_S)
            pids = [recorder.pid, *_children(recorder.pid)]
            before, served = _cpu(*pids), _cpu(server)
            await trio.sleep(seconds)
            usage = {
                "recording": (_cpu(*pids) - before) / seconds * 100,
                "X server": (_cpu(server) - served) / seconds * 100,
            }
        out.seek(0)
        whole = out.read()
        taken = json.loads(whole.splitlines()[-1])["bytes_in"] if way == "Lucid" else len(whole)
    return usage | {"kB/s": taken / (SETTLE_S + seconds) / 1000}


async def _measure(
    rounds: int, sizes: Sequence[tuple[int, int]], seconds: int
) -> dict[tuple[str, str, str], dict[str, list[float]]]:
    samples: dict[tuple[str, str, str], dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    with tempfile.TemporaryDirectory(prefix="lucid-bench-") as folder:
        home = f"{folder}/home"
        lucid = [sys.executable, "-m", "node", "--home", home]
        subprocess.run([*lucid, "init", "--insecure-plaintext-keys"], check=True, capture_output=True)
        for size in sizes:
            async with virtual_display(*size) as display:
                for _ in range(rounds):
                    for load in LOADS:
                        reading, writing = os.pipe()
                        working = [sys.executable, "-m", "tests.bench.desk", "--display", display, load]
                        async with trio.lowlevel.FdStream(reading) as output, child(working, stdout=writing):
                            await output.receive_some(1)
                            for way in WAYS:
                                for name, value in (await _record(way, home, display, size, seconds)).items():
                                    samples[f"{size[1]}p", load, way][name].append(value)
    return samples


def main(_folder: Path, rounds: int, *, sizes: Sequence[tuple[int, int]] = SIZES, seconds: int = 8) -> None:
    """Run the benchmark and print its results."""
    samples = trio.run(_measure, rounds, sizes, seconds)
    rows = [["15 fps", "load", "", "% of a core", "X server %, beyond the desktop's own", "kB/s"]]
    for (size, load, way), figures in samples.items():
        if way == "nobody":
            continue
        own = statistics.median(samples[size, load, "nobody"]["X server"])
        server = [value - own for value in figures["X server"]]
        rows.append(
            [
                size,
                load,
                way,
                spread(figures["recording"], "{:.1f}"),
                spread(server, "{:.1f}"),
                spread(figures["kB/s"], "{:.1f}"),
            ]
        )
    table(rows)

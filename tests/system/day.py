"""`./lucid desktop [MINUTES] [SEED]`: record a desktop and compare every frame with the clock on its screen.

The desktop is repeatedly resized, suspended, locked, and logged out and in again. The recording is then played and
verified. Each frame must show the time of its position in the video. Each interval without a desktop, and nothing else,
must be a gap in the video and in the audit trail. Each key press must be in the audit trail.

A suspend is simulated by stopping every process of the desktop and holding back the monotonic clock.
"""

import json
import os
import random
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import trio

from pipeline.child import child
from pipeline.sources.testcard import read_clock
from pipeline.sources.x11.display import COOKIE, FAMILY_LOCAL, AuthEntry
from tests.reservations import free_display
from tests.system.cards import card
from tests.system.crash import answer, lucid
from tests.system.waiting import PATIENCE_S, awaited

SIZES = ((640, 360), (1280, 720), (960, 540), (800, 450))
VIEW = (640, 40)
"""The part of each frame that is examined: the band with the clock."""
EVENTS = ("resize", "suspend", "lock", "logout")
AWAY_MS = 750
"""The allowed difference between a frame's position and the time it shows, on a busy machine."""
SLACK_MS = 3_000
"""How much longer than its cause a gap may be, because programs have to restart."""

RESTING = """
import pathlib, sys, time
read, slept = time.clock_gettime_ns, pathlib.Path(sys.argv.pop(1))
time.clock_gettime_ns = lambda clock: read(clock) - (int(slept.read_text()) if clock == time.CLOCK_MONOTONIC else 0)
from node.cli import main
sys.exit(main())
"""


def now() -> int:
    return time.time_ns() // 1_000_000


@dataclass(slots=True)
class Day:
    """The events of a run, and the results of checking its recording."""

    number: int
    folder: Path
    draw: random.Random
    done: list[tuple[str, int, int]] = field(default_factory=list)
    """Each event, with the start and end of the interval without a desktop."""
    left: list[str] = field(default_factory=list)
    """The events that must occur before any is repeated."""
    keys: int = 0
    slept_ms: int = 0
    frames: int = 0
    away: list[int] = field(default_factory=list)
    gaps: list[str] = field(default_factory=list)
    wrong: list[str] = field(default_factory=list)

    @property
    def display(self) -> str:
        return f":{self.number}"

    def summary(self) -> str:
        """Return the results as one line."""
        counts = ", ".join(f"{sum(one[0] == event for one in self.done)} × {event}" for event in EVENTS)
        away = sorted(map(abs, self.away)) or [0]
        return (
            f"{counts}; {self.frames} frames, {len(self.away)} with a clock; offset: median "
            f"{statistics.median(away):.0f} ms, p99 {away[len(away) * 99 // 100]}, worst {away[-1]}; {self.keys} keys; "
            f"errors: {len(self.wrong)}"
        )


@asynccontextmanager
async def login(day: Day, width: int, height: int) -> AsyncIterator[int]:
    """Start an X server with a new cookie and the given size on the run's display, and yield its PID."""
    entry = AuthEntry(FAMILY_LOCAL, socket.gethostname().encode(), b"", COOKIE, day.draw.randbytes(16)).pack()
    (day.folder / "xauthority").write_bytes(entry)
    # fmt: off
    command = [
        "Xvnc", day.display, "-geometry", f"{width}x{height}", "-depth", "24",
        "-rfbport", "-1", "-rfbunixpath", str(day.folder / "vnc"), "-SecurityTypes", "None",
        "-nolisten", "tcp", "-auth", str(day.folder / "xauthority"),
    ]
    # fmt: on
    async with child(command, ending=signal.SIGTERM) as server:
        await awaited("X server", Path(f"/tmp/.X11-unix/X{day.number}").exists)
        yield server.pid


def process_tree(pid: int) -> list[int]:
    """Return the PIDs of a process and all its descendants."""
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    return [pid, *(one for below in children for one in process_tree(int(below)))]


async def suspend(day: Day, pids: list[int], seconds: float) -> None:
    """Stop the desktop's processes for some seconds, and hold back the monotonic clock by as much."""
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    begun = time.monotonic()
    await trio.sleep(seconds)
    day.slept_ms += round(1000 * (time.monotonic() - begun))
    (day.folder / "slept.new").write_text(str(day.slept_ms * 1_000_000))
    os.replace(day.folder / "slept.new", day.folder / "slept")
    for pid in reversed(pids):
        os.kill(pid, signal.SIGCONT)


async def resize(day: Day, width: int, height: int) -> None:
    """Resize the desktop, as docking a laptop does."""
    name = f"{width}x{height}"
    mode = [width, width + 8, width + 16, width + 24, height, height + 3, height + 6, height + 9]
    for words in (
        ["--newmode", name, "60", *map(str, mode)],
        ["--addmode", "VNC-0", name],
        ["--output", "VNC-0", "--mode", name],
    ):
        await trio.run_process(["xrandr", "-display", day.display, *words], check=False, stderr=subprocess.DEVNULL)


async def work(day: Day, recorder: int, server: int, until: float, rest: tuple[float, float]) -> bool:
    """Alternate work and events until a logout. Return True if the run is over instead.

    The run is over when its time is up and every event has occurred equally often. It always ends with work.
    """
    while True:
        async with card(day.display, "--busy", "0") as clock:
            await trio.sleep(day.draw.uniform(*rest))
            await trio.run_process(["xdotool", "key", "F5"], env={**os.environ, "DISPLAY": day.display})
            day.keys += 1
            await trio.sleep(1)  # keys are counted in intervals of half a second
            if not day.left:
                if day.done and trio.current_time() >= until:
                    return True
                day.left = day.draw.sample(EVENTS, len(EVENTS))
            event, first = day.left.pop(), now()
            if event == "suspend":
                await suspend(day, [*process_tree(recorder), clock.pid, server], day.draw.uniform(*rest))
        match event:
            case "logout":
                day.done.append((event, first, 0))
                return False
            case "resize":
                await resize(day, *day.draw.choice(SIZES))
            case "lock":
                await trio.sleep(day.draw.uniform(*rest))  # the screen is black
            case _:
                pass
        day.done.append((event, first, now()))


def has_started(recorder: "subprocess.Popen[str]", home: Path) -> bool:
    """Return whether the recorder has captured a frame or has exited."""
    return recorder.poll() is not None or bool(list(home.rglob("0-*.journal")))


async def record_desktop(day: Day, home: Path, seconds: float, rest: tuple[float, float]) -> dict[str, Any]:
    """Record the desktop for some seconds, and return the recorder's JSON result."""
    recorder: subprocess.Popen[str] | None = None
    until = trio.current_time() + seconds
    while True:
        async with login(day, *day.draw.choice(SIZES)) as server:
            if recorder is None:
                command = [sys.executable, "-c", RESTING, str(day.folder / "slept"), "--home", str(home), "--json"]
                recorder = subprocess.Popen(
                    [*command, "record", "--display", day.display],
                    stdout=subprocess.PIPE,
                    stderr=subprocess.PIPE,
                    text=True,
                )
                await awaited("picture", partial(has_started, recorder, home))
                assert recorder.poll() is None, recorder.communicate()
            else:
                day.done[-1] = (*day.done[-1][:2], now())
            if await work(day, recorder.pid, server, until, rest):
                recorder.send_signal(signal.SIGTERM)
                out, err = await trio.to_thread.run_sync(partial(recorder.communicate, timeout=PATIENCE_S))
                if recorder.returncode:
                    day.wrong.append(f"the recorder exited with {recorder.returncode}: {err}")
                result: dict[str, Any] = json.loads(out.splitlines()[-1])
                return result
        await trio.sleep(day.draw.uniform(*rest))


def frames(day: Day, video: Path) -> Iterator[tuple[int, int | None]]:
    """Yield each frame's position in the video in ms, and the time that it shows."""
    width, height = VIEW
    asked = [
        "ffprobe",
        "-v",
        "error",
        "-select_streams",
        "v",
        "-show_entries",
        "packet=pts_time",
        "-of",
        "csv=p=0",
        str(video),
    ]
    times = sorted(
        float(one.strip(","))
        for one in subprocess.run(asked, capture_output=True, text=True, check=True).stdout.split()
    )
    command = [
        "ffmpeg",
        "-v",
        "error",
        "-i",
        str(video),
        "-an",
        "-vf",
        f"scale={width}:{width * 9 // 16},crop={width}:{height}:0:0",
    ]
    command += ["-fps_mode", "passthrough", "-enc_time_base", "1:1000", "-f", "rawvideo", "-pix_fmt", "gray", "-"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stdin=subprocess.DEVNULL) as decoding:
        assert decoding.stdout is not None
        for time_s in times:
            frame = decoding.stdout.read(width * height)
            if len(frame) < width * height:
                day.wrong.append(f"the frame at {time_s:.3f} s cannot be decoded")
                break
            yield round(1000 * time_s), read_clock(frame, width, height)


def compare(day: Day, home: Path, session: str, result: list[dict[str, Any]]) -> None:
    """Check the recording's frames, gaps and keys against the events of the run."""
    video, trail = day.folder / "video.mp4", day.folder / "trail"
    for stream, out in (("video", video), ("audit", trail)):
        played = lucid(home, "play", session, "--stream", stream, "--out", str(out))
        if played.returncode:
            day.wrong.append(f"play exited with {played.returncode}: {played.stderr}")
            return
    shown = list(frames(day, video))
    day.frames = len(shown)
    apart = [clock - time_s for time_s, clock in shown if clock is not None]
    if len(apart) < 2:
        day.wrong.append("no frame shows a clock")
        return
    begun = statistics.median(apart)
    day.away = [round(one - begun) for one in apart]
    for time_s, clock in shown:
        if clock is not None and abs(clock - time_s - begun) > AWAY_MS:
            day.wrong.append(f"the frame at {time_s / 1000:.3f} s shows {(clock - begun) / 1000:.3f} s")
    lines = [json.loads(one) for one in trail.read_text().splitlines()]
    heard = sum(one["n"].get("fn", 0) for one in lines if one["k"] == "key")
    if heard != day.keys:
        day.wrong.append(f"the audit trail has {heard} key presses, but {day.keys} were made")
    for stream in ("video", "audit"):
        gaps = [(one["first"], one["last"], one["reason"]) for one in result if one["stream"] == stream]
        day.gaps += [f"gap of {(last - first) / 1000:.1f} s in the {stream}: {reason}" for first, last, reason in gaps]
        day.wrong += _gap_mismatches(stream, gaps, day.done)


def _gap_mismatches(stream: str, gaps: list[tuple[int, int, str]], done: list[tuple[str, int, int]]) -> Iterator[str]:
    """Yield the mismatches between recorded gaps and the intervals without a desktop."""
    for event, first, last in done:
        if event in {"suspend", "logout"}:
            covering = [gap for gap in gaps if gap[0] <= first + SLACK_MS and gap[1] >= last - 200 and gap[1] > first]
            if not covering:
                yield f"the {stream} has no gap for a {event} of {(last - first) / 1000:.1f} s: {gaps}"
    for first, last, reason in gaps:
        if not any(one[1] - SLACK_MS <= first and last <= one[2] + 3 * SLACK_MS for one in done):
            yield f"the {stream} has an unexplained gap: {(last - first) / 1000:.1f} s, {reason}"


async def run(seconds: float, seed: int, rest: tuple[float, float] = (2, 4)) -> Day:
    """Record a desktop for some seconds, and check the recording."""
    with tempfile.TemporaryDirectory(prefix="lucid-day-") as folder:
        day, home, before = (
            Day(free_display(), Path(folder), random.Random(seed)),
            Path(folder) / "home",
            os.environ.get("XAUTHORITY"),
        )
        (day.folder / "slept").write_text("0")
        os.environ["XAUTHORITY"] = str(day.folder / "xauthority")
        try:
            assert lucid(home, "init", "--insecure-plaintext-keys").returncode == 0
            result = await record_desktop(day, home, seconds, rest)
            session = str(result["session"])
            verdict = answer(lucid(home, "verify", session))
            if not (verdict["valid"] and verdict["complete"]):
                day.wrong.append(f"verification failed: {verdict['faults']}, {verdict['reason']}")
            await trio.to_thread.run_sync(compare, day, home, session, result["gap_notes"])
        finally:
            os.environ.pop("XAUTHORITY")
            if before is not None:
                os.environ["XAUTHORITY"] = before
        return day


def main() -> int:
    """Run `python -m tests.system.day [MINUTES] [SEED]`, and return 1 if the recording is wrong."""
    minutes = float(sys.argv[1]) if len(sys.argv) > 1 else 60
    seed = int(sys.argv[2]) if len(sys.argv) > 2 else time.time_ns()
    print(f"recording a desktop for {minutes:g} minutes, seed {seed}", flush=True)
    day = trio.run(run, 60 * minutes, seed, (2, 4) if minutes < 5 else (5, 60))
    for event, first, last in day.done:
        print(f"{event} for {(last - first) / 1000:.1f} s")
    for sentence in day.gaps + day.wrong[:50]:
        print(sentence)
    print(day.summary())
    return 1 if day.wrong else 0


if __name__ == "__main__":
    sys.exit(main())

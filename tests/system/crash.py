"""`./lucid crash N`: kill the recorder of a real desktop at random moments and measure how much is recovered.

Each round runs `lucid-node record` on a virtual display that shows the time, sends SIGKILL at a random moment, runs
`recover`, `verify` and `play`, and reads the time from the last frame. Half of the rounds use small chunks, so that
kills also hit chunking and sealing.
"""

import json
import random
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path

import trio

from node.virtual_desktops.x_server import virtual_display
from pipeline.sources.testcard import read_clock
from tests.fork_server import real_starts
from tests.system.cards import card

WIDTH, HEIGHT = 640, 360
PROMISE_MS = 2000
SMALL = "65536:131072"


@dataclass(slots=True)
class Outcome:
    """The results of the rounds."""

    rounds: int = 0
    before_opening: int = 0
    lost_ms: list[int] = field(default_factory=list)
    chunks: list[int] = field(default_factory=list)
    broken: list[str] = field(default_factory=list)

    def summary(self) -> str:
        """Return the results as one line."""
        if not self.lost_ms:
            return f"{self.rounds} rounds, none with video"
        lost = sorted(self.lost_ms)
        return (
            f"{self.rounds} kills: {self.before_opening} before the session was opened, {len(lost)} with video; ms "
            f"lost: median {statistics.median(lost):.0f}, worst {lost[-1]}; "
            f"up to {max(self.chunks)} chunks per session; violated guarantees: {len(self.broken)}"
        )


def lucid(home: Path, *words: str) -> subprocess.CompletedProcess[str]:
    """Run lucid-node and wait for it to exit."""
    command = [sys.executable, "-m", "node", "--home", str(home), "--json", *words]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)


def answer(done: subprocess.CompletedProcess[str]) -> dict[str, object]:
    """Return the JSON object on the last line of a command's output."""
    assert done.stdout, done.stderr
    result: dict[str, object] = json.loads(done.stdout.splitlines()[-1])
    return result


def last_clock(video: Path, width: int = WIDTH, height: int = HEIGHT) -> int | None:
    """Return the time shown by the last readable frame of a recording, in Unix milliseconds."""
    command = ["ffmpeg", "-v", "error", "-i", str(video), "-f", "rawvideo", "-pix_fmt", "gray", "-"]
    frames = subprocess.run(command, capture_output=True, check=True, timeout=120).stdout
    size = width * height
    for start in range((len(frames) // size - 1) * size, -1, -size):
        if (shown := read_clock(frames[start : start + size], width, height)) is not None:
            return int(shown)
    return None


def _run_round(home: Path, display: str, delay: float, number: int, folder: Path, outcome: Outcome) -> None:
    command = [sys.executable, "-m", "node", "--home", str(home), "record", "--display", display]
    command += ["--chunk-bytes", SMALL] if number % 2 else []
    with real_starts():  # a kill may hit its start-up, and its children must die with it
        recorder = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    while number % 4 and recorder.poll() is None and not list(home.glob("journals/*/0-*.journal")):
        time.sleep(0.01)  # only every fourth round may be killed before it records, even on a busy machine
    try:
        recorder.wait(delay)
    except subprocess.TimeoutExpired:
        recorder.send_signal(signal.SIGKILL)
    else:
        outcome.broken.append(f"the recorder exited unexpectedly with {recorder.returncode}")
        return
    killed = time.time_ns() // 1_000_000
    recorder.wait()
    outcome.rounds += 1
    recovered = lucid(home, "recover")
    if recovered.returncode:
        outcome.broken.append(f"recover exited with {recovered.returncode}: {recovered.stderr}")
        return
    closed = answer(recovered)["closed"]
    assert isinstance(closed, list)
    if not closed:
        outcome.before_opening += 1
        return
    (session,) = closed
    verdict = answer(lucid(home, "verify", session))
    if not verdict["valid"] or verdict["complete"]:
        outcome.broken.append(f"after {delay:.2f} s: {verdict['faults']}, complete {verdict['complete']}")
        return
    video = folder / "recovered.mp4"
    video.unlink(missing_ok=True)
    played = lucid(home, "play", session, "--out", str(video))
    if played.returncode:
        outcome.broken.append(f"after {delay:.2f} s: play exited with {played.returncode}: {played.stderr}")
        return
    shown = last_clock(video) if video.stat().st_size else None
    started = verdict["started"]
    assert isinstance(started, int)
    if shown is None and killed - started <= PROMISE_MS:
        return  # FFmpeg had not delivered its first fragment yet
    lost = killed - (shown if shown is not None else started)
    outcome.lost_ms.append(lost)
    chunks = verdict["chunks"]
    assert isinstance(chunks, int)
    outcome.chunks.append(chunks)
    if lost > PROMISE_MS:
        outcome.broken.append(f"killed after {delay:.2f} s: {lost} ms were lost")


async def crash_rounds(rounds: int, seed: int, *, verbose: bool = False) -> Outcome:
    """Kill and recover the recorder `rounds` times, at moments determined by the seed."""
    draw, outcome = random.Random(seed), Outcome()
    with tempfile.TemporaryDirectory(prefix="lucid-crash-") as folder:
        home = Path(folder) / "home"
        made = lucid(home, "init", "--insecure-plaintext-keys")
        assert made.returncode == 0, made.stderr
        async with virtual_display(WIDTH, HEIGHT) as display:
            async with card(display, "--busy", "10"):
                for number in range(rounds):
                    delay = draw.uniform(0.3, 6.0)
                    await trio.to_thread.run_sync(_run_round, home, display, delay, number, Path(folder), outcome)
                    if verbose:
                        print(f"{number + 1}/{rounds}  {outcome.summary()}", flush=True)
    return outcome


def main() -> int:
    """Run `python -m tests.system.crash [N] [SEED]`, and return 1 if a guarantee was violated."""
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 200
    seed = int(sys.argv[2]) if len(sys.argv) > 2 else time.time_ns()
    print(f"{rounds} kills, seed {seed}")
    outcome = trio.run(lambda: crash_rounds(rounds, seed, verbose=True))
    for sentence in outcome.broken:
        print(sentence)
    return 1 if outcome.broken else 0


if __name__ == "__main__":
    sys.exit(main())

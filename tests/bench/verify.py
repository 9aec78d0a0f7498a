"""Benchmark of the throughput of `verify` with a warm cache, of its start-up time, and of checking an excerpt."""

import json
import os
import subprocess
import sys
import time
from pathlib import Path

from pipeline.excerpts.container import read_excerpt
from pipeline.excerpts.content import open_excerpt
from pipeline.sources import sound
from pipeline.stream import Stream
from pipeline.video import boxes
from tests.bench import seal
from tests.bench.measure import run, spread
from tests.pipeline import excerpts

SMALLEST = seal.SMALLEST


def excerpt_cost(rounds: int) -> None:
    """Print the CPU time to check two minutes at 4 Mbit/s and 25 fps, with sound and an audit trail."""
    video, audio, trail = [], [], []
    for number, at in enumerate(range(0, 175_000, 40), 1):
        frame = boxes.frame(number, at, os.urandom(20_000), key=not at % 30_000)
        video.append((at, frame if at else excerpts.HEADERS[0] + frame))
    for number, at in enumerate(range(0, 175_000, 500), 1):
        fragment = sound.fragment(number, 48 * at, [os.urandom(300) for _ in range(23)])
        audio.append((at, fragment if at else sound.segment_header() + fragment))
        trail.append((at, b'{"k":"key","t":%d}\n' % at))
    streams = {Stream.VIDEO: video, Stream.AUDIT: trail, Stream.SOUND: audio}
    recorded = excerpts.record_fragments("bench", streams, chunk_ms=26_000)
    file = recorded.export({stream: [recorded.between(stream, 30_000, 150_000)] for stream in Stream})
    sealed = read_excerpt(memoryview(file))
    cpus = []
    for _ in range(rounds):
        began = time.process_time()
        assert open_excerpt(sealed, excerpts.SECRET).spans(Stream.VIDEO) == ((30_000, 150_000),)
        cpus.append(time.process_time() - began)
    print(f"  an excerpt of two minutes, {len(file) / 1e6:.0f} MB, beyond records and passphrase: {spread(cpus)} CPU-s")


def main(folder: Path, rounds: int, *, shares: dict[str, int] = seal.SHARES) -> None:
    """Run the benchmark and print its results."""
    whole = seal.make_input(folder, shares)
    home = folder / "verify-home"
    lucid = [sys.executable, "-m", "node", "--home", str(home), "--json"]
    if not home.exists():
        subprocess.run([*lucid, "init", "--insecure-plaintext-keys"], check=True, capture_output=True)
        subprocess.run([*lucid, "record", "--input", str(whole)], check=True, capture_output=True)
        small = folder / "small.bin"
        small.write_bytes(os.urandom(100_000))
        subprocess.run([*lucid, "record", "--input", str(small)], check=True, capture_output=True)
    listed = subprocess.run([*lucid, "sessions"], check=True, capture_output=True, text=True)
    large, small_one = (row for row in json.loads(listed.stdout.splitlines()[-1])["sessions"][:2])
    speeds, cpus, starts = [], [], []
    for number in range(rounds + 1):
        cost = run([*lucid, "verify", large["session"]], cwd=folder, environment=dict(os.environ))
        start = run([*lucid, "verify", small_one["session"]], cwd=folder, environment=dict(os.environ))
        if number:
            speeds.append(large["bytes_out"] / cost.wall / 1e9)
            cpus.append(cost.cpu / (large["bytes_out"] / 1e9))
            starts.append(start.wall)
    print(f"  verify, {large['bytes_out'] / 1e9:.2f} GB sealed, warm: {spread(speeds)} GB/s, {spread(cpus)} CPU-s/GB")
    print(f"  verify of a 0.1 MB session from start to end: {spread(starts)} s")
    excerpt_cost(rounds)

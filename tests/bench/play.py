"""Benchmark of how quickly browsers start and seek in 12 hours of video over HTTP.

It compares the video as recorded with the indexed file that `lucid-node extract` writes.
"""

import json
import os
import shutil
import statistics
import struct
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final

from pipeline.video.fmp4 import boxes
from tests.bench.hour import of_frames
from tests.bench.measure import run, table
from tests.pipeline.films import picture
from tests.players import BROWSERS, watched

SMALLEST: Final = {"video_minutes": 2}


def of_fragments(minute: bytes, minutes: int) -> Iterator[bytes]:
    """Repeat one minute of video as the ffmpeg command would record it, with two fragments per second."""
    offsets = [offset for name, offset, _, _ in boxes([minute]) if name == b"moof"]
    (scale,) = struct.unpack_from(">I", minute, minute.index(b"mdhd") + 16)
    times = [minute.index(b"tfdt", offset) + 8 for offset in offsets]
    yield minute[: offsets[0]]
    for number in range(minutes):
        again = bytearray(minute)
        for at in times:
            (time,) = struct.unpack_from(">Q", minute, at)
            struct.pack_into(">Q", again, at, time + number * 60 * scale)
        yield bytes(again[offsets[0] :])


def played(folder: Path, name: str, parts: Iterable[bytes], options: list[str]) -> Path:
    """Record the video in a new data directory, then extract it and print the cost of extracting."""
    home, out = folder / "play-home", folder / f"{name}.mp4"
    shutil.rmtree(home, ignore_errors=True)
    out.unlink(missing_ok=True)
    lucid = [sys.executable, "-m", "node", "--home", str(home), "--json"]
    subprocess.run([*lucid, "init", "--insecure-plaintext-keys"], check=True, capture_output=True)
    with subprocess.Popen(
        [*lucid, "record", "--input", "-"], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as recorder:
        assert recorder.stdin is not None
        assert recorder.stdout is not None
        for part in parts:
            recorder.stdin.write(part)
        recorder.stdin.close()
        session = json.loads(recorder.stdout.read().splitlines()[-1])["session"]
    command = [*lucid, "extract", session, "--out", str(out), *options]
    cost = run(command, cwd=folder, environment=dict(os.environ))
    size = out.stat().st_size / 1e6
    print(
        f"  play, {name}: {size:.0f} MB in {cost.wall:.1f} s, {cost.cpu:.1f} CPU-s, {cost.rss_mb:.0f} MB of memory",
        flush=True,
    )
    shutil.rmtree(home)
    return out


def main(folder: Path, rounds: int, *, video_minutes: int = 720) -> None:
    """Run the benchmark and print its table."""
    seeks = [60 * video_minutes * share for share in (0.5, 0.98, 0.02)]
    minute = picture("480x360", 15, 60)
    films = {
        "as recorded, without an index": played(folder, "without", of_fragments(minute, video_minutes), ["--raw"]),
        "with the index in front": played(folder, "indexed", of_frames(minute, video_minutes), []),
    }
    rows = [
        [
            "browser",
            f"{video_minutes} minutes of video",
            "first frame",
            "read by then",
            "reported length",
            "seek",
            "read in total",
        ]
    ]
    for browser in ("chromium", "firefox-esr"):
        if shutil.which(browser) is None:
            print(f"  skipping {browser}, which is not installed: apt-get install {BROWSERS[browser]}")
            continue
        for name, film in films.items():
            results = [watched(browser, film, seeks) for _ in range(rounds)]
            rows.append([browser, name, *_figures(results)])
    table(rows)
    for film in films.values():
        film.unlink()


def _figures(results: list[dict[str, Any]]) -> list[str]:
    """Format the medians. Each round contributes its slowest seek."""
    good = [one for one in results if "error" not in one]
    if not good:
        return [results[0]["error"], "", "", "", ""]

    def median(values: Iterable[float]) -> float:
        return statistics.median(values)

    hours, minutes = divmod(round(median(one["duration"] for one in good) / 60), 60)
    return [
        f"{median(one['first']['ms'] for one in good) / 1000:.2f} s",
        f"{median(one['first']['sent'] for one in good) / 1e6:.1f} MB",
        f"{hours}:{minutes:02} h",
        f"{median(max(seek['ms'] for seek in one['seeks']) for one in good) / 1000:.2f} s",
        f"{median(one['seeks'][-1]['sent'] for one in good) / 1e6:.1f} MB",
    ]

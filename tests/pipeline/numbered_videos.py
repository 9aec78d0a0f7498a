"""Videos whose frames show their own numbers."""

import subprocess
from pathlib import Path

from tests.pipeline.films import ffmpeg

RECORDER = ("-c:v", "libx264", "-preset", "ultrafast", "-tune", "zerolatency")
ENCODERS = {"recorder": RECORDER, "reordered": ("-c:v", "libx264", "-bf", "3"), "mpeg4": ("-c:v", "mpeg4", "-q:v", "1")}


def numbered(seconds: int, encoder: tuple[str, ...] = RECORDER, size: str = "64x48") -> bytes:
    """Make a video of 10 frames a second with a keyframe every 2 s. Frame n has the brightness 30 + 3n."""
    source = f"color=size={size}:rate=10:duration={seconds},format=yuv420p,geq=lum=30+3*N:cb=128:cr=128"
    return ffmpeg("-f", "lavfi", "-i", source, *encoder, "-g", "20", "-sc_threshold", "0")


def decode(file: Path, *options: str) -> bytes:
    command = ["ffmpeg", "-v", "error", "-xerror", "-nostdin", "-ignore_editlist", "1", "-i", str(file), *options, "-"]
    return subprocess.run(command, check=True, capture_output=True).stdout


def numbers(file: Path) -> list[int | None]:
    """Read the number of every frame in a file; None is a black frame."""
    data = decode(file, "-fps_mode", "passthrough", "-s", "16x16", "-f", "rawvideo", "-pix_fmt", "yuv420p")
    return [None if luma < 20 else round((luma - 30) / 3) for luma in data[:: 16 * 16 * 3 // 2]]


def duration_ms(file: Path) -> int:
    command = ["ffprobe", "-v", "error", "-show_entries", "format=duration", "-of", "csv=p=0", str(file)]
    return round(1000 * float(subprocess.run(command, check=True, capture_output=True).stdout))

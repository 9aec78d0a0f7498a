"""A real browser plays the output of `play` with the right duration, speed, resolutions and frames."""

import io
import subprocess
from pathlib import Path

import numpy as np
import pytest
import trio
from PIL import Image, ImageChops, ImageStat

from node.virtual_desktops.x_server import virtual_display
from pipeline.video.playback import RecordedStream, movie
from tests.pipeline.films import picture, since_opening
from tests.pipeline.screencast import Screencast
from tests.pipeline.sharpening import CARD, sharpen
from tests.pipeline.textcard import HEIGHT, LEGIBLE_DB, WIDTH, as_bgra, psnr
from tests.players import BROWSERS, watched

pytestmark = pytest.mark.system


def frame(recording: bytes, second: float) -> Image.Image:
    """Return the frame at a given time of one segment, decoded by FFmpeg."""
    command = [
        "ffmpeg",
        "-v",
        "error",
        "-i",
        "-",
        "-ss",
        str(second),
        "-frames:v",
        "1",
        "-f",
        "image2pipe",
        "-c:v",
        "png",
        "-",
    ]
    return Image.open(io.BytesIO(subprocess.run(command, input=recording, check=True, capture_output=True).stdout))


def difference(one: Image.Image, other: Image.Image) -> float:
    assert one.size == other.size
    return max(ImageStat.Stat(ImageChops.difference(one.convert("RGB"), other.convert("RGB"))).mean)


async def test_browser_plays_video_with_resolution_change(tmp_path: Path) -> None:
    small, large = picture("320x240", 10, 4), picture("640x360", 10, 4)
    film = movie([RecordedStream(lambda: [since_opening(small, 500) + since_opening(large, 6500)])])
    file = tmp_path / "film.mp4"
    file.write_bytes(b"".join(film.parts))
    async with virtual_display(800, 600) as display:
        result = await trio.to_thread.run_sync(
            lambda: watched("MiniBrowser", file, [8.05, 2.05, 7.55], play_s=1, display=display)
        )
    assert "error" not in result, result
    assert result["duration"] == pytest.approx(10, abs=0.01)
    shown = [Image.open(io.BytesIO(seen["picture"])) for seen in (result["first"], *result["seeks"])]
    expected = [(small, 0), (large, 2.05), (small, 2.05), (large, 1.55)]
    assert [difference(image, frame(*of)) < 5 for image, of in zip(shown, expected, strict=True)] == [True] * 4
    assert difference(shown[1], frame(large, 0)) > 20, "another moment looks otherwise"
    assert 0 < result["played"]["moved_s"] <= result["played"]["passed_s"] + 0.2


@pytest.mark.parametrize("browser", BROWSERS)
async def test_browser_plays_clip_with_reencoded_start(browser: str, tmp_path: Path) -> None:
    recording = picture("320x240", 10, 6)
    file = tmp_path / "clip.mp4"
    file.write_bytes(b"".join(movie([RecordedStream(lambda: [since_opening(recording, 500)])], (), (1500, 5000)).parts))
    async with virtual_display(800, 600) as display:
        result = await trio.to_thread.run_sync(lambda: watched(browser, file, [2.55, 0.75], display=display))
    assert "error" not in result, result
    assert result["duration"] == pytest.approx(3.5, abs=0.01)
    shown = [Image.open(io.BytesIO(seen["picture"])) for seen in (result["first"], *result["seeks"])]
    # Browsers assume different colour matrices for this untagged video, so look for the closest frame.
    frames = {at: frame(recording, at) for at in (0, 1.5, 2.2, 3, 4)}
    assert [min(frames, key=lambda at: difference(image, frames[at])) for image in shown] == [1.5, 4, 2.2]


@pytest.mark.parametrize("browser", ["chromium", "firefox-esr"])
def test_browser_plays_video_with_tiles_and_its_sharp_version(browser: str, tmp_path: Path) -> None:
    small, large = Screencast(WIDTH, HEIGHT), Screencast(WIDTH + 64, HEIGHT + 32, at=2000)
    for cast in (small, large):
        cast.show(CARD, 2000)
    plain, recording = tmp_path / "plain.mp4", small.mp4() + large.mp4()
    plain.write_bytes(b"".join(movie([RecordedStream(lambda: [recording])]).parts))
    for file, least in ((plain, 17), (sharpen(tmp_path, recording)[0], LEGIBLE_DB)):
        result = watched(browser, file, [1.5, 3.5])
        assert "error" not in result, result
        for seen in result["seeks"]:
            shown = as_bgra(np.asarray(Image.open(io.BytesIO(seen["picture"])).convert("RGB")))
            assert psnr(shown[:HEIGHT, :WIDTH], CARD) >= least

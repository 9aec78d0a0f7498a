"""Browsers play an exhibit's video, and print its page of facts on one sheet."""

import re
import shutil

import pytest

from tests.browser import browser
from tests.system.waiting import awaited
from tests.vectors.make_exhibit import DIRECTORY, DIRECTORY_V2

pytestmark = [pytest.mark.system, pytest.mark.long]
STATE = "['currentSrc', 'currentTime', 'seeking', 'readyState', 'videoWidth'].map(name => movie[name])"


async def until(page, expression):
    try:
        return await awaited(expression, lambda: page.run(f"return {expression}"))
    except AssertionError as error:
        error.add_note(str(await page.run(f"return [{STATE}, movie.error?.message]")))
        raise


@pytest.mark.parametrize("kind", ["chromium", "firefox"])
async def test_video_plays_and_facts_fit_one_page(kind, tmp_path):
    async with browser(kind) as page:
        for name, seconds in (("session", 50), ("excerpt", 40)):
            shutil.unpack_archive(DIRECTORY / f"{name}.zip", tmp_path / name)
            (tmp_path / name / "play.html").write_text('<video id="movie" src="video.mp4" muted></video>')
            await page.show(tmp_path / name / "play.html")
            assert await until(page, "movie.duration") == seconds
            for position, width in ((14, 160), (16, 192), (32, 192), (11, 160)):
                await page.run(f"movie.currentTime = {position}")
                await until(page, f"!movie.seeking && movie.videoWidth == {width}")
            await page.run("movie.playbackRate = 8; movie.play()")
            await until(page, "movie.ended && (movie.mozHasAudio || movie.webkitAudioDecodedByteCount > 0)")
            if kind == "chromium":  # Firefox compresses the number of pages
                await page.show(tmp_path / name / "facts.html")
                assert re.findall(rb"/Count (\d+)", await page.print())[0] == b"1"
        for name in ("session", "excerpt"):
            shutil.unpack_archive(DIRECTORY_V2 / f"{name}.zip", folder := tmp_path / f"{name}-v2")
            (folder / "play.html").write_text('<video id="movie" src="parts/video-02.mp4" muted></video>')
            await page.show(folder / "play.html")
            await page.run("movie.playbackRate = 8; movie.play()")
            await until(page, "movie.ended && movie.videoWidth == 192")
            if kind == "chromium":
                await page.show(folder / "facts.html")
                assert re.findall(rb"/Count (\d+)", await page.print())[0] == b"1"

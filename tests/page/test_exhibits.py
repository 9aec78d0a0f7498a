"""An auditor with only a browser checks an exhibit's video, and reads who typed when."""

import struct
import zipfile
import zlib
from hashlib import sha256

import pytest
import trio

from node import api
from node.cli import main
from node.sessions.export.proof_page import stream_zip
from tests.browser import browser
from tests.node.proofs.long_recordings import record_damaged, record_desktop
from tests.page.build import PAGE
from tests.page.in_browser import unlock, until, wait_for_result
from tests.pipeline.sessions import archived
from tests.vectors.make_exhibit import DIRECTORY, DIRECTORY_V2, DIRECTORY_V3, PHRASE

pytestmark = pytest.mark.component

HEADLINE = "return document.querySelector('#opening h2').textContent"
LOCKED = "The video beside it was NOT checked"
MATCHES = "The video matches it; trail.txt and facts.html were NOT checked"


def files_of(path):
    with zipfile.ZipFile(path) as archive:
        return {name: archive.read(name) for name in archive.namelist()}


async def choose(page, path, files):
    path.write_bytes(b"".join(stream_zip((name, [data]) for name, data in files.items())))
    await page.choose("#file", path)
    return await wait_for_result(page, path.name)


async def compare(page, path, files):
    """Choose an exhibit and enter its passphrase. Return the headline and the whole report."""
    await choose(page, path, files)
    assert LOCKED in await page.run(HEADLINE)
    await unlock(page, PHRASE.decode())
    await until(page, "!$('trail').hidden")
    return await page.run(HEADLINE), await wait_for_result(page, path.name)


@pytest.mark.parametrize("kind", ["chromium", pytest.param("firefox", marks=pytest.mark.long)])
async def test_the_video_is_compared_and_the_typing_is_attributed(kind, tmp_path):
    async with browser(kind, tmp_path) as page:
        await page.show(PAGE)
        for folder in (DIRECTORY, DIRECTORY_V2):
            for name, start in (("excerpt.zip", "Excerpt: "), ("session.zip", "The proof is intact")):
                files = files_of(folder / name)
                headline, report = await compare(page, tmp_path / f"{folder.name}-{name}", files)
                assert (headline.startswith(start), headline.endswith(MATCHES)) == (True, True), report
                assert sha256(files["video.mp4"]).hexdigest() in report
        for words in ("16 key presses, sent by “Bob”", "18 key presses, not sent through Lucid", "does not prove"):
            assert words in report
        for words in ("it is 0:47 long", "The recording has 1 gap", "waited 3.7 seconds for its first guest"):
            assert words in report
        await page.says("10 key presses in 2 seconds, sent by Bob")
        await until(page, "$('elapsed').innerText === '0:00 / 0:47' && $('gap').hidden && $('video').videoWidth")


async def test_a_forwarded_recording_is_whole_and_a_newer_bundle_is_not_checked(tmp_path):
    files = files_of(DIRECTORY_V3 / "session.zip")
    async with browser("chromium", tmp_path) as page:
        await page.show(PAGE)
        headline, report = await compare(page, tmp_path / "forwarded.zip", files)
        assert headline == f"The proof is intact. {MATCHES}"
        for words in ("It ended early.", "Another computer than the signer's", "Every signed part of the recording"):
            assert words in report
        assert "xcerpt:" not in report
        await choose(page, tmp_path / "newer.zip", {"proof.tar": archived({"lucid-bundle": b"5\n"})})
        assert await page.run(HEADLINE) == "Not checked: the file has a newer format"


async def test_a_changed_video_or_trail_is_not_valid(tmp_path):
    files, other, part = (
        files_of(DIRECTORY_V2 / "session.zip"),
        files_of(DIRECTORY / "session.zip"),
        "parts/video-02.mp4",
    )
    video = files["video.mp4"]
    async with browser("chromium", tmp_path) as page:
        await page.show(PAGE)
        for number, (name, changed) in enumerate(
            (
                ("video.mp4", files | {"video.mp4": video[:47] + b"\xff" + video[48:]}),
                ("video.mp4", files | {"video.mp4": video.replace(b"secret-VIDEO", b"forged-VIDEO", 1)}),
                ("video.mp4", files | {"video.mp4": video[:-1] + b"\xff"}),
                ("video.mp4", files | {"video.mp4": video + b"\0"}),
                ("trail.jsonl", files | {"trail.jsonl": files["trail.jsonl"].replace(b"Bob", b"Eve")}),
                (part, files | {part: files["parts/video-03.mp4"]}),
                (part, {name: data for name, data in files.items() if name != part}),
                (part, other | {part: files[part]}),
            )
        ):
            headline, report = await compare(page, tmp_path / f"changed{number}.zip", changed)
            assert (headline, f'"{name}": it ' in report) == ("Not valid", True), report


async def test_headlines_claim_only_what_was_compared(tmp_path):
    files = files_of(DIRECTORY_V2 / "session.zip")
    async with browser("chromium", tmp_path) as page:
        await page.show(PAGE)
        packed = {f"case\\{name}": data for name, data in files.items()} | {"letter.pdf": b"", "case\\old.zip": b""}
        headline, _ = await compare(page, tmp_path / "letter.zip", packed | {"case\\trail.txt": b"forged"})
        assert headline == f'Partly covered. The proof is intact. {MATCHES}. NOT covered: "letter.pdf", "old.zip"'
        for number, (added, headline) in enumerate(
            (
                ({"better.mp4": b""}, "Not valid"),
                ({"Trail (1).txt": b""}, "Not valid"),
                ({"lucid-exhibit": b"4\n"}, "Not checked"),
            )
        ):
            assert (await choose(page, tmp_path / f"added{number}.zip", files | added)).startswith(headline)
        renamed = zipfile.ZipInfo("._ignored")
        renamed.extra = struct.pack("<HHBI9s", 0x7075, 14, 1, zlib.crc32(b"._ignored"), b"video.mp4")
        with zipfile.ZipFile(tmp_path / "renamed.zip", "w") as archive:
            for name, data in [*files.items(), (renamed, b"forged")]:
                archive.writestr(name, data)
        await page.choose("#file", tmp_path / "renamed.zip")
        assert (await wait_for_result(page, "renamed.zip")).startswith("Not valid")


async def test_lost_bytes_and_long_waits_are_explained(tmp_path):
    def exported(name, record, form):
        home, out = api.Home(tmp_path / name), tmp_path / f"{name}.out"
        api.create_home(home, None)
        record(home)
        passphrase = ["--playable-passphrase-file", str(DIRECTORY / "passphrase")]
        assert main(["--home", str(home.path), "export", "last", form, *passphrase, "--out", str(out)]) == 0
        return out

    damage = "the journal of video/0: record 144 was changed; 579 bytes are lost"
    lost, late, alone = [
        await trio.to_thread.run_sync(exported, *arguments)
        for arguments in (
            ("lost", lambda home: record_damaged(home, damage), "--exhibit"),
            ("late", lambda home: record_desktop(seconds=3610, home=home, wait_s=3600), "--exhibit"),
            ("alone", lambda home: record_desktop(seconds=30, home=home, wait_s=30), "--playable"),
        )
    ]
    async with browser("chromium", tmp_path) as page:
        await page.show(PAGE)
        headline, report = await compare(page, tmp_path / "lost.zip", files_of(lost))
        assert (headline.startswith("Lost data: "), headline.endswith(MATCHES)) == (True, True)
        assert ("579 bytes were lost" in report, "noted no gaps" in report) == (True, False)
        _, report = await compare(page, tmp_path / "late.zip", files_of(late))
        assert ("waited 1 hour" in report, "noted no gaps" in report) == (True, True)
        await until(page, "$('elapsed').innerText === '0:00 / 0:10' && $('video').videoWidth")
        await page.press("#play")
        await until(page, "$('video').currentTime > 3602 && $('gap').hidden")
        await page.choose("#file", alone)
        assert "This session has no video" in await wait_for_result(page, alone.name)

"""`lucid-node record` on a desktop that needs the portal: the fake GNOME, and in the `long` tier the real one."""

import json
import signal
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import av
import pytest
import trio

from pipeline.child import Child, child
from pipeline.sources.portal.session import LOCKED, STOPPED
from tests.desktops.desktop import BACKGROUND, WINDOW_SIZE
from tests.desktops.fake import fake_gnome
from tests.desktops.matrix import on_desktops
from tests.system.crash import answer, lucid
from tests.system.portal_user import SMALL, Start
from tests.system.screens import near
from tests.system.waiting import awaited, within

pytestmark = pytest.mark.system


@asynccontextmanager
async def recording(home: Path, *words: str) -> AsyncIterator[Child]:
    command = [sys.executable, "-m", "node", "--home", str(home), "--json", "record", "--encoder", "libx264", *words]
    with (home.parent / "out").open("wb") as out, (home.parent / "err").open("wb") as err:
        async with child(command, stdout=out.fileno(), stderr=err.fileno()) as recorder:
            yield recorder


async def outcome(home: Path, recorder: Child, expected: int) -> Any:
    with within((home.parent / "err").read_text):
        assert await recorder.wait() == expected, (home.parent / "err").read_text()
    return json.loads(((home.parent / "out").read_text().splitlines() or ["null"])[-1])


async def run(home: Path, *words: str) -> dict[str, object]:
    return answer(await trio.to_thread.run_sync(lucid, home, *words))


async def last_frame(home: Path) -> Any:
    await run(home, "extract", "last", "--out", str(home.parent / "video.mp4"))
    with av.open(str(home.parent / "video.mp4")) as video:
        return list(video.decode(video=0))[-1].to_image()


async def blind_spots(home: Path) -> set[str]:
    await run(home, "extract", "last", "--stream", "audit", "--out", str(trail := home.parent / "trail.jsonl"))
    lines = [json.loads(line) for line in trail.read_text().splitlines()]
    return {line["source"] for line in lines if "source" in line}


@on_desktops(pytest.mark.long)
async def test_stop_button_seals_a_paused_recording_whose_trail_names_its_blind_spots(
    start: Start, plaintext_home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # With a remembered consent, a pause would end the screen sharing and remove its stop button.
    async with start([SMALL]) as desktop, desktop.agreeing(remember=False) as dialogs:
        desktop.enter(monkeypatch)
        async with recording(plaintext_home, "--indicator") as recorder:
            await awaited("frame", lambda: list(plaintext_home.rglob("0-*.journal")), 60)
            await awaited(
                "warning", lambda: "shows no indicator" in (plaintext_home.parent / "err").read_text()
            )  # no Xwayland
            await run(plaintext_home, "pause")
            await desktop.owner.press_stop()
            result = await outcome(plaintext_home, recorder, 0)
    assert (result["complete"], result["incidents"], len(dialogs)) == (True, [STOPPED], 1)
    assert "waiting for the desktop's dialog" in (plaintext_home.parent / "err").read_text()
    picture = await last_frame(plaintext_home)
    assert picture.size == SMALL
    assert near(picture.getpixel((100, 300)), BACKGROUND)
    assert await blind_spots(plaintext_home) == {"keys", "focus", "clipboard"}


async def test_dialog_can_be_interrupted_and_a_window_can_be_picked(
    plaintext_home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with fake_gnome() as desktop:
        desktop.enter(monkeypatch)
        async with recording(plaintext_home, "--window") as recorder:
            await awaited("dialog", desktop.owner.is_asked)
            recorder.signal(signal.SIGINT)
            await outcome(plaintext_home, recorder, 3)
        assert (plaintext_home.parent / "err").read_text().endswith("lucid-node: interrupted\n")
        async with desktop.agreeing(window=True), recording(plaintext_home, "--window", "--duration", "1s") as recorder:
            assert (await outcome(plaintext_home, recorder, 0))["complete"]
    assert (await last_frame(plaintext_home)).size == WINDOW_SIZE
    assert await blind_spots(plaintext_home) == {"keys", "focus", "clipboard", "visibility"}


async def test_messages_name_the_lock_and_the_missing_consent(
    plaintext_home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def printed(*words: str) -> str:
        command = [sys.executable, "-m", "node", "--home", str(plaintext_home), *words]
        done = await trio.run_process(command, capture_stdout=True, stderr=subprocess.STDOUT, check=False)
        return done.stdout.decode()

    def journals() -> int:
        return sum(file.stat().st_size for file in plaintext_home.rglob("0-*.journal"))

    async with fake_gnome([SMALL]) as desktop, desktop.agreeing():
        desktop.enter(monkeypatch)
        async with recording(plaintext_home) as recorder:
            await awaited("frame", lambda: journals() > 1000, 60)
            await run(plaintext_home, "pause")
            await desktop.owner.lock()
            assert f"is resumed, but has no video yet: {LOCKED}" in await printed("resume")
            await desktop.owner.unlock()
            await awaited("video", lambda: not list(plaintext_home.rglob("missing")))
            assert "is being recorded, and was not paused" in await printed("resume")
            recorder.signal(signal.SIGINT)
            result = await outcome(plaintext_home, recorder, 0)
        assert "will ask for your consent when you run `share`" in await printed("doctor")
    gap = max(result["gap_notes"], key=lambda gap: gap["last"] - gap["first"])
    middle = ((gap["first"] + gap["last"]) / 2 - result["started"]) / 1000
    for number, options in enumerate(([], ["--sharp"])):
        span = "--from", f"{middle - 1:.1f}s", "--to", f"{middle:.1f}s"
        text = await printed("play", "last", *span, *options, "--out", str(plaintext_home.parent / f"{number}.mp4"))
        assert f"the whole clip is in a gap, in which no video was recorded: {gap['reason']}" in text
        assert "no tiles" not in text
    assert " gap" not in await printed("play", "last", "--to", "1h", "--out", str(plaintext_home.parent / "all.mp4"))

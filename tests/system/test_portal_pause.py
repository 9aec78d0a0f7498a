"""A paused recording holds no portal session, because a change of monitors could then crash GNOME Shell."""

from pathlib import Path
from typing import Any

import pytest
import trio
from PIL import Image

from tests.desktops.contract import becomes
from tests.desktops.matrix import on_desktops
from tests.system.homes import typed
from tests.system.portal_guest import unlocking
from tests.system.programs import program
from tests.system.screens import near
from tests.system.waiting import awaited

pytestmark = pytest.mark.system

RED = (200, 30, 30)


@on_desktops(pytest.mark.long)
async def test_pause_closes_the_session_and_resume_restores_it(
    start: Any, offline_home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def journals() -> dict[Path, int]:
        return {file: file.stat().st_size for file in offline_home.rglob("0-*.journal")}

    async def wait_for_frames() -> None:
        await awaited("session", desktop.owner.open_sessions)
        for _ in range(3):
            before = journals()
            await awaited("frame", lambda before=before: journals() != before)

    await typed(offline_home, "init", *unlocking(offline_home))
    async with start([(800, 600)]) as desktop, desktop.agreeing() as dialogs:
        desktop.enter(monkeypatch)
        async with program(offline_home, "record", *unlocking(offline_home)) as record:
            await wait_for_frames()
            await typed(offline_home, "pause")
            await becomes(desktop.owner.open_sessions, 0)
            await desktop.owner.rotate()
            await desktop.owner.show(RED)
            await typed(offline_home, "resume")
            await wait_for_frames()
            assert await record.interrupt() == 0
        assert len(dialogs) == 1
    video, picture = offline_home.parent / "video.mp4", offline_home.parent / "last.png"
    await typed(offline_home, "play", "last", "--out", str(video), *unlocking(offline_home))
    await trio.run_process(["ffmpeg", "-v", "error", "-i", video, "-update", "1", picture])
    with Image.open(picture) as last:
        assert near(last.getpixel((100, 300)), RED)

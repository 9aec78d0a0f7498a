"""A user of the desktop portal, and waits for the pictures that it captures."""

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio
from PIL import Image

from node.home.data_directory import Home
from node.sessions.recording.portal_access import open_desktop_portal
from pipeline.sources.portal.session import PortalSession
from pipeline.sources.x11.display import NoDisplayError
from tests.desktops.desktop import Colour, Desktop
from tests.system.screens import CapturedStream, decoded, near
from tests.system.waiting import within

DISPLAY = "wayland-0"
RED, GREEN, BLUE = (200, 30, 30), (30, 170, 60), (30, 60, 200)
SMALL = (800, 600)
Start = Callable[..., AbstractAsyncContextManager[Desktop]]


class User:
    """Someone who runs Lucid on a desktop, with the messages that they got."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.home = Home(folder)
        self.told = list[str]()
        self._monkeypatch = monkeypatch

    @asynccontextmanager
    async def at(self, starting: AbstractAsyncContextManager[Desktop]) -> AsyncIterator[Desktop]:
        async with starting as desktop:
            desktop.enter(self._monkeypatch)
            yield desktop

    def portal(self, **choices: Any) -> AbstractAsyncContextManager[PortalSession]:
        defaults = {"is_shared": False, "window": False, "monitor": "", "choose_again": False}
        return open_desktop_portal(self.home, DISPLAY, self.told.append, **defaults | choices)

    async def refusal(self, **choices: Any) -> str:
        """Return the error with which opening the portal fails."""
        with pytest.RaisesGroup(NoDisplayError, flatten_subgroups=True, allow_unwrapped=True) as caught:
            async with self.portal(**choices):
                pass
        error: BaseException = caught.value
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        return str(error)


@pytest.fixture
def user(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> User:
    return User(tmp_path, monkeypatch)


async def until(portal: PortalSession, holds: Callable[[], object]) -> None:
    with within(lambda: f"session {portal.generation} of the portal is at “{portal.interruption}”"):
        while not holds():
            await portal.changed.wait()


def last_picture(film: CapturedStream) -> Image.Image:
    width, height, pictures = decoded(film.epochs()[-1])
    return Image.frombytes("RGB", (width, height), pictures[-1])


async def wait_for_picture(film: CapturedStream, holds: Callable[[Image.Image], bool]) -> Image.Image:
    with within(lambda: f"the expected picture has not been recorded; missing: {film.missing[-3:]}"):
        while True:
            await film.pictures(2)
            if holds(picture := await trio.to_thread.run_sync(last_picture, film)):
                return picture


def shows(colour: Colour, x: int = 100, y: int = 300) -> Callable[[Image.Image], bool]:
    return lambda picture: near(picture.getpixel((x, y)), colour)

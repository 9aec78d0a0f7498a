"""Saves a page as its reader does: with Ctrl+S, and the name and format that the dialog offers."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from subprocess import CalledProcessError

from tests.browser import firefox_downloads
from tests.system.waiting import awaited
from tests.windowed import Window, windowed

_DIALOG_TITLE = "^Save (As|File)( - .*)?$"
"""Firefox 153 appends the title of the page."""
_BUTTON_FROM_CORNER = (48, 24)


@asynccontextmanager
async def saving_browser(kind: str, folder: Path) -> AsyncIterator[Window]:
    """Run a browser whose dialog offers to save in the new directory `folder`/saved."""
    (saved := folder / "saved").mkdir()
    async with windowed(kind, firefox_downloads(saved), saved) as window:
        yield window


async def save_as(window: Window, copy: Path) -> bytes:
    """Save the page, copy it to `copy` in the browser's folder, and return it. The browser may write no other file."""
    folder = copy.parent / "saved"

    async def is_accepted() -> bool:
        """The dialog ignores input for a while after it appears."""
        with suppress(CalledProcessError):  # there is no dialog
            dialog = await window.xdotool("search", "--onlyvisible", "--name", _DIALOG_TITLE)
            box = dict(
                line.split("=") for line in (await window.xdotool("getwindowgeometry", "--shell", dialog)).split()
            )
            x, y = int(box["WIDTH"]) - _BUTTON_FROM_CORNER[0], int(box["HEIGHT"]) - _BUTTON_FROM_CORNER[1]
            await window.xdotool("mousemove", "--window", dialog, x, y, "click", 1)
        return any(folder.glob("*.html"))

    for earlier in folder.iterdir():  # only now, because Firefox recreates a file that vanishes as it finishes
        earlier.unlink()
    await window.xdotool("key", "ctrl+s")
    await awaited("saved copy", is_accepted, pause_s=0.5)
    (saved,) = folder.glob("*.html")
    await awaited("end of the saved copy", lambda: saved.read_bytes().rstrip().endswith(b"</html>"))
    assert list(folder.iterdir()) == [saved]
    copy.write_bytes(content := saved.read_bytes())
    return content

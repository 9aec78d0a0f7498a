"""labwc, the compositor of Raspberry Pi OS, and KWin 6.3. Their owners can only show, copy and paste."""

import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from PIL import Image

from tests.desktops.desktop import MONITORS, TEXT, Colour, Desktop
from tests.desktops.real.session import RootSession, root_session
from tests.reservations import free_display


class PlainOwner:
    def __init__(self, session: RootSession, connector: str) -> None:
        self.session, self._connector = session, connector

    async def show(self, picture: Image.Image | Colour) -> None:
        await self.session.show(picture, self._connector)

    async def copy(self, data: bytes) -> None:
        await self.session.start("wl-copy", "wl-copy", "--foreground", "--type", TEXT, "--", data.decode())

    async def paste(self) -> bytes | None:
        try:
            return await self.session.run("wl-paste", "--no-newline", "--type", TEXT)
        except subprocess.CalledProcessError:
            return None


@asynccontextmanager
async def real_labwc(*, xwayland: bool) -> AsyncIterator[Desktop]:
    """Start labwc. With `xwayland`, the variables include DISPLAY, as they do on Raspberry Pi OS."""
    async with root_session("labwc") as session:
        headless = {"WLR_BACKENDS": "headless", "WLR_RENDERER": "pixman", "WLR_LIBINPUT_NO_DEVICES": "1"}
        await session.start("labwc", "labwc", **headless)
        await session.ready("labwc", (session.folder / "runtime/wayland-0").exists)
        await session.start_application()
        env = dict(session.env)
        if xwayland:  # the session has its own /tmp, in which Xwayland is always display 0
            link = Path(f"/tmp/.X11-unix/X{(number := free_display())}")
            link.parent.mkdir(0o1777, exist_ok=True)
            link.symlink_to(session.folder / "x11/X0")
            session.stack.callback(link.unlink)
            env["DISPLAY"] = f":{number}"
        yield Desktop(session.folder, env, PlainOwner(session, "HEADLESS-1"))


@asynccontextmanager
async def real_kwin(app_id: str) -> AsyncIterator[Desktop]:
    """Start KWin with KDE's portal, which lets this application control the desktop without a dialog.

    The keyboard has a US layout, which is active, and a German one.
    Without a GPU, KWin draws with QPainter and cannot send pictures.
    """
    async with root_session("KDE") as session:
        await session.start_pipewire()
        (settings := session.folder / "home/.config").mkdir(exist_ok=True)
        (settings / "kxkbrc").write_text("[Layout]\nUse=true\nLayoutList=us,de\n")
        (width, height), unchecked = MONITORS[0], {"KWIN_WAYLAND_NO_PERMISSION_CHECKS": "1"}
        options = "--virtual", "--no-lockscreen", "--socket=wayland-0", f"--width={width}", f"--height={height}"
        await session.start("kwin", "kwin_wayland", *options, **unchecked)
        await session.ready("kwin", lambda: session.bus.has("org.kde.KWin"))
        await session.ready("kwin", (session.folder / "runtime/wayland-0").exists)
        await session.start_portal("kde")
        await session.permit("kde-authorized", "remote-desktop", app_id, ("s", ""))
        await session.start_application()
        yield Desktop(session.folder, session.env, PlainOwner(session, "Virtual-0"))

"""labwc, the compositor of Raspberry Pi OS, and KWin. Their owners can only show, copy and paste."""

import struct
import subprocess
import uuid
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from PIL import Image

from tests.desktops.desktop import MONITORS, TEXT, Colour, Desktop, Size
from tests.desktops.real.root import DEBIAN_12
from tests.desktops.real.session import RootSession, root_session
from tests.desktops.versions import VERSIONS
from tests.system.waiting import awaited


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


class Plasma5Owner(PlainOwner):
    async def arrange(self, *changes: str) -> None:
        """Begin to change the monitors. kscreen-doctor may never exit once its own monitor is switched off."""
        await self.session.start("kscreen", "kscreen-doctor", *changes)

    async def window_token(self) -> str:
        """Return a restore token for the application's window. The portal's dialog would need all of Plasma.

        Source: xdg-desktop-portal-kde 5.27's screencast.cpp, which stores a QVariantMap in QDataStream's format.
        """

        async def find_windows() -> list[str]:
            member = "org.kde.krunner1.Match"
            (matches,) = await self.session.bus.call("org.kde.KWin", "/WindowsRunner", member, "s", self._connector)
            return [match[0].partition("_")[2] for match in matches]

        def string(text: str) -> bytes:
            return struct.pack(">I", 2 * len(text)) + text.encode("utf-16-be")

        window, *_ = await awaited("window", find_windows)
        one, string_list, token = struct.pack(">I", 1), struct.pack(">I?", 11, False), str(uuid.uuid4())
        payload = one + string("windows") + string_list + one + string(window)
        await self.session.permit("screencast", token, "", ("(suv)", ("KDE", 1, ("ay", payload))))
        return token


@asynccontextmanager
async def real_labwc(*, xwayland: bool) -> AsyncIterator[Desktop]:
    """Start labwc. With `xwayland`, the variables include DISPLAY, as they do on Raspberry Pi OS."""
    async with root_session("labwc") as session:
        headless = {"WLR_BACKENDS": "headless", "WLR_RENDERER": "pixman", "WLR_LIBINPUT_NO_DEVICES": "1"}
        await session.start("labwc", "labwc", **headless)
        await session.ready("labwc", (session.folder / "runtime/wayland-0").exists)
        await session.start_application()
        env = session.env | ({"DISPLAY": session.export_display()} if xwayland else {})
        yield Desktop(session.folder, env, PlainOwner(session, "HEADLESS-1"))


async def _start_plasma(session: RootSession, size: Size, monitors: int = 1, **variables: str) -> None:
    """Start KWin and KDE's portal. The keyboard has a US layout, which is active, and a German one."""
    await session.start_pipewire()
    (settings := session.folder / "home/.config").mkdir(exist_ok=True)
    (settings / "kxkbrc").write_text("[Layout]\nUse=true\nLayoutList=us,de\n")
    screen = f"--width={size[0]}", f"--height={size[1]}", f"--output-count={monitors}"
    options = "--virtual", "--no-lockscreen", "--socket=wayland-0", *screen
    await session.start("kwin", "kwin_wayland", *options, KWIN_WAYLAND_NO_PERMISSION_CHECKS="1", **variables)
    await session.ready("kwin", lambda: session.bus.has("org.kde.KWin"))
    await session.ready("kwin", (session.folder / "runtime/wayland-0").exists)
    await session.start_portal("kde")
    await session.start_application()


@asynccontextmanager
async def real_kwin(app_id: str) -> AsyncIterator[Desktop]:
    """Start KWin 6.3, whose portal lets this application control the desktop without a dialog.

    It sends no pictures: they need OpenGL (screencaststream.cpp), which each of its back ends offers only with a DRM
    device (`supportedCompositors`).
    """
    async with root_session("KDE") as session:
        await _start_plasma(session, MONITORS[0])
        await session.permit("kde-authorized", "remote-desktop", app_id, ("s", ""))
        yield Desktop(session.folder, session.env, PlainOwner(session, "Virtual-0"), VERSIONS["Plasma 6.3"])


@asynccontextmanager
async def real_kwin_5(size: Size, monitors: int = 1) -> AsyncIterator[Desktop]:
    """Start Debian 12's KWin 5.27.5, which runs OpenGL in software, and so starts streams.

    Only those of windows have pictures, because a virtual monitor never announces a frame (`outputChange`).
    Its portal shows no dialog for remote control to a program without an application ID.
    """
    async with root_session("KDE", DEBIAN_12) as session:
        await _start_plasma(session, size, monitors, KWIN_COMPOSE="O2")
        yield Desktop(session.folder, session.env, Plasma5Owner(session, "Virtual-0"), VERSIONS["Plasma 5.27.5"])

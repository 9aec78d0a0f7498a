"""Running a desktop's programs in the root: read-only, without a network, and sharing only the session's directory."""

import os
import signal
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import trio
from PIL import Image

from pipeline.child import Child, child
from tests.desktops.bus import PORTAL_NAME, PRIVATE_BUS, Bus, open_bus, path_of
from tests.desktops.desktop import BACKGROUND, Colour, session_folder, session_variables, with_variables
from tests.desktops.real.root import DEBIAN_13, find_root
from tests.reservations import free_display
from tests.system.waiting import awaited

APPLICATION = "org.lucid.TestApplication"
_PERMISSIONS = "org.freedesktop.impl.portal.PermissionStore"
_SCRIPTS = "/run/tests"
_VARIABLES = {
    "PATH": "/usr/sbin:/usr/bin",
    "LANG": "C.UTF-8",
    "LIBGL_ALWAYS_SOFTWARE": "1",
    "GSETTINGS_BACKEND": "keyfile",
    "GSK_RENDERER": "cairo",
    "GDK_DISABLE": "gl,vulkan",
    "GIO_USE_VFS": "local",
    "GIO_USE_VOLUME_MONITOR": "unix",
    "GTK_A11Y": "none",
    "NO_AT_BRIDGE": "1",
    "QT_QPA_PLATFORM": "wayland",
    "QT_QUICK_BACKEND": "software",
}


class RootSession:
    """A login session. Its programs end with it, in the reverse order of their start."""

    bus: Bus

    def __init__(self, root: Path, folder: Path, desktop: str, stack: AsyncExitStack) -> None:
        self.root, self.folder, self.stack = root, folder, stack
        self.env = session_variables(folder, desktop)
        self.system_bus = f"unix:path={folder}/runtime/system-bus"
        self._programs = dict[str, Child]()
        (folder / "x11").mkdir()
        (folder / "x11").chmod(0o1777)

    def command(self, *words: str, **more: str) -> list[str]:
        """Return the command line that runs a program in the session."""
        folder = str(self.folder)
        own = {"HOME": f"{folder}/home", "DBUS_SYSTEM_BUS_ADDRESS": self.system_bus}
        return [
            *("bwrap", "--die-with-parent", "--unshare-net", "--clearenv", "--ro-bind", str(self.root), "/"),
            *("--proc", "/proc", "--dev", "/dev", "--ro-bind", "/sys", "/sys", "--tmpfs", "/tmp", "--tmpfs", "/run"),
            *("--dir", "/run/systemd/seats"),  # GNOME Shell has a lock screen only where logind seems to run
            *("--bind", folder, folder, "--bind", f"{folder}/x11", "/tmp/.X11-unix"),
            *("--ro-bind", str(Path(__file__).parent), _SCRIPTS, "--chdir", own["HOME"]),
            *("/usr/bin/env", *with_variables(_VARIABLES | self.env | own | more, words)[1:]),
        ]

    async def start(self, name: str, *words: str, **more: str) -> None:
        with (self.folder / f"{name}.log").open("ab") as log:
            running = child(self.command(*words, **more), stdout=log.fileno(), stderr=log.fileno())
            program = self._programs[name] = await self.stack.enter_async_context(running)
        self.stack.callback(_end_group, program.pid)

    async def run(self, *words: str, stdin: bytes = b"") -> bytes:
        return (await trio.run_process(self.command(*words), stdin=stdin, capture_stdout=True)).stdout

    async def ready(self, name: str, holds: Callable[[], object]) -> None:
        """Wait for a condition, and fail at once if the program ends."""

        def check() -> object:
            assert self._programs[name].process.poll() is None, f"{name} has ended"
            return holds()

        await awaited(name, check)

    async def start_buses(self) -> None:
        (self.folder / "bus.conf").write_text(PRIVATE_BUS.format(socket=self.folder / "runtime/system-bus"))
        for name, *options in (
            ("system-bus", f"--config-file={self.folder}/bus.conf"),
            ("bus", "--session", f"--address={self.env['DBUS_SESSION_BUS_ADDRESS']}"),
        ):
            await self.start(name, "dbus-daemon", "--nofork", "--print-address", *options)
            await self.ready(name, lambda name=name: b"unix:path" in (self.folder / f"{name}.log").read_bytes())
        self.bus = await self.stack.enter_async_context(open_bus(self.env["DBUS_SESSION_BUS_ADDRESS"]))

    async def start_pipewire(self) -> None:
        await self.start("pipewire", "pipewire")
        await self.ready("pipewire", (self.folder / "runtime/pipewire-0").exists)
        await self.start("wireplumber", "wireplumber")

    async def start_portal(self, backend: str) -> None:
        """Have the bus start the portal, as on a real desktop."""
        for name in (f"org.freedesktop.impl.portal.desktop.{backend}", PORTAL_NAME):
            await self.bus.call(name, "/", "org.freedesktop.DBus.Peer.Ping")

    async def permit(self, table: str, entry: str, app_id: str, data: tuple[str, Any]) -> None:
        """Write an entry into the portal's permission store."""
        body = table, True, entry, {app_id: ["yes"]}, data
        await self.bus.call(_PERMISSIONS, path_of(_PERMISSIONS), f"{_PERMISSIONS}.Set", "sbsa{sas}v", *body)

    async def start_application(self) -> None:
        """Start the application that fills the monitors and logs its input."""
        script, colour = f"{_SCRIPTS}/application.py", f"#{bytes(BACKGROUND).hex()}"
        await self.start("application", "python3", "-I", script, str(self.folder / "input.log"), colour)
        await self.ready("application", lambda: self.bus.has(APPLICATION))

    def export_display(self) -> str:
        """Return a name for Xwayland's display outside the session, in whose own /tmp it is always display 0."""
        link = Path(f"/tmp/.X11-unix/X{(number := free_display())}")
        link.parent.mkdir(0o1777, exist_ok=True)
        link.symlink_to(self.folder / "x11/X0")
        self.stack.callback(link.unlink)
        return f":{number}"

    async def has_focus(self) -> bool:
        return (await self.tell_application("HasFocus"))[0]

    async def show(self, picture: Image.Image | Colour, connector: str) -> None:
        file = self.folder / "picture.png"
        (Image.new("RGB", (1, 1), picture) if isinstance(picture, tuple) else picture).save(file, compress_level=1)
        await self.tell_application("Show", "ss", connector, str(file))

    async def tell_application(self, method: str, signature: str | None = None, *body: Any) -> Sequence[Any]:
        return await self.bus.call(APPLICATION, path_of(APPLICATION), f"{APPLICATION}.{method}", signature, *body)


def _end_group(leader: int) -> None:
    """End a program together with those that it started, such as the services of a bus."""
    with suppress(ProcessLookupError):
        os.killpg(leader, signal.SIGKILL)


@asynccontextmanager
async def root_session(desktop: str, suite: str = DEBIAN_13) -> AsyncIterator[RootSession]:
    root = find_root(suite)
    with session_folder() as folder:
        async with AsyncExitStack() as stack:
            session = RootSession(root, folder, desktop, stack)
            await session.start_buses()
            yield session

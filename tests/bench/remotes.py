"""The remote desktop products to compare with.

Each has a host side with a display, and a guest side that types and logs what it sees.
"""

import os
import secrets
import shutil
import signal
import socket
import subprocess
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final, Protocol

import trio
from Xlib import XK, X
from Xlib.ext import xtest

from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from pipeline.sources.x11.display import COOKIE, FAMILY_LOCAL, AuthEntry, NoDisplayError, open_display, screen_size
from tests.bench.desk import SIDE, SQUARES, band_top, decode_band
from tests.reservations import free_port
from tests.system.windows import FREERDP

Size = tuple[int, int]

SIZE: Final = (1280, 720)
LOOK_S: Final = 0.004
START_S: Final = 20
NOTHING: Final = (-1, -1)
"""The reading for a desktop without the band."""


@dataclass(frozen=True, slots=True)
class Seen:
    """A reading of the band on the desktop, with the time at which the guest first saw it."""

    at: float
    letter: int
    picture: int


class Guest(Protocol):
    """The remote user of the desktop."""

    seen: list[Seen]

    async def press(self, letter: str) -> None:
        """Type one letter."""


@dataclass(frozen=True, slots=True)
class Host:
    """A shared desktop, reachable through `dial`."""

    display: str
    dial: Callable[[], Awaitable[trio.SocketStream]]
    processes: Sequence[int]
    """The product's own processes, excluding their children and the X server."""
    visit: Callable[[int], AbstractAsyncContextManager[Guest]]
    """Connects a guest through the given port."""


@dataclass(frozen=True, slots=True)
class Remote:
    """A remote desktop product."""

    name: str
    programs: Sequence[str]
    host: Callable[[Path, Size], AbstractAsyncContextManager[Host]] = field(repr=False)

    @property
    def missing_programs(self) -> list[str]:
        """The required programs that are not installed."""
        return [one for one in self.programs if shutil.which(one) is None]


def add_reading(seen: list[Seen], lit: list[bool]) -> None:
    """Append a frame's reading if it differs from the previous one."""
    numbers = decode_band(lit) or NOTHING
    if (seen[-1].letter, seen[-1].picture) != numbers if seen else numbers != NOTHING:
        seen.append(Seen(time.monotonic(), *numbers))


class ScreenGuest:
    """A guest at a display on which a viewer shows the desktop."""

    def __init__(self, display: str) -> None:
        self.seen: list[Seen] = []
        self._eyes, self._hands = open_display(display), open_display(display)
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._look)
        self._thread.start()

    def _look(self) -> None:
        root, top = self._eyes.screen().root, band_top(self._eyes.screen().height_in_pixels)
        while not self._over.wait(LOOK_S):
            row = root.get_image(0, top + SIDE // 2, SQUARES * SIDE, 1, X.ZPixmap, 0xFFFFFFFF).data
            add_reading(self.seen, [row[4 * (n * SIDE + SIDE // 2) + 1] > 127 for n in range(SQUARES)])

    async def press(self, letter: str) -> None:
        """Type a letter on this display's keyboard."""
        code = self._hands.keysym_to_keycode(XK.string_to_keysym(letter))
        for kind in (X.KeyPress, X.KeyRelease):
            xtest.fake_input(self._hands, kind, code)
        self._hands.flush()

    def close(self) -> None:
        """Stop sampling and close the display."""
        self._over.set()
        self._thread.join()
        self._eyes.close()
        self._hands.close()


@asynccontextmanager
async def _viewer(command: Sequence[str], log: Path, size: Size, port: int) -> AsyncIterator[Guest]:
    """Run a viewer on its own display. PORT and SIZE in its command are replaced by those of the desktop."""
    async with virtual_display(*size) as display:
        words = ["env", f"DISPLAY={display}", *command]
        words = [word.replace("PORT", str(port)).replace("SIZE", f"{size[0]}x{size[1]}") for word in words]
        with log.open("ab") as out:
            async with child(words, stdout=out.fileno(), stderr=out.fileno(), ending=signal.SIGTERM):
                guest = ScreenGuest(display)
                try:
                    yield guest
                finally:
                    guest.close()


async def wait_listening(port: int, name: str, log: Path) -> None:
    """Wait until the port accepts connections."""
    with trio.move_on_after(START_S):
        while True:
            try:
                async with await trio.open_tcp_stream("127.0.0.1", port):
                    return
            except OSError:
                await trio.sleep(0.1)
    raise NoDisplayError(f"{name} does not listen: {log.read_text(errors='replace')[-500:]}")


@asynccontextmanager
async def _server(
    command: Sequence[str], viewer: Sequence[str], display: str, folder: Path, port: int, size: Size
) -> AsyncIterator[Host]:
    """Run a program that serves a display on a port."""
    log = folder / "server.log"
    with log.open("ab") as out:
        async with child(command, stdout=out.fileno(), stderr=out.fileno(), ending=signal.SIGTERM) as serving:
            await wait_listening(port, command[0], log)
            dial = partial(trio.open_tcp_stream, "127.0.0.1", port)
            yield Host(display, dial, [serving.pid], partial(_viewer, viewer, folder / "viewer.log", size))


SHADOW_SERVER: Final = "freerdp-shadow-cli" if shutil.which("freerdp-shadow-cli") else "freerdp-shadow-cli3"
# With "lan", xrdp uses RemoteFX. With any slower network type it sends plain bitmaps, and a keystroke takes seconds.
XFREERDP: Final = (
    FREERDP, "/v:127.0.0.1:PORT", "/cert:ignore", "/u:guest", "/p:guest", "/size:SIZE", "/bpp:32",
    "/network:lan", "-grab-keyboard",
)  # fmt: skip


@asynccontextmanager
async def tigervnc(folder: Path, size: Size) -> AsyncIterator[Host]:
    """Serve a new display with TigerVNC."""
    port = free_port()
    async with virtual_display(*size) as display:
        command = ["X0tigervnc", "-display", display, f"-rfbport={port}", "-localhost", "-SecurityTypes=None"]
        viewer = ["xtigervncviewer", "-FullScreen", "-SecurityTypes=None", "127.0.0.1::PORT"]
        async with _server(command, viewer, display, folder, port, size) as host:
            yield host


@asynccontextmanager
async def _shadow(folder: Path, size: Size) -> AsyncIterator[Host]:
    port = free_port()
    async with virtual_display(*size) as display:
        command = ["env", f"DISPLAY={display}", f"HOME={folder}", SHADOW_SERVER, f"/port:{port}"]
        command += ["/bind-address:127.0.0.1", "-auth", "-sec-nla"]
        async with _server(command, [*XFREERDP, "/sec:tls", "/gfx:AVC420"], display, folder, port, size) as host:
            yield host


@asynccontextmanager
async def _xpra(folder: Path, size: Size) -> AsyncIterator[Host]:
    port = free_port()
    own = ["env", f"HOME={folder}", f"XDG_RUNTIME_DIR={folder}"]
    quiet = [
        "--mmap=no",
        "--opengl=no",
        "--mdns=no",
        "--notifications=no",
        "--pulseaudio=no",
        "--speaker=off",
        "--printing=no",
        "--webcam=no",
    ]
    async with virtual_display(*size) as display:
        command = [*own, "xpra", "shadow", display, f"--bind-tcp=127.0.0.1:{port}", "--daemon=no", "--html=off"]
        command += ["--tray=no", f"--socket-dir={folder}", *quiet]
        viewer = [*own, "xpra", "attach", "tcp://127.0.0.1:PORT/", "--tray=no", *quiet]
        async with _server(command, viewer, display, folder, port, size) as host:
            yield host


XRDP: Final = """[Globals]
ini_version=1
fork=true
port=tcp://127.0.0.1:{port}
tcp_nodelay=true
security_layer=tls
certificate={place}/certificate
key_file={place}/key
ssl_protocols=TLSv1.2, TLSv1.3
autorun=desktop
allow_channels=true
bitmap_cache=true
bitmap_compression=true
bulk_compression=true
max_bpp=32
new_cursors=true
use_fastpath=both

[Channels]
rdpdr=true
rdpsnd=true
drdynvc=true
cliprdr=true

[Logging]
LogFile={place}/xrdp.log
LogLevel=INFO
EnableSyslog=false

[desktop]
name=desktop
lib=libxup.so
ip=127.0.0.1
port={place}/xrdp_display_{number}
username=guest
password=guest
code=20
"""
"""Connects directly to a running Xorg, bypassing sesman, which would log in a local user."""


@asynccontextmanager
async def _xorg(folder: Path) -> AsyncIterator[str]:
    """Run xrdp's X server, protected by the cookie."""
    reading, writing = os.pipe()
    # fmt: off
    command = [
        "env", f"XRDP_SOCKET_PATH={folder}", "Xorg", "-config", "xrdp/xorg.conf", "-noreset", "-nolisten", "tcp",
        "-logfile", str(folder / "xorg.log"), "-auth", os.environ["XAUTHORITY"], "-displayfd", str(writing),
    ]
    # fmt: on
    async with (
        trio.lowlevel.FdStream(reading) as output,
        child(command, pass_fds=(writing,), ending=signal.SIGTERM),
    ):
        os.close(writing)
        number = b""
        with trio.move_on_after(START_S):
            number = bytes(await output.receive_some(32)).strip()
        if not number:
            raise NoDisplayError(f"Xorg did not start: {(folder / 'xorg.log').read_text()[-500:]}")
        yield f":{number.decode()}"


@asynccontextmanager
async def _xrdp(folder: Path, size: Size) -> AsyncIterator[Host]:
    port = free_port()
    files = ["-keyout", str(folder / "key"), "-out", str(folder / "certificate")]
    made = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=desktop", *files]
    subprocess.run(made, check=True, capture_output=True)
    async with _xorg(folder) as display:
        (folder / "xrdp.ini").write_text(XRDP.format(port=port, place=folder, number=display[1:]))
        command = ["xrdp", "-n", "-c", str(folder / "xrdp.ini")]
        async with _server(command, [*XFREERDP, "/sec:tls", "/rfx"], display, folder, port, size) as host:
            async with host.visit(port):  # the first client sets the display's size
                with trio.fail_after(START_S):
                    while screen_size(display) != size:
                        await trio.sleep(0.2)
            yield host


def share_x_cookie(folder: Path) -> None:
    """Make the X servers and clients of this process share one cookie for all display numbers."""
    known = AuthEntry(FAMILY_LOCAL, socket.gethostname().encode(), b"", COOKIE, secrets.token_bytes(16))
    (folder / "keys").write_bytes(known.pack())
    (folder / "keys").chmod(0o600)
    os.environ["XAUTHORITY"] = str(folder / "keys")


PEERS: Final = (
    Remote("xrdp", ("xrdp", "Xorg", FREERDP, "openssl"), _xrdp),
    Remote("xpra", ("xpra",), _xpra),
    Remote("TigerVNC", ("X0tigervnc", "xtigervncviewer"), tigervnc),
    Remote("FreeRDP's shadow", (SHADOW_SERVER, FREERDP), _shadow),
)

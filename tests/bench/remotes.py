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
from contextlib import AbstractAsyncContextManager, asynccontextmanager, closing
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Final, Protocol

import trio
from PIL import Image
from Xlib import XK, X
from Xlib.ext import xtest

from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from pipeline.sources.x11.display import COOKIE, FAMILY_LOCAL, AuthEntry, NoDisplayError, open_display, screen_size
from tests.bench.desk import SIDE, SQUARES, band_top, decode_band
from tests.reservations import free_display, free_port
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
        """The required programs and files that are not installed."""
        return missing_programs(self.programs)


def missing_programs(programs: Sequence[str]) -> list[str]:
    """Return the programs that are not on the path, and the absolute paths that do not exist."""
    return [name for name in programs if not (Path(name).exists() if name.startswith("/") else shutil.which(name))]


def add_reading(seen: list[Seen], lit: list[bool]) -> None:
    """Append a frame's reading if it differs from the previous one."""
    numbers = decode_band(lit) or NOTHING
    if (seen[-1].letter, seen[-1].picture) != numbers if seen else numbers != NOTHING:
        seen.append(Seen(time.monotonic(), *numbers))


def count_pictures(seen: Sequence[Seen], workload: str) -> int:
    """Return how many new frames followed the first reading. On a still page, only keys cause frames."""
    if workload == "typing":
        return len(seen) - 1
    return sum(reading.picture != before.picture for before, reading in pairwise(seen))


def save_screen(display: str, path: Path) -> None:
    """Save a screenshot of a display."""
    size = screen_size(display)
    with closing(open_display(display)) as connection:
        pixels = connection.screen().root.get_image(0, 0, *size, X.ZPixmap, 0xFFFFFFFF).data
    path.parent.mkdir(parents=True, exist_ok=True)
    Image.frombytes("RGB", size, pixels, "raw", "BGRX").save(path)


class ScreenGuest:
    """A guest at a display on which a viewer shows the desktop."""

    def __init__(self, display: str) -> None:
        self.seen: list[Seen] = []
        self.display = display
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


async def _wait_listening(port: int, log: Path) -> None:
    with trio.move_on_after(START_S):
        while True:
            try:
                async with await trio.open_tcp_stream("127.0.0.1", port):
                    return
            except OSError:
                await trio.sleep(0.1)
    raise NoDisplayError(f"nothing listens on port {port}; {log.name} ends: {log.read_text(errors='replace')[-500:]}")


@asynccontextmanager
async def serving(command: Sequence[str], port: int, log: Path) -> AsyncIterator[int]:
    """Run a server during the block, which starts once it listens on the port, and yield its process ID."""
    with log.open("ab") as out:
        async with child(command, stdout=out.fileno(), stderr=out.fileno(), ending=signal.SIGTERM) as server:
            await _wait_listening(port, log)
            yield server.pid


@asynccontextmanager
async def _server(
    command: Sequence[str], viewer: Sequence[str], display: str, folder: Path, port: int, size: Size
) -> AsyncIterator[Host]:
    """Run a program that serves a display on a port."""
    async with serving(command, port, folder / "server.log") as pid:
        dial = partial(trio.open_tcp_stream, "127.0.0.1", port)
        yield Host(display, dial, [pid], partial(_viewer, viewer, folder / "viewer.log", size))


SHADOW_SERVER: Final = "freerdp-shadow-cli" if shutil.which("freerdp-shadow-cli") else "freerdp-shadow-cli3"
# With "lan", xrdp uses RemoteFX. With any slower network type it sends plain bitmaps, and a keystroke takes seconds.
XFREERDP: Final = (
    FREERDP, "/v:127.0.0.1:PORT", "/cert:ignore", "/u:guest", "/p:guest", "/size:SIZE", "/bpp:32",
    "/network:lan", "-grab-keyboard",
)  # fmt: skip


def tigervnc_command(display: str, port: int) -> list[str]:
    """Return the command that serves a display with TigerVNC."""
    return ["X0tigervnc", "-display", display, f"-rfbport={port}", "-localhost", "-SecurityTypes=None"]


@asynccontextmanager
async def _tigervnc(folder: Path, size: Size) -> AsyncIterator[Host]:
    port = free_port()
    async with virtual_display(*size) as display:
        viewer = ["xtigervncviewer", "-FullScreen", "-SecurityTypes=None", "127.0.0.1::PORT"]
        async with _server(tigervnc_command(display, port), viewer, display, folder, port, size) as host:
            yield host


@asynccontextmanager
async def _shadow(folder: Path, size: Size) -> AsyncIterator[Host]:
    port = free_port()
    async with virtual_display(*size) as display:
        command = ["env", f"DISPLAY={display}", f"HOME={folder}", SHADOW_SERVER, f"/port:{port}"]
        command += ["/bind-address:127.0.0.1", "-auth", "-sec-nla"]
        async with _server(command, [*XFREERDP, "/sec:tls", "/gfx:AVC420"], display, folder, port, size) as host:
            yield host


XPRA: Final = str(Path(__file__).parents[2] / ".run" / "xpra" / "env" / "bin" / "xpra")
"""Where `./lucid bench session` installs conda-forge's build, if micromamba is available."""


@asynccontextmanager
async def _xpra(mbit: float, folder: Path, size: Size) -> AsyncIterator[Host]:
    port = free_port()
    own = ["env", f"HOME={folder}", f"XDG_RUNTIME_DIR={folder}"]
    # xpra's docs/Network/README.md advises a bandwidth limit where it misjudges a link, and its docs/Usage/Encodings.md
    # advises leaving the encoding to xpra. Without the limit, it falls seconds behind a scrolling page.
    options = [
        f"--bandwidth-limit={round(750 * mbit)}Kbps",
        f"--socket-dirs={folder}",
        "--mmap=no",
        "--opengl=no",
        "--mdns=no",
        "--notifications=no",
        "--pulseaudio=no",
        "--audio=no",
        "--printing=no",
        "--webcam=no",
        "--splash=no",
    ]
    async with virtual_display(*size) as display:
        command = [*own, XPRA, "shadow", display, f"--bind-tcp=127.0.0.1:{port}", "--daemon=no", "--html=off"]
        command += ["--tray=no", f"--socket-dir={folder}", *options]
        viewer = [*own, XPRA, "attach", "tcp://127.0.0.1:PORT/", "--tray=no", *options]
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
    """Run xrdp's X server, protected by the cookie.

    Left to choose a display number in a new network namespace, it would replace the socket of the user's `:0`.
    """
    reading, writing = os.pipe()
    # fmt: off
    command = [
        "env", f"XRDP_SOCKET_PATH={folder}", "Xorg", f":{free_display()}", "-config", "xrdp/xorg.conf", "-noreset",
        "-nolisten", "tcp", "-logfile", str(folder / "xorg.log"), "-auth", os.environ["XAUTHORITY"],
        "-displayfd", str(writing),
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


def peers(mbit: float) -> list[Remote]:
    """Return the products with a viewer of their own, configured for a link of this rate."""
    return [
        Remote("xrdp", ("xrdp", "Xorg", FREERDP, "openssl"), _xrdp),
        Remote("xpra", (XPRA,), partial(_xpra, mbit)),
        Remote("TigerVNC", ("X0tigervnc", "xtigervncviewer"), _tigervnc),
        Remote("FreeRDP's shadow", (SHADOW_SERVER, FREERDP), _shadow),
    ]

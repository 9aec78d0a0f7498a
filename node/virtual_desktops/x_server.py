"""A headless desktop: a private X server on which a session runs and is recorded.

The server has no TCP socket, requires a cookie known only to this process and its children, and exits with this
process. X clients, including the one in this process, find cookies through XAUTHORITY. That variable is set while a
desktop is open, so desktops must be closed in the reverse order of their opening.
"""

import os
import secrets
import signal
import socket
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing, contextmanager, suppress
from pathlib import Path
from typing import Any, Final

import trio

from node.exits import reason
from node.virtual_desktops.locked_directory import locked_directory
from node.virtual_desktops.sandbox.contents import SOUND_VARIABLES, X_SOCKETS
from node.virtual_desktops.sandbox.display_socket import display_socket
from node.virtual_desktops.sandbox.enclosure import Enclosure
from node.virtual_desktops.sandbox.system_files import MountOption
from node.virtual_desktops.sound_server import sound_server
from pipeline.child import child
from pipeline.patience import move_on_when_stalled
from pipeline.sources.x11.display import (
    COOKIE,
    FAMILY_LOCAL,
    AuthEntry,
    NoDisplayError,
    authority,
    entries,
    open_display,
)
from pipeline.sources.x11.viewport import XErrorTranslator
from pipeline.system_packages import missing_program

START_S: Final = 15.0
_DISPLAYS: Final = range(1_000, 5_000)
"""Far above the numbers of login sessions and of servers that choose for themselves."""
_PIXELS_PER_MM: Final = 100 / 25.4
"""Xvfb's resolution of 100 dots per inch. Programs derive their font sizes from it, so a resize must keep it."""
_UNROTATED: Final = 1
_MODE_TIMINGS: Final = (
    *("dot_clock", "h_sync_start", "h_sync_end", "h_total", "h_skew"),
    *("v_sync_start", "v_sync_end", "v_total", "flags"),
)

__all__ = [
    "NoDisplayError",
    "cookie_file",
    "display_variables",
    "resize_display",
    "virtual_display",
    "virtual_speaker",
    "x_server",
]


@asynccontextmanager
async def virtual_display(
    width: int, height: int, *, options: Sequence[str] = (), enclosure: Enclosure | None = None
) -> AsyncIterator[str]:
    """Start Xvfb with a 24-bit screen of the given size, and yield its display name, such as `:99`.

    Children of this process can connect to it, and so can the programs of `enclosure`, in which it then runs.
    `options` are passed to Xvfb unchanged. Raises NoDisplayError.
    """
    command = ["Xvfb", "-screen", "0", f"{width}x{height}x24", *options]
    async with x_server(command, "xvfb", enclosure=enclosure) as display:
        yield display


def resize_display(display: str, width: int, height: int) -> None:
    """Set the size of a virtual display and of its one monitor through RandR. Blocks. Raises NoDisplayError.

    Xvfb allocates its screen once, so it accepts any size up to the one with which it was started.
    """
    with closing(open_display(display)) as connection, XErrorTranslator(display):
        root = connection.screen().root
        allowed = root.xrandr_get_screen_size_range()
        if not (allowed.min_width <= width <= allowed.max_width and allowed.min_height <= height <= allowed.max_height):
            raise NoDisplayError(
                f"{display} cannot be resized to {width}×{height}: use at most {allowed.max_width}×{allowed.max_height}"
            )
        connection.grab_server()  # other programs must not see the screen without its monitor
        current = root.get_geometry()
        if (current.width, current.height) != (width, height):
            _set_mode(connection, width, height)
        connection.ungrab_server()
        connection.sync()


def _set_mode(connection: Any, width: int, height: int) -> None:
    """Replace the monitor's mode. The monitor is off meanwhile, because it must always fit on the screen."""
    root = connection.screen().root
    resources = root.xrandr_get_screen_resources()
    crtc, output, configured = resources.crtcs[0], resources.outputs[0], resources.config_timestamp
    previous = connection.xrandr_get_crtc_info(crtc, configured).mode
    name = f"lucid-{width}x{height}"
    description = {"id": 0, "width": width, "height": height, "name_length": len(name)}
    mode = root.xrandr_create_mode(description | dict.fromkeys(_MODE_TIMINGS, 0), name).mode
    connection.xrandr_add_output_mode(output, mode)
    connection.xrandr_set_crtc_config(crtc, configured, 0, 0, 0, _UNROTATED, [])
    root.xrandr_set_screen_size(width, height, round(width / _PIXELS_PER_MM), round(height / _PIXELS_PER_MM))
    connection.xrandr_set_crtc_config(crtc, configured, 0, 0, mode, _UNROTATED, [output])
    connection.xrandr_delete_output_mode(output, previous)  # the server ignores this for its initial mode
    connection.xrandr_destroy_mode(previous)


@asynccontextmanager
async def x_server(
    command: Sequence[str],
    package: str,
    *settings: str,
    enclosure: Enclosure | None = None,
    mounts: Sequence[MountOption] = (),
    is_for_programs: bool = True,
) -> AsyncIterator[str]:
    """Start any X server like `virtual_display`.

    `package` is the Debian package that provides it, and `settings` are NAME=VALUE pairs for its environment. In an
    enclosure it also gets `mounts`, and is the programs' display if it `is_for_programs`.
    """
    if problem := missing_program((command[0], package), ("setpriv", "util-linux")):
        raise NoDisplayError(problem)
    cookie, number = secrets.token_bytes(16), _unused_display()
    async with AsyncExitStack() as stack:
        folder = stack.enter_context(locked_directory("lucid-x-"))
        _write(door := str(folder / "door"), _entry(b"", cookie).pack())
        server = ["env", *settings, command[0], f":{number}", *command[1:], "-nolisten", "tcp", "-auth", door]
        if enclosure is None:
            await _start_server(server, command[0], folder, stack)
        else:
            try:
                published = await stack.enter_async_context(display_socket(number))
                own = ("--bind", str(published.server_folder), X_SOCKETS, "--ro-bind", door, door)
                prefix = enclosure.server_command(own, *mounts, sees_programs=is_for_programs)
                await _start_server([*prefix, *server], command[0], folder, stack)
                published.publish()
                if is_for_programs:
                    enclosure.show_display(number, published.file, cookie)
            except OSError as error:
                raise NoDisplayError(f"no display can be created in {X_SOCKETS}: {reason(error)}") from error
        with _use_cookie(str(folder / "keys"), b"%d" % number, cookie):
            yield f":{number}"


async def _start_server(command: Sequence[str], program: str, folder: Path, stack: AsyncExitStack) -> None:
    """Run an X server until a stack closes, and return once it accepts clients. Raises NoDisplayError."""
    complaints = folder / "complaints"
    reading, writing = os.pipe()
    numbers = await stack.enter_async_context(trio.lowlevel.FdStream(reading))
    with complaints.open("wb") as log, os.fdopen(writing, "wb"):
        # Use SIGTERM, also on parent death, so that the server removes its socket. SIGKILL would leave it behind.
        words = [*command, "-noreset", "-displayfd", str(writing)]
        await stack.enter_async_context(child(words, stderr=log.fileno(), pass_fds=(writing,), ending=signal.SIGTERM))
    await _await_number(os.path.basename(program), numbers, complaints)


def _unused_display() -> int:
    """Return the number of a display whose socket file does not exist.

    An X server that chooses for itself takes the lowest number that is free in its network namespace, and replaces the
    socket file of that name even if it belongs to a server in another namespace, such as the user's `:0`.
    """
    while True:
        number = secrets.choice(_DISPLAYS)
        if not os.path.lexists(f"{X_SOCKETS}/X{number}"):
            return number


async def _await_number(server: str, numbers: trio.lowlevel.FdStream, complaints: Path) -> None:
    """Wait for the display number, which the server writes once it accepts clients."""
    output = b""
    with move_on_when_stalled(START_S) as waiting:
        while not output.endswith(b"\n"):
            more = await numbers.receive_some(32)
            if not more:
                break
            output += more
    if not output.strip().isdigit():
        with open(complaints, "rb") as log:
            lines = log.read()[-4096:].decode(errors="replace").replace("(EE)", "").split("\n")
        last = next((text.strip() for text in reversed(lines) if text.strip()), "no error output")
        when = f" within {START_S:g} s" if waiting.cancelled_caught else ""
        raise NoDisplayError(f"{server} did not start{when}: {last}")


@contextmanager
def _use_cookie(path: str, number: bytes, cookie: bytes) -> Iterator[None]:
    """Point XAUTHORITY to a file with this display's cookie and all existing cookies while the context is active."""
    keys = b""
    with suppress(OSError), open(authority(), "rb") as known:  # missing without a graphical login
        keys = known.read()
    _write(path, _entry(number, cookie).pack() + keys)  # first, to override a stale entry for the same number
    with _set_variable("XAUTHORITY", path):
        yield


@contextmanager
def _set_variable(variable: str, value: str) -> Iterator[None]:
    """Set an environment variable for this process and its children while the context is active."""
    before = os.environ.get(variable)
    os.environ[variable] = value
    try:
        yield
    finally:
        if before is None:
            del os.environ[variable]
        else:
            os.environ[variable] = before


@asynccontextmanager
async def virtual_speaker(enclosure: Enclosure | None = None) -> AsyncIterator[None]:
    """Run a private sound server whose output is inaudible but can be recorded. Raises NoSoundError."""
    async with AsyncExitStack() as stack:
        folder = stack.enter_context(locked_directory("lucid-sound-"))
        (inside := folder / "server").mkdir()
        prefix = enclosure.server_command(("--bind", str(inside), str(inside))) if enclosure else []
        native = Path(await stack.enter_async_context(sound_server(inside, prefix)))
        for file in filter(Path.exists, (native, inside / "pipewire-0")):
            (folder / file.name).hardlink_to(file)
        if enclosure:
            enclosure.show_sound(folder)
        # Without the second, a program that prefers PipeWire's own protocol would play on the owner's speakers.
        for name, address in SOUND_VARIABLES.items():
            stack.enter_context(_set_variable(name, address.format(folder)))
        yield


def display_variables(display: str) -> list[str]:
    """Return the variables that keep programs on an X display. With WAYLAND_DISPLAY unset, they would try wayland-0."""
    return [f"DISPLAY={display}", "WAYLAND_DISPLAY=", "XDG_SESSION_TYPE=x11", "GDK_BACKEND=x11", "QT_QPA_PLATFORM=xcb"]


def cookie_file(display: str) -> bytes:
    """Return the content of an Xauthority file with an open display's cookie, and no other."""
    known = entries(Path(authority()).read_bytes())
    return next(entry for entry in known if entry.number == display[1:].encode()).pack()


def _entry(number: bytes, cookie: bytes) -> AuthEntry:
    return AuthEntry(FAMILY_LOCAL, socket.gethostname().encode(), number, COOKIE, cookie)


def _write(path: str, data: bytes) -> None:
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        file.write(data)

"""A fresh desktop for guests: a window manager and a terminal on an empty display, in a sandbox.

    X server ←── bubblewrap: separate PID namespace ── D-Bus ── window manager ── everything that guests start

The kernel ends everything in the sandbox together with this process, even if it is killed. Lucid's processes, the
node's data directory and the services of the owner's own session are invisible from inside. Programs run as the owner
and can access the owner's files, but `sudo` does not work. The control sockets of all data directories refuse them
(node/control/guest_processes).
"""

import os
import shutil
import sys
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from pathlib import Path
from typing import Final

import trio
from Xlib import X
from Xlib.protocol.event import ClientMessage

from node.control.guest_processes import FRESH_DESKTOP
from node.exits import UnavailableError
from node.home.data_directory import Home
from node.net.nursery import bare_nursery
from pipeline.child import child
from pipeline.sources.activity.audit_trace import DesktopTrace
from pipeline.sources.x11.display import NoDisplayError, open_display
from pipeline.sources.x11.viewport import XErrorTranslator
from pipeline.system_packages import install_command

MANAGERS: Final = ("openbox", "x-window-manager")
_XTERM_KEYS: Final = (
    r"XTerm*VT100.translations: #override Ctrl Shift <Key>V: insert-selection(CLIPBOARD)"
    # Selecting has already copied. These keys would interrupt the program or type an escape sequence.
    r"\n Ctrl Shift <Key>C: ignore()\n Ctrl <Key>Insert: ignore()"
)
TERMINALS: Final = (
    # By default xterm uses the primary selection, which guests can neither fill nor read.
    f"xterm -fa Monospace -fs 11 -xrm 'XTerm*selectToClipboard: true' -xrm '{_XTERM_KEYS}'",
    "x-terminal-emulator",
)
BACKGROUND: Final = 0x2F4F6F
"""The colour of the empty desktop. A black one would be taken for a screen that is switched off."""
HINT: Final = "Click the right mouse button to open a terminal or another program."
OF_OTHER_SESSIONS: Final = ("WAYLAND_DISPLAY", "SESSION_MANAGER", "DBUS_SESSION_BUS_ADDRESS", "DESKTOP_STARTUP_ID")
RUNTIME: Final = "/run/user"
FORBIDDEN: Final = (
    "this system does not let bubblewrap create namespaces (on Ubuntu, "
    "`sysctl kernel.apparmor_restrict_unprivileged_userns=0` allows it)"
)
NOT_TRACED: Final = (
    "The desktop's programs cannot be traced, so the audit trail misses short-lived programs and all opened files. "
    f"Tracing needs a system that allows ptrace, and these packages: {install_command('strace bubblewrap')}"
)
NO_SANDBOX: Final = (
    "This desktop has no sandbox: a guest with the keyboard can read this node's files, run your `lucid-node shares` "
    "commands and start programs that outlive the session."
)
POLL_S: Final = 0.25
_ADD_STATE: Final = 1
_SUBREAPER: Final = (
    "import ctypes, os, signal, sys; ctypes.CDLL(None).prctl(36, 1, 0, 0, 0); "
    "signal.signal(signal.SIGPIPE, signal.SIG_DFL); os.execvp(sys.argv[1], sys.argv[1:])"
)
ADOPT_ORPHANS: Final = (sys.executable, "-I", "-c", _SUBREAPER)
"""Runs a command with PR_SET_CHILD_SUBREAPER, so that it stays the ancestor of every program that it starts."""
_DESKTOP: Final = """
while kill -0 "$PPID" 2>/dev/null; do
    case $1 in
        "") sh -c "$2" ;;
        openbox) openbox --startup "$2" ;;
        *) (sleep 2; eval "$2") & "$1" ;;
    esac
    sleep 1
done"""
"""The session's script. Windows created while a window manager is starting are never shown; openbox runs its startup
command once it is ready. Choosing "Exit" in its menu restarts it, because only the owner may end the session.
It stops once its parent is gone, because without a sandbox nothing else would end it.
"""


def session_command(*, is_marked: bool, own: str = "") -> list[str]:
    """Return the command that fills an empty display. Raises UnavailableError.

    `own` is a shell command, such as `startxfce4`, that replaces the window manager and the terminal. Control sockets
    refuse the programs of a session that `is_marked`.
    """
    bus = ["dbus-run-session", "--"] if shutil.which("dbus-run-session") else []
    shell = [*bus, "sh", "-c", _DESKTOP, FRESH_DESKTOP if is_marked else "sh"]
    if own:
        return [*shell, "", own]
    manager, terminal = (
        next((command for command in some if shutil.which(command.split()[0])), None) for some in (MANAGERS, TERMINALS)
    )
    if manager is None or terminal is None:
        raise UnavailableError(
            f"a fresh desktop needs a window manager and a terminal: {install_command('openbox xterm')}"
        )
    return [*shell, manager, terminal]


@asynccontextmanager
async def fresh_desktop(
    display: str,
    home: Path,
    warn: Callable[[str], None],
    *,
    maximised: bool = False,
    trace: DesktopTrace | None = None,
    sandboxed: bool = True,
) -> AsyncIterator[DesktopTrace | None]:
    """Run a window manager and a terminal on an empty display until the context exits.

    A `maximised` terminal follows the size of the display. Yields `trace` if the desktop can be traced. Raises
    UnavailableError or NoDisplayError.
    """
    session = session_command(is_marked=sandboxed)
    wall = await _choose_sandbox(home, warn, is_wanted=sandboxed)
    if trace is not None and not (wall and await can_sandbox([*trace.command(), *wall])):
        warn(NOT_TRACED)
        trace = None
    clean = [part for name in OF_OTHER_SESSIONS for part in ("-u", name)]
    begin = ["env", "-C", os.path.expanduser("~"), *clean, f"DISPLAY={display}"]
    await trio.to_thread.run_sync(paint, display)
    session = [*(wall or ADOPT_ORPHANS), *session]
    running = child([*begin, *session]) if trace is None else _traced([*begin, *trace.command(), *session], trace)
    async with running, bare_nursery() as nursery:
        if maximised:
            nursery.start_soon(maximise_terminal, display)
        yield trace
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def _traced(command: Sequence[str], trace: DesktopTrace) -> AsyncIterator[None]:
    """Run a command whose standard error is a trace, and read that until the context exits."""
    reading, writing = os.pipe()
    async with AsyncExitStack() as stack:
        pipe = await stack.enter_async_context(trio.lowlevel.FdStream(reading))
        try:
            await stack.enter_async_context(child(command, stderr=writing))
        finally:
            os.close(writing)
        async with bare_nursery() as nursery:
            nursery.start_soon(trace.read, pipe)
            yield
            nursery.cancel_scope.cancel()


async def maximise_terminal(display: str) -> None:
    """Maximise the terminal once it appears. xterm's own option only makes its window large."""
    with suppress(NoDisplayError):  # the recorder reports the loss of the display
        while not await trio.to_thread.run_sync(_maximise_first_window, display):  # noqa: ASYNC110 - it polls X
            await trio.sleep(POLL_S)


def _maximise_first_window(display: str) -> bool:
    """Ask the window manager to maximise its first window, and return whether there is one. Source: EWMH."""
    with closing(open_display(display)) as connection, XErrorTranslator(display):
        root, atom = connection.screen().root, connection.intern_atom
        windows = root.get_full_property(atom("_NET_CLIENT_LIST"), X.AnyPropertyType)
        if windows is None or not windows.value:
            return False
        states = [atom("_NET_WM_STATE_MAXIMIZED_HORZ"), atom("_NET_WM_STATE_MAXIMIZED_VERT")]
        request = ClientMessage(
            window=windows.value[0], client_type=atom("_NET_WM_STATE"), data=(32, [_ADD_STATE, *states, 0, 0])
        )
        root.send_event(request, event_mask=X.SubstructureRedirectMask | X.SubstructureNotifyMask)
        connection.sync()
        return True


def paint(display: str) -> None:
    """Paint the empty desktop, with a hint for a guest who has closed the last window."""
    with closing(open_display(display)) as connection:
        screen = connection.screen()
        width, height = screen.width_in_pixels, screen.height_in_pixels
        picture = screen.root.create_pixmap(width, height, screen.root_depth)
        picture.fill_rectangle(picture.create_gc(foreground=BACKGROUND), 0, 0, width, height)
        pen = picture.create_gc(foreground=screen.white_pixel)
        if font := connection.open_font("10x20"):  # otherwise the server's small built-in font is used
            pen.change(font=font)
        picture.draw_text(pen, 24, 40, HINT)
        screen.root.change_attributes(background_pixmap=picture)
        screen.root.clear_area()
        connection.sync()


async def _choose_sandbox(home: Path, warn: Callable[[str], None], *, is_wanted: bool) -> list[str]:
    """Return the command prefix for the sandbox. If there is none, warn and return an empty one."""
    if not is_wanted:
        warn(NO_SANDBOX)
        return []
    if await can_sandbox(wall := _sandbox_command(home)):
        return wall
    warn(
        "Programs that guests start on this desktop may outlive it and can access this node's files: "
        + (FORBIDDEN if shutil.which("bwrap") else install_command("bubblewrap"))
    )
    return []


def _sandbox_command(home: Path) -> list[str]:
    """Return the command prefix that runs a command in the sandbox."""
    wall = ["bwrap", "--die-with-parent", "--unshare-pid", "--dev-bind", "/", "/", "--proc", "/proc"]
    if os.path.isdir(RUNTIME):
        wall += ["--tmpfs", RUNTIME, "--perms", "0700", "--dir", f"{RUNTIME}/{os.getuid()}"]
    return [*wall, *(part for folder in private_folders(home) for part in ("--tmpfs", str(folder))), "--"]


def private_folders(home: Path) -> list[Path]:
    """Return the directories that a sandbox must hide: this data directory, the default one, and their sockets."""
    homes = [Home(home), Home(Path(os.path.expanduser("~/.lucid")))]
    # The directories with sockets may be symbolic links to another disk.
    folders = {
        path.resolve() for each in homes for path in (each.path, each.journals.path, each.jobs) if os.path.isdir(path)
    }
    return sorted(folder for folder in folders if folders.isdisjoint(folder.parents))


async def can_sandbox(wall: Sequence[str]) -> bool:
    """Return whether the sandbox can be created on this system."""
    if shutil.which(wall[0]) is None:
        return False
    async with child([*wall, "true"]) as trying:
        return await trying.wait() == 0

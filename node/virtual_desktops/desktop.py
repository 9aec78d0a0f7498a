"""A fresh desktop for guests: a window manager, a panel and a terminal on an empty display.

    X server ←── D-Bus ── window manager ── everything that guests start

All of them run in the desktop's enclosure (sandbox/enclosure.py), if it has one. Even without, the control sockets of
all data directories refuse a marked session's programs (node/control/guest_processes).
"""

import os
import shutil
import subprocess
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from functools import partial
from pathlib import Path
from typing import Final

import trio

from node.control.guest_processes import FRESH_DESKTOP, LIMIT_MARK
from node.exits import UnavailableError
from node.runtime.nursery import bare_nursery
from node.virtual_desktops.overfull import restart_when_overfull, run_within_limit
from node.virtual_desktops.processes import run_supervised, supervised
from node.virtual_desktops.restarts import RunSession, keep_running
from node.virtual_desktops.sandbox.enclosure import Enclosure, start_failure
from node.virtual_desktops.sandbox.storage_limit import SpareSpace
from node.virtual_desktops.windows import ask_manager, managed_windows
from node.virtual_desktops.workspace.root_window import paint
from node.virtual_desktops.workspace.session_script import SESSION_SCRIPT, settings_arguments
from node.virtual_desktops.x_server import display_variables
from pipeline.child import Child
from pipeline.sources.activity.audit_trace import DesktopTrace
from pipeline.sources.x11.display import NoDisplayError, open_display
from pipeline.sources.x11.viewport import XErrorTranslator
from pipeline.system_packages import install_command

MANAGERS: Final = ("openbox", "x-window-manager")
TERMINALS: Final = ("xterm", "x-terminal-emulator")
OF_OTHER_SESSIONS: Final = (
    *("SESSION_MANAGER", "DESKTOP_STARTUP_ID", "DBUS_SESSION_BUS_ADDRESS", "GNOME_KEYRING_CONTROL"),
    *("SDL_VIDEODRIVER", "SDL_VIDEO_DRIVER", "MOZ_ENABLE_WAYLAND", "ELECTRON_OZONE_PLATFORM_HINT"),
)
NOT_TRACED: Final = (
    "The desktop's programs cannot be traced, so the audit trail misses short-lived programs and all opened files. "
    f"Tracing needs a system that allows ptrace, and these packages: {install_command('strace bubblewrap')}"
)
POLL_S: Final = 0.25
_ADD_STATE: Final = 1


def on_display(display: str) -> list[str]:
    """Return the prefix that runs a command on a virtual display, apart from the owner's own session."""
    clean = [part for name in OF_OTHER_SESSIONS for part in ("-u", name)]
    return ["env", "-C", os.path.expanduser("~"), *clean, *display_variables(display)]


def session_command(*, is_marked: bool, own: str = "") -> list[str]:
    """Return the command that fills an empty display. Raises UnavailableError.

    `own` is a shell command, such as `startxfce4`, that replaces the window manager and the terminal. Control sockets
    refuse the programs of a session that `is_marked`.
    """
    bus = ["dbus-run-session", "--"] if shutil.which("dbus-run-session") else []
    shell = [*(LIMIT_MARK if is_marked else ()), *bus, "sh", "-c", SESSION_SCRIPT, FRESH_DESKTOP if is_marked else "sh"]
    if own:
        return [*shell, "", own]
    manager, terminal = (
        next((command for command in some if shutil.which(command.split()[0])), None) for some in (MANAGERS, TERMINALS)
    )
    if manager is None or terminal is None:
        raise UnavailableError(
            f"a fresh desktop needs a window manager and a terminal: {install_command('openbox xterm')}"
        )
    return [*shell, manager, terminal, *settings_arguments(terminal)]


@asynccontextmanager
async def fresh_desktop(
    display: str,
    enclosure: Enclosure | None,
    warn: Callable[[str], None],
    *,
    maximised: bool = False,
    trace: DesktopTrace | None = None,
    is_marked: bool = True,
) -> AsyncIterator[DesktopTrace | None]:
    """Run a window manager and a terminal on an empty display until the context exits.

    A `maximised` terminal follows the size of the display. Yields `trace` if the desktop can be traced. Raises
    UnavailableError or NoDisplayError.
    """
    session = session_command(is_marked=is_marked)
    run, trace = await prepare_session(session, display, enclosure, warn, trace=trace)

    async def report(reason: str) -> None:
        warn(f"The desktop could not start, and will be tried again: {reason}")

    async with bare_nursery() as nursery:
        nursery.start_soon(keep_running, display, partial(restart_when_overfull, display, run), report)
        if maximised:
            nursery.start_soon(maximise_terminal, display)
        yield trace
        nursery.cancel_scope.cancel()


async def prepare_session(
    session: Sequence[str],
    display: str,
    enclosure: Enclosure | None,
    warn: Callable[[str], None],
    *,
    trace: DesktopTrace | None,
) -> tuple[RunSession, DesktopTrace | None]:
    """Return the function that runs a session's command on an empty display, and `trace` if it can be traced."""
    if trace is not None and (enclosure is None or await start_failure(enclosure.program_command(trace.command()))):
        warn(NOT_TRACED)
        trace = None
    await trio.to_thread.run_sync(paint, display)
    if enclosure is None:
        return partial(run_supervised, [*on_display(display), *session]), None
    inside = [*enclosure.program_command(trace.command() if trace else ()), *session]

    async def run(space: SpareSpace, output: int) -> int:
        if trace is None:
            return await run_supervised([*space.command(), *inside], output)
        async with traced([*space.command(), *inside], trace, output) as process:
            return await process.wait()

    async def run_sparing_space(output: int) -> int:
        space = SpareSpace(enclosure.plan.home or Path(os.path.expanduser("~")), enclosure.cookie_file)
        return await run_within_limit(partial(space.watch_until_overfull, warn), partial(run, space), output)

    return run_sparing_space, trace


@asynccontextmanager
async def traced(command: Sequence[str], trace: DesktopTrace, stdout: int = subprocess.DEVNULL) -> AsyncIterator[Child]:
    """Run a command whose standard error is a trace, and read that until the context exits."""
    reading, writing = os.pipe()
    async with AsyncExitStack() as stack:
        pipe = await stack.enter_async_context(trio.lowlevel.FdStream(reading))
        try:
            process = await stack.enter_async_context(supervised(command, stdout=stdout, stderr=writing))
        finally:
            os.close(writing)
        async with bare_nursery() as nursery:
            nursery.start_soon(trace.read, pipe)
            yield process
            nursery.cancel_scope.cancel()


async def maximise_terminal(display: str) -> None:
    """Maximise the terminal once it appears. xterm's own option only makes its window large."""
    with suppress(NoDisplayError):  # the recorder reports the loss of the display
        while not await trio.to_thread.run_sync(_maximise_first_window, display):  # noqa: ASYNC110 - it polls X
            await trio.sleep(POLL_S)


def _maximise_first_window(display: str) -> bool:
    """Ask the window manager to maximise the first window besides the panel, and return whether there is one."""
    with closing(open_display(display)) as connection, XErrorTranslator(display):
        windows = managed_windows(connection)
        if windows:
            states = (connection.get_atom(f"_NET_WM_STATE_MAXIMIZED_{way}") for way in ("HORZ", "VERT"))
            ask_manager(connection, windows[0], "_NET_WM_STATE", _ADD_STATE, *states)
            connection.sync()
        return bool(windows)

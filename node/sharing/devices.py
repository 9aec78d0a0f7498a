"""Chooses how guests' input and the clipboard reach a desktop: through X11 or the protocols of wlroots."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, closing
from typing import NamedTuple

import trio

from node.sharing.clipboard import Clipboard
from node.sharing.input_queue import InputInjector
from node.sharing.wayland_clipboard import WaylandClipboard
from node.sharing.wayland_input import WaylandInputInjector
from node.sharing.x11_clipboard import X11Clipboard
from node.sharing.x11_input import X11InputInjector
from pipeline.sources.display import NoDisplayError, open_display
from pipeline.sources.monitors import is_xwayland
from pipeline.sources.wayland import find_socket


class Devices(NamedTuple):
    """The means by which guests use a desktop."""

    injector: InputInjector
    clipboard: Clipboard


@asynccontextmanager
async def open_devices(display: str, monitor: str = "") -> AsyncIterator[Devices]:
    """Open the input injector and the clipboard of a display. Raises NoDisplayError."""
    in_thread = trio.to_thread.run_sync
    injector: InputInjector
    clipboard: Clipboard
    async with AsyncExitStack() as stack:
        if (session := await in_thread(session_of, display)) is None:
            clipboard = stack.enter_context(closing(await in_thread(X11Clipboard, display)))
            injector = await in_thread(X11InputInjector, display, monitor)
        else:
            clipboard = stack.enter_context(closing(await in_thread(WaylandClipboard, session)))
            injector = await in_thread(WaylandInputInjector, session, monitor, display if ":" in display else "")
        try:
            yield Devices(injector, clipboard)
        finally:
            with trio.CancelScope(shield=True):
                await in_thread(injector.close)


def session_of(display: str) -> str | None:
    """Return the socket of the Wayland session that a display names or belongs to, or None for an X session."""
    if ":" in display:
        connection = open_display(display)
        is_wayland = is_xwayland(connection)
        connection.close()
        if not is_wayland:
            return None
    if (session := find_socket(display)) is None:
        raise NoDisplayError(f"the display {display} does not exist: use an X display name such as :0 or :1")
    return session

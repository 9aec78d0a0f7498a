"""Chooses how guests' input and the clipboard reach a desktop: through X11, wlroots' protocols or the portal."""

# ruff: noqa: ARG002
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from functools import partial
from typing import Final, NamedTuple

import trio

from node.sharing.clipboards.clipboard import Clipboard
from node.sharing.clipboards.portal_clipboard import PortalClipboard
from node.sharing.clipboards.wayland_clipboard import WaylandClipboard
from node.sharing.clipboards.x11_clipboard import X11Clipboard
from node.sharing.host.request import WINDOW_ONLY
from node.sharing.input.events import DesktopState
from node.sharing.input.injector import InputCounter, InputInjector, ignore_input
from node.sharing.input.portal_input import PortalInputInjector, find_back_end
from node.sharing.input.wayland_input import WaylandInputInjector
from node.sharing.input.wayland_keymap import KeymapWatcher
from node.sharing.input.x11_input import X11InputInjector
from pipeline.proofs.rights import Right
from pipeline.sources.portal.session import PortalSession
from pipeline.sources.wayland import describe_absent, find_socket
from pipeline.sources.x11.display import DisplayClosedError, NoDisplayError, open_display
from pipeline.sources.x11.monitors import Monitor, is_xwayland

NO_REMOTE_CONTROL: Final = "this desktop's portal offers no remote control: share a separate desktop with --fresh"
NO_CLIPBOARD: Final = "this desktop's portal gives no access to the clipboard here: use the chat, or transfer a file"


class NoInputInjector(InputInjector):
    """The injector of a desktop on which no guest can get the keyboard or the mouse."""

    def monitors(self) -> list[Monitor]:
        """Return an empty list: the picture is not divided into monitors."""
        return []

    def close(self) -> None:
        """Do nothing."""

    def _observe(self) -> DesktopState:
        return DesktopState()

    def _stroke(self, keysym: int, modifiers: str, coming: Sequence[int]) -> bool:
        return False

    def _point(self, x: int, y: int) -> None:
        pass

    def _roll(self, down: int, right: int) -> None:
        pass

    def _button(self, number: int, modifiers: str, *, down: bool) -> None:
        pass


class Devices(NamedTuple):
    """The means by which guests use a desktop."""

    injector: InputInjector
    clipboard: Clipboard
    refusals: dict[Right, str]
    """The rights that these devices cannot provide, each with the reason."""


@asynccontextmanager
async def open_devices(
    display: str,
    monitor: str = "",
    *,
    is_window: bool = False,
    portal: PortalSession | None = None,
    count: InputCounter = ignore_input,
    layout: str = "",
) -> AsyncIterator[Devices]:
    """Open the input injector and the clipboard for what is being recorded. Raises NoDisplayError.

    `layout` names the fixed keyboard layout of a virtual desktop.
    """
    async with AsyncExitStack() as stack:
        if portal is None:
            devices = await _open_direct(stack, display, monitor, count, layout, is_window=is_window)
        else:
            devices = await _open_portal(stack, display, portal, count)
        try:
            yield devices
        except* DisplayClosedError as group:
            raise NoDisplayError(f"the X server of {display} has gone") from group
        finally:
            with trio.CancelScope(shield=True), suppress(DisplayClosedError):
                await trio.to_thread.run_sync(devices.injector.close)


async def _open_direct(
    stack: AsyncExitStack, display: str, monitor: str, count: InputCounter, layout: str, *, is_window: bool
) -> Devices:
    """Open the devices of an X display, or of a compositor with the protocols of wlroots."""
    open_clipboard: Callable[[], Clipboard]
    open_injector: Callable[[], InputInjector]
    if (session := await trio.to_thread.run_sync(session_of, display)) is None:
        open_clipboard = partial(X11Clipboard, display)
        open_injector = partial(X11InputInjector, display, monitor, count, layout)
    else:
        open_clipboard = partial(WaylandClipboard, session)
        open_injector = partial(WaylandInputInjector, session, monitor, display if ":" in display else "", count)
    clipboard = stack.enter_context(closing(await trio.to_thread.run_sync(open_clipboard)))
    if is_window:
        return Devices(NoInputInjector(), clipboard, dict.fromkeys((Right.KEYBOARD, Right.MOUSE), WINDOW_ONLY))
    return Devices(await trio.to_thread.run_sync(open_injector), clipboard, {})


async def _open_portal(stack: AsyncExitStack, display: str, portal: PortalSession, count: InputCounter) -> Devices:
    clipboard: Clipboard = PortalClipboard(portal)
    refusals = dict.fromkeys((Right.PASTE, Right.COPY), NO_CLIPBOARD)
    if portal.is_window or not portal.abilities.remote_desktop:
        refusals |= dict.fromkeys((Right.KEYBOARD, Right.MOUSE), WINDOW_ONLY if portal.is_window else NO_REMOTE_CONTROL)
        return Devices(NoInputInjector(), clipboard, refusals)
    session = _socket_of(display)
    back_end = await find_back_end(portal.bus)
    with suppress(NoDisplayError):
        # Plasma's portal has no clipboard before 6.4, and never enables it up to 6.5.2. That is not the owner's
        # refusal: unlike GNOME's, the dialog has no switch for it.
        if not portal.abilities.clipboard or (back_end == "kde" and not portal.has_clipboard):
            clipboard = await trio.to_thread.run_sync(WaylandClipboard, session)
        refusals = {}
    stack.callback(clipboard.close)
    keymap = stack.enter_context(closing(await trio.to_thread.run_sync(KeymapWatcher, session)))
    injector = PortalInputInjector(portal, keymap, back_end, count)
    return Devices(injector, clipboard, refusals)


def session_of(display: str) -> str | None:
    """Return the socket of the Wayland session that a display names or belongs to, or None for an X session."""
    if ":" in display:
        connection = open_display(display)
        is_wayland = is_xwayland(connection)
        connection.close()
        if not is_wayland:
            return None
    return _socket_of(display)


def _socket_of(display: str) -> str:
    if (session := find_socket(display)) is None:
        raise NoDisplayError(describe_absent(display))
    return session

"""The requests that start a portal session, including its consent dialog.

Source: the D-Bus documentation of xdg-desktop-portal 1.20 (Request, Session, ScreenCast, RemoteDesktop, Clipboard).
"""

import secrets
from contextlib import suppress
from dataclasses import dataclass
from enum import IntFlag
from typing import Any, Final

import trio

from pipeline.sources.portal.bus import DAEMON, Bus, PortalError, Signal
from pipeline.sources.portal.layout import PortalStream

SERVICE: Final = "org.freedesktop.portal.Desktop"
PATH: Final = "/org/freedesktop/portal/desktop"
PREFIX: Final = "org.freedesktop.portal."
BACK_END: Final = "org.freedesktop.impl.portal.desktop"
"""The start of the bus name of every back end."""
CLOSE_S: Final = 2.0
BACK_ENDS: Final = "xdg-desktop-portal-gnome for GNOME or xdg-desktop-portal-kde for KDE Plasma"

_PLASMA: Final = f"{BACK_END}.kde"
_INVALID_ARGUMENT: Final = f"{PREFIX}Error.InvalidArgument"
_MONITOR: Final = 1
_WINDOW: Final = 2
_POINTER_EMBEDDED: Final = 2
_POINTER_METADATA: Final = 4
_PERSISTENT: Final = 2
_CANCELLED: Final = 1
_IDLE: Final = 8


class NoPortalError(PortalError):
    """xdg-desktop-portal is not installed or does not start."""


class NoBackEndError(PortalError):
    """The portal runs, but cannot capture on this desktop."""


class DeclinedError(PortalError):
    """The owner cancelled the dialog."""


class InputDevices(IntFlag):
    """The input devices that the owner can allow."""

    KEYBOARD = 1
    POINTER = 2


@dataclass(frozen=True, slots=True)
class Abilities:
    """What a desktop's portal offers. A version of 0 means that the interface is missing."""

    screen_cast: int
    sources: int
    pointer_mode: int
    """How to ask for the pointer, or 0 if it is not offered."""
    remote_desktop: int
    clipboard: int
    is_plasma: bool = False

    @property
    def has_windows(self) -> bool:
        """Whether a single window can be chosen."""
        return bool(self.sources & _WINDOW)

    def can_remember(self, *, with_input: bool) -> bool:
        """Return whether the portal issues restore tokens for this kind of session."""
        return self.remote_desktop >= 2 if with_input else self.screen_cast >= 4


@dataclass(frozen=True, slots=True)
class DesktopSession:
    """A running portal session, and what the owner allowed."""

    handle: str
    streams: tuple[PortalStream, ...]
    devices: InputDevices
    has_clipboard: bool
    token: str


async def find_abilities(bus: Bus) -> Abilities:
    """Ask the portal what it offers, which starts it if necessary. Raises NoPortalError or NoBackEndError."""

    async def number(interface: str, name: str = "version") -> int:
        try:
            reply = await bus.call(SERVICE, PATH, "org.freedesktop.DBus.Properties.Get", "ss", PREFIX + interface, name)
        except PortalError as problem:
            if problem.name.endswith((".InvalidArgs", ".UnknownInterface", ".UnknownProperty", ".UnknownMethod")):
                return 0
            raise NoPortalError(
                f"the desktop portal does not run: install xdg-desktop-portal and {BACK_ENDS}, then log in again; "
                f"{problem}"
            ) from problem
        return int(reply[0][1])

    version, sources = await number("ScreenCast"), await number("ScreenCast", "AvailableSourceTypes")
    if not version or not sources:
        raise NoBackEndError(
            f"the desktop portal has no back end that captures the screen: install {BACK_ENDS}, then log in again"
        )
    # With two monitors and the pointer as metadata, GNOME 48 silently stops sending pictures. Plasma 5.27 can crash
    # when it draws the pointer itself.
    (is_plasma,) = await bus.call(DAEMON, "/org/freedesktop/DBus", f"{DAEMON}.NameHasOwner", "s", _PLASMA)
    preferred = (_POINTER_METADATA, _POINTER_EMBEDDED) if is_plasma else (_POINTER_EMBEDDED, _POINTER_METADATA)
    offered = await number("ScreenCast", "AvailableCursorModes")
    pointer_mode = next((mode for mode in preferred if mode & offered), 0)
    return Abilities(
        version, sources, pointer_mode, await number("RemoteDesktop"), await number("Clipboard"), is_plasma
    )


async def start_session(
    bus: Bus, abilities: Abilities, token: str, *, with_input: bool, window: bool, remember: bool = True
) -> DesktopSession:
    """Start a session. This waits for the owner unless `token` restores an earlier consent. Raises PortalError."""
    kind = "RemoteDesktop" if with_input else "ScreenCast"
    created = await _request(bus, f"{kind}.CreateSession", "", session_handle_token=("s", _new_name()))
    handle = created["session_handle"]
    persistence: dict[str, Any] = {}
    # A restored window is only the best match by title, and might be one that the owner never chose.
    if remember and abilities.can_remember(with_input=with_input) and not window:
        persistence = {"persist_mode": ("u", _PERSISTENT)} | ({"restore_token": ("s", token)} if token else {})
    sources: dict[str, Any] = {"types": ("u", _WINDOW if window else _MONITOR), "multiple": ("b", not window)}
    if abilities.pointer_mode:
        sources["cursor_mode"] = ("u", abilities.pointer_mode)
    try:
        if with_input:
            types = ("u", int(InputDevices.KEYBOARD | InputDevices.POINTER))
            await _request(bus, "RemoteDesktop.SelectDevices", "o", handle, types=types, **persistence)
        await _request(bus, "ScreenCast.SelectSources", "o", handle, **sources, **({} if with_input else persistence))
        if with_input and abilities.clipboard:
            with suppress(PortalError):  # the answer to Start then says that there is no clipboard
                await bus.call(SERVICE, PATH, f"{PREFIX}Clipboard.RequestClipboard", "oa{sv}", handle, {})
        answer = await _request(bus, f"{kind}.Start", "os", handle, "")
    except BaseException as problem:
        await close_session(bus, handle)
        # An unknown token is ignored, but one that is damaged or has another version's format is an error.
        if token and isinstance(problem, PortalError) and problem.name == _INVALID_ARGUMENT:
            return await start_session(bus, abilities, "", with_input=with_input, window=window)
        raise
    return DesktopSession(
        handle,
        tuple(_stream(node, _plain(properties)) for node, properties in answer.get("streams", ())),
        InputDevices(answer.get("devices", 0) & (InputDevices.KEYBOARD | InputDevices.POINTER)),
        bool(answer.get("clipboard_enabled")),
        answer.get("restore_token", ""),
    )


async def close_session(bus: Bus, handle: str) -> bool:
    """Close a session, even during a cancellation. Return False if the portal no longer knows it."""
    return await _close(bus, handle, "Session")


async def inhibit_idle(bus: Bus, reason: str) -> None:
    """Keep the screen from blanking and locking by itself while the connection lasts, if the portal offers that."""
    with suppress(PortalError):
        await bus.call(SERVICE, PATH, f"{PREFIX}Inhibit.Inhibit", "sua{sv}", "", _IDLE, {"reason": ("s", reason)})


async def _request(bus: Bus, member: str, signature: str, *body: Any, **options: Any) -> dict[str, Any]:
    """Make a call whose result arrives as a signal, which may precede the reply."""
    name = _new_name()
    path = f"{PATH}/request/{bus.name[1:].replace('.', '_')}/{name}"
    send, responses = trio.open_memory_channel[tuple[Any, ...] | None](float("inf"))

    def listen(signal: Signal) -> None:
        if (signal.path, signal.member) == (path, "Response"):
            send.send_nowait(signal.body)
        elif signal.member == "NameOwnerChanged" and signal.body[0] == SERVICE and not signal.body[2]:
            send.send_nowait(None)

    with bus.listening(listen):
        options["handle_token"] = ("s", name)
        try:
            await bus.call(SERVICE, PATH, PREFIX + member, signature + "a{sv}", *body, options)
            response = await responses.receive()
        except trio.Cancelled:
            await _close(bus, path, "Request")  # removes the dialog
            raise
    if response is None:
        raise PortalError("the desktop portal exited before it answered: try again")
    code, results = response
    if code == _CANCELLED:
        raise DeclinedError("the desktop's dialog was cancelled: run the command again, and choose Share")
    if code:
        raise PortalError(
            f"the desktop refused to share the screen ({member} failed): unlock the screen, check that PipeWire runs "
            "with `lucid-node doctor`, and choose Share in the dialog; KDE Plasma needs OpenGL, which a virtual "
            "machine may lack"
        )
    return _plain(results)


async def _close(bus: Bus, path: str, interface: str) -> bool:
    with trio.move_on_after(CLOSE_S, shield=True):
        try:
            await bus.call(SERVICE, path, f"{PREFIX}{interface}.Close")
        except PortalError:
            return False
    return True


def _stream(node: int, properties: dict[str, Any]) -> PortalStream:
    return PortalStream(node, properties.get("position"), properties.get("size"), id=properties.get("id", ""))


def _plain(variants: dict[str, tuple[str, Any]]) -> dict[str, Any]:
    return {name: value for name, (_, value) in variants.items()}


def _new_name() -> str:
    return f"lucid{secrets.token_hex(8)}"

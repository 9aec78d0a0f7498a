"""The remembered consent: the portal's restore token, and the application ID to which the desktop binds it."""

from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from pipeline import durable
from pipeline.sources.portal.bus import Bus, PortalError
from pipeline.sources.portal.dialog import PATH, SERVICE

APP_ID: Final = "org.lucid.Node"
DESKTOP_ENTRY: Final = b"""[Desktop Entry]
Type=Application
Name=Lucid
Comment=Identifies Lucid when it asks to record or share the screen
Exec=true
NoDisplay=true
"""
NOTICE_S: Final = 6.0
"""How long the portal may take to notice a new desktop entry. GLib looks for a new directory every 4 s."""
RETRY_S: Final = 0.25
_STORE: Final = "org.freedesktop.impl.portal.PermissionStore"


def load_token(file: Path) -> str:
    """Return the stored token, or "" if there is no usable one. Only the portal knows a token's format."""
    with suppress(OSError, ValueError):
        token = file.read_bytes().decode().removesuffix("\n")
        return "" if "\0" in token else token  # the bus disconnects a client that sends NUL in a string
    return ""


def store_token(file: Path, token: str) -> None:
    """Store a token so that only this user can read it, or remove the stored one if it is empty. Raises OSError."""
    if token:
        file.parent.mkdir(mode=0o700, exist_ok=True)
        durable.replace(file, token.encode(), 0o600)
    else:
        durable.remove(file)


async def is_forgotten(bus: Bus, token: str) -> bool:
    """Return whether the portal's permission store says that it does not know a token."""
    for table in ("screencast", "remote-desktop"):
        try:
            await bus.call(_STORE, "/" + _STORE.replace(".", "/"), f"{_STORE}.Lookup", "ss", table, token)
        except PortalError as problem:
            if problem.name == "org.freedesktop.portal.Error.NotFound":
                continue
        return False
    return True


async def register(bus: Bus, applications: Path | None) -> None:
    """Tell the portal our application ID, which it accepts only if a desktop entry in `applications` has that name.

    This must be the connection's first call to the portal. Before version 1.20 the portal derives an ID from the
    terminal in which we run, so a failure only means that the owner may be asked more often.
    """
    is_new = applications is not None and _install_entry(applications / f"{APP_ID}.desktop")
    deadline = trio.current_time() + NOTICE_S * is_new
    while True:
        try:
            await bus.call(SERVICE, PATH, "org.freedesktop.host.portal.Registry.Register", "sa{sv}", APP_ID, {})
        except PortalError as problem:
            if problem.name.startswith("org.freedesktop.portal.Error.") and trio.current_time() < deadline:
                await trio.sleep(RETRY_S)
                continue
        return


def _install_entry(file: Path) -> bool:
    """Create the desktop entry unless there is one, and return whether it was created."""
    with suppress(OSError):
        if not file.exists():
            file.parent.mkdir(parents=True, exist_ok=True)
            durable.replace(file, DESKTOP_ENTRY, 0o644)
            return True
    return False

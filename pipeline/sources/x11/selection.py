"""Resolve the window that the owner names, and find that same window again.

Titles change, and an X server gives the ID of a closed window to the next program. The window is therefore marked with
a random property, which ends with it. Its identity is the text ID:MARK.
"""

import secrets
from contextlib import suppress
from typing import Any, Final

from Xlib import X, Xatom, error

from pipeline.sources.x11.display import NoDisplayError
from pipeline.sources.x11.properties import title, window_class

_MARK: Final = "_LUCID_WINDOW_MARK"
_MARK_BYTES: Final = 16
_LISTED: Final = 20


def find_window(connection: Any, wanted: str, display: str) -> Any:
    """Find a window by ID, else by exact title, else by part of its title or by class. Raises NoDisplayError."""
    known = {int(window.id): _names(connection, window) for window in _windows(connection)}
    with suppress(ValueError, error.XError):
        number = int(wanted, 0)
        if number in known or (wanted.startswith("0x") and number < 1 << 32):
            window = connection.create_resource_object("window", number)
            window.get_attributes()
            return window
    folded = wanted.lower()
    matches = [number for number, (name, _) in known.items() if name == wanted] or [
        number for number, (name, kind) in known.items() if folded in name.lower() or folded == kind.lower()
    ]
    if len(matches) == 1:
        return connection.create_resource_object("window", matches[0])
    names = [f"{number:#x} “{name}”" for number in matches or known if (name := known[number][0] or known[number][1])]
    more = f" and {len(names) - _LISTED} more" if len(names) > _LISTED else ""
    listed = ", ".join(names[:_LISTED]) + more
    if matches:
        raise NoDisplayError(
            f"{len(matches)} windows match “{wanted}” on {display}: {listed}; give --window one of these IDs"
        )
    raise NoDisplayError(f"no window is called “{wanted}” on {display}; available: {listed or 'none'}")


def identify(connection: Any, window: Any) -> str:
    """Tag a window with a random property, unless it has one, and return ID:MARK, which identifies it."""
    if not _mark_of(connection, window):
        # Appending lets two recorders that start together agree on the first mark.
        mark = secrets.token_bytes(_MARK_BYTES)
        window.change_property(connection.get_atom(_MARK), Xatom.INTEGER, 8, mark, X.PropModeAppend)
    return f"{window.id}:{_mark_of(connection, window)}"


def window_id(identity: str) -> int:
    """Return the X window ID from an ID:MARK string that `identify` returned."""
    return int(identity.partition(":")[0])


def has_identity(connection: Any, window: Any, identity: str) -> bool:
    """Check whether a window exists and is the one that `identify` tagged, not a new one with its ID."""
    try:
        return f"{window.id}:{_mark_of(connection, window)}" == identity
    except error.XError:
        return False


def _mark_of(connection: Any, window: Any) -> str:
    reply = window.get_full_property(connection.get_atom(_MARK), Xatom.INTEGER)
    return "" if reply is None else bytes(reply.value)[:_MARK_BYTES].hex()


def _windows(connection: Any) -> list[Any]:
    """List the windows that a window manager knows, or else all top-level windows."""
    root = connection.screen().root
    listed = root.get_full_property(connection.get_atom("_NET_CLIENT_LIST"), Xatom.WINDOW)
    if listed is not None:
        return [connection.create_resource_object("window", number) for number in listed.value]
    return list(root.query_tree().children)


def _names(connection: Any, window: Any) -> tuple[str, str]:
    try:
        return title(connection, window), window_class(connection, window)
    except error.XError:
        return "", ""

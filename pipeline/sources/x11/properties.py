"""Reads the properties of X windows. All functions may raise Xlib's XError if the window has closed.

Source: ICCCM §4.1.2 and §5.1, EWMH "Application Window Properties".
"""

from collections.abc import Sequence
from typing import Any, Final

from Xlib import X

from pipeline.sources.x11.covered_windows import WindowProperties, WindowRole

_TITLES: Final = ("_NET_WM_NAME", "WM_NAME")
DESCRIBING: Final = (*_TITLES, "WM_TRANSIENT_FOR", "_NET_WM_WINDOW_TYPE", "_NET_WM_PID", "WM_CLIENT_LEADER")
"""The properties that `describe` reads, besides WM_CLASS and WM_STATE."""
_TYPE: Final = "_NET_WM_WINDOW_TYPE_"


def numbers(connection: Any, window: Any, name: str) -> list[int]:
    """Read a property that holds numbers; empty if it is missing or holds text."""
    reply = window.get_full_property(connection.get_atom(name), X.AnyPropertyType)
    return [] if reply is None or reply.format != 32 else [*map(int, reply.value)]


def title(connection: Any, window: Any) -> str:
    """Read a window's title; empty if it has none."""
    for name in _TITLES:
        reply = window.get_full_property(connection.get_atom(name), X.AnyPropertyType)
        if reply is not None and reply.value:
            return _decode(reply.value)
    return ""


def window_class(connection: Any, window: Any) -> str:
    """Read a window's class; empty if it has none."""
    reply = window.get_full_property(connection.get_atom("WM_CLASS"), X.AnyPropertyType)
    return "" if reply is None else [*_decode(reply.value).split("\0"), ""][1]


def _decode(value: object) -> str:
    data = value if isinstance(value, bytes) else str(value).encode()
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data.decode("latin-1")


def is_client(connection: Any, window: Any) -> bool:
    """Check whether a window is a program's own, as opposed to a window manager's frame."""
    return bool(window_class(connection, window) or numbers(connection, window, "WM_STATE"))


def top_level(window: Any) -> int:
    """Find the ID of the root's child that holds a window."""
    while (tree := window.query_tree()).parent not in {tree.root, X.NONE}:
        window = tree.parent
    return int(window.id)


def describe(connection: Any, clients: Sequence[Any], *, shown: bool) -> tuple[WindowProperties, int]:
    """Describe the top-level window that holds these clients. Also return the ID of the owner that it names, or 0."""
    first = clients[0]
    program = set[tuple[str, int]]()
    for client in clients:
        program.add(("connection", client.id & ~connection.display.info.resource_id_mask))
        for name in ("_NET_WM_PID", "WM_CLIENT_LEADER"):
            program.update((name, number) for number in numbers(connection, client, name) if number)
    classes = frozenset(filter(None, (window_class(connection, client) for client in clients)))
    titles = tuple(filter(None, (title(connection, client) for client in clients)))
    owners = numbers(connection, first, "WM_TRANSIENT_FOR")
    role = _role(connection, first, is_independent=bool(classes) and not owners)
    in_use = shown or any(numbers(connection, first, "WM_STATE")[:1])
    return WindowProperties(role, classes, titles, frozenset(program), in_use=in_use), owners[0] if owners else 0


def _role(connection: Any, window: Any, *, is_independent: bool) -> WindowRole:
    stated = numbers(connection, window, "_NET_WM_WINDOW_TYPE")

    def has_type(*names: str) -> bool:
        return any(connection.get_atom(_TYPE + name) in stated for name in names)

    if has_type("TOOLTIP", "DND", "NOTIFICATION"):
        return WindowRole.FLOATING
    if has_type("DOCK", "DESKTOP") and is_independent:
        return WindowRole.MAIN
    if window.get_attributes().override_redirect or has_type("POPUP_MENU", "DROPDOWN_MENU", "COMBO"):
        return WindowRole.MENU
    return (
        WindowRole.MAIN
        if is_independent and not has_type("DIALOG", "UTILITY", "TOOLBAR", "MENU", "SPLASH")
        else WindowRole.DIALOG
    )

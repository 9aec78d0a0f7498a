"""Connections to X displays: the accepted display names, and cookie lookup compatible with libXau.

FFmpeg and other clients use libXau. python-xlib has its own lookup, which supports neither wildcard hosts (written by
GDM and SDDM so that a machine can be renamed) nor wildcard display numbers, so this module replaces it. Source: libXau,
AuGetBest.c and AuFileName.c; libxcb, xcb_auth.c.
"""

import os
import re
import socket
import traceback
from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

from Xlib import display as xlib
from Xlib import error
from Xlib.display import Display
from Xlib.protocol import event
from Xlib.support import connect
from Xlib.xobject.drawable import Window

from pipeline.proofs.wording import WordedError

COOKIE: Final = b"MIT-MAGIC-COOKIE-1"
FAMILY_LOCAL: Final = 256
FAMILY_WILD: Final = 65535
PROPERTY_BYTES_MAX: Final = 1 << 18
"""How much is read of a window's title, class or other property."""

_LOCAL: Final = re.compile(r"(unix/?|localhost|127\.0\.0\.1|)(:[0-9]{1,5}(?:\.[0-9]{1,3})?)")


class NoDisplayError(WordedError):
    """The X display is missing, refused the connection or did not start. The message gives the cause and a fix."""


DisplayClosedError: Final = error.ConnectionClosedError
"""What any request raises once the X server has gone, as it does at a logout."""


class AuthEntry(NamedTuple):
    """An entry of an Xauthority file: the credentials for one display."""

    family: int
    address: bytes
    number: bytes
    name: bytes
    data: bytes

    def pack(self) -> bytes:
        """Encode the entry: the family as a big-endian u16, then each field prefixed with its big-endian u16 length."""
        return self.family.to_bytes(2, "big") + b"".join(len(field).to_bytes(2, "big") + field for field in self[1:])


def authority() -> str:
    """Return the path of the Xauthority file: $XAUTHORITY, or else ~/.Xauthority."""
    named = os.environ.get("XAUTHORITY")
    return os.path.expanduser("~/.Xauthority") if named is None else named


def entries(data: bytes) -> Iterator[AuthEntry]:
    """Yield the entries of an Xauthority file, stopping at the first truncated one."""
    at = 0
    while at + 2 <= len(data):
        family = int.from_bytes(data[at : at + 2], "big")
        at = at + 2
        fields = []
        for _ in range(4):
            start = at + 2
            at = start + int.from_bytes(data[at:start], "big")
            fields.append(data[start:at])
        if at > len(data):
            return
        yield AuthEntry(family, *fields)


def cookie(known: Sequence[AuthEntry], host: bytes, number: bytes) -> bytes | None:
    """Return the cookie of the first entry that matches a local display. An empty number matches any display."""
    for entry in known:
        here = entry.family == FAMILY_WILD or (entry.family, entry.address) == (FAMILY_LOCAL, host)
        if here and entry.number in {b"", number} and entry.name == COOKIE:
            return entry.data
    return None


def open_display(display: str) -> Any:
    """Open a python-xlib connection to a local display. Blocks. Raises NoDisplayError."""
    if not (named := _LOCAL.fullmatch(display)):
        raise NoDisplayError(f"{display!r} is not a display on this machine: use a name such as :0 or :1")
    host, name = named.groups()
    # With a bare ":0", python-xlib falls back to TCP if the socket is missing. TCP is only for ssh's displays.
    local = f"{'unix/' if host[:4] in {'', 'unix'} else host}{name}"
    try:
        connection = Display(local)
    except (error.DisplayError, error.ConnectionClosedError, error.XauthError, OSError) as problem:
        _close_leftovers(problem)
        raise NoDisplayError(
            f"the display {display} cannot be opened ({_reason(problem)}): {_suggest_fix(name)}"
        ) from problem
    # Errors of requests without a reply concern windows that have just closed; the default handler prints them.
    connection.set_error_handler(lambda *_: None)
    return connection


def screen_size(display: str) -> tuple[int, int]:
    """Return the width and height of the display's screen in pixels. Blocks. Raises NoDisplayError."""
    connection = open_display(display)
    screen = connection.screen()
    size = int(screen.width_in_pixels), int(screen.height_in_pixels)
    connection.close()
    return size


def _load_entries() -> list[AuthEntry]:
    try:
        with open(authority(), "rb") as file:
            return list(entries(file.read()))
    except OSError:
        return []  # no graphical login, or the server needs no cookie


def _get_auth(_socket: object, _name: object, _protocol: object, _host: object, number: int) -> tuple[bytes, bytes]:
    entry = cookie(_load_entries(), socket.gethostname().encode(), str(number).encode())
    return (b"", b"") if entry is None else (COOKIE, entry)


connect.get_auth = _get_auth


class _IsolatedDisplay(xlib._BaseDisplay):  # type: ignore[misc]
    """A connection with its own tables of extension opcodes, events and errors.

    python-xlib shares these tables between all connections, so connecting to a second, different server would break the
    first connection.
    """

    def __init__(self, *args: Any, **named: Any) -> None:
        self.extension_major_opcodes: dict[str, int] = {}
        self.error_classes = error.xerror_class.copy()
        self.event_classes = event.event_class.copy()
        super().__init__(*args, **named)


xlib._BaseDisplay = _IsolatedDisplay


def _get_bounded_property(window: Any, name: int, kind: int, sizehint: int = 0) -> Any:  # noqa: ARG001
    return window.get_property(name, kind, 0, PROPERTY_BYTES_MAX // 4)


# Any program can make a title as long as it likes, and python-xlib takes quadratic time to receive it.
Window.get_full_property = _get_bounded_property


def _reason(problem: BaseException) -> str:
    """Return python-xlib's error on one line, without the newline that ends the server's refusal."""
    return " ".join(str(problem).split())


def _suggest_fix(name: str) -> str:
    """Inspect the cookies and suggest a fix for a display that cannot be opened."""
    known = _load_entries()
    host = socket.gethostname()
    number = name[1:].partition(".")[0].encode()
    if cookie(known, host.encode(), number) is None:
        for entry in known:
            if entry.family == FAMILY_LOCAL and entry.number == number:
                former = entry.address.decode(errors="replace")
                return (
                    f"its key stands under this machine's former name {former}; log in again, or type "
                    f"xauth add {host}/unix{name} . KEY, with the KEY that `xauth list` shows"
                )
    return "is its X server up, and are its keys in XAUTHORITY?"


def _close_leftovers(problem: BaseException | None) -> None:
    """Close the sockets of a failed connection. python-xlib leaves them open, reachable only from its stack frames."""
    while problem is not None:
        for frame, _ in traceback.walk_tb(problem.__traceback__):
            for left in (*frame.f_locals.values(), *getattr(frame.f_locals.get("self"), "__dict__", {}).values()):
                if isinstance(left, socket.socket):
                    left.close()
        problem = problem.__context__

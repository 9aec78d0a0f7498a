"""The one way to an X display: which names lead there, and the cookie that lets us in, found as libXau finds it.

FFmpeg and every other client ask libXau; python-xlib has a search of its own, which knows neither an entry for any host (as
GDM and SDDM write it, so that a machine may be renamed) nor one for any display. It is given ours instead.
Source: libXau, AuGetBest.c and AuFileName.c; libxcb, xcb_auth.c.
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

from consensus.errors import LucidError

COOKIE: Final = b"MIT-MAGIC-COOKIE-1"
FAMILY_LOCAL: Final = 256
FAMILY_WILD: Final = 65535

_LOCAL: Final = re.compile(r"(unix/?|localhost|127\.0\.0\.1|)(:[0-9]{1,5}(?:\.[0-9]{1,3})?)")


class NoDisplayError(LucidError):
    """The X display is missing, refuses us or could not be started; the message says which and what to do."""


class AuthEntry(NamedTuple):
    """One line of an Xauthority file: who is let in where, by what."""

    family: int
    address: bytes
    number: bytes
    name: bytes
    data: bytes

    def pack(self) -> bytes:
        """Family u16 be, then each field behind its u16 be length."""
        return self.family.to_bytes(2, "big") + b"".join(len(field).to_bytes(2, "big") + field for field in self[1:])


def authority() -> str:
    """The file with the cookies: XAUTHORITY, else the one in the home folder."""
    named = os.environ.get("XAUTHORITY")
    return os.path.expanduser("~/.Xauthority") if named is None else named


def entries(data: bytes) -> Iterator[AuthEntry]:
    """The entries of an Xauthority file, up to the first that is cut off."""
    at = 0
    while at + 2 <= len(data):
        family, at = int.from_bytes(data[at : at + 2], "big"), at + 2
        fields = []
        for _ in range(4):
            start = at + 2
            at = start + int.from_bytes(data[at:start], "big")
            fields.append(data[start:at])
        if at > len(data):
            return
        yield AuthEntry(family, *fields)


def cookie(known: Sequence[AuthEntry], host: bytes, number: bytes) -> bytes | None:
    """What opens a display of this machine: the first entry that fits, where an empty number is any."""
    for entry in known:
        here = entry.family == FAMILY_WILD or (entry.family, entry.address) == (FAMILY_LOCAL, host)
        if here and entry.number in {b"", number} and entry.name == COOKIE:
            return entry.data
    return None


def open_display(display: str) -> Any:
    """A connection of python-xlib's to a display of this machine; blocking. Raises NoDisplay."""
    if not (named := _LOCAL.fullmatch(display)):
        raise NoDisplayError(f"{display!r} is no display of this machine: those are called :0, :1 and so on")
    host, name = named.groups()
    # A bare ":0" lets python-xlib fall back to TCP when there is no socket of that name; we go there for ssh's displays alone.
    local = f"{'unix/' if host[:4] in {'', 'unix'} else host}{name}"
    try:
        connection = Display(local)
    except (error.DisplayError, error.ConnectionClosedError, error.XauthError, OSError) as problem:
        _close_leftovers(problem)
        raise NoDisplayError(f"the display {display} cannot be opened ({_reason(problem)}): {_mend(name)}") from problem
    # Errors of requests without a reply concern windows that have just closed; the default handler prints them.
    connection.set_error_handler(lambda *_: None)
    return connection


def screen_size(display: str) -> tuple[int, int]:
    """Width and height in pixels of the display's screen; blocking. Raises NoDisplay."""
    connection = open_display(display)
    screen = connection.screen()
    size = int(screen.width_in_pixels), int(screen.height_in_pixels)
    connection.close()
    return size


def _known() -> list[AuthEntry]:
    try:
        with open(authority(), "rb") as file:
            return list(entries(file.read()))
    except OSError:
        return []  # nobody has logged in on a screen here, or everybody is let in


def _asked(_socket: object, _name: object, _protocol: object, _host: object, number: int) -> tuple[bytes, bytes]:
    found = cookie(_known(), socket.gethostname().encode(), str(number).encode())
    return (b"", b"") if found is None else (COOKIE, found)


connect.get_auth = _asked


class _OwnNumbers(xlib._BaseDisplay):  # type: ignore[misc]
    """A connection that knows by which numbers its own server calls its extensions, their events and errors.

    python-xlib keeps them for all connections together, so that a second server of another kind breaks the first one's.
    """

    def __init__(self, *args: Any, **named: Any) -> None:
        self.extension_major_opcodes: dict[str, int] = {}
        self.error_classes, self.event_classes = error.xerror_class.copy(), event.event_class.copy()
        super().__init__(*args, **named)


xlib._BaseDisplay = _OwnNumbers


def _reason(problem: BaseException) -> str:
    """What python-xlib says, without the line end that the server's refusal has."""
    return " ".join(str(problem).split())


def _mend(name: str) -> str:
    """What to do about a display that does not open, after a look at the cookies."""
    known, host, number = _known(), socket.gethostname(), name[1:].partition(".")[0].encode()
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
    """Closes the sockets of a refused connection, which python-xlib leaves open within reach of its own frames alone."""
    while problem is not None:
        for frame, _ in traceback.walk_tb(problem.__traceback__):
            for left in (*frame.f_locals.values(), *getattr(frame.f_locals.get("self"), "__dict__", {}).values()):
                if isinstance(left, socket.socket):
                    left.close()
        problem = problem.__context__

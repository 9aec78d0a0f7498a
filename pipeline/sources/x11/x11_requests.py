"""The X requests that python-xlib does not define: shared memory images, the rectangles of a region, and XKB's start.

Source: xorgproto, shm.xml (MIT-SHM 1.2) and fixesproto.txt (XFIXES 2); The X Keyboard Extension.
"""

import socket
import struct
from typing import Any, Final

from Xlib import X
from Xlib.protocol import rq

from pipeline.sources.rectangles import Rect

RECTANGLES_MAX: Final = 32
"""A region with more rectangles is replaced by its bounding box, because each one has a fixed cost."""
_ATTACH_FD: Final = struct.Struct("=BBHII")
_RECTANGLE: Final = struct.Struct("=hhHH")


def _request_layout(minor: int, *fields: Any) -> Any:
    return rq.Struct(rq.Card8("opcode"), rq.Opcode(minor), rq.RequestLength(), *fields)


def _reply_layout(*fields: Any) -> Any:
    return rq.Struct(rq.ReplyCode(), rq.Pad(1), rq.Card16("sequence_number"), rq.ReplyLength(), *fields)


class _ShmQueryVersion(rq.ReplyRequest):  # type: ignore[misc]
    _request = _request_layout(0)
    _reply = _reply_layout(rq.Card16("major"), rq.Card16("minor"), rq.Pad(20))


class _ShmDetach(rq.Request):  # type: ignore[misc]
    _request = _request_layout(2, rq.Card32("segment"))


class _ShmGetImage(rq.ReplyRequest):  # type: ignore[misc]
    _request = _request_layout(
        4,
        *(rq.Card32("drawable"), rq.Int16("x"), rq.Int16("y"), rq.Card16("width"), rq.Card16("height")),
        *(rq.Card32("plane_mask"), rq.Card8("format"), rq.Pad(3), rq.Card32("segment"), rq.Card32("offset")),
    )
    _reply = _reply_layout(rq.Pad(24))


class _CreateRegion(rq.Request):  # type: ignore[misc]
    _request = _request_layout(5, rq.Card32("region"))


class _FetchRegion(rq.ReplyRequest):  # type: ignore[misc]
    _request = _request_layout(19, rq.Card32("region"))
    _reply = _reply_layout(rq.Binary("content"))


class _XkbUseExtension(rq.ReplyRequest):  # type: ignore[misc]
    _request = _request_layout(0, rq.Card16("major"), rq.Card16("minor"))
    _reply = _reply_layout(rq.Pad(24))


def use_xkb(connection: Any) -> int | None:
    """Make a connection a client of the keyboard extension, and return its opcode, or None if the server lacks it."""
    if (extension := connection.query_extension("XKEYBOARD")) is None:
        return None
    _XkbUseExtension(display=connection.display, opcode=extension.major_opcode, major=1, minor=0)
    opcode: int = extension.major_opcode
    return opcode


class SharedSegment:
    """Memory into which the X server copies images."""

    def __init__(self, connection: Any, opcode: int, fd: int) -> None:
        self._request = {"display": connection.display, "opcode": opcode}
        self._id = connection.display.allocate_resource_id()
        # python-xlib cannot send a descriptor, so this request bypasses its queue and is counted by hand.
        connection.sync()
        socket.send_fds(connection.display.socket, [_ATTACH_FD.pack(opcode, 6, 3, self._id, 0)], [fd])
        connection.display.request_serial = (connection.display.request_serial + 1) % 65536

    @classmethod
    def attach(cls, connection: Any, fd: int) -> "SharedSegment | None":
        """Share a file with the server. Return None if it cannot receive one, as with a display forwarded by ssh."""
        extension = connection.query_extension("MIT-SHM")
        if extension is None or connection.display.socket.family != socket.AF_UNIX:
            return None
        version = _ShmQueryVersion(display=connection.display, opcode=extension.major_opcode)
        return cls(connection, extension.major_opcode, fd) if (version.major, version.minor) >= (1, 2) else None

    def request_image(self, drawable: int, rect: Rect, offset: int) -> Any:
        """Ask for a copy of a rectangle. It is complete when the `reply` method of the result returns."""
        width, height = rect.size
        return _ShmGetImage(
            **self._request,
            defer=True,
            drawable=drawable,
            x=rect.left,
            y=rect.top,
            width=width,
            height=height,
            plane_mask=0xFFFFFFFF,
            format=X.ZPixmap,
            segment=self._id,
            offset=offset,
        )

    def detach(self) -> None:
        """Release the memory in the server."""
        _ShmDetach(**self._request, segment=self._id)


class ServerRegion:
    """An initially empty set of rectangles in the X server."""

    def __init__(self, connection: Any) -> None:
        connection.xfixes_query_version()
        self.id = connection.display.allocate_resource_id()
        opcode = connection.display.get_extension_major("XFIXES")
        self._request = {"display": connection.display, "opcode": opcode, "region": self.id}
        _CreateRegion(**self._request)

    def request_rectangles(self) -> Any:
        """Ask for the region's content. Pass the result to `rectangles`."""
        return _FetchRegion(**self._request, defer=True)

    @staticmethod
    def rectangles(request: Any) -> list[Rect]:
        """Wait for the reply to `request_rectangles`, and return rectangles that cover the region."""
        request.reply()
        extents, listed = request.content[:8], request.content[24:]
        chosen = listed if len(listed) <= RECTANGLES_MAX * _RECTANGLE.size else extents
        return [Rect(x, y, x + width, y + height) for x, y, width, height in _RECTANGLE.iter_unpack(chosen)]

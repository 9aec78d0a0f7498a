"""Splitting and joining large bodies of the session index.

A body that is too large for one row or one page is split:

    part = 06 ‖ key of the whole body 16 ‖ position u16 ‖ number of parts u16 ‖ bytes

A part is not authenticated; the joined body is. Parts therefore come from this data directory's store and from the
owner's pages only.
"""

from collections.abc import Iterable
from typing import Final

from node.sessions.index.catalog_rows import body_key

PART: Final = b"\x06"
WHOLE_BYTES: Final = 4 << 20
"""A body up to this size stays whole, as earlier releases read it."""
PART_BYTES: Final = 512 << 10
_HEAD: Final = 21


def split(body: bytes) -> list[bytes]:
    """Split an index update into parts, or return it whole if it is small enough."""
    if len(body) <= WHOLE_BYTES:
        return [body]
    starts = range(0, len(body), PART_BYTES)
    head = PART + body_key(body)
    count = len(starts).to_bytes(2, "big")
    return [head + at.to_bytes(2, "big") + count + body[start : start + PART_BYTES] for at, start in enumerate(starts)]


def join(pieces: Iterable[bytes]) -> list[tuple[bytes, list[bytes]]]:
    """Reassemble index updates, and return each with its parts. Updates with a missing part are left out."""
    bodies: list[tuple[bytes, list[bytes]]] = []
    groups: dict[bytes, list[bytes]] = {}
    for piece in pieces:
        if piece.startswith(PART):
            groups.setdefault(piece[1:17], []).append(piece)
        else:
            bodies.append((piece, [piece]))
    for key, parts in groups.items():
        if len(parts) == int.from_bytes(parts[0][19:_HEAD], "big"):
            body = b"".join(part[_HEAD:] for part in sorted(parts))
            bodies += [(body, parts)] if body_key(body) == key else []
    return bodies

"""The names of index pages: chunks that hold part of an owner's session index (node/sessions/index/catalog).

    name = H("lucid/index-page/v1" ‖ owner)[:16] ‖ H(page)[:16]

To a storage node a page is an ordinary chunk. The prefix lets an owner that has lost all its records recognise pages
among its deposits.
"""

from typing import Final

from blake3 import blake3

from consensus.ids import Digest, NodeId

_HALF: Final = 16


def page_prefix(owner: NodeId) -> bytes:
    """Return the bytes with which the names of all pages of an owner start."""
    return blake3(b"lucid/index-page/v1" + owner).digest(length=_HALF)


def page_name(owner: NodeId, page: bytes | bytearray) -> Digest:
    """Return the name under which an owner deposits a page."""
    return Digest(page_prefix(owner) + blake3(page).digest(length=_HALF))


def is_page(owner: NodeId, chunk: Digest) -> bool:
    """Return whether a chunk of an owner is an index page."""
    return chunk[:_HALF] == page_prefix(owner)

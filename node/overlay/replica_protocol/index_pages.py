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
    """Return the common prefix of the chunk IDs of all pages (parts) of an owner's session index."""
    return blake3(b"lucid/index-page/v1" + owner).digest(length=_HALF)


def page_name(owner: NodeId, page: bytes | bytearray) -> Digest:
    """Return the chunk ID under which a page (part) of an owner's session index is replicated."""
    return Digest(page_prefix(owner) + blake3(page).digest(length=_HALF))


def is_page(owner: NodeId, chunk: Digest) -> bool:
    """Return whether a chunk holds part of its owner's session index instead of a recording."""
    return chunk[:_HALF] == page_prefix(owner)

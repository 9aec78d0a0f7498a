"""Reads a file that is mapped into memory without keeping all of it there."""

import mmap
from collections.abc import Iterator
from typing import Final

PIECE_BYTES: Final = 1 << 20
_RELEASE_BYTES: Final = 8 << 20


def release_pages(view: memoryview) -> None:
    """Unmap the pages of a file that have been read, so that a large file does not count as memory in use."""
    if isinstance(view.obj, mmap.mmap) and hasattr(mmap, "MADV_DONTNEED"):
        view.obj.madvise(mmap.MADV_DONTNEED)


def release_behind(view: memoryview, left: int, reached: int) -> None:
    """Release a file's pages now and then, while a reader skips from header to header.

    The kernel maps up to a megabyte or two around every header that is read.
    """
    if left // _RELEASE_BYTES != reached // _RELEASE_BYTES:
        release_pages(view)


def read_pieces(view: memoryview) -> Iterator[memoryview]:
    """Yield a part of a file in pieces, and release each before the next."""
    for at in range(0, len(view), PIECE_BYTES):
        yield view[at : at + PIECE_BYTES]
        release_pages(view)

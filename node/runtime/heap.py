"""Keeps a long-running process from retaining the memory of the chunks that it has handled.

After freeing one large block, glibc serves blocks of up to that size from the heap of the thread that asks, and then
keeps twice as much unused in each such heap. Chunks pass through several worker threads, so each recording could leave
the daemon tens of megabytes larger. Fixed thresholds turn that adjustment off. Source: mallopt(3).
"""

import ctypes
from typing import Final

LARGE_BYTES: Final = 1 << 20
"""Blocks from this size go back to the kernel when they are freed. Network buffers are smaller, and stay cheap."""
_M_TRIM_THRESHOLD: Final = -1
_M_MMAP_THRESHOLD: Final = -3


def release_large_blocks() -> None:
    """Make the allocator return large blocks to the kernel from now on. Other C libraries do so anyway."""
    if (mallopt := getattr(ctypes.CDLL(None), "mallopt", None)) is not None:
        mallopt(_M_MMAP_THRESHOLD, LARGE_BYTES)
        mallopt(_M_TRIM_THRESHOLD, 2 * LARGE_BYTES)


def release_free_pages() -> None:
    """Return the free pages inside the heap to the kernel. glibc itself returns only those at its end."""
    if (malloc_trim := getattr(ctypes.CDLL(None), "malloc_trim", None)) is not None:
        malloc_trim(0)

"""The disk space that is set aside so that an owner's device can come in, recorded, when the disk is full.

The space is the file HOME/access.local/reserve. Releasing it empties the file, which needs no free space. A file that
exists grows again as soon as no rescue visit needs it, even after a crash, so that nothing else takes its space.
"""

import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from node.access.devices import AccessDevice
from node.exits import UnavailableError, reason
from node.files.failures import clear_failure, report_failure
from node.home.data_directory import Home
from node.store.chunks.files import RESERVE_BYTES, file_size
from node.text.console import size
from pipeline.stores import free_bytes

RESCUE_BYTES: Final = 192 << 20
"""What every recording leaves free, and RESCUE_S of a desktop in typical use."""
RESCUE_S: Final = 900
SHORTAGE_BYTES: Final = 32 << 20
"""With less room for its recording, the visit of an owner's device is a rescue visit."""
SPARE_BYTES: Final = 16 << 20
"""What the reserve leaves free when it grows, for tor and for closing an interrupted session."""
TOR_BYTES: Final = 1 << 20
"""What it gives up when tor has to start on a full disk. Without tor, nobody could ask for the rest."""
OWNER_ONLY: Final = "the machine's disk is full, and its owner is repairing that: sign in again later"
_ACTIVITY: Final = "access-reserve"


class RescueReserve:
    """The reserve of one listener. Thread-safe."""

    def __init__(self, home: Home) -> None:
        self._home = home
        self._file = home.access_reserve
        self._lock = threading.Lock()
        self._owners = 0
        self._is_released = False

    @contextmanager
    def space_for(self, device: AccessDevice) -> Iterator[bool]:
        """Release the reserve during the block if an owner's device needs it, and yield whether it is released.

        Raises UnavailableError for any other device while it is released, and OSError.
        """
        with self._lock:
            if self._is_released and not device.is_owner:
                raise UnavailableError(OWNER_ONLY)
            if device.is_owner and free_bytes(self._home.path) < RESERVE_BYTES + SHORTAGE_BYTES and self._file.exists():
                self._resize(0)
                self._is_released = True
            self._owners += device.is_owner
        try:
            yield self._is_released
        finally:
            with self._lock:
                self._owners -= device.is_owner

    def maintain(self, *, is_wanted: bool, is_published: bool) -> None:
        """Create, refill or remove the reserve, and report it if it is incomplete. Blocks."""
        problem = ""
        with self._lock:
            try:
                if is_wanted:
                    problem = self._refill(is_published=is_published)
                elif self._file.exists():
                    self._file.unlink()
                    self._is_released = False
            except OSError as error:
                problem = f"{self._file} cannot be changed ({reason(error)})"
        if problem:
            report_failure(self._home.path, _ACTIVITY, f"too little space is reserved for a rescue visit: {problem}")
        else:
            clear_failure(self._home.path, _ACTIVITY)

    def _refill(self, *, is_published: bool) -> str:
        """Return the remedy if the reserve stays incomplete."""
        held, free = file_size(self._file), free_bytes(self._home.path)
        remedy = f"keep {size(2 * RESCUE_BYTES)} free on the disk of {self._home.path}"
        if free < 2 * RESCUE_BYTES and (held is None or (self._is_released and self._owners)):
            return remedy
        held = held or 0
        wanted = max(held, min(RESCUE_BYTES, held + free - SPARE_BYTES))
        if not is_published and free < TOR_BYTES // 2 and held > RESERVE_BYTES + SHORTAGE_BYTES:
            wanted = held - TOR_BYTES
        self._is_released = False
        if wanted != held:
            self._resize(wanted)
        return "" if wanted == RESCUE_BYTES else remedy

    def _resize(self, length: int) -> None:
        descriptor = os.open(self._file, os.O_WRONLY | os.O_CREAT, 0o600)
        try:
            if length > os.fstat(descriptor).st_size:
                os.posix_fallocate(descriptor, 0, length)
            else:
                os.ftruncate(descriptor, length)
            os.fsync(descriptor)  # a journalling file system reuses freed blocks only after a commit
        finally:
            os.close(descriptor)

"""Appends to the administrative log, from any number of processes and threads at once."""

import errno
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from consensus.signing import KeyPair
from node.admin_log.entries import (
    DAMAGE_ACTION,
    FAILED,
    NODE,
    SIGN_ACTION,
    SUCCEEDED,
    AdminEvent,
    chain,
    encode_entry,
)
from node.admin_log.files import LogFiles, LogPosition, encode_latest
from node.exits import reason
from node.files.failures import clear_failure, report_failure
from node.files.file_lock import try_lock, unlock
from pipeline import durable
from pipeline.clock import wall_ms
from pipeline.stores import free_bytes

SEGMENT_BYTES: Final = 512 << 10
"""The size at which a new segment starts. A backup uploads only the segments that have changed."""
RESERVE_BYTES: Final = 256 << 10
"""The space that is released for further entries when the disk is full."""
LOCK_WAIT_S: Final = 10.0
"""How long a writer waits for the lock, which a suspended process may hold indefinitely."""
_ACTIVITY: Final = "admin-log"
_RETRY_S: Final = 0.005
_FULL: Final = (errno.ENOSPC, errno.EDQUOT)


class AdminLog:
    """A writer of the log in `folder`. With the node's identity, it signs what it appends."""

    def __init__(self, folder: Path, identity: KeyPair | None = None) -> None:
        self._files = LogFiles(folder)
        self._identity = identity
        self._reserve = folder / ".reserve"  # backups skip hidden files
        self._unlogged = 0

    def append(self, event: AdminEvent) -> int:
        """Store an event durably and return its number. Raises OSError, which `doctor` then reports too."""
        root = self._files.folder.parent
        try:
            with self._locked():
                seq = self._append(event)
        except OSError as error:
            if root.is_dir():  # the setup pages log before there is a data directory
                file = error.filename or self._files.folder
                report_failure(
                    root, _ACTIVITY, f"the administrative log could not store its last entry ({file}): {reason(error)}"
                )
            raise
        clear_failure(root, _ACTIVITY)
        return seq

    def try_append(self, event: AdminEvent) -> int | None:
        """Append an event that happens whether or not it can be logged. A failure is counted in the next entry."""
        try:
            return self.append(event)
        except OSError:
            self._unlogged += 1
            return None

    def note_torn_write(self, file: str, size: int) -> None:
        """Put on record that the reader of another appended file has dropped `size` unreadable bytes, if any."""
        if size:
            self.try_append(AdminEvent(NODE, NODE, "drop torn write", SUCCEEDED, {"file": file, "bytes": str(size)}))

    def sign(self) -> None:
        """Append a signature if the newest entry has none. Raises OSError."""
        assert self._identity is not None
        last = self._files.last()
        if last is not None and "signature" not in last:
            self.append(AdminEvent(NODE, NODE, SIGN_ACTION, SUCCEEDED, {}))

    def _append(self, event: AdminEvent) -> int:
        notes = {}
        if torn := self._remove_torn_write():
            notes["torn_bytes"] = str(torn)
        if unlogged := self._unlogged:
            notes["unlogged_before"] = str(unlogged)
        if self._identity is not None:
            self._prepare_to_sign(self._identity)
        position = self._write(event._replace(details={**event.details, **notes}))
        self._unlogged -= unlogged
        if self._identity is not None:
            with suppress(OSError):  # an older position stays true, and the next signature replaces it
                durable.replace(self._files.latest_file, encode_latest(position, self._identity))
        return position.seq

    def _prepare_to_sign(self, identity: KeyPair) -> None:
        """Put a loss of signed entries on record, because the new signature would otherwise hide it."""
        if (problem := self._files.truncation(identity.public.hex())) is not None:
            self._write(AdminEvent(NODE, NODE, DAMAGE_ACTION, FAILED, {"problem": problem}))
        elif not self._files.latest_file.exists():
            durable.replace(self._files.latest_file, encode_latest(LogPosition(), identity))

    def _remove_torn_write(self) -> int:
        """Remove an incomplete last line, whose writer never reported success, and return its size."""
        if torn := self._files.torn_bytes():
            segment = self._files.segments()[-1]
            os.truncate(segment, segment.stat().st_size - torn)
        return torn

    def _write(self, event: AdminEvent) -> LogPosition:
        entry = chain(event, wall_ms(), self._files.last(), self._identity)
        segment = next(reversed(self._files.segments()), None)
        if segment is None or segment.stat().st_size >= SEGMENT_BYTES:
            segment = self._files.segment_for(entry["seq"])
        try:
            _append_line(segment, encode_entry(entry))
        except OSError as error:
            if error.errno not in _FULL or not self._reserve.exists():
                raise
            self._reserve.unlink()
            _append_line(segment, encode_entry(entry))
        self._renew_reserve()
        return LogPosition.of(entry)

    def _renew_reserve(self) -> None:
        with suppress(OSError):
            if not self._reserve.exists() and free_bytes(self._files.folder) >= 16 * RESERVE_BYTES:
                with open(self._reserve, "xb", opener=_open_private) as file:
                    os.posix_fallocate(file.fileno(), 0, RESERVE_BYTES)

    @contextmanager
    def _locked(self) -> Iterator[None]:
        if not self._files.entries_folder.is_dir():
            for folder in (self._files.folder, self._files.entries_folder):
                folder.mkdir(mode=0o700, exist_ok=True)
                durable.sync(folder.parent)
        with open(self._files.folder / ".lock", "ab", opener=_open_private) as lock:
            deadline = time.monotonic() + LOCK_WAIT_S
            while not try_lock(lock.fileno()):
                if time.monotonic() > deadline:
                    raise OSError(errno.EBUSY, "another process keeps it locked")
                time.sleep(_RETRY_S)
            try:
                yield
            finally:
                unlock(lock.fileno())


def _open_private(path: str, flags: int) -> int:
    return os.open(path, flags | os.O_NOFOLLOW, 0o600)


def _append_line(segment: Path, line: bytes) -> None:
    """Append a whole line durably, or nothing. Raises OSError."""
    with open(segment, "ab", buffering=0, opener=_open_private) as file:
        size = file.tell()
        try:
            while line:
                line = line[file.write(line) :]
        except OSError:
            file.truncate(size)
            raise
        os.fdatasync(file.fileno())
    if not size:
        durable.sync(segment.parent)

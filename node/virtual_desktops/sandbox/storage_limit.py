"""Keeps a sandbox away from the space that recordings need, and that of a device within its storage limit.

Without root there is no disk quota. Instead, the kernel limits the size of each file, and the total is measured. A full
sandbox can still save small files and delete any, so its programs stay open. One that keeps growing is ended.
"""

import os
import resource
import shutil
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import trio

from node.exits import UnavailableError
from node.text.console import size
from node.virtual_desktops.sandbox.contents import COOKIE_FILE, GUEST_HOME

DEFAULT_LIMIT_BYTES: Final = 10 * 10**9
SPARED_BYTES: Final = 10**9
"""The free space that sandboxes leave for recordings, or half of a smaller disk."""
SMALL_FILE_BYTES: Final = 80 * 10**6
"""The lowest limit of a file's size. The kernel applies it to shared memory too, and ends a program that exceeds it: a
browser needs 59 MB for a picture in 5K, and a PulseAudio client 67 MB."""
GRACE_BYTES: Final = 100 * 10**6
POLL_S: Final = 1.0
MEASURE_S: Final = 120.0
"""The interval between measurements while the disk's free space gives no reason for one."""
_REST_FACTOR: Final = 10
"""A measurement is followed by a pause that is so many times as long."""
_BLOCK_BYTES: Final = 4096
_FITS_DEFAULT: Final = "fits-default-limit"
"""Marks a directory that was once below half the default limit. Only then does that apply, because a home from 0.4.0
may have any size."""


class SandboxStorage:
    """The space of one device's directory. All methods but `watch` block."""

    def __init__(self, folder: Path, limit: int | None) -> None:
        self._folder = folder
        self.set_limit(limit)
        self._full_at: int | None = None
        self._room_beyond_spare = 0
        self._room_expires = 0.0

    def set_limit(self, limit: int | None) -> None:
        """Change the limit. None stands for the default."""
        self._chosen_limit = limit

    @property
    def _limit(self) -> int:
        if self._chosen_limit is not None:
            return self._chosen_limit
        return DEFAULT_LIMIT_BYTES if (self._folder / _FITS_DEFAULT).exists() else sys.maxsize

    def command(self) -> list[str]:
        """Return the command prefix that limits a sandbox's files until the first measurement."""
        return ["prlimit", f"--fsize={max(self._allowance(0), SMALL_FILE_BYTES)}:", "--"]

    def room(self) -> int:
        """Return the bytes that may still be stored, which is negative above the limit."""
        # A folder is uploaded as many files, and a large home takes long to measure.
        if (began := time.monotonic()) >= self._room_expires:
            used = self._used()
            self._room_beyond_spare = self._allowance(used) - used - self._spare()
            self._room_expires = began + _REST_FACTOR * (time.monotonic() - began)
        return self._room_beyond_spare + self._spare()

    def enforce(self, warn: Callable[[str], None]) -> int:
        """Apply the limit to the running programs, and return the room. Raises UnavailableError if they must end."""
        used = self._used()
        self._note_size(used)
        allowance = self._allowance(used)
        self._limit_files(max(allowance if used < allowance else 0, SMALL_FILE_BYTES))
        if used < allowance:
            self._full_at = None
        elif self._full_at is None:
            self._full_at = used
            warn(f"the sandbox can save no large files, because {self._shortage(used)}")
        elif used > self._full_at + GRACE_BYTES:
            raise UnavailableError(
                f"its programs were ended, because the sandbox has grown although {self._shortage(used)}"
            )
        return allowance - used

    async def watch(self, enforce: Callable[[], int]) -> None:
        """Call a function like `enforce` in a thread whenever the room may have changed, until it raises."""
        await trio.sleep(POLL_S)
        while True:
            free, began = self._spare(), time.monotonic()
            room = await trio.to_thread.run_sync(enforce, abandon_on_cancel=True)
            await trio.sleep(max(POLL_S, _REST_FACTOR * (time.monotonic() - began)))
            with trio.move_on_after(MEASURE_S if room > 0 else _REST_FACTOR * POLL_S):
                while abs(free - self._spare()) < max(room / 2, 1):  # noqa: ASYNC110 - free space can only be polled
                    await trio.sleep(POLL_S)

    def _shortage(self, used: int) -> str:
        if used < self._limit:
            return "the disk is nearly full: free some space"
        remedy = "delete files there, or run `lucid-node access change NAME --storage SIZE`"
        return f"it stores {size(used)} of {size(self._limit)}: {remedy}"

    def _note_size(self, used: int) -> None:
        if used < DEFAULT_LIMIT_BYTES // 2:
            with suppress(OSError):  # it exists, or the disk is full and the next measurement tries again
                (self._folder / _FITS_DEFAULT).touch(0o600, exist_ok=False)

    def _allowance(self, used: int) -> int:
        return min(self._limit, used + self._spare())

    def _spare(self) -> int:
        disk = shutil.disk_usage(next(filter(Path.exists, (self._folder, *self._folder.parents))))
        return disk.free - min(SPARED_BYTES, disk.total // 2)

    def _used(self) -> int:
        """Return the bytes on the disk. Empty files count too, because a disk also runs out of inodes."""
        total, folders = 0, [str(self._folder)]
        while folders:
            with suppress(OSError), os.scandir(folders.pop()) as entries:  # it was deleted, or cannot be read
                for entry in entries:
                    with suppress(FileNotFoundError):
                        about = entry.stat(follow_symlinks=False)
                        total += max(about.st_blocks * 512 // max(about.st_nlink, 1), _BLOCK_BYTES)
                        if entry.is_dir(follow_symlinks=False):
                            folders.append(entry.path)
        return total

    def _limit_files(self, file_bytes: int) -> None:
        for pid in self._programs():
            with suppress(OSError, ValueError):  # it has ended, or has chosen a lower limit
                _, hard = resource.prlimit(pid, resource.RLIMIT_FSIZE)
                resource.prlimit(pid, resource.RLIMIT_FSIZE, (file_bytes, hard))

    def _programs(self) -> Iterator[int]:
        return _processes_that_see(self._folder / "home", GUEST_HOME)


class SpareSpace(SandboxStorage):
    """The space of a sandbox without a storage limit: all of a directory's disk that recordings do not need.

    Its files may be anywhere among the owner's, so what its programs write stands for its size. They are therefore not
    ended if something else fills the disk.
    """

    def __init__(self, folder: Path, cookie_file: Path) -> None:
        super().__init__(folder, sys.maxsize)
        self._cookie_file = cookie_file

    async def watch_until_overfull(self, warn: Callable[[str], None]) -> None:
        """Apply the limit, and return when the programs must end."""
        try:
            await self.watch(partial(self.enforce, warn))
        except UnavailableError as error:
            warn(str(error))

    def _note_size(self, used: int) -> None:
        """Leave no mark, because no default limit applies."""

    def _used(self) -> int:
        total = 0
        for pid in self._programs():
            with suppress(OSError):  # it has ended, and its parent's figures include it
                figures = dict(line.split(b": ") for line in Path(f"/proc/{pid}/io").read_bytes().splitlines())
                total += int(figures[b"write_bytes"]) - int(figures[b"cancelled_write_bytes"])
        return max(total, 0)

    def _programs(self) -> Iterator[int]:
        return _processes_that_see(self._cookie_file, COOKIE_FILE)


def _processes_that_see(file: Path, inside: str) -> Iterator[int]:
    """Yield the processes of the sandbox in which a file is mounted at a path."""
    for pid in map(int, filter(str.isdecimal, os.listdir("/proc"))):
        with suppress(OSError):  # it has ended, or is not ours
            if os.path.samefile(f"/proc/{pid}/root{inside}", file):
                yield pid

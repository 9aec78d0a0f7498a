"""Handling of a full disk: the store first releases a reserve, and then commits wait for space.

The file `ballast` in the data directory reserves space while there is some. Releasing it leaves enough for the records
that close or delete a recording, or that keep a volunteer node running. It is created again once the owner has freed
space.
"""

import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, Self

import trio

from node.store import Delete, Put, Store
from node.store.redo import LoggedStore
from pipeline.stores import NoSpaceError, free_bytes

BALLAST_BYTES: Final = 32 << 20
LEAST_BYTES: Final = 1 << 20
"""The smallest useful reserve. The reserve is at most a sixteenth of the free space."""
WAIT_S: Final = 5.0


def create_ballast(file: Path) -> None:
    """Create the reserve file if it is missing and there is enough space. Failure is ignored."""
    free = free_bytes(file.parent)
    size = min(BALLAST_BYTES, free // 16)
    if file.exists() or size < LEAST_BYTES:
        return
    with suppress(OSError):
        descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        try:
            os.posix_fallocate(descriptor, 0, size)
        finally:
            os.close(descriptor)


class BallastStore(LoggedStore):
    """A store whose commits survive a full disk while the reserve lasts. Then they fail, or wait with `on_full`."""

    _ballast = Path()
    _on_full: Callable[[str], None] | None = None
    """Called when commits start waiting for space."""
    _is_full = False

    @classmethod
    async def open_with_ballast(
        cls, store: Store, redo: Path, ballast: Path, on_full: Callable[[str], None] | None = None
    ) -> Self:
        """Open the store and bring it up to date from the redo log.

        Raises NoSpaceError if even the reserve is not enough for that, and OSError.
        """
        try:
            opened = await cls.open(store, redo)
        except NoSpaceError:
            if not ballast.exists():
                raise
            ballast.unlink(missing_ok=True)
            opened = await cls.open(store, redo)
        await trio.to_thread.run_sync(create_ballast, ballast)
        opened._ballast = ballast
        opened._on_full = on_full
        return opened

    async def commit(self, ops: Sequence[Put | Delete]) -> int:
        """Commit like `Store.commit`, releasing the reserve or waiting for space if the disk is full."""
        while True:
            try:
                done = await super().commit(ops)
            except NoSpaceError as error:
                if self._ballast.is_file():
                    self._ballast.unlink(missing_ok=True)
                    continue
                if self._on_full is None:
                    raise
                if not self._is_full:
                    self._is_full = True
                    self._on_full(str(error))
                await trio.sleep(WAIT_S)
            else:
                self._is_full = False
                return done

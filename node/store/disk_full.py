"""A store on a disk that runs full: first a reserve is given up, then commits wait for room.

`HOME/ballast` takes room while there is some, so that there is a little when there is none: for the records that close a
recording, that delete one, or that let a volunteer's node go on. It is made again once its owner has made room.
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
"""Less is of no use; it is a sixteenth of what is free at the most."""
WAIT_S: Final = 5.0


def take_ballast(file: Path) -> None:
    """Set the reserve aside where there is room and none is set aside yet; without it is no error."""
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


class PatientStore(LoggedStore):
    """A store whose commits do not fail for lack of room while the reserve lasts; with `on_full` they never do."""

    _ballast = Path()
    _on_full: Callable[[str], None] | None = None
    """Told when commits begin to wait."""
    _is_full = False

    @classmethod
    async def patient(
        cls, store: Store, redo: Path, ballast: Path, on_full: Callable[[str], None] | None = None
    ) -> Self:
        """The store, brought up to date from the file beside it; raises NoRoom where not even that can be done, OSError."""
        try:
            opened = await cls.open(store, redo)
        except NoSpaceError:
            if not ballast.exists():
                raise
            ballast.unlink(missing_ok=True)
            opened = await cls.open(store, redo)
        await trio.to_thread.run_sync(take_ballast, ballast)
        opened._ballast, opened._on_full = ballast, on_full
        return opened

    async def commit(self, ops: Sequence[Put | Delete]) -> int:
        """As `Store.commit`, but for a full disk."""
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

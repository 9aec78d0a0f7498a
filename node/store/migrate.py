"""Page-by-page comparison of the rows of two engines, copying the differences. After a crash it resumes where they
differ.

The engines sort keys differently: LMDB by their bytes, MongoDB by their length first. Each side is therefore walked in
its own order, and its keys are looked up on the other side. No step relies on the two orders being the same.

Source: MongoDB manual, "Comparison/Sort Order", BinData.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Final, Protocol

import trio

from node.exits import UnavailableError

STORE_ID: Final = b"\0mongo"
"""The row of a local copy that holds the ID of its MongoDB store. No table's key starts with this byte."""
COMPARED: Final = b"\0compared"
"""Row of such a copy, set once all rows have been compared. A copy from an earlier release may be missing rows."""
UNKNOWN_COMMITS: Final = (1 << 64) - 1
"""The commit number of a copy during `store adopt`: all of its rows have to be fetched."""
BEGIN: Final = b"\0\xff"
"""A key below every row's key in both orders, and above the engine's own rows."""
END: Final = b"\xff" * 8
"""Returned in place of a key after the last page. In LMDB it is above every row's key."""
PAGE_ROWS: Final = 4096
PAGE_BYTES: Final = 8 << 20

Differences = Mapping[bytes, tuple[bytes | None, bytes | None]]
"""The local and the remote value of rows that differ, by key; None where a side has no such row."""
RowProgress = Callable[[int], None]
"""Receives the number of rows that have been examined so far."""


class ClusterUnavailableError(UnavailableError, OSError):
    """The cluster is unreachable or has no primary. A write waits or is retried."""


class PagedRows(Protocol):
    """Rows in an order of the engine's own choice."""

    def page(self, after: bytes) -> tuple[dict[bytes, bytes], bytes]:
        """Return the rows after a key, and the key to continue after: END when there are no more."""


class LocalRows(PagedRows, Protocol):
    """The local database in a comparison. Its reads are fast enough for the event loop."""

    def raw(self, key: bytes) -> bytes | None:
        """Return the value of a row."""

    def total(self) -> int:
        """Return the number of rows."""


class RemoteRows(PagedRows, Protocol):
    """The remote database in a comparison. Its calls block."""

    def values(self, keys: Sequence[bytes]) -> dict[bytes, bytes | None]:
        """Return the values of rows, None for those that do not exist."""

    def fill(self, rows: Mapping[bytes, bytes | None]) -> None:
        """Set rows, and delete those whose value is None."""

    def insert(self, rows: Mapping[bytes, bytes]) -> None:
        """Add rows that do not exist yet."""


def ignore_progress(_rows: int) -> None:
    """Report nothing."""


async def compare(
    local: LocalRows,
    remote: RemoteRows,
    resolve: Callable[[Differences], Awaitable[None]],
    progress: RowProgress = ignore_progress,
) -> int:
    """Pass every difference to `resolve`, a page at a time, and return their number.

    `resolve` may change those rows on either side.
    """
    unmatched = local.total()
    differing = 0
    examined = 0
    after = BEGIN

    async def report(rows: int, differences: Differences) -> None:
        nonlocal differing, examined
        differing = differing + len(differences)
        examined = examined + rows
        if differences:
            await resolve(differences)
        progress(examined)

    while after != END:
        theirs, after = await trio.to_thread.run_sync(remote.page, after, abandon_on_cancel=True)
        ours = {key: local.raw(key) for key in theirs}
        unmatched -= sum(value is not None for value in ours.values())
        await report(len(theirs), {key: (ours[key], value) for key, value in theirs.items() if ours[key] != value})
    after = BEGIN
    while unmatched and after != END:  # some local rows were not among the remote ones
        rows, after = local.page(after)
        there = await trio.to_thread.run_sync(remote.values, list(rows), abandon_on_cancel=True)
        missing = {key: (value, None) for key, value in rows.items() if there[key] is None}
        unmatched -= len(missing)
        await report(len(rows), missing)
    return differing


async def upload(remote: RemoteRows, differences: Differences) -> None:
    """Give the remote rows their local values."""
    new = {key: ours for key, (ours, theirs) in differences.items() if theirs is None and ours is not None}
    changed = {key: ours for key, (ours, theirs) in differences.items() if theirs is not None}
    if new:
        await trio.to_thread.run_sync(remote.insert, new)
    if changed:
        await trio.to_thread.run_sync(remote.fill, changed)


async def copy_to_remote(local: LocalRows, remote: RemoteRows, progress: RowProgress = ignore_progress) -> int:
    """Make the remote rows equal to the local ones, read them all back, and return how many were written.

    Raises UnavailableError.
    """
    brought = await compare(local, remote, partial(upload, remote), progress)
    if brought:
        await compare(local, remote, _refuse, progress)
    return brought


async def _refuse(_differences: Differences) -> None:
    raise UnavailableError(
        "the records that were read back from MongoDB differ from those that were written: "
        "make sure that nothing else writes "
        "to that database, then run `lucid-node store move` again"
    )

"""The embedded Store engine: LMDB, copy-on-write and synced, with one writer task that groups commits.

Invariant: a commit that has returned survives SIGKILL and a power failure. LMDB therefore syncs its data and then the
meta page that names the newest root. Deferring that page to the next sync would be a quarter faster, but could lose the
last commit.

A disk flush costs the same for one row as for a thousand, so the commits that arrive during a transaction form the next
one: 50 callers get about ten times the durable commits of one. A read takes microseconds and runs inline, whereas a
switch to a thread would cost a hundred. All tables are stored in LMDB's unnamed database under (table, *key), which
avoids opening, and racing to open, a handle for each.
"""

import contextlib
import errno
import os
import shutil
import time
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final, Self, TypeVar

import lmdb
import trio

from node.files.failures import clear_failure, report_failure
from node.files.file_lock import open_lock, try_lock
from node.store import CommitConflictError, Delete, Key, Put, StoreBusyError
from node.store.compaction import compact_store
from node.store.counts import SEQUENCE, count_rows, recount, store_counts, stored_counts, total_rows, write_row
from node.store.creation import create_data_file
from node.store.damage_reports import CORRUPTION, report_damage
from node.store.integrity import (
    COMPACTION_REQUEST,
    DATA,
    RECOVER_HINT,
    is_readable,
    is_truncated,
    set_aside,
    store_remedy,
)
from node.store.migrate import END, PAGE_BYTES, PAGE_ROWS
from node.store.reading import page
from node.store.residency import Residency
from node.store.rows import Change, Interval, Scan, changes, conflict, decode, interval, interval_after, row_key
from pipeline.durable import sync
from pipeline.stores import FULL, NoSpaceError

T = TypeVar("T")

MAP_BYTES: Final = 1 << 30
"""The initial address space of the map; it uses no disk. The map doubles whenever the rows outgrow it."""

QUEUE: Final = 1024
"""The number of commits that can be queued for the writer before further callers block."""

BATCH_ROWS: Final = 4096
"""A transaction accepts no further commits once it has this many changes, which limits the effect of one failure."""

OPEN_TIMEOUT_S: Final = 5.0
"""The timeout for opening a store that another process holds briefly, for a commit or a command."""

SWEEP: Final = 64
"""The number of transactions between checks for killed readers. Until the check, the file grows by every write."""

_POLL_S: Final = 0.01

_SCARCE: Final = 1 << 20
"""A disk that has just truncated a write counts as full if it has fewer free bytes than this."""


@dataclass(slots=True, eq=False)
class _PendingCommit:
    """A commit that is queued for the writer."""

    changes: Sequence[Change]
    done: trio.Event = field(default_factory=trio.Event)
    outcome: int | Exception | None = None


class LmdbStore:
    """A Store in a directory, opened by `LmdbStore.open`."""

    def __init__(self, path: Path, env: lmdb.Environment) -> None:
        self._path = path
        self._env = env
        self._send, self._receive = trio.open_memory_channel[_PendingCommit](QUEUE)
        self._drained = trio.Event()
        self._closed = False
        # Held while another thread reads through the map, which must not be moved or closed in the meantime.
        self._mapped = trio.Lock()
        self._residency = Residency(path / DATA)

    @classmethod
    @contextlib.asynccontextmanager
    async def open(
        cls, path: Path, *, map_bytes: int = MAP_BYTES, stays: bool = False, patience_s: float = OPEN_TIMEOUT_S
    ) -> AsyncIterator[Self]:
        """Open the store in a directory, creating it if necessary. Pending commits are finished on exit.

        `stays` marks a long-running owner such as the daemon, and also compacts the store first. The call waits up to
        `patience_s` for a short-lived owner, but not for a long-running one, and then raises StoreBusyError. Raises
        OSError if the store cannot be opened.
        """
        lock = await trio.to_thread.run_sync(_claim, path, patience_s, stays)
        held = None
        try:
            if stays:
                held = await trio.to_thread.run_sync(_try_compact, path)
            store = cls(path, await trio.to_thread.run_sync(_environment, path, map_bytes))
            try:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(store._write)
                    try:
                        with contextlib.suppress(
                            NoSpaceError
                        ):  # a store on a full disk must still open; counting is then slower
                            await store._run_transaction(store._update_counts)
                        yield store
                    finally:
                        await store.aclose()
            except BaseExceptionGroup as group:
                # The writer task is an implementation detail, so unwrap the exception that the caller's block raised.
                if len(group.exceptions) > 1:
                    raise
                raise group.exceptions[0] from group.exceptions[0].__cause__
            if not stays:
                await trio.to_thread.run_sync(_compact_if_requested, path, map_bytes)
        finally:
            for fd in (lock, held):
                if fd is not None:
                    os.close(fd)

    @property
    def transactions(self) -> int:
        """The number of LMDB transactions since the store was created; with many callers, far fewer than commits."""
        return self._env.info()["last_txnid"]

    async def get(self, table: str, key: Key) -> bytes | None:
        return self.peek(table, key)

    def peek(self, table: str, key: Key) -> bytes | None:
        self._check_open()
        return self.raw(row_key(table, key))

    def peek_rows(self, table: str, prefix: Key, after: Key | None, limit: int) -> list[tuple[Key, bytes]]:
        self._check_open()
        with self._reading() as txn:
            rows = page(txn, interval_after(table, prefix, after), limit)
        self._residency.touched(1 + len(rows))
        return [(decode(key)[1:], value) for key, value in rows]

    def scan(
        self, table: str, prefix: Key = (), start: Key | None = None, reverse: bool = False, limit: int | None = None
    ) -> AsyncIterator[tuple[Key, bytes]]:
        return Scan(self._page, interval(table, prefix, start, reverse), limit)

    def count(self, table: str) -> int:
        self._check_open()
        with self._reading() as txn:
            return count_rows(txn, table, self._residency.touched)

    def total(self) -> int:
        """Return the number of rows in all tables."""
        with self._reading() as txn:
            return total_rows(txn)

    def commits(self) -> int:
        """Return the number of the last commit."""
        return int.from_bytes(self.raw(SEQUENCE) or b"", "big")

    async def commit(self, ops: Sequence[Put | Delete]) -> int:
        waiting = _PendingCommit(changes(ops))
        await self._send.send(waiting)
        await waiting.done.wait()
        if isinstance(waiting.outcome, int):
            return waiting.outcome
        assert waiting.outcome is not None
        raise waiting.outcome

    def raw(self, key: bytes) -> bytes | None:
        """Return the value under an encoded key, or None."""
        self._residency.touched(1)
        try:  # `_reading` would double the time of a lookup
            with self._env.begin() as txn:
                return txn.get(key)
        except CORRUPTION as error:
            raise _translate_error(error, self._path) from error

    @contextlib.contextmanager
    def _reading(self) -> Iterator["lmdb.Transaction[bytes]"]:
        try:
            with self._env.begin() as txn:
                yield txn
        except CORRUPTION as error:
            raise _translate_error(error, self._path) from error

    def page(self, after: bytes) -> tuple[dict[bytes, bytes], bytes]:
        """Return the rows after a key, and the key to continue after: END when there are no more."""
        rows = dict[bytes, bytes]()
        left = Interval(after + b"\0", END, reverse=False)
        size = 0
        with self._reading() as txn:
            while page_rows := page(txn, left, None):
                self._residency.touched()
                rows.update(page_rows)
                size += sum(len(value) for _, value in page_rows)
                left = left.beyond(page_rows[-1][0])
                if len(rows) >= PAGE_ROWS or size >= PAGE_BYTES:
                    return rows, page_rows[-1][0]
        return rows, END

    async def write_raw(self, rows: Mapping[bytes, bytes | None]) -> None:
        """Set or remove rows without a commit number, before any task uses the store. Raises NoSpaceError, OSError."""

        def write() -> None:
            with self._env.begin(write=True) as txn:
                counts = stored_counts(txn)
                for key, value in rows.items():
                    write_row(txn, key, value, counts)
                    self._residency.touched(1)
                if counts is not None:
                    store_counts(txn, counts)

        await self._run_transaction(write)

    async def backup(self, dest: Path) -> None:
        """Write a compact copy as `Store.backup` specifies. Commits continue unless the map has to grow meanwhile."""
        async with self._mapped:
            self._check_open()
            await trio.to_thread.run_sync(_copy, self._env, dest)
            self._residency.touched()

    async def aclose(self) -> None:
        self._send.close()
        with trio.CancelScope(shield=True):
            await self._drained.wait()
            async with self._mapped:
                self._closed = True
                self._env.close()

    def _check_open(self) -> None:
        if self._closed:
            raise trio.ClosedResourceError("the store is closed")

    async def _page(self, span: Interval, most: int | None) -> list[tuple[bytes, bytes]]:
        await trio.lowlevel.checkpoint()
        self._check_open()
        with self._reading() as txn:
            rows = page(txn, span, most)
        self._residency.touched(1 + len(rows))
        return rows

    def _update_counts(self) -> None:
        """Count the rows of a store that an earlier release wrote last."""
        with self._reading() as txn:
            if stored_counts(txn) is not None:
                return
            counts = recount(txn, self._residency.touched)
        with self._env.begin(write=True) as txn:
            store_counts(txn, counts)

    async def _write(self) -> None:
        """Write commits until the channel is closed and empty. It is shielded because callers await their outcome."""
        try:
            with trio.CancelScope(shield=True):
                async for first in self._receive:
                    batch = [first]
                    size = len(first.changes)
                    with contextlib.suppress(trio.WouldBlock, trio.EndOfChannel):
                        while size < BATCH_ROWS:
                            batch.append(self._receive.receive_nowait())
                            size += len(batch[-1].changes)
                    outcomes = await self._outcomes(batch)
                    for waiting, outcome in zip(batch, outcomes, strict=True):
                        waiting.outcome = outcome
                        waiting.done.set()
        finally:
            self._drained.set()

    async def _outcomes(self, batch: Sequence[_PendingCommit]) -> Sequence[int | Exception]:
        """Write a batch, and return for each commit its number or the exception for its caller."""
        try:
            await self._prepare()
            return await self._run_transaction(partial(self._transact, batch))
        except (NoSpaceError, OSError) as error:
            return [error for _ in batch]

    async def _run_transaction(self, write: Callable[[], T]) -> T:
        """Run a transaction in a thread, retrying with a larger map if it is full. Raises NoSpaceError, OSError."""
        full = False
        while True:
            try:
                if full:
                    # Resize in the event loop, not in the thread, so that no task of this process reads meanwhile.
                    async with self._mapped:
                        self._env.set_mapsize(2 * self._env.info()["map_size"])
                return await trio.to_thread.run_sync(write)
            except lmdb.MapFullError:
                full = True
            except lmdb.Error as error:
                raise _translate_error(error, self._path) from error

    def _transact(self, batch: Sequence[_PendingCommit]) -> Sequence[int | CommitConflictError]:
        outcomes: list[int | CommitConflictError] = []
        rows = dict[bytes, bytes | None]()
        if self.transactions % SWEEP == 0:
            self._env.reader_check()
        with self._env.begin(write=True) as txn:
            last = sequence = int.from_bytes(txn.get(SEQUENCE, b""), "big")
            counts = stored_counts(txn)
            for waiting in batch:
                refused = conflict(waiting.changes, txn.get)
                if refused is not None:
                    outcomes.append(refused)
                    continue
                for change in waiting.changes:
                    write_row(txn, change.key, change.value, counts)
                    self._residency.touched(1)
                    rows[change.key] = change.value
                sequence += 1
                outcomes.append(sequence)
            if sequence > last:
                txn.put(SEQUENCE, sequence.to_bytes(8, "big"))
                if counts is not None:
                    store_counts(txn, counts)
                self._before_commit(last, sequence, rows, total_rows(txn))
        return outcomes

    async def _prepare(self) -> None:
        """Run before each transaction, as a hook for subclasses. An exception fails all of its commits."""

    def _before_commit(self, last: int, sequence: int, rows: Mapping[bytes, bytes | None], total: int) -> None:
        """Run in the thread before a transaction is committed, as a hook for subclasses. An exception aborts it.

        `rows` contains the transaction's changes, and `total` is the new number of rows.
        """


def _claim(path: Path, patience_s: float, stays: bool) -> int:
    """Lock the directory, and return a descriptor that holds the lock until it is closed or the process dies."""
    path.mkdir(mode=0o700, exist_ok=True)
    lock = open_lock(path / "owner", create=True)
    until = time.monotonic() + patience_s
    while not try_lock(lock):
        pid, _, others_stay = os.pread(lock, 32, 0).strip().partition(b" ")
        owner = int(pid) if pid.isdigit() else None
        # The process named in the file may have died, and the current owner may not have written its PID yet.
        if time.monotonic() >= until or (others_stay and Path(f"/proc/{owner}").exists()):
            os.close(lock)
            raise StoreBusyError(path, owner)
        time.sleep(_POLL_S)
    # on a full disk the PID is not recorded, but the store must open so that space can be freed
    with contextlib.suppress(OSError):
        os.pwrite(lock, b"%10d %-5b\n" % (os.getpid(), b"stays" if stays else b""), 0)
    return lock


def set_damaged_aside(path: Path) -> Path | None:
    """Rename an unreadable store's file so that a new one is created, and return its new path.

    Return None if the store is readable. Raises StoreBusyError.
    """
    with owning(path):  # a store that another process is writing would look damaged
        return None if is_readable(path) else set_aside(path)


@contextlib.contextmanager
def owning(path: Path) -> Iterator[None]:
    """Keep other writers out of a store without opening it. Raises StoreBusyError."""
    lock = _claim(path, OPEN_TIMEOUT_S, stays=False)
    try:
        yield
    finally:
        os.close(lock)


def _try_compact(path: Path) -> int | None:
    """Try to compact the store. After a failure it is opened as it is."""
    try:
        lock = compact_store(path)
    except (lmdb.Error, OSError) as error:
        problem = f"the store cannot be compacted ({error}), so deleted labels may remain in its unused pages"
        report_failure(path.parent, "compaction", f"{problem}: correct that, and restart the node")
        return None
    clear_failure(path.parent, "compaction")
    return lock


def _compact_if_requested(path: Path, map_bytes: int) -> None:
    """Drop the free pages of a closed store, if they may have erased data."""
    if (path / COMPACTION_REQUEST).exists() and (lock := _try_compact(path)) is not None:
        try:
            _environment(path, map_bytes).close()  # resets the lock file for readers that are waiting
        finally:
            os.close(lock)


def _environment(path: Path, map_bytes: int) -> lmdb.Environment:
    try:
        create_data_file(path)
        env = lmdb.open(os.fsencode(path), map_size=map_bytes, mode=0o600, max_readers=512)
        env.reader_check()  # readers that were killed still pin pages
    except lmdb.Error as error:
        remedy = store_remedy(error.code, path)
        raise OSError(error.code, f"the store in {path} cannot be opened ({error}): {remedy}") from error
    if is_truncated(env, path):
        env.close()
        raise OSError(errno.EBADMSG, f"the store in {path} is truncated: {RECOVER_HINT}")
    return env


def _copy(env: lmdb.Environment, dest: Path) -> None:
    if dest.exists():
        raise FileExistsError(errno.EEXIST, "the backup destination already exists", str(dest))
    partial_copy = dest.with_name(f"{dest.name}.partial")
    shutil.rmtree(partial_copy, ignore_errors=True)
    try:
        partial_copy.mkdir(mode=0o700)
        env.copy(os.fsencode(partial_copy), compact=True)  # type: ignore[arg-type]  # it also accepts bytes
        (partial_copy / DATA).chmod(0o600)
        for each in (partial_copy / DATA, partial_copy):
            sync(each)
        partial_copy.rename(dest)
        sync(dest.parent)
    except (lmdb.Error, OSError) as error:
        blamed = _translate_error(error, dest.parent)
        shutil.rmtree(partial_copy, ignore_errors=True)
        raise blamed from error


def _translate_error(error: lmdb.Error | OSError, folder: Path) -> Exception:
    """Translate an error in `folder` into one of the exceptions that Store specifies."""
    if isinstance(error, CORRUPTION):
        return report_damage(folder, str(error))
    code = error.errno if isinstance(error, OSError) else error.code
    # LMDB reports EIO for a partial write, which is how most disks fill up.
    if code in FULL or (code == errno.EIO and _free(folder) < _SCARCE):
        return NoSpaceError(f"the disk that holds {folder} is full: free some space on it")
    return error if isinstance(error, OSError) else OSError(code, f"the store in {folder} cannot be written: {error}")


def _free(folder: Path) -> int:
    disk = os.statvfs(folder)
    return disk.f_bavail * disk.f_frsize

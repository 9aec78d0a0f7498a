"""The embedded engine of a Store: LMDB, copy-on-write and synced, with one writer task that groups commits.

Rule: a commit that has returned survives SIGKILL and a power cut. So LMDB syncs its data and then the page that names
the newest root; leaving that page to the next sync would be a quarter faster and could lose the last commit.

One disk flush costs the same for one row as for a thousand, so whatever commits arrive while a transaction is being
written form the next one: 50 callers then get about ten times the durable commits of one. A read takes microseconds and
is done inline; a hop to a thread would cost a hundred. All tables lie in LMDB's one unnamed database
under (table, *key), which spares opening, and racing to open, a handle for each.
"""

import contextlib
import errno
import fcntl
import os
import shutil
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final, Self, TypeVar

import lmdb
import trio

from node.store import CommitConflictError, Delete, Key, Put, StoreBusyError
from node.store.compaction import compacted
from node.store.counts import SEQUENCE, counted, recount, store_counts, stored_counts, total_rows, write_row
from node.store.integrity import DATA, MEND, cut_short, is_readable, set_aside
from node.store.migrate import END, PAGE_BYTES, PAGE_ROWS
from node.store.reading import page
from node.store.residency import Residency
from node.store.rows import Change, Interval, Scan, changes, conflict, decode, interval, interval_after, row_key
from pipeline.durable import sync
from pipeline.stores import FULL, NoSpaceError

T = TypeVar("T")

MAP_BYTES: Final = 1 << 30
"""Address space at the start, not disk: the map doubles whenever the rows outgrow it."""

QUEUE: Final = 1024
"""Commits that wait for the writer before further callers wait for the queue."""

BATCH_ROWS: Final = 4096
"""A transaction takes no further commits once it has so many changes: it bounds what one failure concerns."""

PATIENCE_S: Final = 5.0
"""How long an opener waits for others that have the store open for the length of a commit or a command."""

SWEEP: Final = 64
"""Transactions from one look for readers that were killed to the next: until then the file grows by all that is written."""

_LOOK_S: Final = 0.01

_SCARCE: Final = 1 << 20
"""Bytes; a disk that has just cut a write short has next to none left."""


@dataclass(slots=True, eq=False)
class _Waiting:
    """One caller's commit on its way through the writer."""

    changes: Sequence[Change]
    done: trio.Event = field(default_factory=trio.Event)
    outcome: int | Exception | None = None


class LmdbStore:
    """A Store in a directory; get it from `LmdbStore.open`."""

    def __init__(self, path: Path, env: lmdb.Environment) -> None:
        self._path = path
        self._env = env
        self._send, self._receive = trio.open_memory_channel[_Waiting](QUEUE)
        self._drained = trio.Event()
        self._closed = False
        # Held while another thread reads through the map, which must not move or go then.
        self._mapped = trio.Lock()
        self._residency = Residency(path / DATA)

    @classmethod
    @contextlib.asynccontextmanager
    async def open(
        cls, path: Path, *, map_bytes: int = MAP_BYTES, stays: bool = False, patience_s: float = PATIENCE_S
    ) -> AsyncIterator[Self]:
        """The store in the directory, made if need be, until the block ends; commits under way are then finished.

        Whoever has it open for a moment is waited for; one that `stays`, as a daemon does, is not. Raises Busy then, and
        when the patience ends, OSError when it cannot be opened. Who stays gives the disk back what the store has freed.
        """
        lock, held = await trio.to_thread.run_sync(_claim, path, patience_s, stays), None
        try:
            if stays:
                held = await trio.to_thread.run_sync(_smaller, path)
            store = cls(path, await trio.to_thread.run_sync(_environment, path, map_bytes))
            try:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(store._write)
                    try:
                        with contextlib.suppress(
                            NoSpaceError
                        ):  # a store on a full disk has to open; counting is slower then
                            await store._growing(store._update_counts)
                        yield store
                    finally:
                        await store.aclose()
            except BaseExceptionGroup as group:
                # The writer is nobody's business: what the block raised leaves it as it was raised.
                if len(group.exceptions) > 1:
                    raise
                raise group.exceptions[0] from group.exceptions[0].__cause__
        finally:
            for one in (lock, held):
                if one is not None:
                    os.close(one)

    @property
    def transactions(self) -> int:
        """LMDB transactions written in the store's life; far fewer than commits when callers are many."""
        return self._env.info()["last_txnid"]

    async def get(self, table: str, key: Key) -> bytes | None:
        return self.peek(table, key)

    def peek(self, table: str, key: Key) -> bytes | None:
        self._check_open()
        return self.raw(row_key(table, key))

    def peek_rows(self, table: str, prefix: Key, after: Key | None, limit: int) -> list[tuple[Key, bytes]]:
        self._check_open()
        with self._env.begin() as txn:
            rows = page(txn, interval_after(table, prefix, after), limit)
        self._residency.touched(1 + len(rows))
        return [(decode(key)[1:], value) for key, value in rows]

    def scan(
        self, table: str, prefix: Key = (), start: Key | None = None, reverse: bool = False, limit: int | None = None
    ) -> AsyncIterator[tuple[Key, bytes]]:
        return Scan(self._page, interval(table, prefix, start, reverse), limit)

    def count(self, table: str) -> int:
        self._check_open()
        with self._env.begin() as txn:
            return counted(txn, table, self._residency.touched)

    def total(self) -> int:
        """Return the number of rows in all tables."""
        with self._env.begin() as txn:
            return total_rows(txn)

    def commits(self) -> int:
        """Return the number of the last commit."""
        return int.from_bytes(self.raw(SEQUENCE) or b"", "big")

    async def commit(self, ops: Sequence[Put | Delete]) -> int:
        waiting = _Waiting(changes(ops))
        await self._send.send(waiting)
        await waiting.done.wait()
        if isinstance(waiting.outcome, int):
            return waiting.outcome
        assert waiting.outcome is not None
        raise waiting.outcome

    def raw(self, key: bytes) -> bytes | None:
        """What is kept under the bytes of a key."""
        self._residency.touched(1)
        with self._env.begin() as txn:
            return txn.get(key)

    def page(self, after: bytes) -> tuple[dict[bytes, bytes], bytes]:
        """Return the rows after a key, and the key to continue after: END when there are no more."""
        rows, left, size = dict[bytes, bytes](), Interval(after + b"\0", END, reverse=False), 0
        with self._env.begin() as txn:
            while found := page(txn, left, None):
                self._residency.touched()
                rows.update(found)
                size += sum(len(value) for _, value in found)
                left = left.beyond(found[-1][0])
                if len(rows) >= PAGE_ROWS or size >= PAGE_BYTES:
                    return rows, found[-1][0]
        return rows, END

    async def write_raw(self, rows: Mapping[bytes, bytes | None]) -> None:
        """Set rows, or remove them, which is no commit; before anybody else has the store. Raises NoRoom, OSError."""

        def write() -> None:
            with self._env.begin(write=True) as txn:
                counts = stored_counts(txn)
                for key, value in rows.items():
                    write_row(txn, key, value, counts)
                    self._residency.touched(1)
                if counts is not None:
                    store_counts(txn, counts)

        await self._growing(write)

    async def backup(self, dest: Path) -> None:
        """As `Store.backup` says; the copy is compact, and commits go on unless the map has to grow meanwhile."""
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
        with self._env.begin() as txn:
            rows = page(txn, span, most)
        self._residency.touched(1 + len(rows))
        return rows

    def _update_counts(self) -> None:
        """Count the rows of a store that an earlier release wrote last."""
        with self._env.begin() as txn:
            if stored_counts(txn) is not None:
                return
            counts = recount(txn, self._residency.touched)
        with self._env.begin(write=True) as txn:
            store_counts(txn, counts)

    async def _write(self) -> None:
        """Writes commits until the channel is closed and empty; shielded, because callers wait for their outcome."""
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

    async def _outcomes(self, batch: Sequence[_Waiting]) -> Sequence[int | Exception]:
        """What became of each commit of the batch: its number, or what its caller is to be told."""
        try:
            await self._prepare()
            return await self._growing(partial(self._transact, batch))
        except (NoSpaceError, OSError) as error:
            return [error for _ in batch]

    async def _growing(self, write: Callable[[], T]) -> T:
        """What a transaction in a thread returns, which is tried again in a larger map where it was full; raises NoRoom, OSError."""
        full = False
        while True:
            try:
                if full:
                    # Here and not in the thread: no task of this process reads while trio's loop is in this line.
                    async with self._mapped:
                        self._env.set_mapsize(2 * self._env.info()["map_size"])
                return await trio.to_thread.run_sync(write)
            except lmdb.MapFullError:
                full = True
            except lmdb.Error as error:
                raise _blame(error, self._path) from error

    def _transact(self, batch: Sequence[_Waiting]) -> Sequence[int | CommitConflictError]:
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
                self._agree(last, sequence, rows, total_rows(txn))
        return outcomes

    async def _prepare(self) -> None:
        """Called before each transaction; raises what its commits are told."""

    def _agree(self, last: int, sequence: int, rows: Mapping[bytes, bytes | None], total: int) -> None:
        """Called in the thread before a transaction is kept, with its changes and the new number of rows; raising undoes it."""


def _claim(path: Path, patience_s: float, stays: bool) -> int:
    """A descriptor that holds the directory's lock until it is closed, also by the death of the process."""
    path.mkdir(mode=0o700, exist_ok=True)
    lock, until = os.open(path / "owner", os.O_RDWR | os.O_CREAT, 0o600), time.monotonic() + patience_s
    while True:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            break
        except BlockingIOError:
            pid, _, others_stay = os.pread(lock, 32, 0).strip().partition(b" ")
        owner = int(pid) if pid.isdigit() else None
        # Who wrote its name last may have died since, and the one that has the lock now not have written yet.
        if time.monotonic() >= until or (others_stay and Path(f"/proc/{owner}").exists()):
            os.close(lock)
            raise StoreBusyError(path, owner)
        time.sleep(_LOOK_S)
    with contextlib.suppress(OSError):  # on a full disk Busy cannot name us, but the store must open to be freed
        os.pwrite(lock, b"%10d %-5b\n" % (os.getpid(), b"stays" if stays else b""), 0)
    return lock


def set_damaged_aside(path: Path) -> Path | None:
    """Where a store's file went that could not be read, so that another is begun; None for one that can. Raises Busy."""
    lock = _claim(path, PATIENCE_S, stays=False)  # what another process is writing would look damaged
    try:
        return None if is_readable(path) else set_aside(path)
    finally:
        os.close(lock)


def _smaller(path: Path) -> int | None:
    """What `compacted` gives; a store that cannot be read, or copied, is opened as it is, which tells what is wrong with it."""
    try:
        return compacted(path)
    except (lmdb.Error, OSError):
        return None


def _environment(path: Path, map_bytes: int) -> lmdb.Environment:
    try:
        env = lmdb.open(str(path), map_size=map_bytes, mode=0o600, max_readers=512)
        env.reader_check()  # readers that were killed still pin pages
    except lmdb.Error as error:
        raise OSError(error.code, f"the store in {path} cannot be opened ({error}): {MEND}") from error
    if cut_short(env, path):
        env.close()
        raise OSError(errno.EBADMSG, f"the store in {path} was cut short: {MEND}")
    return env


def _copy(env: lmdb.Environment, dest: Path) -> None:
    if dest.exists():
        raise FileExistsError(errno.EEXIST, "a backup needs a name that is not taken", str(dest))
    partial_copy = dest.with_name(f"{dest.name}.partial")
    shutil.rmtree(partial_copy, ignore_errors=True)
    try:
        partial_copy.mkdir(mode=0o700)
        env.copy(str(partial_copy), compact=True)
        (partial_copy / DATA).chmod(0o600)
        for each in (partial_copy / DATA, partial_copy):
            sync(each)
        partial_copy.rename(dest)
        sync(dest.parent)
    except (lmdb.Error, OSError) as error:
        blamed = _blame(error, dest.parent)
        shutil.rmtree(partial_copy, ignore_errors=True)
        raise blamed from error


def _blame(error: lmdb.Error | OSError, folder: Path) -> Exception:
    """The same failure in the words of Store; the folder is where it happened."""
    code = error.errno if isinstance(error, OSError) else error.code
    # LMDB says EIO when the disk takes only part of a write, which is how most disks run full.
    if code in FULL or (code == errno.EIO and _free(folder) < _SCARCE):
        return NoSpaceError(f"the disk that holds {folder} is full: free some space on it")
    return error if isinstance(error, OSError) else OSError(code, f"the store in {folder} cannot be written: {error}")


def _free(folder: Path) -> int:
    disk = os.statvfs(folder)
    return disk.f_bavail * disk.f_frsize

"""The location of a node's records, in local LMDB or in MongoDB with a local copy, and migration between the two.

The steps of a move to MongoDB: write an empty head, copy the rows and read them back, write the head, mark the local
store as a copy, set `store.at`, remove the file `moving`.

The steps of a move back: compare all rows, clear `store.at`, mark the head as released, remove the local store's mark,
remove the file `moving`.

A database is identified by the ID in its head, never by its URL, which has many equivalent forms. The file `moving` in
the data directory describes the move from before its first step until after its last. Until the copy is marked, the
data directory is unchanged. After that the move must be finished, and opening the store reports this.
"""

import os
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from node.exits import UnavailableError, UsageError
from node.files.state_file import DamagedConfigurationError, OnDamage, StateFile
from node.home.data_directory import Home
from node.store.counts import SEQUENCE
from node.store.integrity import REDO, is_behind
from node.store.lmdb import LmdbStore
from node.store.migrate import (
    BEGIN,
    COMPARED,
    END,
    STORE_ID,
    UNKNOWN_COMMITS,
    RowProgress,
    copy_to_remote,
    ignore_progress,
)
from node.store.reading import has_store, read_only
from node.store.redo import LoggedStore
from node.store.rows import encode
from node.wallet.passphrases import from_file
from pipeline import durable

if TYPE_CHECKING:
    from node.store.mongodb.mongo import MongoStore
    from node.store.mongodb.mongorows import MongoHead, MongoRows

FINISH_MOVE: Final = "run `lucid-node store move` to finish the interrupted move"
_BRING_BACK: Final = (
    "this node's records are in that database: bring them back first with `lucid-node store move --back`"
)
_ADOPTING: Final = "`lucid-node store adopt` was interrupted, and this machine's copy is incomplete: run it again"


@dataclass(frozen=True, slots=True)
class StoreMove:
    """An unfinished move between the data directory and the cluster at `url`, where the rows have the ID `store`."""

    url: str
    password_file: str
    store: bytes
    is_back: bool = False


def _parse_move(data: bytes) -> StoreMove:
    url, password_file, store, way = data.decode().splitlines()
    return StoreMove(url, password_file, bytes.fromhex(store), {"back": True, "there": False}[way])


STORE_MOVE: Final = StateFile(
    "moving",
    _parse_move,
    OnDamage.REFUSE,
    "the interrupted move of the records cannot be resumed",
    "run `rm {file}`, then start that move again",
    DamagedConfigurationError,
)


def pending_move(home: Home) -> StoreMove | None:
    """Return the interrupted move, if there is one. Raises DamagedFileError."""
    return STORE_MOVE.read(home.moving)


def _note(home: Home, move: StoreMove) -> None:
    lines = (move.url, move.password_file, move.store.hex(), "back" if move.is_back else "there")
    durable.replace(home.moving, "".join(f"{line}\n" for line in lines).encode())


@asynccontextmanager
async def cluster(url: str, password_file: str, patience_s: float = 10.0) -> AsyncIterator["MongoRows"]:
    """Connect to the rows at a URL. Raises UsageError if it is not allowed, and OSError if it is unreachable."""
    from node.store.mongodb.mongorows import MongoRows  # slow to import, and few nodes need it
    from node.store.mongodb.mongourl import InvalidClusterUrlError

    password = from_file(password_file).decode() if password_file else None
    try:
        rows = await trio.to_thread.run_sync(MongoRows.at, url, password, patience_s, abandon_on_cancel=True)
    except InvalidClusterUrlError as error:
        raise UsageError(str(error)) from error
    try:
        yield rows
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(rows.close)


def _mongo() -> "type[MongoStore]":
    from node.store.mongodb.mongo import MongoStore  # slow to import

    return MongoStore


@asynccontextmanager
async def engine(home: Home, *, stays: bool = False) -> AsyncIterator[LmdbStore]:
    """Open the store, wherever it is. `stays` and the errors are those of LmdbStore.open, plus CommandError."""
    config = home.config()
    if not config.store_at or home.restoring.exists():
        async with LmdbStore.open(home.store, stays=stays) as store:
            if store.raw(STORE_ID) and not home.restoring.exists():
                raise UnavailableError(_location_unset(home))
            yield store
        return
    async with (
        cluster(config.store_at, config.store_password_file, 60.0 if stays else 10.0) as rows,
        _mongo().over(rows, home.store, stays=stays) as store,
    ):
        yield store


def _location_unset(home: Home) -> str:
    remedy = (
        FINISH_MOVE
        if home.moving.exists()
        else "put store.at back into config.toml, or run `lucid-node store adopt URL`"
    )
    return f"the records of {home.path} are in MongoDB, but store.at is not set: {remedy}"


@asynccontextmanager
async def _open_and_compare(home: Home, progress: RowProgress) -> AsyncIterator["MongoStore"]:
    """Open the store at store.at, and compare every row with the local copy."""
    config = home.config()
    async with (
        cluster(config.store_at, config.store_password_file) as rows,
        _mongo().over(rows, home.store, whole=True, progress=progress) as store,
    ):
        yield store


def _require_restored(home: Home) -> None:
    if home.restoring.exists():
        raise UnavailableError(
            f"a backup is being restored into {home.path}: finish `lucid-node backup restore DIR` first"
        )


def _use(home: Home, url: str, password_file: str) -> None:
    home.write_settings(
        {"store_at": url, **({"store_password_file": os.path.abspath(password_file)} if password_file else {})}
    )
    durable.remove(home.moving)


async def move_to(home: Home, url: str, password_file: str, progress: RowProgress) -> int:
    """Move the records to MongoDB, or compare and repair those that are there. Return the number of rows written.

    Raises StoreBusyError, CommandError, OSError.
    """
    _require_restored(home)
    before = pending_move(home)
    now = home.config().store_at
    if now not in {"", url}:
        raise UsageError(f"the records are at {now}: bring them back first with `lucid-node store move --back`")
    async with LmdbStore.open(home.store) as store, cluster(url, password_file) as rows:
        marked, head = store.raw(STORE_ID), await trio.to_thread.run_sync(rows.head)
        if store.commits() == UNKNOWN_COMMITS:
            raise UnavailableError(_ADOPTING)
        is_resumed = head is not None and before is not None and not before.is_back and head.store == before.store
        if head is None and await _documents(rows):
            raise _occupied(f"{rows.title} has a collection `rows` that is not empty")
        if head is not None and head.store != marked and not is_resumed:
            raise _occupied(f"{rows.title} already has the records of a node")
        if head is None or head.store != marked or head.commits < store.commits():
            # A new id keeps every writer out until all rows are there.
            new = head.store if head is not None and is_resumed else os.urandom(16)
            _note(home, StoreMove(url, password_file and os.path.abspath(password_file), new))
            brought = await _upload(home, store, rows, head, new, progress)
            _use(home, url, password_file)
            return brought
        _use(home, url, password_file)
    async with _open_and_compare(home, progress) as copy:
        return copy.repaired


async def _documents(rows: "MongoRows") -> int:
    return await trio.to_thread.run_sync(rows.count, abandon_on_cancel=True)


def _occupied(finding: str) -> UsageError:
    return UsageError(
        f"{finding}: name another database after the last / of the URL, "
        "or remove them first with `lucid-node store drop URL`"
    )


async def _upload(
    home: Home, store: LmdbStore, rows: "MongoRows", head: "MongoHead | None", new: bytes, progress: RowProgress
) -> int:
    """Copy the local rows to the database under a new ID, make the local store its copy, and return the count."""
    if is_behind(store.peek, home.redo):
        await LoggedStore.open(store, home.redo)
    await trio.to_thread.run_sync(rows.replace, head, new)
    empty = await trio.to_thread.run_sync(rows.head)
    brought = await copy_to_remote(store, rows, progress)
    await trio.to_thread.run_sync(rows.replace, empty, new, store.commits(), store.total())
    await store.write_raw({STORE_ID: new, COMPARED: b""})
    return brought


async def move_back(home: Home, progress: RowProgress = ignore_progress, *, from_copy: bool = False) -> str:
    """Move the records back into the data directory, and return their former URL.

    With `from_copy` the cluster is not contacted, and the local copy is used as it is. Raises StoreBusyError,
    CommandError, OSError.
    """
    _require_restored(home)
    config = home.config()
    move = pending_move(home)
    if config.store_at:
        async with LmdbStore.open(home.store) if from_copy else _open_and_compare(home, progress) as store:
            if store.commits() == UNKNOWN_COMMITS:
                raise UnavailableError(_ADOPTING)
            move = StoreMove(config.store_at, config.store_password_file, store.raw(STORE_ID) or b"", is_back=True)
            _note(home, move)
            home.write_settings({"store_at": ""})
    async with LmdbStore.open(home.store) as store:
        marked = store.raw(STORE_ID)
        if move is None or not move.is_back:
            if marked is None:
                raise UsageError(f"the records of {home.path} are already stored locally")
            if store.commits() == UNKNOWN_COMMITS or not from_copy:
                raise UnavailableError(_location_unset(home))
        elif marked is not None and not from_copy:
            async with cluster(move.url, move.password_file) as rows:
                await trio.to_thread.run_sync(rows.mark_released, marked, store.commits())
        await store.write_raw({STORE_ID: None, COMPARED: None})
    durable.remove(home.moving)
    return "" if move is None else move.url


async def adopt(home: Home, url: str, password_file: str, progress: RowProgress = ignore_progress) -> Path | None:
    """Take over the records in MongoDB, locking out every other machine.

    Return the directory to which the former local records were copied, if there were any.
    """
    from node.store.mongodb.mongo import incomplete  # as in `cluster`

    _require_restored(home)
    async with LmdbStore.open(home.store) as store, cluster(url, password_file) as rows:
        head = await trio.to_thread.run_sync(rows.head)
        if head is None:
            raise UnavailableError(f"{rows.title} has no records: `lucid-node store move --to URL` moves them there")
        if not head.commits and head.rows != 0:
            raise UnavailableError(
                f"{rows.title} is incomplete: a `lucid-node store move` or `store drop` was interrupted"
            )
        if missing := await trio.to_thread.run_sync(rows.missing, abandon_on_cancel=True):
            raise incomplete(rows.title, missing, "restore the database first; nothing was changed")
        aside = await _set_aside(home, store)
        taken = await trio.to_thread.run_sync(rows.adopt, head.store)
        durable.remove(home.redo)  # it would undo what the other machine has changed; its rows are in `aside`
        await store.write_raw({STORE_ID: taken, SEQUENCE: UNKNOWN_COMMITS.to_bytes(8, "big")})
        _use(home, url, password_file)
    async with _open_and_compare(home, progress):
        return aside


async def _set_aside(home: Home, store: LmdbStore) -> Path | None:
    """Copy the records to a new directory, with the redo log if that has more; None if there are no records."""
    if store.commits() == UNKNOWN_COMMITS:
        return None  # the run that was interrupted has done it
    log_has_more = is_behind(store.peek, home.redo)
    if store.total() == store.count(REDO) and not log_has_more:
        return None
    aside = _free(home.store / "before")
    await store.backup(aside)
    if log_has_more:
        await trio.to_thread.run_sync(shutil.copy, home.redo, aside)
        for written in (aside / home.redo.name, aside):
            await trio.to_thread.run_sync(durable.sync, written)
    return aside


async def drop(home: Home, url: str, password_file: str, *, force: bool = False) -> None:
    """Remove from MongoDB records that a node has moved back, or with `force` any but those this node uses.

    Raises UsageError for other records.
    """
    config = home.config()
    move = pending_move(home)
    if config.store_at == url:
        raise UsageError(_BRING_BACK)
    marked = _copy_state(home)[0]
    async with cluster(url, password_file) as rows:
        head = await trio.to_thread.run_sync(rows.head)
        if head is not None and head.store == marked:
            raise UsageError(_BRING_BACK)
        if config.store_at:  # the copy may be lost or outdated, so ask the database in use for its id
            async with cluster(config.store_at, config.store_password_file) as ours:
                in_use = await trio.to_thread.run_sync(ours.head)
            if (in_use and in_use.store) == (head and head.store) and await _documents(rows):
                raise UsageError(_BRING_BACK)
        is_abandoned = head is not None and move is not None and not move.is_back and head.store == move.store
        if not (force or is_abandoned or await _is_redundant(home, rows, head, is_copy=marked is not None)):
            raise UsageError(
                f"{rows.title} has records that no node has moved back, so a node may still use them: run `lucid-node "
                "store move --back` on that node first, or add --force if you are sure that they are not needed"
            )
        await trio.to_thread.run_sync(rows.prepare_drop, head)
        await trio.to_thread.run_sync(rows.drop)
    if is_abandoned:
        durable.remove(home.moving)


async def _is_redundant(home: Home, rows: "MongoRows", head: "MongoHead | None", *, is_copy: bool) -> bool:
    """Return whether it is proven that dropping the database loses nothing."""
    if head is not None and head.is_released is not None:
        return head.is_released
    # An earlier release did not record that it had taken the rows back. The proof is that this data directory has each
    # of them.
    unmatched = await _documents(rows)
    after = BEGIN
    if not unmatched:
        return head is None or not head.commits
    if is_copy or not has_store(home.store):
        return False
    position = encode((REDO,))  # holds no data about recordings, and changes with every commit
    with read_only(home.store) as reader:
        while after != END:
            page, after = await trio.to_thread.run_sync(rows.page, after, abandon_on_cancel=True)
            unmatched -= sum(key.startswith(position) or reader.raw(key) == value for key, value in page.items())
    return not unmatched


def _copy_state(home: Home) -> tuple[bytes | None, int]:
    """Return the ID and commit number of the database that the local store copies; works beside a running node."""
    if not has_store(home.store):
        return None, 0
    with read_only(home.store) as reader:
        return reader.raw(STORE_ID), int.from_bytes(reader.raw(SEQUENCE) or b"", "big")


def _unchecked_rows(home: Home) -> int | None:
    """Return the number of rows in a copy that an earlier release left and nothing has compared, or else None."""
    with read_only(home.store) as reader:
        return reader.rows() if reader.raw(COMPARED) is None else None


async def problem(home: Home) -> str:
    """Return why the records in MongoDB are unreliable, or an empty string if they are fine or MongoDB is not used.

    Raises ClusterUnavailableError.
    """
    config, (marked, commits) = home.config(), _copy_state(home)  # the copy first: it is never ahead
    if commits == UNKNOWN_COMMITS:
        return _ADOPTING
    if not config.store_at:
        return "" if marked is None else _location_unset(home)
    from node.store.mongodb.mongo import incomplete, mismatch  # as in `cluster`

    async with cluster(config.store_at, config.store_password_file) as rows:
        error = mismatch(rows.title, await trio.to_thread.run_sync(rows.head), marked, commits)
        if error is None and (missing := await trio.to_thread.run_sync(rows.missing, abandon_on_cancel=True)):
            error = incomplete(rows.title, missing, "`lucid-node store move` restores them from this machine's copy")
        if error is None and (local := _unchecked_rows(home)) is not None and local != await _documents(rows):
            return (
                f"this machine's copy and {rows.title} have different numbers of records: "
                "`lucid-node store move` compares them"
            )
    return "" if error is None else str(error.strerror)


async def shard(url: str, password_file: str, *, apply: bool) -> list[str]:
    """Return the mongosh commands that shard the collection, and with `apply` also run them."""
    from node.store.mongodb.mongorows import sharding_commands

    if apply:
        async with cluster(url, password_file) as rows:
            await trio.to_thread.run_sync(rows.shard)
    return sharding_commands(url)


def _free(path: Path) -> Path:
    """Return the path with the lowest numeric suffix that is not in use."""
    return next(candidate for number in count(1) if not (candidate := path.with_name(f"{path.name}-{number}")).exists())

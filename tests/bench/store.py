"""Benchmark of records per second through the Store interface, with LMDB and with MongoDB replica sets on this machine.

Writes are measured with one caller that waits for each commit, with fifty concurrent callers that share transactions,
and with one caller that commits 100 rows at a time. Reads use `peek`, and are compared with querying MongoDB for each
row.
"""

import shutil
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import Final

import trio

from node.store import Put, Store
from node.store.lmdb import LmdbStore
from node.store.migrate import STORE_ID
from node.store.mongodb.mongo import MongoStore
from node.store.mongodb.mongorows import MongoRows
from node.store.rows import row_key
from tests import mongod
from tests.bench.measure import spread, table

VALUE: Final = bytes(200)
ALONE, TOGETHER, ROWS, READS = 200, 40, 100, 500
CALLERS: Final = 50


@asynccontextmanager
async def opened(folder: Path, url: str | None) -> AsyncIterator[tuple[Store, MongoRows | None]]:
    """Open an empty store, in MongoDB if a URL is given."""
    shutil.rmtree(folder, ignore_errors=True)
    if url is None:
        async with LmdbStore.open(folder) as store:
            yield store, None
        return
    with closing(MongoRows.at(url)) as rows:
        rows.drop()
        rows.begin(b"bench", 0)
        async with LmdbStore.open(folder) as copy:
            await copy.write_raw({STORE_ID: b"bench"})
        async with MongoStore.over(rows, folder) as store:
            yield store, rows


async def measured(store: Store, rows: MongoRows | None) -> list[float]:
    """Return the records per second for one writer, fifty writers, batches of 100, local reads and MongoDB reads."""
    figures, begun = [], time.perf_counter()

    def note(count: int) -> None:
        nonlocal begun
        figures.append(count / (time.perf_counter() - begun))
        begun = time.perf_counter()

    async def caller(number: int) -> None:
        for turn in range(TOGETHER):
            await store.commit([Put("together", (number, turn), VALUE)])

    for number in range(ALONE):
        await store.commit([Put("alone", (number,), VALUE)])
    note(ALONE)
    async with trio.open_nursery() as nursery:
        for number in range(CALLERS):
            nursery.start_soon(caller, number)
    note(CALLERS * TOGETHER)
    for number in range(ROWS):
        await store.commit([Put("rows", (number, row), VALUE) for row in range(ROWS)])
    note(ROWS * ROWS)
    for number in range(READS):
        assert store.peek("rows", (number % ROWS, 0)) == VALUE
    note(READS)
    for number in range(READS if rows is not None else 0):
        key = row_key("rows", (number % ROWS, 0))
        assert rows is not None
        assert rows.values([key]) == {key: VALUE}
    if rows is not None:
        note(READS)
    return figures


def main(folder: Path, rounds: int) -> None:
    """Run the benchmark and print its table."""

    async def once(url: str | None) -> list[float]:
        async with opened(folder / "store", url) as (store, rows):
            return await measured(store, rows)

    heads = ["records per second", "one caller", "fifty callers", "100 per commit", "read", "read from MongoDB"]
    samples = dict[str, list[list[float]]]()
    with mongod.servers() as one, mongod.servers() as three:
        urls = {
            "LMDB": None,
            "MongoDB, one member": one.replica_set("one", range(mongod.PORT, mongod.PORT + 1)).format("bench"),
            "MongoDB, three members": three.replica_set("three", range(mongod.PORT, mongod.PORT + 3)).format("bench"),
        }
        for _ in range(rounds):
            for name, url in urls.items():
                samples.setdefault(name, []).append(trio.run(once, url))
    shutil.rmtree(folder / "store", ignore_errors=True)
    cells = {name: [spread(one, "{:,.0f}") for one in zip(*runs, strict=True)] for name, runs in samples.items()}
    table([heads, *([name, *row, *["–"] * (len(heads) - 1 - len(row))] for name, row in cells.items())])

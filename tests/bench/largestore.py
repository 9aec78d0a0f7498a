"""Benchmark of a ten-year record store: 100,000 sessions, 1,000,000 chunks and 5,000,000 rows with synthetic values.

Each step runs in its own process, which reports its time, its peak memory and its resident memory afterwards.
"""

import json
import shutil
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random
from typing import Final

import lmdb
import trio

from node.sessions.records import held_files, load_open, summarise
from node.store import Put, redofile
from node.store.counts import COUNTS
from node.store.lmdb import LmdbStore
from node.store.reading import read_only
from node.store.redo import LoggedStore
from node.store.rows import row_key
from tests.bench.measure import own_peak_mb, run_json, spread, table

CHUNKS_EACH: Final = 10
HEADS_EACH: Final = 7
TABLES: Final = ("sessions", "manifests", "summaries", "chunks", "files", "placements", "commitments", "heads")
SMALLEST: Final = {"session_count": 20}


def rows_of(number: int, random: Random) -> Iterator[Put]:
    """Yield the 50 rows of one session, about as large as real ones."""
    session = random.randbytes(32)
    yield Put("sessions", (session,), bytes(400))
    yield Put("manifests", (session,), bytes(400))
    yield Put("summaries", (number, session), bytes(450))
    for index in range(CHUNKS_EACH):
        file = random.randbytes(32)
        yield Put("chunks", (session, 0, index), bytes(200))
        yield Put("files", (file,), b"")
        yield Put("placements", (file,), bytes(250))
        yield Put("commitments", (session, index), bytes(40))
    for index in range(HEADS_EACH):
        yield Put("heads", (session, index), bytes(300))


@asynccontextmanager
async def opened(folder: Path) -> AsyncIterator[LoggedStore]:
    """Open the store as the daemon does at start-up."""
    async with LmdbStore.open(folder / "store", stays=True) as plain:
        store = await LoggedStore.open(plain, folder / "redo")
        await summarise(store)
        await held_files(store)
        assert await load_open(store) == []
        yield store


def resident_mb() -> float:
    return int(Path("/proc/self/status").read_text().partition("VmRSS:")[2].split()[0]) / 1000


async def build(folder: Path, sessions: int) -> float:
    random = Random(31)
    async with opened(folder) as store:
        for first in range(0, sessions, 2000):
            await store.commit(
                [row for number in range(first, min(first + 2000, sessions)) for row in rows_of(number, random)]
            )
        return resident_mb()


async def read(folder: Path, sessions: int) -> float:
    with read_only(folder / "store") as reader:
        assert (reader.count("sessions"), reader.count("chunks")) == (sessions, sessions * CHUNKS_EACH)
        assert len(list(reader.scan("summaries", reverse=True, limit=20))) == 20
        return resident_mb()


async def start(folder: Path, sessions: int) -> float:
    async with opened(folder) as store:
        assert store.count("chunks") == sessions * CHUNKS_EACH
        return resident_mb()


async def scan(folder: Path, sessions: int) -> float:
    async with opened(folder) as store:
        for name in TABLES:
            rows = 0
            async for _ in store.scan(name):
                rows += 1
            assert rows == store.count(name) >= sessions
        return resident_mb()


def crash(folder: Path) -> None:
    """Leave an uncommitted entry in the redo log."""
    header, size = redofile.header_and_size(folder / "redo")
    redofile.append(folder / "redo", header, {row_key("journal", ()): b"%d" % size})


def forget_counts(folder: Path) -> None:
    with lmdb.open(str(folder / "store"), map_size=1 << 36) as env, env.begin(write=True) as txn:
        txn.delete(COUNTS)


STEPS: Final[dict[str, tuple[Callable[[Path], object], Callable[[Path, int], Awaitable[float]]]]] = {
    "open for reading, count, newest 20": (lambda _: None, read),
    "open for writing": (lambda _: None, start),
    "the same after a crash": (crash, start),
    "the same after an earlier release": (forget_counts, start),
    "scan every row": (lambda _: None, scan),
    "rewrite the redo log": (lambda folder: (folder / "redo").unlink(), start),
    "rebuild a lost store from the redo log": (lambda folder: shutil.rmtree(folder / "store"), start),
}


def main(folder: Path, rounds: int, *, session_count: int = 100_000) -> None:
    """Run the benchmark and print its table."""
    path = folder / "largestore"
    shutil.rmtree(path, ignore_errors=True)
    path.mkdir()

    def measured(step: Callable[[Path, int], Awaitable[float]]) -> list[float]:
        values: list[float] = run_json(
            [sys.executable, "-m", __name__, step.__name__, str(path), str(session_count)], cwd=Path.cwd()
        )
        return values

    try:
        measured(build)
        sizes = [sum(file.stat().st_size for file in files) / 1e9 for files in (path.glob("store/*"), [path / "redo"])]
        print(f"store {sizes[0]:.1f} GB, redo log {sizes[1]:.1f} GB")
        lines = [["", "CPU-s", "seconds", "peak, MB", "resident afterwards, MB"]]
        for name, (prepare, step) in STEPS.items():
            runs = []
            for _ in range(rounds):
                prepare(path)
                runs.append(measured(step))
            forms = ("{:.3f}", "{:.3f}", "{:.0f}", "{:.0f}")
            lines.append([name, *map(spread, zip(*runs, strict=True), forms)])
        table(lines)
    finally:
        shutil.rmtree(path, ignore_errors=True)


if __name__ == "__main__":
    began, spent = time.perf_counter(), time.process_time()
    kept = trio.run(globals()[sys.argv[1]], Path(sys.argv[2]), int(sys.argv[3]))
    print(json.dumps([time.process_time() - spent, time.perf_counter() - began, own_peak_mb(), kept]))

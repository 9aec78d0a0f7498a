"""Benchmark of the CPU time of the `store.chunks_to` task with 100,000 sessions and 1,000,000 chunks.

It measures with all chunks local, and then with all of them moved. The files are hard links, so the data directory
needs little space. The operating system's cache is warm.
"""

import os
import shutil
import statistics
import time
import tracemalloc
from collections.abc import Iterator
from pathlib import Path

import trio
from blake3 import blake3

from consensus.ids import Digest, Millis, SessionId
from node.home.data_directory import Home
from node.sessions.open_home import open_store
from node.sessions.storage.offload import ChunkOffloader
from node.sessions.storage.tier_marker import TierRegistration
from node.sessions.storage.tiers import chunks_of, offload_settings
from node.sessions.summaries import Summary
from node.store.chunks.fanout import SETTLED_NS
from tests.bench.measure import table

CHUNKS_EACH = 10
LINKS_PER_FILE = 50_000
SEED = bytes(32)
SMALLEST = {"session_count": 20}


def main(folder: Path, rounds: int, *, session_count: int = 100_000) -> None:
    """Run the benchmark and print its results."""
    out = folder / "tier"
    shutil.rmtree(out, ignore_errors=True)
    (out / "destination").mkdir(parents=True)
    try:
        figures = trio.run(_measure, out, rounds, session_count)
    finally:
        shutil.rmtree(out)
    header = ["chunks", "first round, CPU-s", "after a restart, CPU-s", "idle, CPU-ms", "peak after a restart, MB"]
    table([header, *([name, *(f"{value:.1f}" for value in values)] for name, values in figures.items())])


def _files(session: int) -> tuple[Digest, ...]:
    return tuple(Digest(blake3(b"%d %d" % (session, index)).digest()) for index in range(CHUNKS_EACH))


def _names(session_count: int) -> Iterator[str]:
    return (file.hex() for session in range(session_count) for file in _files(session))


async def _measure(out: Path, rounds: int, session_count: int) -> dict[str, list[float]]:
    home = Home(out / "home")
    home.create({"store_chunks_to": str(out / "destination")})
    TierRegistration(offload_settings(home), SEED, chunks_of(home)).register()
    for number in range(256):
        (home.chunks / f"{number:02x}").mkdir(parents=True)
    for number, name in enumerate(_names(session_count)):
        if number % LINKS_PER_FILE == 0:
            (source := out / f"note-{number}").write_text("1 chunks/name\n")
        os.link(source, f"{home.chunks}/{name[:2]}/{name}")
    async with open_store(home) as store:
        for start in range(0, session_count, 5_000):
            sessions = [
                (SessionId(n.to_bytes(32, "big")), Millis(n), _files(n))
                for n in range(start, min(start + 5_000, session_count))
            ]
            root = Digest(bytes(32))
            await store.commit([Summary(one, at, True, files, at, root=root).row() for one, at, files in sessions])

        async def cpu_s(task: ChunkOffloader) -> float:
            before = time.process_time()
            assert await task.run_once() == 0
            return time.process_time() - before

        def started() -> ChunkOffloader:
            return ChunkOffloader(offload_settings(home), SEED, store, chunks_of(home))

        async def measured() -> list[float]:
            await trio.sleep(SETTLED_NS / 1e9)
            first, restarted = await cpu_s(started()), await cpu_s(task := started())
            idle = statistics.median([await cpu_s(task) for _ in range(rounds)])
            tracemalloc.start()
            await cpu_s(started())
            peak = tracemalloc.get_traced_memory()[1]
            tracemalloc.stop()
            return [first, restarted, idle * 1e3, peak / 1e6]

        figures = {"local": await measured()}
        for subfolder in home.chunks.glob("??"):
            subfolder.rename(home.moved / subfolder.name)
        # Metadata archives are never offloaded, so the data directory stays over its limit, which is the expensive
        # case.
        chunks_of(home).put(Digest(blake3(b"dossier").digest()), memoryview(b"dossier"))
        home.write_settings({"store_chunks_here_gb": 0})
        return figures | {"moved": await measured()}

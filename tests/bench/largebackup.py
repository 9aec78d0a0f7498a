"""Benchmark of backup to a directory and restore, with up to 100,000 sessions and 1,000,000 small synthetic chunks.

Each command runs in its own process. Its memory is the peak of its own allocations. The mapped pages of the store's
file are not counted, because the kernel can drop them at any time.
"""

import io
import json
import shutil
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import redirect_stdout
from pathlib import Path
from random import Random
from typing import Any, Final

import trio
from blake3 import blake3

from consensus.ids import Digest, Millis
from consensus.records import pack
from node.cli import main as lucid_node
from node.home.data_directory import Home
from node.sessions.open_home import open_store
from node.sessions.records import Row
from node.store import Put
from node.store.chunks.files import ChunkFiles
from node.wallet.vault import Secrets, seal_vault
from pipeline.proofs.manifest import Chunk
from pipeline.stream import Stream
from tests.bench.measure import run_json, spread, table

SIZES: Final = (1_000, 10_000, 100_000)
CHUNKS_EACH: Final = 10
HEADS_EACH: Final = 7
SMALLEST: Final = {"session_counts": (10,)}


def _session(number: int, random: Random, files: ChunkFiles) -> Iterator[Put]:
    """Write a session's chunks and metadata archive, and yield its rows, which are about as large as real ones."""

    def stored(size: int) -> Digest:
        data = random.randbytes(size)
        path = files.path(digest := Digest(blake3(data).digest()))
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(data)
        return digest

    session = random.randbytes(32)
    yield Put("sessions", (session,), random.randbytes(400))
    yield Put("manifests", (session,), random.randbytes(400))
    yield Put("summaries", (number, session), bytes(450))
    yield Put("files", (stored(4000),), b"")
    for index in range(CHUNKS_EACH):
        file = stored(200)
        chunk = Chunk(Stream.VIDEO, index, file, file, file, 200, 100, 0, 0, Millis(number), Millis(number))
        yield Put("chunks", (session, int(Stream.VIDEO), index), pack(Row(chunk, ())))
        yield Put("files", (file,), b"")
        yield Put("placements", (file,), bytes(250))
    for index in range(HEADS_EACH):
        yield Put("heads", (session, index), bytes(300))


async def grow(home: Home, sessions: range) -> None:
    """Add synthetic sessions to a data directory, creating it if necessary."""
    if not home.vault.exists():
        home.create({})
        home.vault.write_bytes(seal_vault(Secrets.generate(), None))
    random, files = Random(sessions.start), ChunkFiles(home.chunks)
    async with open_store(home) as store:
        for first in range(0, len(sessions), 1000):
            await store.commit(
                [row for number in sessions[first : first + 1000] for row in _session(number, random, files)]
            )


async def _add_session(home: Home) -> None:
    async with open_store(home) as store:
        count = store.count("sessions")
    await grow(home, range(count, count + 1))


async def add_blocks(home: Home) -> None:
    """Add the rows of a growing chain: blocks, votes, which the redo log has too, and earnings, which are backed up."""
    async with open_store(home) as store:
        first = store.count("blocks")
        random = Random(first)
        sizes = {"blocks": 1000, "journal": 100, "earned": 50}
        heights = range(first, first + 100)
        await store.commit(
            [Put(table, (at,), random.randbytes(size)) for table, size in sizes.items() for at in heights]
        )


def main(folder: Path, rounds: int, *, sessions: int | None = None, session_counts: tuple[int, ...] = SIZES) -> None:
    """Run the benchmark and print its table. With `sessions`, only that size is run, and its directory is kept."""
    root = folder / (f"largebackup-{sessions}" if sessions else "largebackup")
    home, to = Home(root / "home"), ("--to", root / "disk")
    lines = [["sessions", "chunks", "", "CPU-s", "seconds", "MB"]]

    def measured(
        count: int,
        step: str,
        times: int,
        *words: str | Path,
        before: Callable[[Home], Awaitable[None]] | None = None,
    ) -> dict[str, Any]:
        command = [sys.executable, "-m", __name__, "--home", str(home.path), "--json", "backup", *map(str, words)]
        runs = []
        for _ in range(times):
            if before is not None:
                trio.run(before, home)
            runs.append(run_json(command, cwd=Path.cwd()))
        costs = map(spread, zip(*(run["costs"] for run in runs), strict=True), ("{:.2f}", "{:.1f}", "{:.0f}"))
        lines.append([f"{count:,}", f"{count * CHUNKS_EACH:,}", step, *costs])
        print(" ", *lines[-1], file=sys.stderr, flush=True)
        result: dict[str, Any] = runs[-1]
        return result

    try:
        for count in [sessions] if sessions else session_counts:
            if is_new := not (sessions and (root / "disk").exists()):
                shutil.rmtree(root, ignore_errors=True)
                root.mkdir()
                trio.run(grow, home, range(count))
                (root / "disk").mkdir()
            measured(count, "first backup" if is_new else "warm-up", 1, "--chunks", *to)
            if measured(count, "nothing new", rounds, "--chunks", *to)["sent"]:
                raise RuntimeError("a backup with nothing new uploaded something")
            measured(count, "100 new blocks", rounds, "--chunks", *to, before=add_blocks)
            measured(count, "the same with --chain", rounds, "--chunks", "--chain", *to, before=add_blocks)
            measured(count, "one new session", 1, "--chunks", *to, before=_add_session)
            for listing in home.backups.glob("copies/*/chunks"):
                listing.unlink()
            measured(count, "nothing new, listing not cached", 1, "--chunks", *to)
            if sessions:
                break
            shutil.rmtree(home.chunks)
            came = measured(count, "restore", 1, "restore", root / "new", "--keys", home.vault, *to)
            if (came["sessions"], came["chunks"]) != (count + 1, (count + 1) * CHUNKS_EACH):
                raise RuntimeError(f"the restore is incomplete: {came}")
    finally:
        if not sessions:
            shutil.rmtree(root, ignore_errors=True)
    table(lines)


def _run_measured(words: list[str]) -> int:
    peak_kb, done, output = 0, threading.Event(), io.StringIO()

    def sample() -> None:
        nonlocal peak_kb
        while not done.wait(0.05):
            peak_kb = max(peak_kb, int(Path("/proc/self/status").read_text().partition("RssAnon:")[2].split()[0]))

    threading.Thread(target=sample, daemon=True).start()
    started = time.perf_counter()
    with redirect_stdout(output):
        code = lucid_node(words)
    done.set()
    costs = [time.process_time(), time.perf_counter() - started, peak_kb / 1000]
    print(json.dumps({**json.loads(output.getvalue().splitlines()[-1]), "costs": costs}))
    return code


if __name__ == "__main__":
    sys.exit(_run_measured(sys.argv[1:]))

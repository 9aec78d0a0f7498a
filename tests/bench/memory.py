"""Benchmark of a member's memory over thousands of epochs.

Three voters run on loopback with the shortest slots, epochs and credit window that a network can have. The window is
full after 72 seconds, and the caches of headers, votes and reports after 100 minutes. Every minute, one member records
a session and deletes an older one, so that the number of replicas stays constant.
"""

import os
import tempfile
from collections import deque
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Final

import trio

from node.health.calls import STATUS
from node.home.data_directory import Home
from node.network_spec.network_file import Carrier, Timing
from node.testbed.cli_runner import ask_in_thread, run_command
from node.testbed.devnet import create_nodes, run_daemon

MEMBERS: Final = 3
FASTEST: Final = Timing(slot_s=1, hour_slots=3, era_hours=3, month_hours=12, rank_ms=100, vote_ms=650, window_days=1)
SESSION_BYTES: Final = 2_000_000
SESSIONS_KEPT: Final = 6
SMALLEST: Final = {"minutes": 1}
_HEADINGS: Final = ("minute", "slot", "final epoch", "replicas", "daemon heap", "daemon files", "worker heap")


def _resident_mb(pid: int, kind: str) -> float:
    """Return a process's resident memory: `Anon` is its heap, and `File` its libraries and the store's pages."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(f"Rss{kind}:")) * 1024 / 1e6


def _worker_mb(pid: int) -> float:
    children = [child for task in Path(f"/proc/{pid}/task").glob("*/children") for child in task.read_text().split()]
    workers = [child for child in children if b"node.chain.worker" in Path(f"/proc/{child}/cmdline").read_bytes()]
    return sum(_resident_mb(int(worker), "Anon") for worker in workers)


def _replace_session(home: Home, sessions: deque[tuple[Home, str]]) -> None:
    sample = home.path.with_name("sample")
    sample.write_bytes(os.urandom(SESSION_BYTES))
    sessions.append((home, run_command(home.path, ("record", "--input", str(sample)))["session"]))
    if len(sessions) > SESSIONS_KEPT:
        owner, oldest = sessions.popleft()
        run_command(owner.path, ("delete", oldest, "--yes"))


def _print_row(cells: tuple[object, ...]) -> None:
    print(*(f"{cell:>{len(heading)}}" for cell, heading in zip(cells, _HEADINGS, strict=True)), sep="  ", flush=True)


async def _measure(folder: Path, minutes: int) -> None:
    homes = [home for home, _ in create_nodes(folder, MEMBERS, Carrier.LOOPBACK, FASTEST, founders=MEMBERS)]
    sessions = deque[tuple[Home, str]]()
    async with AsyncExitStack() as stack:
        pids = [(await stack.enter_async_context(run_daemon(home))).pid for home in homes]
        began = trio.current_time()
        print("The largest of the members, in MB:")
        _print_row(_HEADINGS)
        for minute in range(1, minutes + 1):
            await trio.sleep_until(began + 60 * minute)
            status = await ask_in_thread(homes[0].path, STATUS)
            chain = status["chain"]
            assert chain is not None
            heap, files = (max(_resident_mb(pid, kind) for pid in pids) for kind in ("Anon", "File"))
            sizes = (f"{size:.1f}" for size in (heap, files, max(map(_worker_mb, pids))))
            _print_row((minute, chain["head_slot"], chain["final_hour"], status["replicas_held"], *sizes))
            await trio.to_thread.run_sync(_replace_session, homes[minute % MEMBERS], sessions)


def main(folder: Path, _: int, *, minutes: int = 110) -> None:
    """Run the benchmark and print a row every minute."""
    del folder  # the path of a control socket must be short
    with tempfile.TemporaryDirectory(prefix="bm-") as name:
        trio.run(_measure, Path(name), minutes)

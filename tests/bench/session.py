"""Benchmark of a remote desktop over a slow link, compared with other products: key latency, frame rate and load.

The guest uses each product's own viewer. A band on the desktop encodes the last letter typed and the frame
number, and the guest's view of it is sampled every 4 ms. All products use the same link: either 4 Mbit/s or an onion
service.
"""

import json
import os
import random
import socket
import statistics
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, suppress
from dataclasses import asdict, dataclass
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any, Final

import trio

from pipeline.child import child
from pipeline.sources.desktop import virtual_display
from pipeline.sources.display import NoDisplayError
from tests.bench.line import Line, line, onions
from tests.bench.measure import cpu_of, table
from tests.bench.novnc import NOVNC
from tests.bench.remotes import NOTHING, PEERS, SIZE, Guest, Host, Remote, share_x_cookie
from tests.bench.sharing import LUCID

MBIT: Final = 4
RTTS: Final = (0, 300, 700)
LOADS: Final = ("rest", "scrolling", "video")
KEYS: Final = "abcdefghijklmnopqrst"
APART_S: Final = (0.2, 0.4)
"""The range of intervals between keystrokes."""
IDLE_S, SETTLE_S, LAST_S, FIRST_S = 2.5, 1.0, 4.0, 30.0
Lines = Callable[[Callable[[], Awaitable[Any]]], AbstractAsyncContextManager[Line]]
REMOTES: Final = (LUCID, *PEERS, NOVNC)


@dataclass(frozen=True, slots=True)
class Row:
    """The results of one product under one workload."""

    product: str
    line: str
    load: str
    first_picture_s: float
    """Measured from the viewer's first byte on the link."""
    key_ms: int
    key_worst_ms: int
    keys_seen: int
    pictures_s: float
    kb_s: float
    """Sent to the guest. For the idle workload it is measured without typing."""
    cpu: float
    """The % of a core on the owner's machine, excluding the X server's cost for the workload itself."""


def _tree(pid: int) -> list[int]:
    """Return the PIDs of a process and its running descendants."""
    with suppress(OSError):
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        return [pid, *(one for started in children for one in _tree(int(started)))]
    return []


def _cpu(pids: Sequence[int]) -> float:
    total = 0.0
    for pid in pids:
        for one in _tree(pid):
            with suppress(OSError):
                total += cpu_of(one)
    return total


def _server(display: str) -> int:
    """Return the PID of a display's X server."""
    with socket.socket(socket.AF_UNIX) as asking:
        asking.connect(f"/tmp/.X11-unix/X{display[1:]}")
        credentials = asking.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
    return int.from_bytes(credentials[:4], sys.byteorder)


@asynccontextmanager
async def working(display: str, load: str) -> AsyncIterator[None]:
    """Run a workload on the display during the block."""
    reading, writing = os.pipe()
    command = [sys.executable, "-P", "-m", "tests.bench.desk", "--display", display, "--answer", load]
    async with trio.lowlevel.FdStream(reading) as output, child(command, stdout=writing, stderr=2):
        os.close(writing)
        if not await output.receive_some(64):
            raise NoDisplayError(f"{display} is not usable")
        yield


async def _own_cost() -> dict[str, float]:
    """Return the X server's CPU use for each workload without a viewer."""
    found = {}
    async with virtual_display(*SIZE) as display:
        for load in LOADS:
            async with working(display, load):
                before = cpu_of(_server(display))
                await trio.sleep(IDLE_S)
                found[load] = (cpu_of(_server(display)) - before) / IDLE_S * 100
    return found


async def _until(guest: Guest, letter: int, seconds: float = FIRST_S) -> bool:
    """Wait until the guest's latest reading is this letter. Return False on timeout."""
    with trio.move_on_after(seconds):
        while not guest.seen or guest.seen[-1].letter != letter:
            await trio.sleep(0.01)
        return True
    return False


async def type_keys(guest: Guest, chance: random.Random) -> list[float]:
    """Type all KEYS, and return the ms until each one, or a later one, appeared. Keys that never appear are omitted."""
    pressed, began = list[float](), len(guest.seen) - 1
    for letter in KEYS:
        pressed.append(time.monotonic())
        await guest.press(letter)
        await trio.sleep(chance.uniform(*APART_S))
    await _until(guest, len(KEYS), LAST_S)
    shown = [(one.at, one.letter) for one in guest.seen[began:]]
    first = [
        min((at for at, letter in shown if at > when and letter >= n), default=0) - when
        for n, when in enumerate(pressed, 1)
    ]
    return [1000 * took for took in first if took > 0]


async def _visit(remote: Remote, host: Host, kind: str, over: Lines, own: dict[str, float]) -> AsyncIterator[Row]:
    """Connect one guest, and yield a row for each workload."""
    pids, chance = [*host.processes, _server(host.display)], random.Random(kind)
    async with over(host.dial) as way, AsyncExitStack() as until:
        guest: Guest | None = None
        for load in LOADS:
            async with working(host.display, load):
                guest = guest or await until.enter_async_context(host.visit(way.port))
                if not await _until(guest, 0):
                    raise NoDisplayError(f"{remote.name} shows nothing")
                first = guest.seen[0].at - way.opened
                await trio.sleep(SETTLE_S)
                frames, down, cpu, at = len(guest.seen), way.down, _cpu(pids), time.monotonic()
                if load == "rest":
                    await trio.sleep(IDLE_S)
                took = [] if load == "rest" else await type_keys(guest, chance)
                lasted = time.monotonic() - at
                kb, cost = (way.down - down) / 1000 / lasted, (_cpu(pids) - cpu) / lasted * 100 - own[load]
                pictures = sum(one.picture != before.picture for before, one in pairwise(guest.seen[frames - 1 :]))
                took = took or await type_keys(guest, chance)
            await _until(guest, NOTHING[0])
            key, worst = (round(statistics.median(took)), round(max(took))) if took else (0, 0)
            yield Row(
                remote.name,
                kind,
                load,
                round(first, 2),
                key,
                worst,
                len(took),
                round(pictures / lasted, 1),
                round(kb, 1),
                round(cost, 1),
            )


async def _measure(remotes: Sequence[Remote], rtts: Sequence[int], place: Path, *, over_tor: bool) -> list[Row]:
    rows, own = list[Row](), await _own_cost()
    async with AsyncExitStack() as until:
        lines: Mapping[str, Lines] = {f"+{rtt} ms": partial(line, rtt_ms=rtt, mbit=MBIT) for rtt in rtts}
        if over_tor:
            lines = {"Tor": (await until.enter_async_context(onions(place / "tor"))).line}
        for remote in remotes:
            if missing_programs := remote.missing_programs:
                print(f"  skipping {remote.name}: {' and '.join(missing_programs)} not installed", file=sys.stderr)
                continue
            with tempfile.TemporaryDirectory(prefix="ses-") as folder:
                async with remote.host(Path(folder)) as host:
                    for kind, over in lines.items():
                        print(f"  {remote.name}, {kind}", file=sys.stderr, flush=True)
                        rows += [row async for row in _visit(remote, host, kind, over, own)]
    return rows


def _print(rows: Sequence[Row], kind: str) -> None:
    """Print one table, with a row per product and the values for all workloads in each cell."""
    found: dict[str, list[Row]] = {}
    for row in rows:
        if row.line == kind:
            found.setdefault(row.product, []).append(row)
    lines = [[kind, "first s", *(f"key: {load}" for load in LOADS), "frames/s", "kB/s", "% of a core"]]
    for name, loads in found.items():
        keys = [f"{one.key_ms}/{one.key_worst_ms}" + " (lost some)" * (one.keys_seen < len(KEYS)) for one in loads]
        figures = [
            "  ".join(f"{value:g}" for value in values)
            for values in (
                [one.pictures_s for one in loads[1:]],
                [one.kb_s for one in loads],
                [one.cpu for one in loads],
            )
        ]
        lines.append([name, f"{loads[0].first_picture_s:g}", *keys, *figures])
    table(lines)


def main(
    _folder: Path,
    _rounds: int,
    *,
    only: Sequence[str] = (),
    rtts: Sequence[int] = (),
    over_tor: bool = False,
    as_json: bool = False,
) -> None:
    """Measure and print all products, or those whose name starts with an entry of `only`."""
    remotes = [one for one in REMOTES if not only or one.name.lower().startswith(tuple(map(str.lower, only)))]
    with tempfile.TemporaryDirectory(prefix="sb-") as place:
        share_x_cookie(Path(place))
        rows = trio.run(partial(_measure, remotes, rtts or RTTS, Path(place), over_tor=over_tor))
    if as_json:
        print(json.dumps([asdict(row) for row in rows]))
        return
    for kind in dict.fromkeys(row.line for row in rows):
        _print(rows, kind)

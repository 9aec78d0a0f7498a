"""Benchmark of a remote desktop over a slow link, compared with other products: key latency, frame rate and load.

The guest uses each product's own viewer. A band on the desktop encodes the last letter typed and the frame
number, and the guest's view of it is sampled every 4 ms. All products use the same link: either a simulated one or an
onion service. The workloads are a still page (`rest`), the guest typing on that page (`typing`), and the guest typing
while the page scrolls or a video plays.
"""

import json
import os
import random
import socket
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, suppress
from dataclasses import asdict, dataclass, replace
from functools import partial
from itertools import dropwhile
from math import inf
from pathlib import Path
from typing import Any, Final

import trio

from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from pipeline.sources.x11.display import NoDisplayError
from tests.bench.line import Line, line, onions
from tests.bench.measure import table
from tests.bench.novnc import NOVNC
from tests.bench.remotes import (
    NOTHING,
    SIZE,
    Guest,
    Host,
    Remote,
    ScreenGuest,
    Size,
    count_pictures,
    peers,
    save_screen,
    share_x_cookie,
)
from tests.bench.sharing import ENCLOSED, LUCID, OLDER_RELEASES, RELEASE

MBIT: Final = 4
RTTS: Final = (0, 300, 700)
ROUNDS: Final = 1
WORKLOADS: Final = {"typing": "rest", "scrolling": "scrolling", "video": "video"}
"""What the desktop does by itself (desk.py) while the guest types, for each name of `--workloads`."""
KEYS: Final = "abcdefghijklmnopqrst"
APART_S: Final = (0.2, 0.4)
"""The range of intervals between keystrokes."""
PAUSE_S: Final = (2.0, 3.0)
"""The range of pauses between bursts of KEYS. A keyframe that is due starts just before the guest types on."""
OWN_S, SETTLE_S, LAST_S, FIRST_S = 2.0, 1.0, 4.0, 30.0
IDLE_SETTLE_S, IDLE_S = 3.0, 8.0
"""The idle cost is small, so it is measured for longer, and only after the work of a new connection is over."""
Lines = Callable[[Callable[[], Awaitable[Any]]], AbstractAsyncContextManager[Line]]
SMALLEST: Final = {"rtts": (300,)}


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
    """Per burst, rounded down."""
    pictures_s: float
    kb_s: float
    """Sent to the guest. For the idle workload it is measured without typing."""
    cpu: float
    """The % of a core on the owner's machine, excluding the X server's cost for the workload itself."""
    size: str
    frame_cpu_ms: float | None
    """The CPU time for each frame that the guest saw."""
    cpu_ratio: float | None = None
    """`cpu` divided by that of the last release, if the run includes it."""


@dataclass(frozen=True, slots=True)
class _Plan:
    """What is measured for every product."""

    loads: Sequence[str]
    rounds: int
    bursts: int
    pictures: Path | None
    """The directory for screenshots of the viewers."""
    later: tuple[int, float] | None = None
    """The round trip and the rate to which the link changes when the first measurement begins."""


def _tree(pid: int) -> list[int]:
    """Return the PIDs of a process and its running descendants."""
    children = list[str]()
    with suppress(OSError):
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with suppress(OSError):
                children += (thread / "children").read_text().split()
    return [pid, *(one for started in children for one in _tree(int(started)))]


def _cpu(pids: Sequence[int]) -> float:
    """Return the CPU seconds of these processes and their descendants, from the scheduler's nanosecond counters."""
    total = 0.0
    for pid in (one for root in pids for one in _tree(root)):
        with suppress(OSError):
            total += time.clock_gettime(~pid << 3 | 2)  # the result of clock_getcpuclockid(3), which Python lacks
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


async def _own_cost(size: Size, loads: Sequence[str]) -> dict[str, float]:
    """Return the X server's CPU use for each workload without a viewer."""
    costs = {}
    async with virtual_display(*size) as display:
        for load in loads:
            async with working(display, load):
                before = _cpu([_server(display)])
                await trio.sleep(OWN_S)
                costs[load] = (_cpu([_server(display)]) - before) / OWN_S * 100
    return costs


async def _until(guest: Guest, letter: int, seconds: float = FIRST_S) -> bool:
    """Wait until the guest's latest reading is this letter. Return False on timeout."""
    with trio.move_on_after(seconds):
        while not guest.seen or guest.seen[-1].letter != letter:
            await trio.sleep(0.01)
        return True
    return False


async def type_keys(guest: Guest, chance: random.Random, last_s: float = LAST_S) -> list[float]:
    """Type all KEYS, and return the ms until each one, or a later one, appeared. Keys that never appear are omitted."""
    pressed, began = list[float](), len(guest.seen) - 1
    for letter in KEYS:
        pressed.append(time.monotonic())
        await guest.press(letter)
        await trio.sleep(chance.uniform(*APART_S))
    await _until(guest, len(KEYS), last_s)
    earlier = guest.seen[began].letter  # the end of an earlier burst
    readings = dropwhile(lambda one: one.letter in {earlier, NOTHING[0]}, guest.seen[began:])
    shown = [(one.at, one.letter) for one in readings]
    first = [
        min((at for at, letter in shown if at > when and letter >= n), default=0) - when
        for n, when in enumerate(pressed, 1)
    ]
    return [1000 * took for took in first if took > 0]


async def _visit(
    remote: Remote, host: Host, size: Size, kind: str, over: Lines, own: dict[str, float], plan: _Plan
) -> AsyncIterator[Row]:
    """Connect one guest, and yield a row for each workload."""
    pids, chance = [*host.processes, _server(host.display)], random.Random(kind)

    async def measure(guest: Guest, name: str, own_cpu: float) -> Row:
        frames, down, cpu, at = len(guest.seen), way.down, _cpu(pids), time.monotonic()
        if name == "rest":
            await trio.sleep(IDLE_S)
        took = list[float]()
        for burst in range(0 if name == "rest" else plan.bursts):
            await trio.sleep(chance.uniform(*PAUSE_S) if burst else 0)
            took += await type_keys(guest, chance)
        lasted = time.monotonic() - at
        cost = (_cpu(pids) - cpu) / lasted * 100 - own_cpu
        rate = count_pictures(guest.seen[frames - 1 :], name) / lasted
        return Row(
            product=remote.name,
            line=kind,
            load=name,
            first_picture_s=round(guest.seen[0].at - way.opened, 2),
            key_ms=round(statistics.median(took or [0])),
            key_worst_ms=round(max(took, default=0)),
            keys_seen=len(took) // plan.bursts,
            pictures_s=round(rate, 1),
            kb_s=round((way.down - down) / 1000 / lasted, 1),
            cpu=round(cost, 2),
            size=f"{size[0]}x{size[1]}",
            frame_cpu_ms=round(10 * cost / rate, 1) if rate else None,
        )

    async with over(host.dial) as way, AsyncExitStack() as until:
        guest: Guest | None = None
        for load in plan.loads:
            async with working(host.display, load):
                guest = guest or await until.enter_async_context(host.visit(way.port))
                if not await _until(guest, 0):
                    raise NoDisplayError(f"{remote.name} shows nothing")
                await trio.sleep(IDLE_SETTLE_S if load == "rest" else SETTLE_S)
                if plan.later:
                    way.change(*plan.later)
                rows = [await measure(guest, load, own[load])]
                if load == "rest":
                    keys = await measure(guest, "typing", own[load])
                    idle = replace(
                        rows[0], key_ms=keys.key_ms, key_worst_ms=keys.key_worst_ms, keys_seen=keys.keys_seen
                    )
                    rows = [idle, keys]
                if plan.pictures and isinstance(guest, ScreenGuest):
                    save_screen(guest.display, plan.pictures / f"session-{remote.name.lower()}-{load}.png")
            await _until(guest, NOTHING[0])
            for row in rows:
                yield row


async def _measure(
    remotes: Sequence[Remote],
    sizes: Sequence[Size],
    lines: Mapping[str, Lines],
    directory: Path,
    plan: _Plan,
    *,
    over_tor: bool,
) -> list[Row]:
    rows = list[Row]()
    async with AsyncExitStack() as until:
        if over_tor:
            lines = {"Tor": (await until.enter_async_context(onions(directory / "tor"))).line}
        for size in sizes:
            own = await _own_cost(size, plan.loads)
            usable = [remote for remote in remotes if _is_usable(remote, size)]
            for remote in (one for number in range(plan.rounds) for one in usable[:: -1 if number % 2 else 1]):
                with tempfile.TemporaryDirectory(prefix="ses-") as folder:
                    async with remote.host(Path(folder), size) as host:
                        for kind, over in lines.items():
                            print(f"  {remote.name}, {size[0]}x{size[1]}, {kind}", file=sys.stderr, flush=True)
                            rows += [row async for row in _visit(remote, host, size, kind, over, own, plan)]
    return rows


def _is_usable(remote: Remote, size: Size) -> bool:
    """Return whether a product can be measured at this size, and print the reason if not."""
    if missing := remote.missing_programs:
        print(f"  skipping {remote.name}: {' and '.join(missing)} not installed", file=sys.stderr)
        return False
    if remote is NOVNC and size != SIZE:
        print(f"  skipping {remote.name}: its browser window has a fixed size", file=sys.stderr)
        return False
    return True


def merge_rounds(rows: Sequence[Row]) -> list[Row]:
    """Replace the rounds of each measurement by their medians, with the worst key and the fewest keys seen."""
    rounds = defaultdict[tuple[str, ...], list[Row]](list)
    for row in rows:
        rounds[row.size, row.line, row.product, row.load].append(row)

    def median(own: Sequence[Row], name: str) -> float | None:
        figures = [figure for row in own if (figure := getattr(row, name)) is not None]
        return round(statistics.median(figures), 2) if figures else None

    return [
        replace(
            own[0],
            key_ms=round(statistics.median([row.key_ms for row in own if row.key_ms] or [0])),
            key_worst_ms=max(row.key_worst_ms for row in own),
            keys_seen=min(row.keys_seen for row in own),
            **{name: median(own, name) for name in ("first_picture_s", "pictures_s", "kb_s", "cpu", "frame_cpu_ms")},
        )
        for own in rounds.values()
    ]


def _with_ratios(rows: Sequence[Row]) -> list[Row]:
    """Relate each row's CPU use to that of the release under the same conditions."""
    release = {(row.size, row.line, row.load): row.cpu for row in rows if row.product == RELEASE.name}
    return [
        replace(row, cpu_ratio=round(row.cpu / base, 2))
        if (base := release.get((row.size, row.line, row.load)))
        else row
        for row in rows
    ]


def _print(rows: Sequence[Row], size: str, kind: str) -> None:
    """Print one table, with a row for each product and workload."""
    columns = ["first s", "workload", "key ms: median/worst", "frames/s", "kB/s", "% of a core", "CPU ms/frame"]
    lines = [[f"{size}, {kind}", *columns, f"CPU/{RELEASE.name}"]]
    previous = None
    for row in (row for row in rows if (row.size, row.line) == (size, kind)):
        is_idle = row.load == "rest"
        keys = f"{row.key_ms}/{row.key_worst_ms}" + " (lost some)" * (row.keys_seen < len(KEYS))
        figures = (None if is_idle else row.pictures_s, row.kb_s, row.cpu, row.frame_cpu_ms, row.cpu_ratio)
        start = ["", ""] if row.product == previous else [row.product, f"{row.first_picture_s:g}"]
        workload, previous = ["idle", ""] if is_idle else [row.load, keys], row.product
        lines.append([*start, *workload, *("" if figure is None else f"{figure:g}" for figure in figures)])
    has_ratios = any(row.cpu_ratio is not None for row in rows)
    table(lines if has_ratios else [cells[:-1] for cells in lines])


def main(
    _folder: Path,
    rounds: int,
    *,
    only: Sequence[str] = (),
    products: Sequence[str] = (),
    workloads: Sequence[str] = (*WORKLOADS,),
    rtts: Sequence[int] = (),
    sizes: Sequence[Size] = (),
    mbit: float | None = None,
    then: tuple[int, float] | None = None,
    bursts: int = 1,
    jitters: bool = False,
    over_tor: bool = False,
    as_json: bool = False,
    out: Path | None = None,
) -> None:
    """Measure and print all products, or those whose name starts with an entry of `only` or `products`."""
    only = [*only, *products]
    offered = (
        LUCID,
        RELEASE,
        *peers(min(mbit or MBIT, then[1] if then else inf)),
        NOVNC,
        *((ENCLOSED, *OLDER_RELEASES) if only else ()),
    )
    names = [remote.name.lower() for remote in offered]
    if unknown := [prefix for prefix in only if not any(name.startswith(prefix.lower()) for name in names)]:
        sys.exit(f"there is no product {unknown[0]}: choose from {', '.join(names)}")
    remotes = [one for one in offered if not only or one.name.lower().startswith(tuple(map(str.lower, only)))]
    suffix = (f", {mbit:g} Mbit/s" if mbit else "") + ", jitter and stalls" * jitters
    suffix += f", then +{then[0]} ms and {then[1]:g} Mbit/s" if then else ""
    lines: Mapping[str, Lines] = {
        f"+{rtt} ms{suffix}": partial(line, rtt_ms=rtt, mbit=mbit or MBIT, jitters=jitters) for rtt in rtts or RTTS
    }
    plan = _Plan([WORKLOADS[workload] for workload in workloads], rounds, bursts, out, then)
    with tempfile.TemporaryDirectory(prefix="sb-") as folder:
        share_x_cookie(Path(folder))
        rows = trio.run(partial(_measure, remotes, sizes or [SIZE], lines, Path(folder), plan, over_tor=over_tor))
    rows = _with_ratios(merge_rounds(rows))
    if as_json:
        print(json.dumps([asdict(row) for row in rows]))
        return
    for size, kind in dict.fromkeys((row.size, row.line) for row in rows):
        _print(rows, size, kind)

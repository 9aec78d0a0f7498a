"""Benchmark of sharing by link with a browser, over a private Tor network.

link_share.py compares key latency with other products, and unattended.py measures unattended access with the same
browser and link. stages.py breaks a key's delay down. distant.py runs whole sessions on a network with distances and
stalls, and circuit_cost.py counts their circuits.
"""

import json
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import asdict
from functools import partial
from itertools import product
from pathlib import Path
from typing import Final

import trio

from node.testbed.tor_network import tor_network
from node.tor.interface import ManagedTor, Tor, TorLimits
from node.tor.onion import Onion
from node.tor.socks import dial_onion
from node.tor.supervisor import open_tor
from tests.bench.browser_guest import tor_browser
from tests.bench.circuit_cost import VISITS, CostRow, measure_cost, print_cost
from tests.bench.distant import DistantResult, measure_distant, print_distant
from tests.bench.distant_plan import LAYOUTS, LENGTH, SESSIONS, SessionLength
from tests.bench.line import Line, listening_at, reachable_onion
from tests.bench.link_share import BURSTS, Row, Testbed, choose_products, compare, print_share
from tests.bench.novnc import NOVNC
from tests.bench.remotes import share_x_cookie
from tests.bench.session import MBIT
from tests.bench.stages import BrowserLog, StageRow, measure_stages, print_stages
from tests.bench.unattended import WAITING_S, AccessRow, measure_access, print_access

RTTS: Final = (0, 300)
PARTS: Final = ("share", "stages", "access", "cost", "distant")
ROUNDS: Final = 2
PINGS: Final = 7
SMALLEST: Final = {
    "rtts": (300,),
    "bursts": 1,
    "waiting_s": 1,
    "visits": ((2, 5),),
    "layouts": (1,),
    "sessions": 1,
    "length": SessionLength(settling_s=0, calm_keys=2, stalled_keys=2),
}


async def _echo(stream: trio.SocketStream) -> None:
    with suppress(trio.BrokenResourceError):
        async for data in stream:
            await stream.send_all(data)


async def _ping(socks: Path, echo: Onion) -> list[float]:
    times_ms = []
    async with await dial_onion(socks, echo, 80, "echo") as stream:
        for _ in range(PINGS):
            started = time.monotonic()
            await stream.send_all(b".")
            await stream.receive_some(1)
            times_ms.append(1000 * (time.monotonic() - started))
    return times_ms


@asynccontextmanager
async def _testbed(
    folder: Path, torrc: str, client: Path, host: Tor, added_ms: int, mbit: float, pictures: Path | None, stdout: int
) -> AsyncIterator[Testbed]:
    """Run a browser whose link to its tor adds `added_ms`, and an onion service that echoes."""
    folder.mkdir()
    socks = folder / "socks"
    slow = Line(partial(trio.open_unix_socket, client), added_ms, mbit)
    async with (
        listening_at(socks, slow.serve),
        listening_at(folder / "echo", _echo),
        tor_browser(folder / "browser", socks, stdout) as browser,
    ):
        ping = partial(_ping, socks, await reachable_onion(host, folder / "echo"))
        yield Testbed(folder, torrc, host, browser, slow, added_ms, ping, pictures)


async def _access(bed: Testbed, rounds: int, waiting_s: int) -> list[AccessRow]:
    round_trip_ms = round(statistics.median(await bed.ping()))
    return [await measure_access(bed.folder, bed.torrc, bed.browser, rounds, bed.added_ms, round_trip_ms, waiting_s)]


async def _measure(
    folder: Path,
    rtts: Sequence[int],
    mbit: float,
    pictures: Path | None,
    parts: dict[str, Callable[[Testbed], Awaitable[list]]],
    stdout: int = subprocess.DEVNULL,
) -> dict[str, list]:
    """Return the rows of each part, which gets a new browser for each round-trip time. That prints to `stdout`."""
    rows = {part: [] for part in parts}
    async with (
        tor_network(folder / "net") as net,
        open_tor(ManagedTor(folder / "host", net.torrc), TorLimits()) as host,
    ):
        client = await net.client(0)
        status = host.status()
        while status.progress != 100:
            status = await host.changed(status)
        for number, (added_ms, part) in enumerate(product(rtts, parts)):
            print(f"  {part}, Tor +{added_ms} ms", file=sys.stderr, flush=True)
            own = folder / str(number)
            async with _testbed(own, net.torrc, client.socks, host, added_ms, mbit, pictures, stdout) as bed:
                rows[part] += await parts[part](bed)
    return rows


def main(
    _folder: Path,
    rounds: int,
    *,
    only: Sequence[str] = (),
    products: Sequence[str] = (),
    workloads: Sequence[str] = ("scrolling",),
    bursts: int = BURSTS,
    rtts: Sequence[int] = (),
    mbit: float | None = None,
    layouts: Sequence[int] = LAYOUTS,
    sessions: int = SESSIONS,
    is_short: bool = False,
    as_json: bool = False,
    out: Path | None = None,
    waiting_s: int = WAITING_S,
    visits: Sequence[tuple[int, int]] = VISITS,
    length: SessionLength = LENGTH,
) -> None:
    """Measure and print the chosen parts. `rounds` applies to share, stages and access."""
    parts = only or PARTS
    if unknown := sorted({*parts} - {*PARTS}):
        sys.exit(f"there is no part {unknown[0]}: choose from {', '.join(PARTS)}")
    compared = choose_products(products) if "share" in parts else []
    if "distant" in parts and not is_short and (missing := NOVNC.missing_programs):
        sys.exit(f"{' and '.join(missing)} not installed: run ./lucid bench link")
    nearby = {
        "share": partial(compare, products=compared, workloads=workloads, rounds=rounds, bursts=bursts),
        "access": partial(_access, rounds=rounds, waiting_s=waiting_s),
    }
    rows, stage_rows, access_rows, cost_rows, distant = [], [], [], [], {}
    with tempfile.TemporaryDirectory(prefix="lb-", ignore_cleanup_errors=True) as folder:
        share_x_cookie(Path(folder))
        if chosen := {part: nearby[part] for part in parts if part in nearby}:
            results = trio.run(_measure, Path(folder), rtts or RTTS, mbit or MBIT, out, chosen)
            rows, access_rows = results.get("share", []), results.get("access", [])
        if "stages" in parts:
            with closing(BrowserLog()) as log:
                probed = {"stages": partial(measure_stages, log=log, rounds=rounds, bursts=bursts)}
                (own := Path(folder, "stages")).mkdir()
                stage_rows = trio.run(_measure, own, rtts or RTTS, mbit or MBIT, None, probed, log.stdout)["stages"]
        if "cost" in parts:
            cost_rows = trio.run(measure_cost, Path(folder), layouts[0], visits)
        if "distant" in parts:
            distant = trio.run(partial(measure_distant, is_short=is_short), Path(folder), layouts, sessions, length)
    if as_json:
        samples = [{"product": name, **asdict(result)} for name, result in distant.items()]
        print(json.dumps([*map(asdict, (*rows, *stage_rows, *access_rows, *cost_rows)), *samples]))
        return
    _print(rows, stage_rows, access_rows, cost_rows, distant)


def _print(
    rows: list[Row],
    stage_rows: list[StageRow],
    access_rows: list[AccessRow],
    cost_rows: list[CostRow],
    distant: dict[str, DistantResult],
) -> None:
    print_share(rows)
    if stage_rows:
        print_stages(stage_rows)
    if access_rows:
        print_access(access_rows)
    if cost_rows:
        print_cost(cost_rows)
    if distant:
        print_distant(distant)

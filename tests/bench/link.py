"""Benchmark of sharing by link, beside noVNC in the same browser, over a private Tor network.

    Firefox ── simulated link ── tor ── private Tor network ── tor ── `share --link`, or websockify and TigerVNC

Each `share` starts in a new data directory, so its time includes creating the keys and starting tor. The desktop
scrolls throughout. tests/bench/unattended.py measures unattended access with the same browser and link, and
tests/bench/distant.py whole sessions on a network with distances and stalls. tests/bench/circuit_cost.py counts
their circuits.
"""

import json
import random
import secrets
import statistics
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import asdict, dataclass
from functools import partial
from itertools import product
from pathlib import Path
from typing import Final

import trio

from node.testbed.tor_network import tor_network
from node.tor.interface import ManagedTor, OnionService, Tor, TorLimits
from node.tor.onion import Onion
from node.tor.socks import DialFailedError, dial_onion
from node.tor.supervisor import open_tor
from node.virtual_desktops.x_server import virtual_display
from tests.bench.browser_guest import TorBrowser, tor_browser
from tests.bench.circuit_cost import VISITS, CostRow, measure_cost, print_cost
from tests.bench.distant import DistantResult, measure_distant, print_distant
from tests.bench.distant_guests import THIS, sharing
from tests.bench.distant_plan import LAYOUTS, LENGTH, SESSIONS, SessionLength
from tests.bench.line import LOOPBACK_MBIT, Handler, Line, listening_at
from tests.bench.measure import table
from tests.bench.novnc import NOVNC, PAGE
from tests.bench.remotes import SIZE, share_x_cookie
from tests.bench.session import KEYS, MBIT, SETTLE_S, type_keys, working
from tests.bench.unattended import WAITING_S, AccessRow, measure_access, print_access
from tests.system.waiting import awaited

RTTS: Final = (0, 300)
PARTS: Final = ("share", "access", "cost", "distant")
PINGS: Final = 7
ONE_CIRCUIT: Final = "Lucid, one circuit"
SMALLEST: Final = {
    "rtts": (300,),
    "waiting_s": 1,
    "visits": ((2, 5),),
    "layouts": (1,),
    "sessions": 1,
    "length": SessionLength(settling_s=0, calm_keys=2, stalled_keys=2),
}


@dataclass(frozen=True, slots=True)
class Row:
    """The results of one product at one added round-trip time."""

    added_ms: int
    round_trip_ms: int
    """The median echo time through the simulated link and an onion service."""
    product: str
    reachable_s: float | None
    """From the start of `share` until it reports that the link is reachable."""
    first_picture_s: float
    """From opening the address until the desktop is on the guest's screen, including the consent."""
    key_ms: int
    key_worst_ms: int
    keys_seen: int


@asynccontextmanager
async def _onion(tor: Tor, path: Path, serve: Handler) -> AsyncIterator[Onion]:
    """Serve a new onion service during the block, which starts once the service responds."""
    async with listening_at(path, serve):
        onion = await tor.serve(OnionService(secrets.token_bytes(32), {80: path}))

        async def responds() -> bool:
            with suppress(DialFailedError):
                await (await tor.dial(onion, 80, "probe")).aclose()
                return True
            return False

        await awaited("onion service", responds)
        yield onion


async def _echo(stream: trio.SocketStream) -> None:
    with suppress(trio.BrokenResourceError):
        async for data in stream:
            await stream.send_all(data)


async def _round_trip_ms(socks: Path, echo: Onion) -> int:
    times = []
    async with await dial_onion(socks, echo, 80, "echo") as stream:
        for _ in range(PINGS):
            started = time.monotonic()
            await stream.send_all(b".")
            await stream.receive_some(1)
            times.append(1000 * (time.monotonic() - started))
    return round(statistics.median(times))


@asynccontextmanager
async def _share(home: Path, torrc: str, display: str, settings: str) -> AsyncIterator[tuple[str, float]]:
    """Run `share --link` in a new data directory. Yield the link and the seconds until it was reachable."""
    home.mkdir(mode=0o700)
    (home / "torrc").write_text(torrc)
    if settings:
        (home / "config.toml").write_text(settings)
    (passphrase := home.with_suffix(".passphrase")).write_text(secrets.token_hex())
    started = time.monotonic()
    async with sharing([*THIS, "--home", str(home), "--json"], display, "--passphrase-file", str(passphrase)) as share:
        yield share["link"], round(time.monotonic() - started, 2)


async def _visit(browser: TorBrowser, url: str, *, asks_consent: bool) -> tuple[float, int, int, int]:
    """Return the seconds to the first picture, the median and worst key latency, and the number of keys seen."""
    opened = time.monotonic()
    async with browser.visit(url, asks_consent=asks_consent) as guest:
        await awaited("picture", lambda: guest.seen)
        guest.click()
        await trio.sleep(SETTLE_S)
        took = await type_keys(guest, random.Random(0)) or [0]
    first = round(guest.seen[0].at - opened, 2)
    return first, round(statistics.median(took)), round(max(took)), sum(map(bool, took))


async def _compare(folder: Path, torrc: str, browser: TorBrowser, host: Tor, line: Callable[..., Row]) -> list[Row]:
    """Measure all products in one browser. `line` makes a row from a product's name and its figures."""
    rows = []
    for number, name in enumerate(("Lucid", ONE_CIRCUIT)):
        settings = "[tor]\nseveral_circuits = false\n" * (name == ONE_CIRCUIT)
        async with (
            virtual_display(*SIZE) as display,
            working(display, "scrolling"),
            _share(folder / f"home{number}", torrc, display, settings) as (link, reachable),
        ):
            figures = await _visit(browser, link, asks_consent=True)
            rows.append(line(f"{name} ({await browser.page.run('return lucid.decoder')})", reachable, *figures))
            await browser.page.show("about:blank")
    async with NOVNC.host(folder, SIZE) as vnc, working(vnc.display, "scrolling"):
        async with _onion(host, folder / "vnc", Line(vnc.dial, 0, LOOPBACK_MBIT).serve) as onion:
            figures = await _visit(browser, f"http://{onion}.onion/{PAGE}", asks_consent=False)
    return [*rows, line(NOVNC.name, None, *figures)]


@asynccontextmanager
async def _distant_browser(
    folder: Path, added_ms: int, mbit: float, client: Path, host: Tor
) -> AsyncIterator[tuple[TorBrowser, int]]:
    """Yield a browser whose link to its tor adds `added_ms`, and the measured round trip in ms."""
    folder.mkdir()
    socks = folder / "socks"
    slow = Line(partial(trio.open_unix_socket, client), added_ms, mbit)
    async with listening_at(socks, slow.serve), tor_browser(folder / "browser", socks) as browser:
        async with _onion(host, folder / "echo", _echo) as echo:
            round_trip = await _round_trip_ms(socks, echo)
        yield browser, round_trip


async def _measure(
    folder: Path, rtts: Sequence[int], mbit: float, parts: Sequence[str], rounds: int, waiting_s: int
) -> tuple[list[Row], list[AccessRow]]:
    rows, access_rows = list[Row](), list[AccessRow]()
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
            async with _distant_browser(own, added_ms, mbit, client.socks, host) as (browser, round_trip):
                if part == "share":
                    rows += await _compare(own, net.torrc, browser, host, partial(Row, added_ms, round_trip))
                else:
                    access_rows.append(
                        await measure_access(own, net.torrc, browser, rounds, added_ms, round_trip, waiting_s)
                    )
    return rows, access_rows


def _cells(row: Row) -> list[str]:
    return [
        row.product,
        f"Tor +{row.added_ms} ms",
        str(row.round_trip_ms),
        "–" if row.reachable_s is None else f"{row.reachable_s:g}",
        f"{row.first_picture_s:g}",
        f"{row.key_ms}/{row.key_worst_ms}" + " (lost some)" * (row.keys_seen < len(KEYS)),
        f"{row.key_ms / max(1, row.round_trip_ms):.2f}",
    ]


def main(
    _folder: Path,
    rounds: int,
    *,
    only: Sequence[str] = (),
    rtts: Sequence[int] = (),
    mbit: float | None = None,
    layouts: Sequence[int] = LAYOUTS,
    sessions: int = SESSIONS,
    is_short: bool = False,
    as_json: bool = False,
    waiting_s: int = WAITING_S,
    visits: Sequence[tuple[int, int]] = VISITS,
    length: SessionLength = LENGTH,
) -> None:
    """Measure and print the chosen parts. `rounds` applies to unattended access."""
    parts = only or PARTS
    if unknown := sorted({*parts} - {*PARTS}):
        sys.exit(f"there is no part {unknown[0]}: choose from {', '.join(PARTS)}")
    needs_novnc = "share" in parts or ("distant" in parts and not is_short)
    if needs_novnc and (missing := NOVNC.missing_programs):
        sys.exit(f"{' and '.join(missing)} not installed: run ./lucid bench link")
    rows, access_rows, cost_rows, distant = [], [], [], {}
    with tempfile.TemporaryDirectory(prefix="lb-", ignore_cleanup_errors=True) as folder:
        share_x_cookie(Path(folder))
        if nearby := [part for part in parts if part in {"share", "access"}]:
            rows, access_rows = trio.run(_measure, Path(folder), rtts or RTTS, mbit or MBIT, nearby, rounds, waiting_s)
        if "cost" in parts:
            cost_rows = trio.run(measure_cost, Path(folder), layouts[0], visits)
        if "distant" in parts:
            distant = trio.run(partial(measure_distant, is_short=is_short), Path(folder), layouts, sessions, length)
    if as_json:
        samples = [{"product": name, **asdict(result)} for name, result in distant.items()]
        print(json.dumps([*map(asdict, (*rows, *access_rows, *cost_rows)), *samples]))
        return
    _print(rows, access_rows, cost_rows, distant)


def _print(
    rows: list[Row], access_rows: list[AccessRow], cost_rows: list[CostRow], distant: dict[str, DistantResult]
) -> None:
    if rows:
        header = ["", "link", "round trip ms", "reachable s", "first picture s", "key: scrolling", "× round trip"]
        table([header, *map(_cells, rows)])
    if access_rows:
        print_access(access_rows)
    if cost_rows:
        print_cost(cost_rows)
    if distant:
        print_distant(distant)

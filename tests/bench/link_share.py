"""The part of `./lucid bench link` that compares `share --link` with other products, in one browser.

    Firefox ── simulated link ── tor ── private Tor network ── tor ── `share --link`, noVNC or Selkies

All products show the same desktop. After one visit that is not measured, each round gives every product a new session
at a new onion address. Every other round runs them in reverse order, so that a drift of the machine's speed affects all
alike. Each `share` starts in a new data directory, so its time includes creating the keys and starting tor. The guest
starts typing a second after the first picture, while Lucid still tries further circuits.
"""

import math
import random
import secrets
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from typing import Final

import trio

from node.tor.interface import Tor
from node.virtual_desktops.x_server import virtual_display
from tests.bench.browser_guest import TorBrowser
from tests.bench.distant_guests import THIS, sharing
from tests.bench.line import Line, reachable_onion
from tests.bench.measure import table
from tests.bench.novnc import NOVNC, PAGE, serve_novnc
from tests.bench.remotes import SIZE, count_pictures, missing_programs, save_screen
from tests.bench.selkies import SELKIES, serve_selkies
from tests.bench.session import KEYS, SETTLE_S, WORKLOADS, type_keys, working
from tests.released.archives import check_out_program
from tests.system.waiting import awaited

BURSTS: Final = 3
LAST_KEY_S: Final = 15.0
"""How long the last key of a burst may take, so that a product that falls behind is measured and not cut off."""


@dataclass(frozen=True, slots=True)
class Testbed:
    """What the products of one comparison have in common."""

    folder: Path
    torrc: str
    host: Tor
    """The tor of the products that do not start their own."""
    browser: TorBrowser
    line: Line
    """The link between the browser and its tor."""
    added_ms: int
    ping: Callable[[], Awaitable[list[float]]]
    """Returns some echo times in ms, through the link and an onion service."""
    pictures: Path | None
    """The directory for a screenshot of each product."""


@dataclass(frozen=True, slots=True)
class Offer:
    """A desktop that a browser can open."""

    url: str
    reachable_s: float | None = None


@dataclass(frozen=True, slots=True)
class Product:
    """A way to show a display to a browser."""

    option: str
    """Its name for `--products`."""
    name: str
    offer: Callable[[Testbed, Path, str], AbstractAsyncContextManager[Offer]]
    """Offers a display during a block, with its files in an empty directory."""
    missing_programs: Sequence[str] = ()
    is_lucid: bool = False


@dataclass(frozen=True, slots=True)
class Visit:
    """The samples of one session."""

    decoder: str | None
    reachable_s: float | None
    first_picture_s: float
    keys_ms: list[float]
    pictures_s: float
    kb_s: float


@dataclass(frozen=True, slots=True)
class Row:
    """The results of one product under one workload, at one added round-trip time. Figures are medians."""

    added_ms: int
    round_trip_ms: int
    """The echo time through the simulated link and an onion service."""
    product: str
    workload: str
    reachable_s: float | None
    """From the start of `share` until it reports that the link is reachable."""
    first_picture_s: float
    """From opening the address until the desktop is on the guest's screen, including the consent."""
    key_ms: int
    key_error_ms: int
    """Half the width of the median's 95 % confidence interval, if the keys are independent of each other."""
    key_beyond_ms: int
    """`key_ms` minus the round trip."""
    key_worst_ms: int
    keys_seen: int
    """Per burst, rounded down."""
    pictures_s: float
    kb_s: float
    keys_ms: list[list[int]]
    """Every key's delay, by round."""


@cache
def _program(release: str | None, folder: Path) -> Sequence[str]:
    return check_out_program(release, folder / release) if release else THIS


@asynccontextmanager
async def _lucid(release: str | None, settings: str, bed: Testbed, folder: Path, display: str) -> AsyncIterator[Offer]:
    (home := folder / "home").mkdir(mode=0o700)
    (home / "torrc").write_text(bed.torrc)
    if settings:
        (home / "config.toml").write_text(settings)
    (passphrase := folder / "passphrase").write_text(secrets.token_hex())
    command = [*_program(release, bed.folder), "--home", str(home), "--json"]
    started = time.monotonic()
    async with sharing(command, display, "--passphrase-file", str(passphrase)) as share:
        yield Offer(share["link"], time.monotonic() - started)


@asynccontextmanager
async def _peer(
    serve: Callable[[Path, str], AbstractAsyncContextManager[int]], page: str, bed: Testbed, folder: Path, display: str
) -> AsyncIterator[Offer]:
    async with serve(folder, display) as port:
        yield Offer(f"http://{await reachable_onion(bed.host, ('127.0.0.1', port))}.onion/{page}")


def _with_and_without_circuits(name: str, release: str | None) -> tuple[Product, Product]:
    one_circuit = partial(_lucid, release, "[tor]\nseveral_circuits = false\n")
    return (
        Product(name.lower(), name, partial(_lucid, release, ""), is_lucid=True),
        Product(f"{name.lower()}-one", f"{name}, one circuit", one_circuit, is_lucid=True),
    )


PRODUCTS: Final = (
    *_with_and_without_circuits("Lucid", None),
    *_with_and_without_circuits("0.5.0", "b153a452"),
    Product("novnc", NOVNC.name, partial(_peer, serve_novnc, PAGE), NOVNC.missing_programs),
    Product("selkies", "Selkies", partial(_peer, serve_selkies, ""), missing_programs([SELKIES])),
)


def choose_products(options: Sequence[str]) -> list[Product]:
    """Return the named products, or else all. Exit if one is unknown or not installed."""
    offered = {product.option: product for product in PRODUCTS}
    if unknown := [option for option in options if option.lower() not in offered]:
        sys.exit(f"there is no product {unknown[0]}: choose from {', '.join(offered)}")
    products = [offered[option] for option in dict.fromkeys(map(str.lower, options or offered))]
    if missing := [program for product in products for program in product.missing_programs]:
        sys.exit(f"{' and '.join(missing)} not installed: run ./lucid bench link")
    return products


async def _visit(bed: Testbed, product: Product, display: str, workload: str, seed: int, bursts: int) -> Visit:
    folder, chance, keys_ms = Path(tempfile.mkdtemp(dir=bed.folder)), random.Random(seed), list[float]()
    async with product.offer(bed, folder, display) as offer:
        opened = time.monotonic()
        async with bed.browser.visit(offer.url, asks_consent=product.is_lucid) as guest:
            await awaited(f"picture of {product.name}", lambda: guest.seen)
            guest.click()
            await trio.sleep(SETTLE_S)
            began, readings, down = time.monotonic(), len(guest.seen), bed.line.down
            for _ in range(bursts):
                keys_ms += await type_keys(guest, chance, LAST_KEY_S)
            lasted = time.monotonic() - began
            pictures_s = count_pictures(guest.seen[readings - 1 :], workload) / lasted
            kb_s = (bed.line.down - down) / 1000 / lasted
        if bed.pictures:
            save_screen(bed.browser.display, bed.pictures / f"link-{product.option}-{workload}.png")
        decoder = await bed.browser.page.run("return lucid.decoder") if product.is_lucid else None
        await bed.browser.page.show("about:blank")
    return Visit(decoder, offer.reachable_s, guest.seen[0].at - opened, keys_ms, pictures_s, kb_s)


def median_error(samples: Sequence[float]) -> float:
    """Return half the width of the median's 95 % confidence interval, from the samples' ranks."""
    ordered = sorted(samples)
    rank = max(0, math.floor((len(ordered) - 1.96 * math.sqrt(len(ordered))) / 2) - 1)
    return (ordered[-1 - rank] - ordered[rank]) / 2


def summarise(name: str, workload: str, visits: Sequence[Visit], bursts: int, added_ms: int, echo_ms: float) -> Row:
    """Combine a product's rounds."""
    keys_ms = [took for visit in visits for took in visit.keys_ms]
    key_ms = round(statistics.median(keys_ms or [0]))
    reachable = [visit.reachable_s for visit in visits if visit.reachable_s is not None]
    return Row(
        added_ms=added_ms,
        round_trip_ms=round(echo_ms),
        product=f"{name} ({visits[0].decoder})" if visits[0].decoder else name,
        workload=workload,
        reachable_s=round(statistics.median(reachable), 2) if reachable else None,
        first_picture_s=round(statistics.median(visit.first_picture_s for visit in visits), 2),
        key_ms=key_ms,
        key_error_ms=round(median_error(keys_ms or [0])),
        key_beyond_ms=key_ms - round(echo_ms) if keys_ms else 0,
        key_worst_ms=round(max(keys_ms, default=0)),
        keys_seen=len(keys_ms) // (bursts * len(visits)),
        pictures_s=round(statistics.median(visit.pictures_s for visit in visits), 1),
        kb_s=round(statistics.median(visit.kb_s for visit in visits), 1),
        keys_ms=[[*map(round, visit.keys_ms)] for visit in visits],
    )


async def compare(
    bed: Testbed, products: Sequence[Product], workloads: Sequence[str], rounds: int, bursts: int
) -> list[Row]:
    """Measure each product under each workload."""
    rows = []
    for workload in workloads:
        visits, echoes_ms = defaultdict[str, list[Visit]](list), list[float]()
        async with virtual_display(*SIZE) as display, working(display, WORKLOADS[workload]):
            if not rows:  # a browser that has just started is busy with jobs of its own
                await _visit(bed, products[0], display, workload, 0, 1)
            for number in range(rounds):
                echoes_ms += await bed.ping()
                for product in reversed(products) if number % 2 else products:
                    visit = await _visit(bed, product, display, workload, number, bursts)
                    visits[product.name].append(visit)
                    median = f"{statistics.median(visit.keys_ms):.0f} ms" if visit.keys_ms else "no key appeared"
                    print(f"  {workload}, round {number + 1}, {product.name}: {median}", file=sys.stderr, flush=True)
        echo_ms = statistics.median(echoes_ms)
        rows += [summarise(name, workload, own, bursts, bed.added_ms, echo_ms) for name, own in visits.items()]
    return rows


def _cells(row: Row) -> list[str]:
    return [
        row.product,
        f"{row.key_ms} ± {row.key_error_ms}" + " (lost some)" * (row.keys_seen < len(KEYS)),
        str(row.key_beyond_ms),
        " ".join(f"{statistics.median(keys_ms):.0f}" if keys_ms else "–" for keys_ms in row.keys_ms),
        str(row.key_worst_ms),
        f"{row.pictures_s:g}",
        f"{row.kb_s:g}",
        f"{row.first_picture_s:g}",
        "–" if row.reachable_s is None else f"{row.reachable_s:g}",
    ]


def print_share(rows: Sequence[Row]) -> None:
    """Print a table for each link and workload."""
    columns = ["key ms", "beyond round trip", "by round", "worst", "frames/s", "kB/s", "first picture s", "reachable s"]
    tables = defaultdict[str, list[Row]](list)
    for row in rows:
        tables[f"{row.workload}, Tor +{row.added_ms} ms, round trip {row.round_trip_ms} ms"].append(row)
    for title, own in tables.items():
        print(f"  {title}:")
        table([["", *columns], *map(_cells, own)])

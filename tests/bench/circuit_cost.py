"""The part of the link benchmark that counts what visits by browser cost the owner's tor, on a distant network.

Each guest has a browser and a tor, and all agree to the recording at the same moment, as soon as they can after the
link is published. The guards' allowance is replayed from tor's events, independently of node/tor/budget.py.
"""

import json
import sys
from collections import defaultdict
from collections.abc import Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from math import floor
from pathlib import Path
from typing import Final

import trio

from node.runtime.nursery import run_concurrently
from node.tor.control import TorControl, open_control
from node.virtual_desktops.x_server import virtual_display
from tests.bench import distant_plan as plan
from tests.bench.browser_guest import TorBrowser, tor_browser
from tests.bench.distant_guests import THIS, make_home, sharing
from tests.bench.measure import table
from tests.node.tor.allowance import lowest_allowance
from tests.node.tor.distant_network import distant_network

VISITS: Final = ((1, 90), (3, 180))
"""The number of guests, and the seconds for which they stay."""


@dataclass(frozen=True, slots=True)
class CostRow:
    """What the owner's tor did during a visit, including its own housekeeping."""

    guests: int
    circuits: int
    rendezvous: int
    failed: int
    uploads: int
    allowance: int
    """The lowest allowance at any guard, from the start of `share`."""
    spare_s: list[int | None]
    """When each guest first had a second circuit."""
    open_circuits: list[int]
    """Each guest's circuits at the end."""


class _Counter:
    def __init__(self) -> None:
        self.circuits = self.rendezvous = self.failed = self.uploads = 0
        self.created = defaultdict[str, list[float]](list)

    async def follow(self, control: TorControl, *, task_status: trio.TaskStatus[None]) -> None:
        async with control.events("CIRC", "HS_DESC") as events:
            task_status.started()
            async for event in events:
                match event.name, event.words:
                    case "HS_DESC", ["UPLOAD", *_]:
                        self.uploads += 1
                    case "CIRC", [_, "LAUNCHED", *_]:
                        self.circuits += 1
                    case "CIRC", [_, "FAILED", *_]:
                        self.failed += 1
                    case "CIRC", [_, "BUILT", *_]:
                        self.rendezvous += event.pairs["PURPOSE"] == "HS_SERVICE_REND"
                    case "CIRC", [_, "EXTENDED", path, *_] if "," not in path:
                        self.created[path].append(trio.current_time())


async def _stay(browser: TorBrowser, seconds: int, outcomes: list[tuple[int | None, int]]) -> None:
    await browser.page.press("#agree")
    began, spare_s, circuits = trio.current_time(), None, 0
    while (elapsed := trio.current_time() - began) < seconds:
        circuits = await browser.page.run("return lucid.circuits.length")
        if circuits > 1 and spare_s is None:
            spare_s = round(elapsed)
        await trio.sleep(1)
    outcomes.append((spare_s, circuits))
    await browser.page.show("about:blank")


async def _visit(owner: Sequence[str], control: TorControl, browsers: Sequence[TorBrowser], seconds: int) -> CostRow:
    counter, outcomes = _Counter(), list[tuple[int | None, int]]()
    async with virtual_display(320, 240) as display, trio.open_nursery() as nursery:
        await nursery.start(counter.follow, control)
        async with sharing(owner, display) as share:
            counter.circuits = counter.rendezvous = counter.failed = counter.uploads = 0
            links = [share["link"]]
            for _ in browsers[1:]:
                invited = await trio.run_process([*owner, "shares", "invite"], capture_stdout=True)
                links.append(json.loads(invited.stdout.splitlines()[-1])["link"])
            await run_concurrently(*map(partial, (browser.page.show for browser in browsers), links))
            await run_concurrently(*(partial(_stay, browser, seconds, outcomes) for browser in browsers))
        nursery.cancel_scope.cancel()
    allowance = floor(min(map(lowest_allowance, counter.created.values())))
    counts = counter.circuits, counter.rendezvous, counter.failed, counter.uploads
    return CostRow(len(browsers), *counts, allowance, *map(list, zip(*outcomes, strict=True)))


async def measure_cost(folder: Path, layout: int, visits: Sequence[tuple[int, int]]) -> list[CostRow]:
    """Count the circuits of each visit."""
    rows, browsers = list[CostRow](), list[TorBrowser]()
    async with distant_network(folder / "cost", layout, plan.RELAYS, plan.TORRC) as network, AsyncExitStack() as stack:
        for number in range(max(guests for guests, _ in visits)):
            tor = await network.net.client(number)
            browsers.append(await stack.enter_async_context(tor_browser(folder / f"browser{number}", tor.socks)))
        tor = await network.net.client(len(browsers))
        owner = await make_home(THIS, folder / "owner", tor, network.torrc)
        async with open_control(tor.control) as control:
            for guests, seconds in visits:
                rows.append(await _visit(owner, control, browsers[:guests], seconds))
                print(f"  {rows[-1]}", file=sys.stderr, flush=True)
    return rows


def print_cost(rows: Sequence[CostRow]) -> None:
    """Print a row for each visit."""
    lines = [["guests", "circuits", "to guests", "failed", "uploads", "lowest allowance", "first spare s", "open"]]
    for row in rows:
        counts = row.guests, row.circuits, row.rendezvous, row.failed, row.uploads, row.allowance
        per_guest = (" ".join(map(str, values)) for values in (row.spare_s, row.open_circuits))
        lines.append([*map(str, counts), *per_guest])
    table(lines)

"""The part of the link benchmark that runs on a distant Tor network (distant_plan.py).

Every product has its own pair of tors. In each round, it starts a new session on a still desktop of its own, and so do
several echoes. After two minutes all guests type: first without stalls, and then with them. At the end, this version's
circuit in use is frozen at a relay that a spare does not share, and then closed. A short run compares with 0.4.0. It
waits for one minute, has no stalls, and freezes and closes only the browser's circuit.
"""

import secrets
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import cycle
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

import trio

from node.runtime.nursery import run_concurrently
from node.tor.interface import OnionService, SystemTor
from node.tor.onion import Onion
from node.tor.socks import DialFailedError, dial_onion
from node.tor.supervisor import open_tor
from tests.bench import distant_plan as plan
from tests.bench.circuit_paths import CircuitPath, paths_in_use
from tests.bench.distant_guests import THIS, Session, Sessions, Tors, lucid, novnc, start_tors
from tests.bench.measure import table
from tests.bench.remotes import Guest
from tests.node.tor.distant_network import DistantNetwork, distant_network
from tests.node.tor.echo import echo_at
from tests.released.archives import check_out_program
from tests.system.waiting import awaited

ECHO: Final = "echo on one circuit"
THIS_BY_CONNECT: Final = "Lucid, connect"
THIS_IN_BROWSER: Final = "Lucid, browser"
ECHOES: Final = 4
LETTERS: Final = "abcdefghijklmnopqrstuvwxyz"
APART_S: Final = (0.7, 1.3)
LAST_S: Final = 20.0
"""How long the last key may take. One that never appears counts with the time waited."""


class Key(NamedTuple):
    """When a key was pressed, and the seconds until it appeared."""

    at: float
    took: float


@dataclass(slots=True)
class DistantResult:
    """One product's samples from all sessions, in seconds."""

    first_picture: list[float] = field(default_factory=list)
    calm: list[float] = field(default_factory=list)
    stalled: list[float] = field(default_factory=list)
    """All keys that were typed while relays stalled."""
    unshared: list[float] = field(default_factory=list)
    """The same, without those that met the stall of a relay that all of the session's several circuits share."""
    frozen: list[float] = field(default_factory=list)
    closed: list[float] = field(default_factory=list)
    """The keys that were pressed as the circuit in use was frozen or closed."""


class _Typist:
    """A guest who types the alphabet, starting after the letter that the desktop shows."""

    def __init__(self, guest: Guest) -> None:
        self._guest = guest
        shown = guest.seen[-1].letter % len(LETTERS)
        self._letters = cycle(LETTERS[shown:] + LETTERS[:shown])

    async def type(self, presses: int, draw: Random) -> list[Key]:
        """Press keys, and return how long each, or a later one, took to appear."""
        guest, pressed = self._guest, list[tuple[float, int]]()
        read = len(guest.seen)
        for _ in range(presses):
            letter = next(self._letters)
            pressed.append((time.monotonic(), LETTERS.index(letter) + 1))
            await guest.press(letter)
            await trio.sleep(draw.uniform(*APART_S))
        with trio.move_on_after(LAST_S):
            while guest.seen[-1].letter != pressed[-1][1]:
                await trio.sleep(0.05)
        keys = list[Key]()
        for seen in guest.seen[read:]:
            waiting = [letter for at, letter in pressed[len(keys) :] if at < seen.at]
            if seen.letter in waiting:
                answered = pressed[len(keys) :][: waiting.index(seen.letter) + 1]
                keys += [Key(at, seen.at - at) for at, _ in answered]
        return keys + [Key(at, time.monotonic() - at) for at, _ in pressed[len(keys) :]]


@dataclass(frozen=True, slots=True)
class _Layout:
    """A running network with its users."""

    seed: int
    length: plan.SessionLength
    network: DistantNetwork
    tors: dict[str, Tors]
    echo: Onion
    products: dict[str, Sessions]
    results: dict[str, DistantResult]

    async def round(self, number: int, *, is_short: bool) -> None:
        """Measure one new session of every product."""
        for tors in self.tors.values():
            tors.guest_line.limit(plan.MBITS[number % len(plan.MBITS)])
        sessions, typists, is_over = dict[str, Session](), dict[str, _Typist](), trio.Event()

        async def stay(name: str, delay_s: float) -> None:
            await trio.sleep(delay_s)
            print(f"  starting {name}", file=sys.stderr, flush=True)
            async with self.products[name]() as sessions[name]:
                self.results[name].first_picture.append(sessions[name].first_picture_s)
                await is_over.wait()

        async with trio.open_nursery() as nursery, AsyncExitStack() as stack:
            stack.callback(is_over.set)
            names = [*self.products]
            for turn, name in enumerate(reversed(names) if number % 2 else names):
                nursery.start_soon(stay, name, turn * plan.STAGGER_S)
            await awaited("first picture of every product", lambda: len(sessions) == len(names))
            settled = trio.current_time() + (plan.SHORT_SETTLING_S if is_short else self.length.settling_s)
            await run_concurrently(*[self._time_echo] * ECHOES)
            await trio.sleep_until(settled)
            for name, session in sessions.items():
                typists[name] = _Typist(await stack.enter_async_context(session.watch()))
            await trio.sleep(2)
            for name, keys in (await self._type(typists, self.length.calm_keys, number)).items():
                self.results[name].calm += [key.took for key in keys]
            if not is_short:
                await self._type_with_stalls(number, typists)
            for name in [THIS_IN_BROWSER] if is_short else [THIS_BY_CONNECT, THIS_IN_BROWSER]:
                await self._freeze(name, typists[name])
                await self._close(name, typists[name])

    async def _time_echo(self) -> None:
        times, socks = [], self.tors[ECHO].guest.socks
        with suppress(DialFailedError):
            async with await dial_onion(socks, self.echo, 80, secrets.token_hex()) as stream:
                for _ in range(5):
                    began = time.monotonic()
                    await stream.send_all(b".")
                    await stream.receive_some(1)
                    times.append(time.monotonic() - began)
            self.results[ECHO].calm.append(statistics.median(times))

    async def _type(self, typists: dict[str, _Typist], presses: int, number: int) -> dict[str, list[Key]]:
        keys = dict[str, list[Key]]()

        async def type_one(name: str) -> None:
            keys[name] = await typists[name].type(presses, Random(f"{self.seed} {number} {name}"))

        await run_concurrently(*(partial(type_one, name) for name in typists))
        return keys

    async def _paths(self, name: str) -> list[CircuitPath]:
        return await paths_in_use(*self.tors[name].controls)

    async def _type_with_stalls(self, number: int, typists: dict[str, _Typist]) -> None:
        relays, paths = self.network.net.relays, {name: await self._paths(name) for name in typists}
        stalls, began = plan.stalls(self.seed, number, self.length.stalled_keys), time.monotonic()

        async def stall() -> None:
            for one in stalls:
                await trio.sleep(max(0, began + one.at - time.monotonic()))
                await self.network.stall(relays[one.relay].address, one.seconds)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(stall)
            typed = await self._type(typists, self.length.stalled_keys, number)
        await trio.sleep(max([0, *(began + one.at + one.seconds - time.monotonic() for one in stalls)]))
        for name, keys in typed.items():
            shared = frozenset.intersection(*(path.relays for path in paths[name])) if len(paths[name]) > 1 else ()
            spans = [(began + one.at, one.seconds) for one in stalls if relays[one.relay].name in shared]
            self.results[name].stalled += [key.took for key in keys]
            self.results[name].unshared += [
                key.took for key in keys if not any(at - key.took < key.at < at + seconds for at, seconds in spans)
            ]

    async def _freeze(self, name: str, typist: _Typist) -> None:
        if not (paths := await self._paths(name)):
            return
        first, *others = paths
        own = first.relays.difference(*(path.relays for path in others[:1]))
        if relay := next((relay for relay in self.network.net.relays if relay.name in own), None):
            await self.network.stall(relay.address, plan.FREEZE_S)
            ends = trio.current_time() + plan.FREEZE_S
            self.results[name].frozen.append((await typist.type(1, Random(0)))[0].took)
            await trio.sleep_until(ends)

    async def _close(self, name: str, typist: _Typist) -> None:
        if paths := await self._paths(name):
            await self.tors[name].controls[0].close_circuit(paths[0].circuit)
            self.results[name].closed.append((await typist.type(1, Random(0)))[0].took)


async def _start_products(
    stack: AsyncExitStack, folder: Path, network: DistantNetwork, seed: int, *, is_short: bool
) -> tuple[dict[str, Tors], dict[str, Sessions]]:
    """Return the tors of the echo and of each product, and each product's factory of sessions."""
    starts = {
        THIS_BY_CONNECT: partial(lucid, program=THIS, in_browser=False),
        THIS_IN_BROWSER: partial(lucid, program=THIS, in_browser=True),
    }
    if is_short:
        for number, (name, commit, in_browser) in enumerate(plan.RELEASES):
            program = check_out_program(commit, folder / f"release{number}")
            starts[name] = partial(lucid, program=program, in_browser=in_browser)
    else:
        starts["noVNC"] = novnc
    tors, products = {ECHO: await start_tors(stack, network, seed, 0)}, dict[str, Sessions]()
    for number, (name, start) in enumerate(starts.items(), 1):
        tors[name] = await start_tors(stack, network, seed, number)
        products[name] = await start(stack, folder / str(number), tors[name])
    return tors, products


async def measure_distant(
    folder: Path, layouts: Sequence[int], sessions: int, length: plan.SessionLength, *, is_short: bool = False
) -> dict[str, DistantResult]:
    """Run that many sessions of every product on each layout."""
    results = defaultdict(DistantResult)
    for seed in layouts:
        own = folder / f"d{seed}"
        async with AsyncExitStack() as stack:
            torrc = plan.TORRC + plan.ALL_STABLE
            network = await stack.enter_async_context(distant_network(own, seed, plan.RELAYS, torrc))
            tors, products = await _start_products(stack, own, network, seed, is_short=is_short)
            host = tors[ECHO].owner
            tor = await stack.enter_async_context(open_tor(SystemTor(host.control, host.socks, private=True)))
            service = OnionService(secrets.token_bytes(32), {80: await stack.enter_async_context(echo_at(own / "e"))})
            layout = _Layout(seed, length, network, tors, await tor.serve(service), products, results)
            for number in range(sessions):
                await layout.round(number, is_short=is_short)
                latest = {
                    name: round(1000 * statistics.median(_latest(name, results[name], length.calm_keys)))
                    for name in results
                }
                print(f"  layout {seed}, session {number + 1}, median ms: {latest}", file=sys.stderr, flush=True)
    return results


def _latest(name: str, result: DistantResult, keys: int) -> list[float]:
    return result.calm[-(ECHOES if name == ECHO else keys) :]


def _spread(seconds: Sequence[float]) -> str:
    """Format the median and the 95th percentile in milliseconds."""
    if not seconds:
        return "–"
    ordered = sorted(seconds)
    return f"{1000 * statistics.median(ordered):.0f}/{1000 * ordered[int(0.95 * len(ordered))]:.0f}"


def print_distant(results: dict[str, DistantResult]) -> None:
    """Print a row for each product."""
    header = ["ms, median/95 %", "sessions", "first picture", "key", "with stalls", "not shared", "frozen", "closed"]
    rows = []
    for name, one in results.items():
        samples = one.first_picture, one.calm, one.stalled, one.unshared, one.frozen, one.closed
        rows.append([name, str(len(one.first_picture or one.calm)), *map(_spread, samples)])
    table([header, *rows])
